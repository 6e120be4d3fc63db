"""Answers the system calls that the launcher's filter holds back; see seccomp_unotify(2)."""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import select
import struct
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system.mounting.launcher import CONNECT, PTRACE_TRACEME
from meshwit.system.mounting.local_services import TcpServer, read_server

_REQUEST: Final = struct.Struct("=QI4xi12xi4xQ32x")
"""A request holds its key, the thread, the number of the call, and the first two arguments."""
_RESPONSE: Final = struct.Struct("=QqiI")
_RECEIVE, _SEND, _CONTINUE = 0xC0502100, 0xC0182101, 1


def answer_calls(notifications: int, is_allowed: Callable[[TcpServer], bool], release: Callable[[int], None]) -> None:
    """Serve a descriptor until no process is left, and close it.

    Args:
        is_allowed: decides whether a program may connect to a server.
        release: frees a process that a program is about to trace, since a process can have only one tracer.
    """
    connect = CONNECT[os.uname().machine]
    poll = select.poll()
    poll.register(notifications, select.POLLIN)
    with open(notifications, "rb", buffering=0):
        # The kernel reports POLLHUP once no process uses the filter.
        while poll.poll()[0][1] == select.POLLIN:
            with contextlib.suppress(OSError):  # the call was interrupted
                fcntl.ioctl(notifications, _RECEIVE, request := bytearray(_REQUEST.size))
                key, thread, call, first, second = _REQUEST.unpack(request)
                verdict = 0, _CONTINUE
                if call != connect:
                    with contextlib.suppress(OSError):  # the kernel reports a process that is gone
                        release(thread if first == PTRACE_TRACEME else second)
                elif (server := read_server(thread, first, second)) and not is_allowed(server):
                    verdict = -errno.ECONNREFUSED, 0
                fcntl.ioctl(notifications, _SEND, _RESPONSE.pack(key, 0, *verdict))
