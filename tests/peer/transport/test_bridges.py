"""Bridges between members with different protocols, and the update that crosses them."""

import asyncio
import contextlib

import pytest
from wire_mesh import peers, run

from meshwit.peer.transport.links import Channel, LinkError
from meshwit.peer.update_service import UpdateService, _Order
from meshwit.updates.messages import OfferedBuild, UpdateState
from meshwit.version import PROTOCOL


@contextlib.asynccontextmanager
async def differing(folder):
    async with peers(folder, "ada", "bob") as (ada, bob):
        bob.protocol += 1
        for peer in (ada, bob):
            peer.links.allow_bridges()
        yield ada, bob


async def dial(one, other):
    with pytest.raises(LinkError) as refused:
        await one.links.connect(other.id, [other.address])
    assert refused.value.kind == "other_protocol"
    await other.until(lambda: other.links.bridges.get(one.id))


def test_both_ends_get_a_bridge_and_no_link(tmp_path):
    async def main():
        async with differing(tmp_path) as (ada, bob):
            await dial(ada, bob)
            first = ada.links.bridges.get(bob.id)
            assert (first.info.name, first.info.protocol) == ("bob", PROTOCOL + 1)
            await dial(ada, bob)
            await dial(bob, ada)
            assert list(ada.links.bridges) == [first], "a further dial must not interrupt an update"
            assert not (ada.ups() or bob.ups())
            closed = []
            ada.links.bridges.on_closed = closed.append
            await bob.links.close()
            await ada.until(lambda: closed == [bob.id])

    run(main)


def test_attack_other_channel_on_a_bridge(tmp_path):
    async def main():
        async with differing(tmp_path) as (ada, bob):
            await dial(ada, bob)
            ada.links.bridges.get(bob.id).send(Channel.JOB, b"work")
            await bob.until(lambda: bob.links.bridges.get(ada.id) is None)
            assert bob.got == []

    run(main)


def test_link_replaces_the_bridge(tmp_path):
    async def main():
        async with differing(tmp_path) as (ada, bob):
            await dial(ada, bob)
            await bob.links.close()
            async with peers(tmp_path, "bob") as (updated,):
                await updated.links.connect(ada.id, [ada.address])
                await ada.until(ada.ups)
                assert list(ada.links.bridges) == []

    run(main)


@pytest.mark.parametrize(
    ("knows_owner", "reason"), [(False, "does not know this device"), (True, "has a newer meshwit")]
)
def test_attack_update_from_another_owner(tmp_path, knows_owner, reason):
    """The second case shows that the offer arrives, from the side that cannot dial."""

    async def main():
        async with differing(tmp_path) as (ada, bob), asyncio.TaskGroup() as tasks:
            sender, _ = (
                UpdateService(
                    peer.id,
                    peer.links,
                    is_own=lambda _, is_own=is_own: is_own,
                    addresses_of=lambda _: [],
                    spawn=tasks.create_task,
                    is_temporary=False,
                )
                for peer, is_own in ((ada, True), (bob, knows_owner))
            )
            await dial(bob, ada)
            build = OfferedBuild(attempt="a", version="0.0.1", protocol=1, digest="d", size=1)
            answer = await sender.offer(_Order(bob.id, build, ""))
            assert answer.state is UpdateState.REFUSED and reason in answer.reason

    run(main)
