"""Requirements are answered from what members publish."""

from meshwit.peer.jobs.worker_search.directory_query import find_candidates
from meshwit.peer.mesh.directory_advertiser import WIDE, offers
from meshwit.requirements.expressions import parse_requirement
from tests.dht.mesh import Mesh, play

LONG = "ü" * 100
MEMBERS = [
    {"os": "linux", "gpu": True, "gpu.memory": 2**34, "site": "berlin", "memory": 2**30},
    {"os": "linux", "gpu": False, "site": LONG, "resource.matlab": 2},
    {"os": "macos", "gpu": False, "floor": 0},
]
FASTEST_FIRST = [2, 1, 0]
CANDIDATES = {
    "": FASTEST_FIRST,
    "gpu.memory >= 8GiB and os == 'linux' and mine": [0],
    f"site == '{LONG}'": [1],
    "resource.matlab >= 1 or os == 'macos'": [1, 2],
    "site == 'paris'": [],
    "home": [],
    "gpu or program.ffmpeg": [0, 2, 1],
    "memory >= 1GiB": FASTEST_FIRST,
    "not gpu": FASTEST_FIRST,
    "gpu == false": FASTEST_FIRST,
    "floor < 1": FASTEST_FIRST,
}


def test_rarest_key_keeps_all_qualifying_members():
    async def story(mesh):
        asking, *members = await mesh.grow(1 + len(MEMBERS))
        for number, member in enumerate(members):
            for key in offers(MEMBERS[number], [f"Work.Only{number}"], 100.0**number, WIDE):
                await member.directory.publish("capability", key, bytes([number]))

        async def find(requires, *activities):
            records = await find_candidates(asking.directory, parse_requirement(requires), activities, limit=10)
            return list(dict.fromkeys(record.payload[0] for record in records))

        assert {requires: await find(requires) for requires in CANDIDATES} == CANDIDATES
        assert await find("os == 'linux'", "Work.Only1") == [1]
        assert await find("", "Work.Unlisted") == FASTEST_FIRST

    play(story, Mesh())
