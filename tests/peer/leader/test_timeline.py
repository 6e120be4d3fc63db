"""The timeline of a job: bars as workers report them, cells where there are too many."""

import math
import random

import pytest

from meshwit.peer.leader.progress import timeline
from meshwit.peer.leader.progress.timeline import Timeline
from meshwit.peer.protocol.timeline import BARS_MAX, DONE, FAILED, SURPLUS, TimelineLane, TimelineWindow

ALL = TimelineWindow()
DEN = ("den", 0)


def test_reported_items_are_placed_back_to_back():
    made = Timeline()
    numbers = range(4, 7)
    made.ran(DEN, "Paint", numbers, [1.0, 2.0, 0.5], numbers, {}, 10.0)
    made.ran(("otter", 1), "Paint", [7, 8], [1.0, 1.0], {8}, {8: "no paint"}, 10.0)
    view = made.view(12.0, ALL)

    assert (view.begin_s, view.end_s, view.length_s) == (0.0, 12.0, 12.0)
    assert view.lanes == [TimelineLane("den", 0), TimelineLane("otter", 1)]
    assert [(bar.lane, bar.item, bar.begin_s, bar.length_s, bar.kind) for bar in view.bars] == [
        (0, 4, 6.5, 1.0, DONE),
        (0, 5, 7.5, 2.0, DONE),
        (0, 6, 9.5, 0.5, DONE),
        (1, 7, 8.0, 1.0, SURPLUS),
        (1, 8, 9.0, 1.0, FAILED),
    ]
    assert [bar.item for bar in made.view(12.0, TimelineWindow(9.2, 9.4)).bars] == [5, 8]


def test_quick_items_share_a_bar():
    made = Timeline()
    many = range(500)
    made.ran(DEN, "Add", many, [0.0001] * 500, many, {}, 2.0)

    assert [bar.count for bar in made.view(2.0, ALL).bars] == [500]


def test_dense_bars_merge_and_keep_failures():
    """Each cell says how much of its time the lane was busy: as a sum over all bars says."""
    chance = random.Random(5)
    made, bars = Timeline(), []
    for lane in range(3):
        at = 0.0
        for item in range(BARS_MAX):
            at += chance.choice((0.0, 0.1, 3.0))
            took = chance.uniform(0.03, 0.5)
            at += took
            made.ran(("den", lane), "Paint", [item], [took], [item], {item: 1} if item == 7 else {}, at)
            bars.append((lane, at - took, at))
    end, columns = max(bar[2] for bar in bars), 50
    view = made.view(end, TimelineWindow(0.0, end, columns))

    assert view.count == len(bars) and [bar.item for bar in view.bars] == [7, 7, 7]
    width = end / columns
    for lane, cells in enumerate(view.cells):
        for column, digit in enumerate(cells):
            left, right = column * width, (column + 1) * width
            busy = sum(max(0.0, min(to, right) - max(begin, left)) for each, begin, to in bars if each == lane)
            assert int(digit) == pytest.approx(math.ceil(9 * busy / width), abs=1)
    assert len(made.view(end, TimelineWindow(0.0, end / 50, columns)).bars) > 3


def test_long_timeline_is_downsampled(monkeypatch):
    monkeypatch.setattr(timeline, "KEPT_ROWS_MAX", 100)
    made = Timeline()
    for item in range(1000):
        made.ran(DEN, "Paint", [item], [1.0], [item], {item: 1} if item == 500 else {}, item + 1.0)
    made.mark(3.0, "otter is gone")
    view = made.record().view(ALL)

    assert len(view.bars) <= 100 and sum(bar.count for bar in view.bars) == 1000
    assert [bar.item for bar in view.bars if bar.kind == FAILED] == [500]
    assert view.length_s == 1000.0 and view.marks == [(3.0, "otter is gone")]


@pytest.mark.parametrize("wrong", [math.nan, math.inf, -5.0, 1e30])
def test_attack_invalid_remote_durations(wrong):
    made = Timeline()
    numbers = range(2)
    made.ran(DEN, "Paint", numbers, [wrong, 1.0], numbers, {}, 5.0)

    assert all(0 <= bar.begin_s <= bar.begin_s + bar.length_s <= 5.0 for bar in made.view(5.0, ALL).bars)


@pytest.mark.parametrize("window", [TimelineWindow(math.nan, math.nan, -5), TimelineWindow(-1e300, 1e300, 10**9)])
def test_any_window_is_answered(window):
    made = Timeline()
    made.ran(DEN, "Paint", [0], [1.0], [0], {}, 5.0)
    made.view(5.0, window)
    Timeline().view(0.0, window)


def test_new_leader_continues_timeline(monkeypatch):
    """It gets all but the last moments, by records that name their lanes themselves."""
    monkeypatch.setattr(timeline, "ROWS_MAX", 40)
    monkeypatch.setattr(timeline, "NEWS_S", 2.0)
    first, news = Timeline(), []
    for item in range(30):
        lane, activity = ("den", item % 3), ("Paint", "Frame")[item % 2]
        first.ran(lane, activity, [item], [0.5], [item], {item: 1} if item == 7 else {}, item + 1.0)
        if item % 4 == 3:
            news.append(first.news())
    first.mark(28.5, "otter is gone")
    news.append(first.news())
    assert first.news() == b""

    second = Timeline()
    assert not second.record().lanes
    second.resume([news[0], b"damaged", *news[1:]])
    assert second.news() == b"" and second.record().lanes
    second.ran(("otter", 0), "Paint", [30], [5.0], [30], {}, 32.0)
    second.ran(("den", 2), "Paint", [31], [5.0], [31], {}, 33.0)
    kept = first.view(40.0, ALL)
    seen = second.view(40.0, ALL)

    def named(view):
        bars = sorted(view.bars, key=lambda bar: bar.item)
        return [(view.lanes[bar.lane], view.activities[bar.activity], bar.begin_s, bar.item, bar.kind) for bar in bars]

    assert named(seen)[:30] == named(kept) and seen.marks == [(28.5, "otter is gone")]
    assert [(lane.peer, begin) for lane, _, begin, _, _ in named(seen)[30:]] == [("otter", 27.0), ("den", 30.0)]
    third = Timeline()
    third.resume([*news, second.news()])
    assert named(third.view(40.0, ALL)) == named(seen)


def test_new_leader_with_earlier_clock():
    first = Timeline()
    first.ran(DEN, "Paint", [0], [1.0], [0], {}, 9.0)
    second = Timeline()
    second.resume([first.news()])
    many = range(1, 50)
    second.ran(DEN, "Paint", many, [0.001] * 49, many, {}, 2.0)
    second.ran(DEN, "Paint", [50], [1.0], [50], {}, 3.0)
    assert [bar.count for bar in second.view(9.0, ALL).bars] == [1, 49, 1]
