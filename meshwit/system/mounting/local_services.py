"""Notices when a program in a view connects to `localhost`, by which its caller meant another device."""

from __future__ import annotations

import contextlib
import errno
import fcntl
import ipaddress
import os
import select
import socket
import struct
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

assert sys.platform == "linux" or not TYPE_CHECKING

_REQUEST: Final = struct.Struct("=QI20xQQ32x")
_RESPONSE: Final = struct.Struct("=QqiI")
_RECEIVE, _SEND, _CONTINUE = 0xC0502100, 0xC0182101, 1
_ADDRESS_AT: Final[dict[int, slice]] = {socket.AF_INET: slice(4, 8), socket.AF_INET6: slice(8, 24)}
_LISTENING: Final = "0A"


def find_listener(port: int) -> int:
    """The inode of a socket that listens on a TCP port of this device; 0 if there is none."""
    for name in ("tcp", "tcp6"):
        with contextlib.suppress(OSError), open(f"/proc/self/net/{name}", encoding="ascii") as table:
            for fields in map(str.split, table):
                if fields[3] == _LISTENING and fields[1].endswith(f":{port:04X}"):
                    return int(fields[9])
    return 0


def answer_connects(notifications: int, is_allowed: Callable[[int], bool]) -> None:
    """Decide each `connect` to a loopback port until no process is left, and close; see seccomp_unotify(2)."""
    poll = select.poll()
    poll.register(notifications, select.POLLIN)
    with open(notifications, "rb", buffering=0):
        while poll.poll()[0][1] == select.POLLIN:
            with contextlib.suppress(OSError):  # the call was interrupted
                fcntl.ioctl(notifications, _RECEIVE, request := bytearray(_REQUEST.size))
                key, thread, _, address = _REQUEST.unpack(request)
                port = _read_loopback_port(thread, address)
                verdict = (0, _CONTINUE) if not port or is_allowed(port) else (-errno.ECONNREFUSED, 0)
                fcntl.ioctl(notifications, _SEND, _RESPONSE.pack(key, 0, *verdict))


def _read_loopback_port(thread: int, address: int) -> int:
    with contextlib.suppress(OSError, OverflowError, ValueError), open(f"/proc/{thread}/mem", "rb", 0) as memory:
        data = os.pread(memory.fileno(), 28, address)
        if (place := _ADDRESS_AT.get(int.from_bytes(data[:2], sys.byteorder))) is not None:
            host = ipaddress.ip_address(data[place])
            host = getattr(host, "ipv4_mapped", None) or host
            return int.from_bytes(data[2:4], "big") if host.is_loopback or host.is_unspecified else 0
    return 0
