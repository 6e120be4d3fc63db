"""Links that move to another connection while the old one is slow or dead."""

import asyncio
import contextlib
import ipaddress

import pytest

from meshwit.peer.transport.frames import Channel
from meshwit.peer.transport.link_errors import CANNOT_MOVE, LinkError
from meshwit.peer.transport.nat.path_monitor import PING_EVERY_S, SILENT_S
from meshwit.peer.transport.nat.remote_links import RemoteLinks
from tests.patience import advance_clock
from tests.peer.transport.wire_mesh import peers, run

MESSAGES = [bytes([each]) * 20_000 for each in range(20)]


class GatedPath(asyncio.Protocol):
    """One end of a forwarded connection. While `held` is not None, it keeps what it receives."""

    def __init__(self) -> None:
        self.held: bytearray | None = None
        self.other: GatedPath

    def connection_made(self, transport) -> None:
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        if self.held is not None:
            self.held += data
        elif not self.other.transport.is_closing():
            self.other.transport.write(data)

    def let_through(self, size: int | None = None) -> None:
        self.other.transport.write(self.held[:size])
        del self.held[:size]


@contextlib.asynccontextmanager
async def half_moved(folder):
    """Yields two peers, and the gate behind which `MESSAGES` and the end of the old connection wait for the second."""
    loop, near, far = asyncio.get_running_loop(), GatedPath(), GatedPath()
    near.other, far.other = far, near
    async with peers(folder, "a", "b") as (a, b):
        server = await loop.create_server(lambda: near, "127.0.0.1", 0)
        await loop.create_connection(lambda: far, *b.address)
        try:
            link = await a.links.connect(b.id, [server.sockets[0].getsockname()])
            near.held = bytearray()
            assert all(link.send(Channel.JOB, each) for each in MESSAGES)
            await a.links.move(link, [b.address], 20)
            await a.until(lambda: not link.is_switching and near.transport.is_closing())
            yield a, b, near
        finally:
            for each in (server, near.transport, far.transport):
                each.close()


def test_move_does_not_overtake_the_previous_one(tmp_path):
    async def main():
        async with half_moved(tmp_path) as (a, b, gate):
            link = a.links.links[b.id]
            link.send(Channel.JOB, b"later")
            with pytest.raises(LinkError, match=CANNOT_MOVE):
                await a.links.move(link, [b.address], 20)
            gate.let_through()
            await b.until(lambda: len(b.got) > len(MESSAGES))
            before = link.connection_id
            await a.links.move(link, [b.address], 20)
            assert b.links.links[a.id].connection_id == link.connection_id != before
            assert [payload for _, payload in b.got] == [*MESSAGES, b"later"] and not a.downs() + b.downs()

    run(main)


def test_link_ends_if_the_connection_that_it_leaves_is_silent(tmp_path):
    async def main():
        async with half_moved(tmp_path) as (a, b, _):
            link, checks = b.links.links[a.id], []
            RemoteLinks(lambda _, monitor: checks.append(monitor)).watch(link)
            for second in range(2 * round(SILENT_S)):
                advance_clock(PING_EVERY_S)
                await b.until(lambda each=second: len(checks) > each or link.ended)
            assert link.route == "local" and "nothing arrived" in link.ended.reason
            await a.until(a.downs)

    run(main, 60)


def test_link_waits_for_a_slow_connection_that_it_leaves(tmp_path):
    async def main():
        async with half_moved(tmp_path) as (a, b, gate):
            checks = []
            watcher = RemoteLinks(lambda _, monitor: checks.append(monitor))
            watcher.watch(b.links.links[a.id])
            for second in range(3 * round(SILENT_S)):
                gate.let_through(len(MESSAGES[0]))
                advance_clock(PING_EVERY_S)
                await b.until(lambda each=second: len(checks) > each and len(b.got) >= each - 1)
            gate.let_through()
            await b.until(lambda: len(b.got) == len(MESSAGES))
            advance_clock(PING_EVERY_S)
            await b.until(lambda: checks[-1] is None)
            assert [payload for _, payload in b.got] == MESSAGES and not b.downs() and not watcher.monitors

    run(main, 60)


@pytest.mark.parametrize(
    ("host", "announced", "route"),
    [
        ("192.168.1.11", ["100.64.0.11", "192.168.1.11"], "local"),
        ("192.168.1.1", ["100.64.0.11", "192.168.1.11"], "direct"),  # the address of a router
        ("192.168.3.11", ["192.168.3.11"], "direct"),  # another network
    ],
)
def test_link_becomes_local_when_its_address_is_announced_later(tmp_path, host, announced, route):
    async def main():
        async with peers(tmp_path, "a", "b") as (a, b):
            link = await a.links.connect(b.id, [b.address])
            a.links.networks = lambda: [ipaddress.ip_network("192.168.1.0/24")]
            link.connection.remote, link.connection.is_local = (host, 7723), False
            assert not a.links.update_route(link, ["100.64.0.11"])
            assert a.links.update_route(link, announced) == (route == "local")
            assert link.route == route
            assert not a.links.update_route(link, announced)

    run(main)
