"""Sealed datagrams over UDP, IPv4 and IPv6. Adapter.

A lost datagram is not an error: failed sends are only counted, as are ICMP errors (port unreachable, no route),
which reach the socket as exceptions. Datagrams that fail to decrypt are rate-limited per host, so that a flood is
dropped without decrypting it.
"""

import asyncio
import contextlib
import ipaddress
import socket
import time
from collections import Counter
from collections.abc import Callable, Sequence
from enum import IntEnum
from functools import lru_cache
from typing import Any, Final

from meshwit.model.ids import PeerId
from meshwit.peer.transport.addresses import Address, from_socket
from meshwit.peer.transport.datagram_encryption import DATAGRAM_BYTES_MAX, Opened, Sealer
from meshwit.peer.transport.host_limits import TokenBuckets
from meshwit.peer.transport.sockets import PORT_TAKEN, bind_sockets, socket_address
from meshwit.peer.transport.traffic import Traffic


class DatagramKind(IntEnum):
    """The topic of a datagram, which determines its handler."""

    GOSSIP = 1
    DIRECTORY = 2
    PROBE = 3


type Handler = Callable[[PeerId, Address, bytes], None]

FORGED_PER_HOST_S: Final = 50.0
"""Undecryptable datagrams allowed per host per second; the burst is four times that. Beyond it, all of the host's
datagrams are dropped unread. Too low: a member sharing an attacker's address is cut off sooner."""
_BUFFER_BYTES: Final = 4 * 1024 * 1024


_parse_host: Final = lru_cache(maxsize=4096)(ipaddress.ip_address)


class Datagrams:
    """The UDP socket of a peer, one for each IP version.

    Args:
        sealer: seals and opens.
        is_expelled: True for a peer whose datagrams are dropped although they open.
    """

    def __init__(self, sealer: Sealer, is_expelled: Callable[[PeerId], bool] = lambda _peer: False) -> None:
        self.rejected: Counter[str] = Counter()
        """Dropped datagrams, by reason."""
        self._sealer = sealer
        self._is_expelled = is_expelled
        self._handlers: dict[int, Handler] = {}
        self._transports: dict[int, asyncio.DatagramTransport] = {}
        self._traffic = Traffic()
        self._budget = TokenBuckets(FORGED_PER_HOST_S, 4 * FORGED_PER_HOST_S)

    def on_datagram(self, kind: int, handler: Handler) -> None:
        """Sets the handler of a kind: `handler(sender, address, payload)`."""
        self._handlers[kind] = handler

    async def start(self, hosts: Sequence[str] = ("0.0.0.0", "::"), port: int = 0) -> int:
        """Listens on one port for all hosts, on another port if that one is taken; returns the port. Raises OSError."""
        loop = asyncio.get_running_loop()
        try:
            sockets = bind_sockets(hosts, port, socket.SOCK_DGRAM)
        except OSError as error:
            if port == 0 or error.errno not in PORT_TAKEN:
                raise
            sockets = bind_sockets(hosts, 0, socket.SOCK_DGRAM)
        bound = 0
        try:
            while sockets:
                sock = sockets[0]
                with contextlib.suppress(OSError):
                    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _BUFFER_BYTES)
                bound = sock.getsockname()[1]
                family = int(sock.family)
                transport, _ = await loop.create_datagram_endpoint(lambda: _Receiver(self), sock=sock)
                sockets.pop(0)
                self._transports[family] = transport
        except BaseException:
            self.close()
            raise
        finally:
            for opened in sockets:
                opened.close()
        return bound

    def send(self, address: Address, kind: int, payload: bytes) -> bool:
        """Sends one datagram to a numeric address; False if there is no route. Raises ValueError if it is too long."""
        transport = self._transports.get(socket.AF_INET6 if ":" in address[0] else socket.AF_INET)
        if transport is None or transport.is_closing():
            return False
        sealed = self._sealer.seal(kind, payload)
        try:
            _parse_host(address[0])  # the socket would resolve a name, and block the loop
            transport.sendto(sealed, socket_address(address)[1])
        except OSError, ValueError, TypeError:
            self.rejected["unsendable"] += 1
            return False
        self._traffic.sent(len(sealed))
        return True

    def stats(self) -> Traffic:
        """Bytes and datagrams so far, both ways, without the headers of UDP and IP."""
        return self._traffic.copy()

    def close(self) -> None:
        """Closes the sockets."""
        for transport in self._transports.values():
            transport.abort()  # on Windows, `close` never finishes during a send
        self._transports.clear()

    def received(self, datagram: bytes, name: Any) -> None:
        """Handles a datagram from a socket."""
        self._traffic.received(len(datagram))
        host = str(name[0])
        now = time.monotonic()
        if self._budget.left(host, now) < 1:
            self.rejected["flood"] += 1
            return
        opened = self._sealer.open(datagram) if len(datagram) <= DATAGRAM_BYTES_MAX else None
        if not isinstance(opened, Opened):
            self.rejected["long" if opened is None else opened.why] += 1
            self._budget.spend(host, now)
            return
        if self._is_expelled(opened.sender):
            self.rejected["expelled"] += 1
            return
        handler = self._handlers.get(opened.kind)
        if handler is None:
            self.rejected["unknown kind"] += 1
            return
        handler(opened.sender, from_socket(name), opened.payload)


class _Receiver(asyncio.DatagramProtocol):
    """Passes datagrams on. Errors of the socket are counted, and do not close it."""

    def __init__(self, owner: Datagrams) -> None:
        self._owner = owner

    def datagram_received(self, data: bytes, addr: Any) -> None:
        self._owner.received(data, addr)

    def error_received(self, exc: Exception) -> None:
        self._owner.rejected["icmp"] += 1
