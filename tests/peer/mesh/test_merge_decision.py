"""Meshes founded at the same time become one: all peers move in the same direction, and none without a reason."""

import random

from meshwit.peer.mesh.lan.sightings import Sighting
from meshwit.peer.mesh.membership.merge_decision import GATHER_S, GIVE_WAY_S, MESHES_MAX, NEW_S, PAUSES_S, NearbyMeshes

LOW, MIDDLE, HIGH = (f"{digit}" * 20 for digit in "159")


def near(*hashes: str, at: float = 0.0) -> NearbyMeshes:
    strangers = NearbyMeshes()
    for mesh_hash in hashes:
        strangers.add_sighting(sighting(mesh_hash), at)
    return strangers


def sighting(mesh_hash: str, port: int = 7946) -> Sighting:
    return Sighting(mesh_hash, (("10.0.0.1", port),), port, "0" * 32)


def choice(strangers: NearbyMeshes, now: float, *, alone: bool = False, new: bool = False, own: str = MIDDLE) -> str:
    found = strangers.merge_target(own, now, alone=alone, new=new)
    return found.mesh_hash if found else ""


def test_lone_peer_joins_lowest_mesh_after_search():
    strangers = near(LOW)
    strangers.add_sighting(sighting("3" * 20), 0.0)
    assert choice(strangers, GATHER_S / 2, alone=True) == ""
    assert choice(strangers, GATHER_S, alone=True) == LOW


def test_lone_peer_joins_higher_mesh_as_fallback():
    strangers = near(HIGH)
    assert choice(strangers, GIVE_WAY_S - 0.1, alone=True) == ""
    assert choice(strangers, GIVE_WAY_S, alone=True) == HIGH


def test_new_mesh_merges_only_into_lower_one():
    assert choice(near(LOW, HIGH), 10.0, new=True) == LOW
    assert choice(near(HIGH), 10.0, new=True) == ""


def test_established_mesh_does_not_merge():
    assert choice(near(LOW, HIGH), 10.0) == ""


def test_refusal_tries_next_mesh_and_backs_off():
    strangers = near(LOW, "2" * 20)
    strangers.add_refusal(LOW, 1.0)
    assert choice(strangers, 1.0, new=True) == "2" * 20
    now = 1.0
    for _ in range(10):
        strangers.add_refusal("2" * 20, now)
        strangers.add_refusal(LOW, now)
        assert choice(strangers, now, new=True) == ""
        now += PAUSES_S[1]
    assert choice(strangers, now, new=True) == LOW


def test_latest_sighting_is_used():
    strangers = near(LOW)
    strangers.add_sighting(sighting(LOW, 7950), 5.0)
    assert strangers.merge_target(MIDDLE, 5.0, alone=True, new=False) == sighting(LOW, 7950)


def test_flood_of_fake_meshes_is_bounded():
    strangers = near(*(f"{number:020x}" for number in range(1000)))
    assert len(strangers.sightings) == MESHES_MAX


def test_devices_converge_on_one_mesh():
    """All meshes see each other at some time; no peer is left behind, in any order."""
    for seed in range(50):
        rng = random.Random(seed)
        where = {peer: f"{rng.randrange(16**20):020x}" for peer in range(10)}
        seen = {peer: NearbyMeshes() for peer in where}
        now = 0.0
        while len(set(where.values())) > 1:
            now += 0.2 * rng.random()
            assert now < NEW_S
            one, other = rng.sample(sorted(where), 2)
            if where[one] != where[other]:
                seen[one].add_sighting(sighting(where[other]), now)
            alone = list(where.values()).count(where[one]) == 1
            better = seen[one].merge_target(where[one], now, alone=alone, new=not alone)
            if better is not None and better.mesh_hash in where.values():
                where[one] = better.mesh_hash
            elif better is not None:
                seen[one].add_refusal(better.mesh_hash, now)
