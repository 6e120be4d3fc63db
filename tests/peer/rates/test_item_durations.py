"""Lengths of items seen once are known the next time; items that are alike teach nothing."""

import math

import pytest

from meshwit.peer.rates.item_durations import ACTIVITIES_MAX, ITEMS_MAX, ITEMS_MIN, ActivityDurations, ItemDurations

PRINTS = [bytes([number] * 8) for number in range(20)]
UNEVEN = [1.0 + number for number in range(20)]


def test_durations_are_remembered():
    lengths = ItemDurations()
    lengths.learn("A.B", PRINTS, UNEVEN)
    assert "A.B" in lengths
    assert lengths.recall("A.B", PRINTS[::-1]) == UNEVEN[::-1]
    assert lengths.recall("A.C", PRINTS) is None


def test_latest_duration_wins():
    lengths = ItemDurations()
    lengths.learn("A.B", PRINTS, UNEVEN)
    lengths.learn("A.B", PRINTS, UNEVEN[::-1])
    assert lengths.recall("A.B", PRINTS) == UNEVEN[::-1]


def test_new_items_get_mean_only_if_few():
    lengths = ItemDurations()
    lengths.learn("A.B", PRINTS, UNEVEN)
    new = [b"new     "]
    assert lengths.recall("A.B", PRINTS + new) == [*UNEVEN, sum(UNEVEN) / len(UNEVEN)]
    assert lengths.recall("A.B", PRINTS[:10] + [bytes([200 + number] * 8) for number in range(10)]) is None


def test_uniform_items_clear_history():
    lengths = ItemDurations()
    lengths.learn("A.B", PRINTS, UNEVEN)
    lengths.learn("A.B", PRINTS, [1.0 + number / 1000 for number in range(20)])
    assert "A.B" not in lengths


@pytest.mark.parametrize("unknown", [0.0, -1.0, math.inf, math.nan])
def test_invalid_durations_are_skipped(unknown):
    lengths = ItemDurations()
    lengths.learn("A.B", PRINTS, [unknown, *UNEVEN[1:]])
    recalled = lengths.recall("A.B", PRINTS)
    assert recalled is not None
    assert recalled[1:] == UNEVEN[1:]
    assert recalled[0] == pytest.approx(sum(UNEVEN[1:]) / 19)


def test_small_steps_are_not_recorded():
    lengths = ItemDurations()
    lengths.learn("A.B", PRINTS[: ITEMS_MIN - 1], UNEVEN[: ITEMS_MIN - 1])
    assert "A.B" not in lengths


def test_history_is_bounded():
    lengths = ItemDurations()
    for number in range(ACTIVITIES_MAX + 5):
        lengths.learn(f"A.{number}", PRINTS, UNEVEN)
    assert len(lengths.known) == ACTIVITIES_MAX
    assert "A.0" not in lengths
    many = [number.to_bytes(8, "big") for number in range(ITEMS_MAX + 100)]
    lengths.learn("A.B", many, [1.0 + number % 7 for number in range(len(many))])
    assert len(lengths.known["A.B"].lengths) == ITEMS_MAX


def test_restore_skips_invalid_entries():
    lengths = ItemDurations()
    lengths.learn("A.B", PRINTS, UNEVEN)
    kept = lengths.known
    again = ItemDurations(kept)
    assert again.recall("A.B", PRINTS) == UNEVEN
    assert "A.B" not in ItemDurations({"A.B": ActivityDurations({PRINTS[0]: -1.0})})
