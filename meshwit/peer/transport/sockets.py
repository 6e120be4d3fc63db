"""Sockets for IPv4 and IPv6 on one port, and addresses in the form that sockets take. Adapter."""

import contextlib
import errno
import ipaddress
import socket
from collections.abc import Sequence
from typing import Final

from meshwit.peer.transport.addresses import Address
from meshwit.system import SYSTEM

type SocketAddress = tuple[str, int] | tuple[str, int, int, int]
PORT_TAKEN: Final = {errno.EADDRINUSE, errno.EACCES}
"""Errors for a port held by another socket; Windows reports some as EACCES."""
UNCONFIRMED_S: Final = 4
"""Seconds that sent data may stay unacknowledged before the connection closes. Lower: brief wireless interference
drops links; higher: work stalls longer after a device moves."""
DELAYED_S: Final = 120
"""Replaces the limits on unacknowledged and unsent data between sites, where pings detect a broken link."""
IDLE_S: Final = 10
"""Idle seconds before the system sends a keepalive probe."""
SEGMENT_BYTES: Final = 1200
"""Data in one packet of a connection between devices. With all headers it fits into 1280 bytes, which each path of IPv6
has to carry. Higher: devices behind some VPNs do not work together; lower: more of the network goes into headers."""
_PORT_TRIES: Final = 20
_NO_SUCH_FAMILY: Final = {errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL, errno.EPROTONOSUPPORT}


def bind_sockets(hosts: Sequence[str], port: int, kind: socket.SocketKind) -> list[socket.socket]:
    """Sockets of that kind, bound to all hosts on one port. IPv6 hosts may be missing if the system has no IPv6.

    Port 0 stands for a port that is free on all of them. Raises OSError.
    """
    for attempt in range(_PORT_TRIES):
        sockets: list[socket.socket] = []
        chosen = port
        try:
            for host in hosts:
                try:
                    sock = _bind(host, chosen, kind)
                except OSError as error:
                    if ":" in host and error.errno in _NO_SUCH_FAMILY:
                        continue
                    raise
                sockets.append(sock)
                chosen = sock.getsockname()[1]
        except OSError as error:
            for sock in sockets:
                sock.close()
            if port == 0 and error.errno in PORT_TAKEN and attempt < _PORT_TRIES - 1:
                continue
            raise
        if not sockets:
            raise OSError(errno.EADDRNOTAVAIL, f"none of {', '.join(hosts)} is an address of this device")
        return sockets
    raise AssertionError("the loop returns or raises")


def _bind(host: str, port: int, kind: socket.SocketKind) -> socket.socket:
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    sock = socket.socket(family, kind)
    try:
        sock.setblocking(False)
        if family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        if kind == socket.SOCK_STREAM:
            with contextlib.suppress(OSError):
                SYSTEM.prepare_listener(sock)
        else:
            SYSTEM.prepare_datagrams(sock)
        sock.bind((host, port))
    except BaseException:
        sock.close()
        raise
    return sock


def socket_address(address: Address) -> tuple[socket.AddressFamily, SocketAddress]:
    """Family and socket address of a numeric address. Raises OSError for an unknown zone."""
    host, port = address
    if ":" not in host:
        return socket.AF_INET, (host, port)
    bare, _, zone = host.partition("%")
    scope = 0 if not zone else int(zone) if zone.isdigit() else socket.if_nametoindex(zone)
    return socket.AF_INET6, (bare, port, 0, scope)


def prepare_for_links(sock: socket.socket) -> None:
    """Configure a TCP socket for a link whose other end may move, sleep or lose power.

    Disables Nagle's algorithm: writes are already coalesced, and asyncio disables it only on sockets it creates. The
    system closes the connection if data stays unacknowledged for `UNCONFIRMED_S` (the default is minutes), and
    probes an idle peer every `IDLE_S`, which also keeps the connection open in routers.
    """
    _set(sock, socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    _set(sock, socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    idle = getattr(socket, "TCP_KEEPIDLE", getattr(socket, "TCP_KEEPALIVE", None))  # macOS has the second name
    for option, value in (
        (idle, IDLE_S),
        (getattr(socket, "TCP_KEEPINTVL", None), 1),
        (getattr(socket, "TCP_KEEPCNT", None), UNCONFIRMED_S),
    ):
        if option is not None:
            _set(sock, socket.IPPROTO_TCP, option, value)
    with contextlib.suppress(OSError):
        SYSTEM.limit_retransmission(sock, UNCONFIRMED_S)


def tolerate_delays(sock: socket.socket) -> None:
    """Keep a connection open behind a full uplink or a rate limit."""
    with contextlib.suppress(OSError):
        SYSTEM.limit_retransmission(sock, DELAYED_S)


def limit_segments(sock: socket.socket, host: str) -> None:
    """Limit packets to `SEGMENT_BYTES` in both directions; call before connecting.

    Some VPNs and switches silently drop larger packets, so devices connect but no data arrives. Loopback is
    unaffected.
    """
    option = getattr(socket, "TCP_MAXSEG", None)  # Windows has none, and finds such paths by itself
    if option is not None and not ipaddress.ip_address(host.split("%")[0]).is_loopback:
        _set(sock, socket.IPPROTO_TCP, option, SEGMENT_BYTES)


def _set(sock: socket.socket, level: int, option: int, value: int) -> None:
    """Set an option if the system supports it; the link works without it."""
    with contextlib.suppress(OSError):
        sock.setsockopt(level, option, value)
