"""Notices when a program in a view connects to `localhost`, by which its caller meant another device."""

import contextlib
import ipaddress
import os
import re
import socket
import sys
from typing import TYPE_CHECKING, Final, NamedTuple

assert sys.platform == "linux" or not TYPE_CHECKING

_ADDRESS_AT: Final[dict[int, slice]] = {socket.AF_INET: slice(4, 8), socket.AF_INET6: slice(8, 24)}
_LISTENING: Final = "0A"
_DNS_PORT: Final = 53


class TcpServer(NamedTuple):
    """The destination of a connection."""

    host: ipaddress.IPv4Address | ipaddress.IPv6Address
    port: int

    @property
    def is_localhost(self) -> bool:
        """Whether the address means whichever device uses it."""
        return self.host.is_loopback or self.host.is_unspecified


def list_listeners() -> dict[int, int]:
    """Return the TCP ports on which this device listens, each with the inode of one of its sockets."""
    found: dict[int, int] = {}
    for name in ("tcp", "tcp6"):
        with contextlib.suppress(OSError), open(f"/proc/self/net/{name}", encoding="ascii") as table:
            for fields in map(str.split, table):
                if fields[3] == _LISTENING:
                    found.setdefault(int(fields[1].rpartition(":")[2], 16), int(fields[9]))
    return found


def find_listener(port: int) -> int:
    """The inode of a socket that listens on a TCP port of this device; 0 if there is none."""
    return list_listeners().get(port, 0)


def read_server(thread: int, descriptor: int, address: int) -> TcpServer | None:
    """Return the destination of a thread's `connect` with these arguments; None for a name lookup, or if not TCP."""
    with contextlib.suppress(OSError, OverflowError, ValueError), open(f"/proc/{thread}/mem", "rb", 0) as memory:
        data = os.pread(memory.fileno(), 28, address)
        if (place := _ADDRESS_AT.get(int.from_bytes(data[:2], sys.byteorder))) is None:
            return None
        host, port = ipaddress.ip_address(data[place]), int.from_bytes(data[2:4], "big")
        host = getattr(host, "ipv4_mapped", None) or host
        if port == _DNS_PORT and str(host) in _list_name_servers():
            return None
        if port and _may_be_tcp(thread, descriptor):
            return TcpServer(host, port)
    return None


def _may_be_tcp(thread: int, descriptor: int) -> bool:
    """Return False if a socket is known not to use TCP.

    The C library connects UDP sockets without sending anything, to sort the addresses of a name.
    """
    try:
        return b"TCP" in os.getxattr(f"/proc/{thread}/fd/{descriptor}", "system.sockprotoname")
    except OSError:
        return True


def _list_name_servers() -> list[str]:
    """Return the addresses of this device's name servers.

    A view has this device's `resolv.conf`, so its programs mean this device's servers.
    """
    named = []
    with contextlib.suppress(OSError), open("/etc/resolv.conf", encoding="ascii", errors="replace") as file:
        named = re.findall(r"(?m)^nameserver[ \t]+([\da-f.:]+)", file.read())
    return named or ["127.0.0.1"]
