"""The records that a node stores, and those that it drops first."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshwit.dht.keys import key_of
from meshwit.dht.record_validity import RecordValidator
from meshwit.dht.settings import DirectorySettings
from meshwit.dht.storage import RecordStorage, StoreOutcome
from meshwit.model.ids import id_bytes
from meshwit.model.signed_records import Record, sign_record
from simulations.keys import SimulatedKey, verify

NOW = 1_800_000_000.0
ME = id_bytes(SimulatedKey("me").id)
CAPABILITY = key_of("capability:c")


class Clock:
    def __init__(self) -> None:
        self.now = NOW

    def __call__(self) -> float:
        return self.now


def storage(clock: Clock | None = None, me: bytes = ME, **settings: int) -> RecordStorage:
    validity = RecordValidator(verify, lambda peer: True, clock or Clock())
    return RecordStorage(me, validity, DirectorySettings(**settings))


def record(owner: str, topic: str = "capability:c", version: int = 1, ttl_s: int = 600, payload=b"x") -> Record:
    return sign_record(SimulatedKey(owner), topic, version, payload, int(NOW + ttl_s))


def test_crowded_key_selection_is_order_independent():
    owners = [f"owner {number}" for number in range(100)]
    forth, back = storage(owners_max=10), storage(owners_max=10)
    other = storage(me=id_bytes(SimulatedKey("other").id), owners_max=10)
    for owner in owners:
        forth.store(CAPABILITY, record(owner), 0)
        other.store(CAPABILITY, record(owner), 0)
    for owner in reversed(owners):
        back.store(CAPABILITY, record(owner), 0)

    def held(by: RecordStorage) -> set[str]:
        return {each.record.owner for each in by.entries(CAPABILITY)}

    assert held(forth) == held(back)
    assert len(held(forth)) == 10
    assert held(forth) != held(other)
    forth.check()


def test_pages_are_deterministic_per_salt():
    kept = storage()
    for number in range(30):
        kept.store(CAPABILITY, record(f"owner {number}"), 0)
    first = [[each.record.owner for each in kept.choose_records(CAPABILITY, salt)][:5] for salt in (1, 1, 2)]
    assert first[0] == first[1] != first[2]
    assert {each.record.owner for salt in range(60) for each in kept.choose_records(CAPABILITY, salt)[:3]} == {
        entry.record.owner for entry in kept.entries(CAPABILITY)
    }


def test_full_node_evicts_farthest_keys():
    kept = storage(records_max=20)
    topics = [f"job:{number}" for number in range(100)]
    for topic in topics:
        kept.store(key_of(topic), record("owner", topic), 0)
        kept.check()
    closest = sorted((int.from_bytes(key_of(each)) ^ int.from_bytes(ME)) for each in topics)[:20]
    assert sorted(int.from_bytes(each) ^ int.from_bytes(ME) for each, _ in kept) == closest
    assert kept.records == 20


def test_bytes_are_bounded():
    kept = storage(record_bytes_max=5_000)
    results = {kept.store(key_of(f"job:{n}"), record("owner", f"job:{n}", payload=b"x" * 700), 0) for n in range(50)}
    assert results == {StoreOutcome.KEPT, StoreOutcome.FULL}
    assert 4_000 < kept.bytes <= 5_000
    assert storage(record_bytes_max=10).store(CAPABILITY, record("owner"), 0) == StoreOutcome.FULL


def test_one_owner_cannot_fill_a_node():
    kept = storage(owner_records_max=5)
    results = [kept.store(key_of(f"job:{number}"), record("greedy", f"job:{number}"), 0) for number in range(7)]
    assert results == [StoreOutcome.KEPT] * 5 + [StoreOutcome.FULL] * 2
    assert kept.store(key_of("job:x"), record("modest", "job:x"), 0) == StoreOutcome.KEPT
    assert kept.store(key_of("job:0"), record("greedy", "job:0", 2), 0) == StoreOutcome.KEPT


def test_expired_records_are_hidden_then_removed():
    clock = Clock()
    kept = storage(clock)
    kept.store(CAPABILITY, record("short", ttl_s=60), 0)
    kept.store(CAPABILITY, record("long", ttl_s=6000), 0)
    clock.now += 60 + 599
    assert len(kept.choose_records(CAPABILITY, 0)) == 2
    clock.now += 2
    assert [each.record.owner for each in kept.choose_records(CAPABILITY, 0)] == [SimulatedKey("long").id]
    assert kept.expire() == 1
    clock.now += 10_000
    assert kept.expire() == 1
    kept.check()
    assert kept.keys() == []


def test_implements_upstream_storage_interface():
    kept = storage()
    key = key_of("job:j")
    kept[key] = record("owner", "job:j")
    assert [each.record.topic for each in kept[key]] == ["job:j"]
    assert kept.get(key_of("job:k"), "none") == "none"
    assert [each for each, _ in kept] == [key]
    assert list(kept.iter_older_than(0)) == []
    with pytest.raises(KeyError):
        kept[key_of("job:k")]


@given(st.permutations([("a", 1), ("a", 2), ("a", 3), ("b", 1), ("b", 2)]))
def test_version_order_does_not_matter(arrivals):
    kept = storage()
    for owner, version in arrivals:
        kept.store(CAPABILITY, record(owner, version=version), 0)
    assert {(each.record.owner, each.record.version) for each in kept.entries(CAPABILITY)} == {
        (SimulatedKey("a").id, 3),
        (SimulatedKey("b").id, 2),
    }
