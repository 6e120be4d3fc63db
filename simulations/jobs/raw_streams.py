"""Relaying and punching over the simulated network, in place of `transport.raw_streams`."""

import asyncio
import itertools
from collections.abc import Callable

from meshwit.peer.transport.addresses import Address
from meshwit.peer.transport.link_errors import LinkError
from meshwit.peer.transport.raw_streams import TICKET_MARK
from simulations.hosts import End, Host
from simulations.network import Network


class SimulatedRawStreams:
    """The streams of one peer that carry none of its connections.

    Attributes:
        unread: what has arrived on each; an empty payload is the end.
        far_hosts: the host behind the relay, whose identity TLS would prove.
    """

    def __init__(self, host: Host, network: Network) -> None:
        self.unread: dict[End, asyncio.Queue[bytes]] = {}
        self.far_hosts: dict[End, Host] = {}
        self._host = host
        self._network = network
        self._ports = itertools.count(30_000 + 1000 * (host.index % 30))

    def discard(self, stream: End) -> None:
        self.unread.pop(stream, None)
        stream.close()

    async def present(self, stream: End, ticket: bytes) -> None:
        unread = self.unread[stream] = asyncio.Queue()
        if not stream.send(TICKET_MARK + ticket) or not (answer := await unread.get()):
            raise LinkError("unreachable", "the relay closed the connection")
        self.far_hosts[stream] = self._network.hosts[int(answer)]

    async def splice(self, one: End, other: End, pause_s: Callable[[int], float]) -> None:
        async def copy(source: End, target: End) -> None:
            target.send(b"%d" % source.other.host.index)
            while data := await self.unread[source].get():
                target.send(data)
                await asyncio.sleep(pause_s(len(data)))
            target.close()
            self.unread[target].put_nowait(b"")

        await asyncio.gather(copy(one, other), copy(other, one))

    def free_port(self, host: str) -> int:
        return next(self._ports)

    async def punch(self, port: int, address: Address) -> End:
        connected: asyncio.Future[End] = asyncio.get_running_loop().create_future()

        def answered(end: End) -> None:
            if connected.done():
                end.close()
            else:
                self.unread[end] = asyncio.Queue()
                connected.set_result(end)

        give_up = self._network.punch(self._host, port, address, answered)
        try:
            return await connected
        finally:
            give_up()
