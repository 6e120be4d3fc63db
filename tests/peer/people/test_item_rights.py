"""Who may see and steer items, and drain a device."""

import pytest

from meshwit.peer.control.api import PeerError
from meshwit.peer.jobs.items.mesh_items import MeshItems
from meshwit.peer.people.device_health import DrainRequest
from meshwit.peer.protocol.items import ItemChange, ItemQuery, OutputQuery
from tests.peer.people.studio import SLEEPS, studio, submit

pytestmark = pytest.mark.processes

SKIPPING = SLEEPS.replace("count))", 'count), ProcessingOptions(OnError: "Skip"))')


def test_attack_items_and_devices_of_other_people(in_lab):
    async def test(lab):
        den, lap, box, pad = devices = await studio(lab, lap="member", box="member", pad="guest")
        admin, owner, member, guest = (MeshItems(one.peer.parts.jobs.engine, one.peer.parts.jobs) for one in devices)
        job = (await submit(lap, 50, 600.0, SKIPPING)).id
        for request in (guest.list_items(job, ItemQuery()), guest.read_output(job, OutputQuery(0))):
            with pytest.raises(PeerError):
                await request
        with pytest.raises(PeerError, match="only the owner"):
            await member.steer(job, ItemChange("skip", 47))
        await admin.steer(job, ItemChange("skip", 48))
        await owner.steer(job, ItemChange("skip", 49))
        page = await member.list_items(job, ItemQuery("skipped"))
        assert [(item.input, item.error) for item in page.items] == [("48", "skipped by den"), ("49", "skipped by lap")]
        assert sum(page.counts.values()) == 50

        with pytest.raises(PeerError, match="or an admin"):
            await box.peer.parts.health.drain(DrainRequest("pad"))
        await box.peer.parts.bulletin.publish(f"drain:{pad.id}", True)
        await lab.until(lambda: pad.peer.parts.bulletin.replica.has(f"drain:{pad.id}"), "the record arrives")
        assert not pad.peer.peers()[0].drained
        await den.peer.parts.health.drain(DrainRequest("pad"))
        await lab.until(lambda: pad.peer.peers()[0].resting == "is drained", "it takes no work")

    in_lab(test)
