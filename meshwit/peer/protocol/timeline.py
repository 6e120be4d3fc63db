"""A job's timeline: item attempts as bars, with one lane per slot. Core.

The leader records it, and viewers request the visible window. They get individual bars if there are few, otherwise
each lane's utilization in cells, plus bars for unsuccessful attempts. All times use the leader's clock.
"""

import zlib
from typing import TYPE_CHECKING, Final

import msgspec

from meshwit.lazy import lazy_module

if TYPE_CHECKING:
    import numpy as np
    import numpy.typing as npt
else:
    np = lazy_module("numpy")

BARS_MAX: Final = 5_000
"""Bars in one view. More would be indistinguishable on a screen, and would take long to draw."""
COLUMNS_MAX: Final = 2_000
DONE: Final = 0
FAILED: Final = 1
SURPLUS: Final = 2
"""Another attempt at the item finished first."""
STARTUP: Final = 0
TRANSFER: Final = 1
REPEATED: Final = 2
"""These three are the kinds of a `TimelinePhase`."""
ROW: Final = [
    ("begin", "<u4"),
    ("length", "<u4"),
    ("item", "<u4"),
    ("count", "<u4"),
    ("lane", "<u2"),
    ("activity", "<u2"),
    ("kind", "u1"),
]
"""One bar, as a dtype: times in milliseconds since the job started, and `count` items that ran one after another."""


class TimelineLane(msgspec.Struct, frozen=True):
    """A slot: a worker process of a device."""

    peer: str
    worker: int


class TimelineBar(msgspec.Struct, frozen=True, array_like=True):
    """Attempts at `count` items from `item` on, one after another.

    Attributes:
        lane, activity: places in the lists of the view.
        kind: `DONE`, `FAILED` or `SURPLUS`.
    """

    lane: int
    begin_s: float
    length_s: float
    activity: int
    item: int
    count: int
    kind: int


class TimelinePhase(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A time that a slot has lost, before a bar or within it."""

    lane: int
    begin_s: float
    length_s: float
    kind: int


class TimelineWindow(msgspec.Struct, frozen=True):
    """The requested range (everything if `end_s` is 0) and the number of cells available."""

    begin_s: float = 0.0
    end_s: float = 0.0
    columns: int = 200


class TimelineView(msgspec.Struct, frozen=True):
    """The visible part of a timeline.

    Attributes:
        length_s: length of the whole timeline.
        marks: job events, as seconds since its start and a message.
        cells: if there are too many bars, each lane's utilization from left to right, as digits 0 to 9.
            `bars` then holds only wasted attempts.
        count: total number of bars in this part.
    """

    begin_s: float = 0.0
    end_s: float = 0.0
    length_s: float = 0.0
    lanes: list[TimelineLane] = []
    activities: list[str] = []
    marks: list[tuple[float, str]] = []
    bars: list[TimelineBar] = []
    cells: list[str] = []
    count: int = 0
    phases: list[TimelinePhase] = []


class TimelineRecord(msgspec.Struct, frozen=True, array_like=True):
    """A timeline as it is kept: `rows` are its compressed bars."""

    length_s: float = 0.0
    lanes: list[TimelineLane] = []
    activities: list[str] = []
    marks: list[tuple[float, str]] = []
    rows: bytes = b""
    phases: list[TimelinePhase] = []

    def view(self, window: TimelineWindow) -> TimelineView:
        """Return one window of the timeline."""
        rows = np.frombuffer(zlib.decompress(self.rows) if self.rows else b"", ROW)
        return timeline_view(self, rows, window)


def timeline_view(about: TimelineRecord, rows: npt.NDArray[np.void], window: TimelineWindow) -> TimelineView:
    """Return one window of these bars; `about` supplies the other fields."""
    begin_s = max(0.0, window.begin_s)
    end_s = window.end_s if window.end_s > begin_s else max(about.length_s, begin_s + 0.001)
    begins = rows["begin"] / 1000
    ends = begins + rows["length"] / 1000
    seen = (begins <= end_s) & (ends >= begin_s)
    rows, begins, ends = rows[seen], begins[seen], ends[seen]
    cells: list[str] = []
    shown = rows
    if len(rows) > BARS_MAX:
        columns = min(max(1, window.columns), COLUMNS_MAX)
        scale = columns / (end_s - begin_s)
        left, right = (np.clip((each - begin_s) * scale, 0, columns) for each in (begins, ends))
        cells = _busy(rows["lane"].astype(np.int64), left, right, len(about.lanes), columns)
        shown = rows[rows["kind"] != DONE][:BARS_MAX]
    bars = [
        TimelineBar(lane, begin / 1000, length / 1000, activity, item, count, kind)
        for begin, length, item, count, lane, activity, kind in shown.tolist()
    ]
    return TimelineView(
        begin_s=begin_s,
        end_s=end_s,
        length_s=about.length_s,
        lanes=about.lanes,
        activities=about.activities,
        marks=about.marks,
        bars=bars,
        cells=cells,
        count=len(rows),
        phases=[phase for phase in about.phases if begin_s - phase.length_s <= phase.begin_s <= end_s],
    )


def _busy(
    lanes: npt.NDArray[np.int64],
    begins: npt.NDArray[np.float64],
    ends: npt.NDArray[np.float64],
    count: int,
    columns: int,
) -> list[str]:
    """How busy each lane was in each column, as digits; times are in columns."""

    def time_before(points: npt.NDArray[np.float64]) -> npt.NDArray[np.float64]:
        """The part of each column that precedes a point, summed over all points of the lane."""
        whole = np.floor(points)
        places = lanes * (columns + 1) + whole.astype(np.int64)
        size = count * (columns + 1)
        points_in = np.bincount(places, minlength=size).reshape(count, columns + 1)
        parts = np.bincount(places, points - whole, size).reshape(count, columns + 1)
        after = points_in[:, ::-1].cumsum(1)[:, ::-1] - points_in
        found: npt.NDArray[np.float64] = (after + parts)[:, :columns]
        return found

    shares = np.clip(time_before(ends) - time_before(begins), 0, 1)
    digits = np.ceil(np.round(shares, 6) * 9).astype(np.uint8) + ord("0")
    return [line.tobytes().decode() for line in digits]
