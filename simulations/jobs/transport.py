"""Transport of simulated peers: streams of the simulated network, in place of TLS over TCP.

A stream is an `asyncio.Transport`, so that the product's `transport.connection` runs on it. The host that was reached
proves the identity of the peer, as TLS would. A host has one address.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

from meshwit.peer.transport.addresses import Address
from meshwit.peer.transport.connection import Connection
from meshwit.peer.transport.host_limits import ConnectionGate
from meshwit.peer.transport.link_errors import LinkError
from meshwit.peer.transport.raw_streams import TICKET_MARK
from meshwit.peer.transport.settings import LinkSettings
from meshwit.peer.transport.tls_transport import Accepting
from simulations.hosts import DialFailure, End, Host
from simulations.jobs.clock import Clock
from simulations.jobs.raw_streams import SimulatedRawStreams
from simulations.keys import SimulatedKey
from simulations.network import Network

TLS_BYTES: Final = 22
PORT: Final = 7723


def address_of(network: Network, host: Host, seen_by: Host | None = None) -> Address:
    """A host's own address, or the one that another host sees."""
    return network.routers.address_of(host, seen_by), PORT


class Transport(asyncio.Transport):
    """One end of a stream, for a connection. It accepts all data at once, since the stream has a queue."""

    def __init__(
        self, end: End, remote: Address, far: Host, connection: Connection, closed: Callable[[Transport], None]
    ) -> None:
        super().__init__({"peername": remote, "ssl_object": far})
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
        self.entrances: dict[bytes, Any] = {}
        self.on_ticket: Callable[[bytes, Any], bool] = lambda _ticket, _stream: False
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
    """Streams of one peer, in place of `transport.tls_transport`. To be used on the running loop of the device.

    Attributes:
        transports: open transports, by their ends.
    """

    def __init__(self, host: Host, clock: Clock, network: Network) -> None:
        self.certificate = certificate_of(host)
        self.key = SimulatedKey(host.name).public_key
        self.clock = clock
        self.listening: SimulatedListener | None = None
        self.transports: dict[End, Transport] = {}
        self.raw = SimulatedRawStreams(host, network)
        self._silent: set[End] = set()
        self._host = host
        self._network = network

    async def dial(
        self, addresses: Sequence[Address], settings: LinkSettings, likely: Address | None
    ) -> tuple[End, Address]:
        """Dial the first of these addresses that leads to a host."""
        routers = self._network.routers
        hosts = ((each, routers.host_at(each[0], self._host)) for each in addresses)
        address, target = next((each for each in hosts if each[1] is not None), (None, None))
        if address is None or target is None:
            refused = any(routers.refuses(host) for host, _ in addresses)
            await asyncio.sleep(settings.refused_grace_s if refused else settings.connect_s)
            raise LinkError("refused" if refused else "timeout", "no host has that address")
        answer: asyncio.Future[End | DialFailure] = asyncio.get_running_loop().create_future()

        def answered(result: End | DialFailure) -> None:
            if not answer.done():
                answer.set_result(result)
            elif not isinstance(result, DialFailure):
                result.close()

        self._network.dial(self._host, target, answered, settings.connect_s)
        found = await answer
        if isinstance(found, DialFailure):
            raise LinkError("refused" if found is DialFailure.REFUSED else "timeout", "no peer listens there")
        return found, address

    async def accept(self, connection: Connection, stream: End, settings: LinkSettings) -> None:
        """Use a relayed or punched end for a connection."""
        if not stream.open:
            raise ConnectionResetError
        self.begin(stream, connection)

    async def open(self, connection: Connection, dialled: End, address: Address, settings: LinkSettings) -> None:
        """Use a dialled end for a connection."""
        if not dialled.open:
            raise LinkError("unreachable", "the connection broke off")
        self.begin(dialled, connection)

    def begin(self, end: End, connection: Connection) -> None:
        """Make the transport between an end of a stream and a connection."""

        def closed(transport: Transport) -> None:
            self.transports.pop(transport.end, None)

        remote = address_of(self._network, end.other.host, self._host)
        transport = Transport(end, remote, self.raw.far_hosts.pop(end, end.other.host), connection, closed)
        unread = self.raw.unread.pop(end, None)
        while unread is not None and not unread.empty():
            transport.received(unread.get_nowait())
        if not transport.is_closing():
            self.transports[end] = transport

    def server(self, connection: Connection) -> tuple[bytes, bytes]:
        """Certificate and key of the peer that was dialled."""
        host = connection.tls()
        return certificate_of(host), SimulatedKey(host.name).public_key

    def listener(self, settings: LinkSettings, accepting: Accepting) -> SimulatedListener:
        """Listener for connections of other peers."""
        return SimulatedListener(self, settings, accepting)

    # --- events of the network ---------------------------------------------------------------------------------------

    def accepted(self, end: End) -> None:
        """Another peer has dialled; its first bytes show what for."""
        self._silent.add(end)

    def received(self, end: End, payload: bytes) -> None:
        """Take data from a stream."""
        if end in self.raw.unread:
            self.raw.unread[end].put_nowait(payload)
        elif end in self._silent and self.listening is not None:
            self._silent.remove(end)
            if not payload.startswith(TICKET_MARK):
                self.listening.accepted(end)
            elif self.listening.on_ticket(payload[1:], end):
                self.raw.unread[end] = asyncio.Queue()
            else:
                end.close()
        transport = self.transports.get(end)
        if transport is not None:
            transport.received(payload)

    def broken(self, end: End) -> None:
        """A stream has ended."""
        self._silent.discard(end)
        if end in self.raw.unread:
            self.raw.unread[end].put_nowait(b"")
        transport = self.transports.get(end)
        if transport is not None:
            transport.broken()


def certificate_of(host: Host) -> bytes:
    """Simulated certificate of a host's key."""
    return b"certificate of " + host.name.encode()
