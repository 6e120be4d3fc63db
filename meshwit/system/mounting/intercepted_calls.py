"""Answers the system calls that the launcher's filter holds back; see seccomp_unotify(2)."""

import contextlib
import ctypes
import enum
import errno
import fcntl
import ipaddress
import itertools
import os
import select
import socket
import struct
import subprocess
import sys
import threading
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system.connections import Server
from meshwit.system.mounting import launcher

_REQUEST: Final = struct.Struct("=QI4xi12x5Q8x")
"""A request holds its key, the thread, the number of the call, and the first five arguments."""
_RESPONSE: Final = struct.Struct("=QqiI")
_RECEIVE, _SEND, _IS_VALID, _CONTINUE = 0xC0502100, 0xC0182101, 0x80082102, 1
_AT_FDCWD: Final = -100
_PATH_BYTES_MAX: Final = 4096
_ADDRESS_BYTES_MAX: Final = 128
_ADDRESS_AT: Final[dict[int, slice]] = {socket.AF_INET: slice(4, 8), socket.AF_INET6: slice(8, 24)}
_UNKNOWN_SERVER: Final = Server("unknown", 1)


class ConnectCall(NamedTuple):
    """A `connect` by TCP or a Unix socket, whose path is absolute. `inode` is that of the connecting socket."""

    server: Server
    inode: int


class LockKind(enum.Enum):
    """What a lock call asks for. The values are those of `flock`."""

    SHARED = fcntl.LOCK_SH
    EXCLUSIVE = fcntl.LOCK_EX
    RELEASE = fcntl.LOCK_UN


class LockCall(NamedTuple):
    """A `flock`, or an `fcntl` that takes or releases a lock.

    Attributes:
        is_pending: returns whether the thread still waits for the answer.
    """

    thread: int
    descriptor: int
    path: bytes
    kind: LockKind
    waits: bool
    is_pending: Callable[[], bool]


type SlowAnswer = Callable[[], int]
"""Waits, and returns the error with which a call fails, or 0 to let the kernel perform it."""


class CallHandlers(NamedTuple):
    """What to do about each kind of call. Paths are absolute.

    Attributes:
        may_connect: decides whether a program may connect to a server. It runs in a thread of its own.
        note_lock: returns None if the call may go on at once.
        has_ended: whether the last task has ended.
        release: frees a process that a program is about to trace, since a process can have only one tracer.
        note_move: receives the old and the new path before a program renames a file or links to it.
        may_write: False if a program must be told that a path is not writable, whatever the kernel would say.
        may_map: decides whether a program may change a file through a memory map.
        note_open: receives the path and the flags before a program opens a file exclusively or to append.
        note_folder: receives the path and the thread before a program makes a folder.
        may_start: decides whether a program may start the one at a path.
        note_interruption: called if a signal has ended the wait of a call, which may then have failed with EINTR.
            None if only calls wait that can fail like this anyway.
    """

    may_connect: Callable[[ConnectCall], bool]
    note_lock: Callable[[LockCall], SlowAnswer | None]
    has_ended: Callable[[], bool] = lambda: False
    release: Callable[[int], None] = lambda _: None
    note_move: Callable[[bytes, bytes], None] = lambda *_: None
    may_write: Callable[[bytes], bool] = lambda _: True
    may_map: Callable[[bytes], bool] = lambda _: True
    note_open: Callable[[bytes, int], None] = lambda *_: None
    note_folder: Callable[[bytes, int], None] = lambda *_: None
    may_start: Callable[[bytes], bool] = lambda _: True
    note_interruption: Callable[[], None] | None = None


def answer_calls(notifications: int, handlers: CallHandlers) -> None:
    """Serve a descriptor until no process is left, and close it."""
    poll = select.poll()
    poll.register(notifications, select.POLLIN)
    with open(notifications, "rb", buffering=0):
        # Only a blocking receive reports a call that was interrupted before it could be received.
        while (handlers.note_interruption or poll.poll()[0][1] == select.POLLIN) and not handlers.has_ended():
            try:
                _answer_next(notifications, handlers)
            except InterruptedError:
                continue
            except OSError:
                if any(events & select.POLLHUP for _, events in poll.poll(0)):  # no process uses the filter any more
                    return
                if handlers.note_interruption:
                    handlers.note_interruption()


def answer_elsewhere(notifications: int) -> None:
    """Start a process that lets all further calls go on, and ends with the last process that makes them."""
    command = [sys.executable, "-P", "-m", __name__]
    with contextlib.suppress(OSError):
        quiet = subprocess.DEVNULL
        server = subprocess.Popen(
            command, stdin=notifications, stdout=quiet, stderr=quiet, cwd="/", start_new_session=True
        )
        threading.Thread(target=server.wait, daemon=True).start()


def _answer_next(notifications: int, handlers: CallHandlers) -> None:
    fcntl.ioctl(notifications, _RECEIVE, request := bytearray(_REQUEST.size))
    key, thread, call, *arguments = _REQUEST.unpack(request)
    answer: int | SlowAnswer = 0
    with contextlib.suppress(OSError, OverflowError, ValueError):  # the kernel reports a bad argument itself
        answer = _judge(handlers, thread, call, arguments, partial(_is_pending, notifications, key))
    if not isinstance(answer, int):  # the other threads of the task must go on meanwhile
        threading.Thread(target=_answer_slowly, args=(os.dup(notifications), key, answer), daemon=True).start()
        return
    machine = os.uname().machine
    is_change = call in (
        *launcher.ACCESSES[machine],
        *itertools.chain(*launcher.MOVES[machine]),
        launcher.MMAP[machine],
    )
    with contextlib.suppress(*([] if is_change else [OSError])):  # `release` itself interrupts the call
        _send(notifications, key, answer)


def _answer_slowly(notifications: int, key: int, answer: SlowAnswer) -> None:
    error = errno.EIO
    try:
        error = answer()
    finally:  # without an answer, the program would wait for ever
        with open(notifications, "rb", buffering=0), contextlib.suppress(OSError):
            _send(notifications, key, error)


def _send(notifications: int, key: int, error: int) -> None:
    fcntl.ioctl(notifications, _SEND, _RESPONSE.pack(key, 0, -error, 0 if error else _CONTINUE))


def _is_pending(notifications: int, key: int) -> bool:
    try:
        fcntl.ioctl(notifications, _IS_VALID, struct.pack("=Q", key))
    except OSError:
        return False
    return True


def _judge(
    handlers: CallHandlers, thread: int, call: int, arguments: Sequence[int], is_pending: Callable[[], bool]
) -> int | SlowAnswer:
    """Return the error with which a call fails, or 0 to let the kernel perform it."""
    machine, (first, second, third, fourth, fifth) = os.uname().machine, arguments
    plain_moves, relative_moves = launcher.MOVES[machine]
    if call == launcher.CONNECT[machine]:
        if (connect := _read_connect(thread, _as_int(first), second, _as_int(third))) is None:
            return 0
        return lambda: 0 if handlers.may_connect(connect) else errno.ECONNREFUSED
    if call in (launcher.FLOCK[machine], launcher.FCNTL[machine]):
        if call == launcher.FLOCK[machine]:
            kind, waits = LockKind(_as_int(second) & ~fcntl.LOCK_NB), not second & fcntl.LOCK_NB
        else:
            kinds = {fcntl.F_RDLCK: LockKind.SHARED, fcntl.F_WRLCK: LockKind.EXCLUSIVE}
            kind = kinds.get(int.from_bytes(_read_memory(thread, third, 2), sys.byteorder), LockKind.RELEASE)
            waits = launcher.LOCK_COMMANDS[_as_int(second)]
        path = _locate_descriptor(thread, first).removesuffix(b" (deleted)")
        return handlers.note_lock(LockCall(thread, _as_int(first), path, kind, waits, is_pending)) or 0
    if place := launcher.ACCESSES[machine].get(call):
        return 0 if handlers.may_write(_read_path_before(thread, arguments, place)) else errno.EACCES
    if call == launcher.MMAP[machine]:
        return 0 if handlers.may_map(_locate_descriptor(thread, fifth)) else errno.EACCES
    if call == launcher.EXECVE[machine]:
        return 0 if handlers.may_start(_read_path(thread, _AT_FDCWD, first)) else errno.EPERM
    if place := launcher.OPENS[machine].get(call):
        handlers.note_open(_read_path_before(thread, arguments, place), arguments[place])
    elif place := launcher.MKDIRS[machine].get(call):
        handlers.note_folder(_read_path_before(thread, arguments, place), thread)
    elif call in plain_moves:
        handlers.note_move(_read_path(thread, _AT_FDCWD, first), _read_path(thread, _AT_FDCWD, second))
    elif call in relative_moves:
        handlers.note_move(_read_path(thread, first, second), _read_path(thread, third, fourth))
    else:
        handlers.release(thread if _as_int(first) == launcher.PTRACE_TRACEME else second)
    return 0


def _read_connect(thread: int, descriptor: int, address: int, size: int) -> ConnectCall | None:
    """Return None for a call that cannot reach another program, or reaches only a service."""
    try:
        data = _read_memory(thread, address, max(0, min(size, _ADDRESS_BYTES_MAX)))
    except PermissionError:  # a program that hides its memory may connect to anything
        return ConnectCall(_UNKNOWN_SERVER, 0)
    family, link = int.from_bytes(data[:2], sys.byteorder), b"/proc/%d/fd/%d" % (thread, descriptor)
    if family == socket.AF_UNIX:
        name = data[2:] if data[2:3] == b"\0" else data[2:].partition(b"\0")[0]
        is_relative = not name.startswith((b"/", b"\0"))
        server = Server.parse(os.path.join(_locate_descriptor(thread, _AT_FDCWD), name) if is_relative else name)
    elif (place := _ADDRESS_AT.get(family)) and len(data) >= place.stop and _may_be_tcp(link):
        host = ipaddress.ip_address(data[place])
        server = Server(str(getattr(host, "ipv4_mapped", None) or host), int.from_bytes(data[2:4], "big"))
    else:
        return None
    return None if server.is_service else ConnectCall(server, os.stat(link).st_ino)


def _may_be_tcp(link: bytes) -> bool:
    """Return False if a socket is known not to use TCP.

    The C library connects UDP sockets without sending anything, to sort the addresses of a name.
    """
    try:
        return b"TCP" in os.getxattr(link, "system.sockprotoname")
    except OSError:
        return True


def _read_memory(thread: int, address: int, size: int) -> bytes:
    with open(f"/proc/{thread}/mem", "rb", buffering=0) as memory:
        return os.pread(memory.fileno(), size, address)


def _read_path(thread: int, folder: int, address: int) -> bytes:
    """Return the absolute path that a thread means by a string in its memory and a folder descriptor."""
    path = _read_memory(thread, address, _PATH_BYTES_MAX).partition(b"\0")[0]
    return path if path.startswith(b"/") else os.path.join(_locate_descriptor(thread, folder), path)


def _read_path_before(thread: int, arguments: Sequence[int], place: int) -> bytes:
    """The same for the path that precedes an argument. The `at` variant of a call begins with the folder."""
    return _read_path(thread, arguments[0] if place > 1 else _AT_FDCWD, arguments[place - 1])


def _locate_descriptor(thread: int, descriptor: int) -> bytes:
    link = b"cwd" if _as_int(descriptor) == _AT_FDCWD else b"fd/%d" % _as_int(descriptor)
    return os.readlink(b"/proc/%d/%s" % (thread, link))


def _as_int(argument: int) -> int:
    """An argument of the type `int` fills only the lower half of its register."""
    return ctypes.c_int(argument).value


if __name__ == "__main__":
    answer_calls(0, CallHandlers(may_connect=lambda _: True, note_lock=lambda _: None))
