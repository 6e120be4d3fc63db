"""A peer announces its load at once if the change affects decisions of others, and not for small changes."""

import msgspec
import pytest

from meshwit.peer.mesh.load_reports import REFRESH_S, SPACING_S, should_announce
from meshwit.peer.mesh.peer_records import LoadProfile

ANNOUNCED = LoadProfile(
    free_slots=8, busy_cores=2.0, memory_free=8 << 30, battery=0.8, plugged_in=False, temperature_c=50.0
)


def changed(**fields) -> LoadProfile:
    return msgspec.structs.replace(ANNOUNCED, **fields)


def test_first_report_is_sent():
    assert should_announce(None, ANNOUNCED, 0.0)


def test_unchanged_load_is_rarely_resent():
    assert not should_announce(ANNOUNCED, ANNOUNCED, REFRESH_S - 1)
    assert should_announce(ANNOUNCED, ANNOUNCED, REFRESH_S)


@pytest.mark.parametrize(
    "now",
    [
        changed(free_slots=7),
        changed(jobs=1),
        changed(resting="it is in use"),
        changed(plugged_in=True),
        changed(busy_cores=3.5),
        changed(memory_free=5 << 30),
        changed(battery=0.6),
        changed(battery=None),
        changed(temperature_c=70.0),
        changed(temperature_c=None),
    ],
)
def test_important_changes_are_prompt_but_rate_limited(now):
    assert should_announce(ANNOUNCED, now, SPACING_S)
    assert should_announce(now, ANNOUNCED, SPACING_S)
    assert not should_announce(ANNOUNCED, now, SPACING_S / 2)


@pytest.mark.parametrize(
    "now",
    [
        changed(busy_cores=2.9),
        changed(memory_free=(8 << 30) - (1 << 29)),
        changed(battery=0.75),
        changed(temperature_c=60.0),
    ],
)
def test_small_changes_are_not_sent(now):
    assert not should_announce(ANNOUNCED, now, REFRESH_S - 1)


def test_threshold_scales_with_device():
    busy = changed(busy_cores=60.0, memory_free=512 << 30)
    assert not should_announce(busy, changed(busy_cores=70.0, memory_free=450 << 30), 10.0)


def test_numbers_in_rest_reason_are_ignored():
    first, later = changed(resting="somebody used it 3 s ago"), changed(resting="somebody used it 9 s ago")
    assert not should_announce(first, later, 10.0)
