"""Slot shares: never more slots than there are, fair among equals, by priority, and in turns."""

from collections import Counter

from hypothesis import given
from hypothesis import strategies as st

from meshwit.peer.worker.slot_shares import SlotClaim, share_slots

MANY = 1_000_000

claims_of_many = st.dictionaries(
    st.integers(0, 20),
    st.builds(SlotClaim, st.sampled_from("abcd"), st.integers(-1, 1), st.sampled_from([0, 1, 2, 5, MANY])),
    max_size=10,
)


@given(st.integers(0, 16), claims_of_many, st.integers(0, 100))
def test_slots_are_neither_overbooked_nor_wasted(slots, claims, turn):
    granted = share_slots(slots, claims, turn)
    assert granted.keys() == claims.keys()
    assert all(0 <= granted[key] <= claim.slots_max for key, claim in claims.items())
    assert sum(granted.values()) == min(slots, sum(claim.slots_max for claim in claims.values()))


@given(st.integers(0, 16), claims_of_many, st.integers(0, 100))
def test_shares_of_equal_priority_differ_by_one_slot_at_most(slots, claims, turn):
    """Max-min fairness among jobs: they may differ by one slot only, which cannot be halved."""
    granted = share_slots(slots, claims, turn)
    jobs = Counter[tuple[int, object]]()
    for key, claim in claims.items():
        jobs[claim.priority, claim.job] += granted[key]
    for key, claim in claims.items():
        if granted[key] == claim.slots_max:
            continue
        for (priority, _), slots_of_job in jobs.items():
            if priority == claim.priority:
                assert slots_of_job <= jobs[claim.priority, claim.job] + 1
            if priority < claim.priority:
                assert slots_of_job == 0


@given(
    st.integers(0, 16),
    st.integers(0, 30),
    st.dictionaries(
        st.integers(0, 9),
        st.builds(
            SlotClaim,
            st.sampled_from("abc"),
            st.integers(-1, 1),
            st.sampled_from([1, 3, MANY]),
            st.integers(1, 5),
            st.integers(0, 9),
        ),
        max_size=8,
    ),
    st.integers(0, 100),
)
def test_multi_resource_allocation_is_maximal(slots, memory, claims, turn):
    granted = share_slots(slots, claims, turn, memory)
    cores_left = slots - sum(granted[key] * claim.cores for key, claim in claims.items())
    memory_left = memory - sum(granted[key] * claim.memory_bytes for key, claim in claims.items())
    assert cores_left >= 0 and memory_left >= 0
    for key, claim in claims.items():
        is_full = granted[key] == claim.slots_max
        assert is_full or claim.cores > cores_left or claim.memory_bytes > memory_left


def test_shares_are_per_job_not_per_step():
    claims = {"one": SlotClaim("a", 0, MANY), "two": SlotClaim("b", 0, MANY), "three": SlotClaim("b", 0, MANY)}
    assert share_slots(8, claims, 0) == {"one": 4, "two": 2, "three": 2}


def test_higher_priority_gets_slots_first_and_leaves_the_rest():
    claims = {"low": SlotClaim("a", 0, MANY), "high": SlotClaim("b", 5, 3)}
    assert share_slots(8, claims, 0) == {"low": 5, "high": 3}
    assert share_slots(2, claims, 0) == {"low": 0, "high": 2}


def test_claims_take_turns_if_there_are_too_few_slots():
    claims = {name: SlotClaim(name, 0, MANY) for name in "abcde"}
    had = Counter[str]()
    for turn in range(5):
        had.update(share_slots(2, claims, turn))
    assert had == dict.fromkeys("abcde", 2)


def test_without_claims_or_slots_nothing_is_granted():
    assert share_slots(4, {}, 3) == {}
    assert share_slots(0, {"a": SlotClaim("a", 0, MANY)}, 3) == {"a": 0}
