"""Two peers that dial each other at once end with one link, which is never reported as down and loses nothing."""

import asyncio
import random

import pytest
from wire_mesh import TestPeer, peers, run

from meshwit.peer.transport.frames import Channel

ROUNDS = 150
MESSAGES = 12


class Chatter:
    """Sends numbered messages as soon as a link is up, some in every turn of the loop."""

    def __init__(self, peer: TestPeer) -> None:
        self.peer = peer
        self.task: asyncio.Task | None = None
        note = peer.link_up

        def up(link) -> None:
            note(link)
            assert link.send(Channel.JOB, b"0")
            self.task = asyncio.create_task(self.chat(link))

        peer.link_up = up

    async def chat(self, link) -> None:
        for number in range(1, MESSAGES):
            assert link.send(Channel.JOB, b"%d" % number)
            await asyncio.sleep(0)


def settled(*both: TestPeer) -> bool:
    return all(each.links.connection_count == 1 for each in both)


EXPECTED = [b"%d" % number for number in range(MESSAGES)]


@pytest.mark.slow
@pytest.mark.sample(1)
@pytest.mark.parametrize("lower_first", [True, False])
def test_hundreds_of_simultaneous_dials(tmp_path, lower_first):
    """Whichever of the two begins, and however far the other has come by then."""

    async def main():
        chance = random.Random(5)
        async with peers(tmp_path, "a", "b") as both:
            first, second = sorted(both, key=lambda peer: peer.id, reverse=not lower_first)
            for peer in both:
                Chatter(peer)
            for _ in range(ROUNDS):
                for peer in both:
                    peer.events.clear()
                    peer.got.clear()

                async def later(turns: int) -> None:
                    for _ in range(turns):
                        await asyncio.sleep(0)
                    await second.links.connect(first.id, [first.address])

                await asyncio.gather(first.links.connect(second.id, [second.address]), later(chance.randrange(6)))
                for peer in both:
                    await peer.until(lambda each=peer: len(each.got) == MESSAGES)
                    assert [payload for _, payload in peer.got] == EXPECTED
                await first.until(lambda: settled(*both))
                assert [each.events[0][0] for each in both] == ["up", "up"]
                assert [len(each.events) for each in both] == [1, 1]
                first.links.links[second.id].close()
                await second.until(lambda: second.downs() and not second.links.connection_count)
                await first.until(lambda: not first.links.connection_count)
            assert first.links.duplicates > 10, "the test does meet what it is about"

    run(main, 60)


@pytest.mark.slow
def test_data_on_losing_connection_arrives_first(tmp_path):
    """Megabytes wait on one connection when the other comes up: all arrive, in order, before later messages."""

    async def main():
        async with peers(tmp_path, "a", "b") as both:
            order: dict[str, list[int]] = {each.name: [] for each in both}
            for peer in both:
                note = peer.link_up

                def up(link, note=note) -> None:
                    note(link)
                    for number in range(6):
                        assert link.send(Channel.JOB, bytes([number]) * 900_000)

                peer.link_up = up
                peer.links.on_message(Channel.JOB, lambda link, payload, name=peer.name: order[name].append(payload[0]))
            a, b = both
            met = 0
            for _ in range(15):
                for peer in both:
                    peer.events.clear()
                    order[peer.name].clear()
                before = a.links.duplicates
                link, back = await asyncio.gather(
                    a.links.connect(b.id, [b.address]), b.links.connect(a.id, [a.address])
                )
                assert link.send(Channel.JOB, b"\x63")
                assert back.send(Channel.JOB, b"\x63")
                for peer in both:
                    await peer.until(lambda each=peer: len(order[each.name]) == 7)
                    assert order[peer.name] == [0, 1, 2, 3, 4, 5, 0x63]
                await a.until(lambda: settled(*both))
                assert not a.downs() and not b.downs()
                met += a.links.duplicates - before
                link.close()
                await b.until(lambda: not b.links.connection_count)
                await a.until(lambda: not a.links.connection_count)
            assert met > 3

    run(main, 60)


def test_many_peers_that_all_dial_each_other_at_once(tmp_path):
    """Every pair dials from both sides, and ends with one connection and one link on each side."""

    async def main():
        names = [f"p{number}" for number in range(8)]
        async with peers(tmp_path, *names) as crowd:
            for peer in crowd:
                for other in crowd:
                    peer.links.keep(other.id, [other.address])
            for peer in crowd:
                await peer.until(lambda each=peer: len(each.links.links) == len(crowd) - 1)
                await peer.until(lambda each=peer: each.links.connection_count == len(crowd) - 1)
            assert all(not each.downs() for each in crowd)
            assert sum(each.links.duplicates for each in crowd) > 0

    run(main, 40)


def test_a_peer_that_was_restarted_replaces_its_old_link(tmp_path):
    """The old process vanished without notice, as in a power cut: the old link goes down, and a new one comes up."""

    async def main():
        async with peers(tmp_path, "a", "b") as (a, b):
            await b.links.connect(a.id, [a.address])
            await a.until(lambda: a.ups() == 1)
            old = a.links.links[b.id]
            b.links.links[a.id].hold_input()  # it answers nothing any more
            doubles: list = []
            a.links.on_double = doubles.append
            reborn = TestPeer(tmp_path, "b")
            await reborn.start()
            try:
                reborn.links.keep(a.id, [a.address])
                await a.until(lambda: a.ups() == 2)
                assert [each[0] for each in a.events] == ["up", "down", "up"]
                assert a.downs()[0].kind == "closed"
                assert old.ended is not None and a.links.links[b.id] is not old
                assert not doubles
            finally:
                await reborn.links.close()

    run(main)


@pytest.mark.parametrize("dialler", ["a", "b"])
def test_a_link_that_only_one_side_lost_is_replaced(tmp_path, dialler):
    """One side gave the connection up, and the other did not notice; it dials again and names the connection that it
    lost."""

    async def main():
        async with peers(tmp_path, "a", "b") as both:
            one, other = both if dialler == "a" else both[::-1]
            await one.links.connect(other.id, [other.address])
            await other.until(lambda: other.ups() == 1)
            old = other.links.links[one.id]
            old._current._transport.abort = lambda: None  # as if no packet left
            old.close(goodbye=False)
            await other.links.connect(one.id, [one.address])
            await one.until(lambda: one.ups() == 2)
            assert [each[0] for each in one.events] == ["up", "down", "up"]
            one.links.links[other.id].send(Channel.JOB, b"works")
            await other.until(lambda: other.got)
            del old._current._transport.abort
            old._current._transport.abort()

    run(main)
