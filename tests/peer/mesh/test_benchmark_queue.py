"""The queue of benchmarks, and the record in which peers announce the needs of jobs."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshwit.peer.mesh.benchmark_queue import (
    ACTIVITIES_MAX,
    KEPT_S,
    RETRY_AFTER_S,
    AnnouncedNeeds,
    BenchmarkQueue,
    decode_need,
    encode_need,
)

MANY = [f"A{number}" for number in range(10 * ACTIVITIES_MAX)]


def drained(needs, now=0.0):
    """All waiting activities, in order."""
    found = []
    while (activity := needs.first()) is not None:
        found.append(activity)
        needs.remove_tried(activity, now)
    return found


def test_measured_once_in_request_order():
    needs = BenchmarkQueue()
    needs.add(["B", "A", "B"], 0.0)
    needs.add(["A", "C"], 1.0)

    assert drained(needs) == ["B", "A", "C"]


def test_failure_is_retried_after_an_hour():
    """Repeated requests cannot keep a device busy."""
    needs = BenchmarkQueue()
    needs.add(["A"], 0.0)
    needs.remove_tried("A", 10.0)

    needs.add(["A"], 9.0 + RETRY_AFTER_S)
    assert needs.first() is None
    needs.add(["A"], 10.0 + RETRY_AFTER_S)
    assert needs.first() == "A"


def test_queue_is_bounded():
    needs = BenchmarkQueue()
    needs.add(MANY, 0.0)

    assert drained(needs) == MANY[:ACTIVITIES_MAX]


def test_attempt_history_is_bounded():
    needs = BenchmarkQueue()
    for number in range(5000):
        needs.remove_tried(f"A{number}", 0.0)

    needs.add(["A0", "A4999"], 1.0)
    assert drained(needs) == ["A0"]


def test_need_is_republished_at_half_lifetime():
    """A script that runs every second causes no traffic."""
    reported = AnnouncedNeeds()

    assert reported.add(["A", "B"], 0.0) == ["A", "B"]
    assert reported.add(["B", "A"], 1.0) == []
    assert reported.add(["A"], KEPT_S / 2) == ["B", "A"]


def test_fresh_needs_are_merged():
    """A record replaces the one before it."""
    reported = AnnouncedNeeds()
    reported.add(["A"], 0.0)

    assert reported.add(["B"], 1.0) == ["A", "B"]
    assert reported.add(["C"], 0.5 + KEPT_S) == ["B", "C"]
    assert reported.add([], 1.0) == []


def test_published_needs_are_bounded():
    reported = AnnouncedNeeds()

    assert reported.add(MANY, 0.0) == MANY[:ACTIVITIES_MAX]
    assert len(reported.add(["new"], 1.0)) == ACTIVITIES_MAX
    assert len(encode_need(["n" * 128] * 1000)) < 16 * 1024


def test_need_round_trip():
    assert decode_need(encode_need(["A.B", "C"])) == ["A.B", "C"]


@pytest.mark.parametrize(
    "said",
    [b"", b"\xc1", msgspec.msgpack.encode([1]), msgspec.msgpack.encode({"activities": 3}), msgspec.msgpack.encode({})],
    ids=["withdrawn", "no MessagePack", "a list", "a number", "nothing"],
)
def test_malformed_need_is_empty(said):
    assert decode_need(said) == []


def test_invalid_and_excess_names_are_dropped():
    said = msgspec.msgpack.encode({"activities": ["", "x" * 129, *MANY], "more": ["newer"]})

    assert decode_need(said) == MANY[:ACTIVITIES_MAX]


@given(st.binary())
def test_arbitrary_bytes_never_raise(said):
    assert isinstance(decode_need(said), list)
