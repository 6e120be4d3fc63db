"""Answers the system calls that the launcher's filter holds back; see seccomp_unotify(2)."""

import contextlib
import ctypes
import errno
import fcntl
import itertools
import os
import select
import struct
import sys
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system.mounting.launcher import ACCESSES, CONNECT, MMAP, MOVES, PTRACE_TRACEME
from meshwit.system.mounting.local_services import TcpServer, read_server

_REQUEST: Final = struct.Struct("=QI4xi12x5Q8x")
"""A request holds its key, the thread, the number of the call, and the first five arguments."""
_RESPONSE: Final = struct.Struct("=QqiI")
_RECEIVE, _SEND, _CONTINUE = 0xC0502100, 0xC0182101, 1
_AT_FDCWD: Final = -100
_PATH_BYTES_MAX: Final = 4096


class CallHandlers(NamedTuple):
    """What to do about each kind of call. Paths are absolute.

    Attributes:
        may_connect: decides whether a program may connect to a server.
        release: frees a process that a program is about to trace, since a process can have only one tracer.
        note_move: receives the old and the new path before a program renames a file or links to it.
        may_write: False if a program must be told that a path is not writable, whatever the kernel would say.
        may_map: decides whether a program may change a file through a memory map.
        note_interruption: called if a signal has ended the wait of a call, which may then have failed with EINTR.
            None if only calls wait that can fail like this anyway.
        has_ended: whether the view has been closed.
    """

    may_connect: Callable[[TcpServer], bool]
    release: Callable[[int], None]
    note_move: Callable[[bytes, bytes], None]
    may_write: Callable[[bytes], bool]
    may_map: Callable[[bytes], bool]
    note_interruption: Callable[[], None] | None
    has_ended: Callable[[], bool]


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


def _answer_next(notifications: int, handlers: CallHandlers) -> None:
    fcntl.ioctl(notifications, _RECEIVE, request := bytearray(_REQUEST.size))
    key, thread, call, *arguments = _REQUEST.unpack(request)
    error = 0
    with contextlib.suppress(OSError, OverflowError):  # the kernel reports a bad argument itself
        error = _judge(handlers, thread, call, arguments)
    machine = os.uname().machine
    is_change = call in (*ACCESSES[machine], *itertools.chain(*MOVES[machine]), MMAP[machine])
    with contextlib.suppress(*([] if is_change else [OSError])):  # `release` itself interrupts the call
        fcntl.ioctl(notifications, _SEND, _RESPONSE.pack(key, 0, -error, 0 if error else _CONTINUE))


def _judge(handlers: CallHandlers, thread: int, call: int, arguments: Sequence[int]) -> int:
    """Return the error with which a call fails, or 0 to let the kernel perform it."""
    machine, (first, second, third, fourth, fifth) = os.uname().machine, arguments
    plain_moves, relative_moves = MOVES[machine]
    if call == CONNECT[machine]:
        server = read_server(thread, _as_int(first), second)
        return errno.ECONNREFUSED if server and not handlers.may_connect(server) else 0
    if place := ACCESSES[machine].get(call):
        path = _read_path(thread, first if place > 1 else _AT_FDCWD, arguments[place - 1])
        return 0 if handlers.may_write(path) else errno.EACCES
    if call == MMAP[machine]:
        return 0 if handlers.may_map(_locate_descriptor(thread, fifth)) else errno.EACCES
    if call in plain_moves:
        handlers.note_move(_read_path(thread, _AT_FDCWD, first), _read_path(thread, _AT_FDCWD, second))
    elif call in relative_moves:
        handlers.note_move(_read_path(thread, first, second), _read_path(thread, third, fourth))
    else:
        handlers.release(thread if _as_int(first) == PTRACE_TRACEME else second)
    return 0


def _read_path(thread: int, folder: int, address: int) -> bytes:
    """Return the absolute path that a thread means by a string in its memory and a folder descriptor."""
    with open(f"/proc/{thread}/mem", "rb", buffering=0) as memory:
        path = os.pread(memory.fileno(), _PATH_BYTES_MAX, address).partition(b"\0")[0]
    return path if path.startswith(b"/") else os.path.join(_locate_descriptor(thread, folder), path)


def _locate_descriptor(thread: int, descriptor: int) -> bytes:
    link = b"cwd" if _as_int(descriptor) == _AT_FDCWD else b"fd/%d" % _as_int(descriptor)
    return os.readlink(b"/proc/%d/%s" % (thread, link))


def _as_int(argument: int) -> int:
    """An argument of the type `int` fills only the lower half of its register."""
    return ctypes.c_int(argument).value
