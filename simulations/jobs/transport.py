"""Transport of simulated peers: streams of the simulated network, in place of TLS over TCP.

A stream is an `asyncio.Transport`, so that the product's `wire.connection` runs on it. The host that was reached proves
the identity of the peer, as TLS would. A host has one address.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache
from ipaddress import IPv4Address
from typing import Any, Final

from meshwit.peer.wire.addresses import Address
from meshwit.peer.wire.connection import Connection
from meshwit.peer.wire.host_limits import ConnectionGate
from meshwit.peer.wire.link_errors import LinkError
from meshwit.peer.wire.settings import LinkSettings
from meshwit.peer.wire.transport import Accepting
from simulations.hosts import DialFailure, End, Host
from simulations.jobs.clock import Clock
from simulations.keys import SimulatedKey
from simulations.network import Network

TLS_BYTES: Final = 22
PORT: Final = 7723
FIRST: Final = IPv4Address("10.0.0.1")


def address_of(host: Host) -> Address:
    """Address of a host."""
    return _numbered(host.index), PORT


def host_at(network: Network, address: Address) -> Host:
    """Host at an address."""
    return network.hosts[_number(address[0])]


@lru_cache(maxsize=4096)
def _numbered(index: int) -> str:
    return str(FIRST + index)


@lru_cache(maxsize=4096)
def _number(host: str) -> int:
    return int(IPv4Address(host)) - int(FIRST)


class Transport(asyncio.Transport):
    """One end of a stream, for a connection. It accepts all data at once, since the stream has a queue."""

    def __init__(self, end: End, connection: Connection, closed: Callable[[Transport], None]) -> None:
        super().__init__({"peername": address_of(end.other.host)})
        self.end = end
        self.connection = connection
        self._closed = closed
        self._loop = asyncio.get_running_loop()
        self._closing = False
        self._reading = True
        self._waiting: list[bytes] = []
        connection.connection_made(self)

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Do nothing: there is no buffer here."""

    def get_write_buffer_size(self) -> int:
        return 0

    def is_closing(self) -> bool:
        return self._closing

    def write(self, data: Any) -> None:
        if not self._closing and not self.end.send(bytes(data), len(data) + TLS_BYTES) and self.end.open:
            self.abort()

    def writelines(self, list_of_data: Iterable[Any]) -> None:
        for data in list_of_data:
            self.write(data)

    def close(self) -> None:
        if not self._closing:
            self.end.close()
            self._finish()

    def abort(self) -> None:
        self.close()

    def is_reading(self) -> bool:
        return self._reading

    def pause_reading(self) -> None:
        self._reading = False

    def resume_reading(self) -> None:
        self._reading = True
        waiting, self._waiting = self._waiting, []
        for data in waiting:
            self.received(data)

    # --- events of the network ---------------------------------------------------------------------------------------

    def received(self, data: bytes) -> None:
        """Take data from the stream."""
        if not self._reading:
            self._waiting.append(data)
            return
        rest = memoryview(data)
        while rest and not self._closing:
            room = self.connection.get_buffer(-1)[: len(rest)]
            room[:], rest = rest[: len(room)], rest[len(room) :]
            self.connection.buffer_updated(len(room))

    def broken(self) -> None:
        """The stream has ended."""
        if not self._closing:
            self.connection.eof_received()
            self._finish()

    def _finish(self) -> None:
        self._closing = True
        self._closed(self)
        self._loop.call_soon(self.connection.connection_lost, None)


class SimulatedListener:
    """Accepts connections of other peers."""

    def __init__(self, streams: SimulatedStreams, settings: LinkSettings, accepting: Accepting) -> None:
        self.turned_away = 0
        self._streams = streams
        self._accepting = accepting
        self._gate = ConnectionGate(settings.unproven_max, settings.unproven_per_host_max, settings.accepts_per_host_s)

    @property
    def unproven(self) -> int:
        """Number of connections whose peer has not proved its identity yet."""
        return self._gate.total

    def start(self, hosts: Sequence[str], port: int) -> int:
        """Start to listen."""
        self._streams.listening = self
        return port

    async def close(self) -> None:
        """Stop listening."""
        self._streams.listening = None

    def accepted(self, end: End) -> None:
        """Accept a connection, whose peer has to prove its identity, or close it if there are too many."""
        name = end.other.host.name
        if not end.open:
            return
        if not self._gate.enter(name, self._streams.clock.now):
            self.turned_away += 1
            end.close()
            return
        inside = [name]

        def leave() -> None:
            while inside:
                self._gate.leave(inside.pop())

        self._streams.begin(end, self._accepting(leave))


class SimulatedStreams:
    """Streams of one peer, in place of `wire.transport`. To be used on the running loop of the device.

    Attributes:
        transports: open transports, by their ends.
    """

    def __init__(self, host: Host, clock: Clock, network: Network) -> None:
        self.certificate = certificate_of(host)
        self.key = SimulatedKey(host.name).public_key
        self.clock = clock
        self.listening: SimulatedListener | None = None
        self.transports: dict[End, Transport] = {}
        self._host = host
        self._network = network

    async def dial(
        self, addresses: Sequence[Address], settings: LinkSettings, likely: Address | None
    ) -> tuple[End, Address]:
        """Dial the host at the first of these addresses."""
        answer: asyncio.Future[End | DialFailure] = asyncio.get_running_loop().create_future()

        def answered(result: End | DialFailure) -> None:
            if not answer.done():
                answer.set_result(result)
            elif not isinstance(result, DialFailure):
                result.close()

        self._network.dial(self._host, host_at(self._network, addresses[0]), answered, settings.connect_s)
        found = await answer
        if isinstance(found, DialFailure):
            raise LinkError("refused" if found is DialFailure.REFUSED else "timeout", "no peer listens there")
        return found, addresses[0]

    async def open(self, connection: Connection, dialled: End, address: Address, settings: LinkSettings) -> None:
        """Use a dialled end for a connection."""
        if not dialled.open:
            raise LinkError("unreachable", "the connection broke off")
        self.begin(dialled, connection)

    def begin(self, end: End, connection: Connection) -> None:
        """Make the transport between an end of a stream and a connection."""

        def closed(transport: Transport) -> None:
            self.transports.pop(transport.end, None)

        transport = Transport(end, connection, closed)
        if not transport.is_closing():
            self.transports[end] = transport

    def server(self, connection: Connection) -> tuple[bytes, bytes]:
        """Certificate and key of the peer that was dialled."""
        host = host_at(self._network, connection.remote)
        return certificate_of(host), SimulatedKey(host.name).public_key

    def listener(self, settings: LinkSettings, accepting: Accepting) -> SimulatedListener:
        """Listener for connections of other peers."""
        return SimulatedListener(self, settings, accepting)

    # --- events of the network ---------------------------------------------------------------------------------------

    def accepted(self, end: End) -> None:
        """Another peer has dialled."""
        if self.listening is not None:
            self.listening.accepted(end)

    def received(self, end: End, payload: bytes) -> None:
        """Take data from a stream."""
        transport = self.transports.get(end)
        if transport is not None:
            transport.received(payload)

    def broken(self, end: End) -> None:
        """A stream has ended."""
        transport = self.transports.get(end)
        if transport is not None:
            transport.broken()


def certificate_of(host: Host) -> bytes:
    """Simulated certificate of a host's key."""
    return b"certificate of " + host.name.encode()
