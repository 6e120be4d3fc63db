"""Examines pipes and terminals without blocking, and signals the programs behind them."""

import contextlib
import errno
import os
import queue
import signal
import stat
import sys
import threading
from functools import cache
from pathlib import Path
from typing import Any, Final

from meshwit.lazy import lazy_module

_ctypes, _fcntl, _select, _termios = map(lazy_module, ("ctypes", "fcntl", "select", "termios"))

PIPE_BYTES: Final = 64 * 1024
_SPLICE_F_NONBLOCK: Final = 2
_IS_WINDOWS: Final = sys.platform == "win32"


def take_stdin() -> int:
    """Move stdin to a new descriptor, which is returned, and leave an empty one in its place.

    On Windows, loading a library such as numpy hangs for as long as another thread waits for a pipe on descriptor 0.
    """
    descriptor = os.dup(0)
    with open(os.devnull, "rb") as empty:
        os.dup2(empty.fileno(), 0)
    return descriptor


def count_unread(pipe: int) -> int:
    """The bytes that wait at the reading end of a pipe; 0 on Windows."""
    return 0 if _IS_WINDOWS else int.from_bytes(_fcntl.ioctl(pipe, _termios.FIONREAD, bytes(4)), sys.byteorder)


def peek_pipe(descriptor: int, wait_s: float = 0.0) -> tuple[bytes, bool] | None:
    """What waits in a pipe, without removing it, and whether nothing will follow. None if that is not possible."""
    if sys.platform != "linux" or not stat.S_ISFIFO(os.fstat(descriptor).st_mode):
        return None
    is_closed = bool(_poll(descriptor, _select.POLLHUP, wait_s) & _select.POLLHUP)
    if not (unread := count_unread(descriptor)):
        return b"", is_closed
    copy, target = os.pipe()
    try:
        size = _ctypes.CDLL(None).tee(descriptor, target, _ctypes.c_size_t(PIPE_BYTES), _SPLICE_F_NONBLOCK)
        return (os.read(copy, size), is_closed and size == unread) if size > 0 else None
    finally:
        os.close(copy)
        os.close(target)


def read_available(descriptor: int, size: int = PIPE_BYTES, wait_s: float = 0.0) -> bytes | None:
    """Like `os.read`, but None instead of waiting longer. Raises OSError if the input was cut short."""
    try:
        if _IS_WINDOWS:
            return _start_reader(descriptor).get(timeout=wait_s)
        return os.read(descriptor, size) if is_ready(descriptor, wait_s, for_writing=False) else None
    except BlockingIOError, queue.Empty:
        return None
    except OSError as error:
        if error.errno in (errno.EBADF, errno.EISDIR, errno.EIO):  # it has no input, or is a closed terminal
            return b""
        raise


def write_available(descriptor: int, data: memoryview, wait_s: float) -> int:
    """Like `os.write`, but 0 instead of waiting longer, except on Windows. Raises OSError."""
    if _IS_WINDOWS or stat.S_ISREG(os.fstat(descriptor).st_mode):
        return os.write(descriptor, data)
    with contextlib.suppress(BlockingIOError):
        if is_ready(descriptor, wait_s, for_writing=True):
            return os.write(descriptor, data[: _select.PIPE_BUF])
    return 0


def is_typed_for(terminal: int, pid: int) -> bool:
    """False while a process is in the background, or another program reads single keys, as a pager does."""
    if sys.platform != "win32":
        with contextlib.suppress(OSError, _termios.error):
            if not _termios.tcgetattr(terminal)[3] & _termios.ICANON:
                return False
            if pid == os.getpid():
                return os.tcgetpgrp(terminal) == os.getpgrp()
            _, _, group, _, own, foreground, *_ = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
            return group == foreground or not int(own)
    return True


def send_signal(pid: int, name: str) -> bool:
    """Signal the leader of a process group, and the whole group unless the signal is user-defined. False on Windows."""
    if sys.platform != "win32":
        with contextlib.suppress(OSError, KeyError):
            (os.kill if name.startswith("SIGUSR") else os.killpg)(pid, signal.Signals[name])
    return not _IS_WINDOWS


def default_signal_options() -> dict[str, Any]:
    """`Popen` arguments for a child that must not inherit ignored signals."""

    def reset() -> None:
        for name in ("SIGHUP", "SIGINT", "SIGQUIT"):
            signal.signal(signal.Signals[name], signal.SIG_DFL)

    return {} if _IS_WINDOWS else {"preexec_fn": reset}


def is_ready(descriptor: int, wait_s: float, *, for_writing: bool) -> bool:
    """Whether reading or writing would not block. Always true on Windows."""
    if _IS_WINDOWS:
        return True
    if os.isatty(descriptor) and sys.platform == "darwin":  # its `poll` does not support terminals
        return any(_select.select([] if for_writing else [descriptor], [descriptor] if for_writing else [], [], wait_s))
    return bool(_poll(descriptor, _select.POLLOUT if for_writing else _select.POLLIN, wait_s))


def _poll(descriptor: int, events: int, wait_s: float) -> int:
    poller = _select.poll()
    poller.register(descriptor, events)
    return sum(found for _, found in poller.poll(wait_s * 1000))


@cache
def _start_reader(descriptor: int) -> queue.Queue[bytes]:
    chunks: queue.Queue[bytes] = queue.Queue(1)

    def read() -> None:
        with contextlib.suppress(OSError):
            while data := os.read(descriptor, PIPE_BYTES):
                chunks.put(data)
        chunks.put(b"")

    threading.Thread(target=read, name="meshwit stdin", daemon=True).start()
    return chunks
