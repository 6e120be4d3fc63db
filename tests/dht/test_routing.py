"""The routing table against brute force."""

import itertools
import random

from hypothesis import given
from hypothesis import strategies as st

from meshwit.dht.routing import Contact, ExactRoutingTable

IDS = st.binary(min_size=20, max_size=20)


class Time:
    def __init__(self) -> None:
        self.now = 1000.0

    def __call__(self) -> float:
        return self.now


def table(me: bytes, k: int = 4, probed: list[Contact] | None = None, time: Time | None = None) -> ExactRoutingTable:
    return ExactRoutingTable(k, Contact(me), time or Time(), [].append if probed is None else probed.append, 3600)


@given(st.lists(IDS, max_size=80, unique=True), IDS, IDS, st.integers(1, 10))
def test_neighbours_are_closest_contacts(ids, me, target, k):
    known = table(me)
    for node_id in ids:
        known.add_contact(Contact(node_id))
    wanted = sorted((each for each in known if each.id != target), key=Contact(target).distance_to)[:k]
    assert [each.id for each in known.find_neighbors(Contact(target), k)] == [each.id for each in wanted]
    if wanted:
        without = known.find_neighbors(Contact(target), k, exclude=wanted[0])
        assert wanted[0].id not in {each.id for each in without}


@given(st.lists(IDS, max_size=80, unique=True), IDS)
def test_buckets_partition_id_space(ids, me):
    known = table(me)
    for node_id in ids:
        known.add_contact(Contact(node_id))
    ranges = [bucket.range for bucket in known.buckets]
    assert ranges[0][0] == 0
    assert ranges[-1][1] == 2**160 - 1
    assert all(one[1] + 1 == two[0] for one, two in itertools.pairwise(ranges))
    assert all(bucket.has_in_range(each) for bucket in known.buckets for each in bucket.get_nodes())
    assert all(known.get(each.id) is each for each in known)
    assert len(known) == len(list(known))
    assert me not in {each.id for each in known}


def test_closest_contacts_are_always_accepted():
    """The k nodes closest to oneself are always known: lookups depend on it."""
    rng = random.Random(3)
    me = rng.randbytes(20)
    ids = [rng.randbytes(20) for _ in range(500)]
    known = table(me, 20)
    for node_id in ids:
        known.add_contact(Contact(node_id))
    closest = sorted(ids, key=lambda each: Contact(me).distance_to(Contact(each)))[:20]
    assert [each.id for each in known.find_neighbors(Contact(me))] == closest


def test_full_bucket_probes_oldest_once():
    """The package probes at every message of a new node."""
    time, probed = Time(), []
    known = table(bytes(20), 2, probed, time)
    far = [Contact(bytes([255, 255, number]) + bytes(17), ("h", 1), time.now) for number in range(1, 9)]
    for contact in far:
        known.add_contact(contact)
    assert probed == []
    time.now += 100
    for _ in range(5):
        known.add_contact(far[7])
    assert len(probed) == 1


def test_newcomer_replaces_dead_contact():
    known = table(bytes(20), 2)
    far = [Contact(bytes([255, 255, number]) + bytes(17)) for number in range(1, 9)]
    for contact in far:
        known.add_contact(contact)
    held = list(known)
    known.remove_contact(held[0])
    assert len(known) == len(held)
    assert known.get(held[0].id) is None


def test_stale_buckets_are_reported():
    time = Time()
    known = table(bytes(20), 2, time=time)
    for number in range(64):
        known.add_contact(Contact(bytes([number * 4]) + bytes(19)))
    time.now += 3601
    assert len(known.lonely_buckets()) == len(known.buckets) > 2
    known.touch(Contact(b"\xff" * 20))
    assert len(known.lonely_buckets()) == len(known.buckets) - 1
