"""A wrong clock is named on the device that has it, and on no other if there are enough to tell."""

import pytest

from meshwit.peer.mesh.clock_skew import ClockDifferences

WALL = 1_800_000_000.0


@pytest.mark.parametrize(
    ("others", "what"),
    [
        ({}, ""),
        ({"den": WALL - 120}, ""),  # told a while ago
        ({"den": WALL - 7200}, "clock: 2 h ahead of den"),
        ({"den": WALL + 600, "attic": WALL + 601}, "clock: 10 min behind the others"),
        ({"den": WALL, "attic": WALL + 7200}, ""),  # that of attic is wrong
        ({"den": WALL - 7200, "attic": WALL - 7200, "shed": WALL}, "clock: 2 h ahead of the others"),
    ],
)
def test_offset_is_relative_to_majority(others: dict[str, float], what: str):
    clocks = ClockDifferences()
    clocks.look({name: clock - 3 for name, clock in others.items()}, WALL - 3, 0.0)
    found = clocks.look(others, WALL, 3.0)
    assert (found.what if found else "") == what


def test_reported_clock_advances():
    clocks = ClockDifferences()
    for hours in range(3):
        assert clocks.look({"den": WALL}, WALL + hours * 3600, hours * 3600) is None
    assert clocks.look({"den": WALL}, WALL, 2 * 3600) is not None, "this clock was set back"


@pytest.mark.parametrize(
    "looks",
    [
        pytest.param({0: 0, 3: 3, 477: None, 480: 3, 483: 3, 486: 486}, id="the member returns"),
        pytest.param({480: 0, 483: 0, 486: 486}, id="this device starts while the member returns"),
        pytest.param({0: 0, 3: 3, 480: 5, 483: 5, 486: 486}, id="a reading arrives as this device falls asleep"),
    ],
)
def test_old_reading_is_not_a_wrong_clock(looks: dict[int, int | None]):
    """Both clocks are right. Each look sees the reading that was made at some time, or no member."""
    clocks = ClockDifferences()
    for now, made_at in looks.items():
        assert clocks.look({} if made_at is None else {"den": WALL + made_at}, WALL + now, now) is None
    assert clocks.look({"den": WALL - 3111}, WALL + 489, 489).what == "clock: 60 min ahead of den"


def test_first_reading_from_the_future_counts():
    assert ClockDifferences().look({"den": WALL + 600}, WALL, 0.0).what == "clock: 10 min behind den"
