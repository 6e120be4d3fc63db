"""The estimate of the time left: its range holds nine times in ten, and narrows as tasks end."""

import heapq
import random
import statistics

import pytest

from meshwit.peer.leader.progress.time_left import TimeLeft


def seen(*seconds: float) -> TimeLeft:
    remaining = TimeLeft()
    for one in seconds:
        remaining.add(one)
    return remaining


def takes(lengths: list[float], slots: int) -> float:
    """True duration of a queue of tasks."""
    free = [0.0] * slots
    for length in lengths:
        heapq.heappush(free, heapq.heappop(free) + length)
    return max(free)


def test_one_task_gives_no_spread():
    assert TimeLeft().estimate(10, 2) is None
    assert seen(1.0).estimate(10, 2) is None
    assert seen(1.0, 1.0).estimate(10, 2) is not None


def test_equal_tasks_give_narrow_range():
    likely, low, high = seen(2.0, 2.0, 2.0).estimate(12, 4)
    assert low == pytest.approx(6.0)
    assert low <= likely <= high <= 6.0 + 2.0


def test_nothing_left_takes_no_time():
    assert seen(1.0, 3.0).estimate(0, 4) == (0.0, 0.0, 0.0)


def test_twice_the_slots_take_half_as_long():
    remaining = seen(*[0.9, 1.1] * 20)
    assert remaining.estimate(1000, 8)[0] == pytest.approx(remaining.estimate(1000, 4)[0] / 2, rel=0.01)


def test_running_statistics_match_sample():
    values = [random.Random(1).uniform(0, 5) for _ in range(50)]
    remaining = seen(*values)
    assert (remaining.count, remaining.mean_s) == (50, pytest.approx(statistics.fmean(values)))
    _, low, _ = remaining.estimate(10_000, 1)
    spread = 1.645 * statistics.stdev(values) * (10_000 + 10_000**2 / 50) ** 0.5
    assert low == pytest.approx(10_000 * statistics.fmean(values) - spread)


def test_more_samples_narrow_range():
    rng = random.Random(2)
    lengths = [rng.uniform(0.5, 1.5) for _ in range(1000)]
    widths = []
    for count in (5, 50, 500):
        _, low, high = seen(*lengths[:count]).estimate(500, 4)
        widths.append(high - low)
    assert widths[0] > widths[1] > widths[2]


def test_range_is_never_negative():
    _, low, _ = seen(0.001, 10.0).estimate(1, 1)
    assert low == 0.0


@pytest.mark.parametrize(("slots", "sigma"), [(1, 0.3), (4, 0.3), (4, 1.0), (16, 0.5)])
def test_range_has_90_percent_coverage(slots, sigma):
    """Four hundred steps of lognormal tasks, each estimated after a third of it."""
    rng = random.Random(4)
    held = 0
    for _ in range(400):
        lengths = [rng.lognormvariate(0, sigma) for _ in range(150)]
        _, low, high = seen(*lengths[:50]).estimate(100, slots)
        held += low <= takes(lengths[50:], slots) <= high
    assert held / 400 >= 0.85
