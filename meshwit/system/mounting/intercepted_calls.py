"""Answers the system calls that the launcher's filter holds back; see seccomp_unotify(2)."""

from __future__ import annotations

import contextlib
import ctypes
import errno
import fcntl
import os
import select
import struct
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system.mounting.launcher import CONNECT, MOVES, PTRACE_TRACEME
from meshwit.system.mounting.local_services import TcpServer, read_server

_REQUEST: Final = struct.Struct("=QI4xi12x4Q16x")
"""A request holds its key, the thread, the number of the call, and the first four arguments."""
_RESPONSE: Final = struct.Struct("=QqiI")
_RECEIVE, _SEND, _CONTINUE = 0xC0502100, 0xC0182101, 1
_AT_FDCWD: Final = -100
_PATH_BYTES_MAX: Final = 4096


def answer_calls(
    notifications: int,
    is_allowed: Callable[[TcpServer], bool],
    release: Callable[[int], None],
    note_move: Callable[[bytes, bytes], None],
) -> None:
    """Serve a descriptor until no process is left, and close it.

    Args:
        is_allowed: decides whether a program may connect to a server.
        release: frees a process that a program is about to trace, since a process can have only one tracer.
        note_move: receives the old and the new path before a program renames a file or links to it.
    """
    connect, (plain_moves, relative_moves) = CONNECT[os.uname().machine], MOVES[os.uname().machine]
    poll = select.poll()
    poll.register(notifications, select.POLLIN)
    with open(notifications, "rb", buffering=0):
        # The kernel reports POLLHUP once no process uses the filter.
        while poll.poll()[0][1] == select.POLLIN:
            with contextlib.suppress(OSError):  # the call was interrupted
                fcntl.ioctl(notifications, _RECEIVE, request := bytearray(_REQUEST.size))
                key, thread, call, first, second, third, fourth = _REQUEST.unpack(request)
                verdict = 0, _CONTINUE
                with contextlib.suppress(OSError, OverflowError):  # the kernel reports a bad argument itself
                    if call in plain_moves:
                        note_move(_read_path(thread, _AT_FDCWD, first), _read_path(thread, _AT_FDCWD, second))
                    elif call in relative_moves:
                        note_move(_read_path(thread, first, second), _read_path(thread, third, fourth))
                    elif call != connect:
                        release(thread if _as_int(first) == PTRACE_TRACEME else second)
                    elif (server := read_server(thread, _as_int(first), second)) and not is_allowed(server):
                        verdict = -errno.ECONNREFUSED, 0
                fcntl.ioctl(notifications, _SEND, _RESPONSE.pack(key, 0, *verdict))


def _read_path(thread: int, folder: int, address: int) -> bytes:
    """Return the absolute path that a thread means by a string in its memory and a folder descriptor."""
    with open(f"/proc/{thread}/mem", "rb", buffering=0) as memory:
        path = os.pread(memory.fileno(), _PATH_BYTES_MAX, address).partition(b"\0")[0]
    if path.startswith(b"/"):
        return path
    link = b"cwd" if _as_int(folder) == _AT_FDCWD else b"fd/%d" % _as_int(folder)
    return os.path.join(os.readlink(b"/proc/%d/%s" % (thread, link)), path)


def _as_int(argument: int) -> int:
    """An argument of the type `int` fills only the lower half of its register."""
    return ctypes.c_int(argument).value
