"""Timeline of a job while it runs: notes attempts at items as workers report them. Core."""

import contextlib
import struct
import zlib
from collections.abc import Collection, Container, Iterable, Sequence
from typing import TYPE_CHECKING, Any, Final

import msgspec

from meshwit.lazy import lazy_module, lazy_object
from meshwit.peer.protocol.timeline import (
    DONE,
    FAILED,
    ROW,
    SURPLUS,
    TimelineLane,
    TimelinePhase,
    TimelineRecord,
    TimelineView,
    TimelineWindow,
    timeline_view,
)

if TYPE_CHECKING:
    import numpy as np
else:
    np = lazy_module("numpy")

NEWS_S: Final = 5.0
SHORT_S: Final = 0.02
"""Items that took less on average share a bar, as they were reported together."""
ROWS_MAX: Final = 1_000_000
"""Bars in memory per job, 21 bytes each; beyond this, neighbours are merged."""
KEPT_ROWS_MAX: Final = 20_000
"""Bars that are kept with the end of a job."""
LANES_MAX: Final = 10_000
MARKS_MAX: Final = 1_000
PHASES_MAX: Final = 2_000
"""Beyond this many, the shorter half of a job's phases is dropped."""
_PACKED: Final = struct.Struct("<IIIIHHB")
_TIME_MAX: Final = 2**32 - 1
_encode: Final = msgspec.msgpack.encode
_decoder: Final = lazy_object(lambda: msgspec.msgpack.Decoder(TimelineRecord))
type _Bars = Any
"""An array of `ROW`. numpy's stubs give fields no type, and mypy needs seconds for each expression on them."""


class Timeline:
    """Records attempts at items. Times are seconds since the job started."""

    def __init__(self) -> None:
        self._lanes: dict[tuple[str, int], int] = {}
        self._ends: list[float] = []
        self._activities: dict[str, int] = {}
        self._marks: list[tuple[float, str]] = []
        self._phases: list[TimelinePhase] = []
        self._rows = bytearray()
        self._news_at = 0.0
        self._reported = 0, 0
        """Marks and bar bytes already returned by `news`."""

    def mark(self, at: float, text: str) -> None:
        """Mark a job event."""
        if len(self._marks) < MARKS_MAX:
            self._marks.append((at, text))

    def mark_takeover(self, at: float) -> None:
        """Record that another leader continues the job."""
        unseen = "" if self._rows else "; it has not seen earlier attempts"
        self.mark(at, f"another device leads from here on{unseen}")

    def ran(
        self,
        lane: tuple[str, int],
        activity: str,
        numbers: Sequence[int],
        seconds: Sequence[float],
        useful: Container[int],
        failed: Collection[int],
        at: float,
    ) -> None:
        """Note items that a slot ran one after another, and reported at a time.

        Args:
            lane: name of the peer, and number of its worker process.
            useful: items whose outcome counts, `numbers` itself if all do; another attempt was quicker at the rest.
            failed: those without a result.
        """
        if not numbers or (lane not in self._lanes and len(self._lanes) >= LANES_MAX):
            return
        place = self._lanes.setdefault(lane, len(self._lanes))
        if place == len(self._ends):
            self._ends.append(0.0)
        total = sum(seconds)
        if useful is numbers and not failed and 0 <= total < SHORT_S * len(numbers):
            begin = min(at, max(self._ends[place], at - total))  # an earlier leader may have been ahead
            self._add(begin, at - begin, numbers[0], len(numbers), place, activity, DONE)
        else:
            took = [each if 0 <= each <= at else 0.0 for each in seconds]  # reported by another peer
            begin = min(at, max(self._ends[place], at - sum(took)))
            for item, length in zip(numbers, took, strict=True):
                kind = FAILED if item in failed else DONE if item in useful else SURPLUS
                self._add(begin, min(length, at - begin), item, 1, place, activity, kind)
                begin = min(at, begin + length)
        self._ends[place] = at

    def add_phase(self, lane: tuple[str, int], begin: float, length: float, kind: int) -> None:
        """Note a loss in a lane that has a bar. Phases are not part of the `news`."""
        if lane in self._lanes:
            self._phases.append(TimelinePhase(self._lanes[lane], round(begin, 3), round(length, 3), kind))
        if len(self._phases) > PHASES_MAX:
            self._phases = sorted(self._phases, key=lambda phase: phase.length_s)[PHASES_MAX // 2 :]

    def _add(self, begin: float, length: float, item: int, count: int, lane: int, activity: str, kind: int) -> None:
        times = (min(int(begin * 1000), _TIME_MAX), min(round(length * 1000), _TIME_MAX))
        number = self._activities.setdefault(activity, len(self._activities)) & 0xFFFF
        self._rows += _PACKED.pack(*times, item & _TIME_MAX, count, lane, number, kind)
        if len(self._rows) > ROWS_MAX * _PACKED.size:
            self._rows = bytearray(_merge_bars(self._bars(), ROWS_MAX // 2).tobytes())
            self._reported = self._reported[0], len(self._rows)

    def news(self) -> bytes:
        """Entries since the last call, recorded so another leader can continue the timeline.

        For longer jobs, empty for `NEWS_S` after each update, since bars compress better in bulk.
        """
        marks, rows = self._reported
        at = max(self._ends, default=0.0)
        if (len(self._marks), len(self._rows)) == self._reported or at < self._news_at:
            return b""
        self._reported = len(self._marks), len(self._rows)
        self._news_at = at + NEWS_S if at > 2 * NEWS_S else 0.0
        bars = np.frombuffer(bytes(self._rows[rows:]), ROW).copy()
        lanes, bars["lane"] = np.unique(bars["lane"], return_inverse=True)
        activities, bars["activity"] = np.unique(bars["activity"], return_inverse=True)
        whole = self._header(0.0)
        return _encode(
            TimelineRecord(
                0.0,
                [whole.lanes[each] for each in lanes],
                [whole.activities[each] for each in activities],
                whole.marks[marks:],
                _pack(bars),
            )
        )

    def resume(self, earlier: Iterable[bytes]) -> None:
        """Take over the news of earlier leaders, in their order. Damaged ones are left out."""
        for encoded in earlier:
            with contextlib.suppress(msgspec.MsgspecError, zlib.error, ValueError, IndexError):
                record = _decoder.decode(encoded)
                bars = _unpack(record.rows)
                lanes = [self._lanes.setdefault((one.peer, one.worker), len(self._lanes)) for one in record.lanes]
                activities = [self._activities.setdefault(one, len(self._activities)) for one in record.activities]
                bars["lane"], bars["activity"] = np.array(lanes)[bars["lane"]], np.array(activities)[bars["activity"]]
                self._marks += record.marks[: MARKS_MAX - len(self._marks)]
                self._rows += bars.tobytes()
        ends = np.zeros(len(self._lanes))
        bars = self._bars()
        np.maximum.at(ends, bars["lane"], (bars["begin"] + bars["length"]) / 1000)
        self._ends = ends.tolist()
        self._reported = len(self._marks), len(self._rows)

    def _bars(self) -> _Bars:
        return np.frombuffer(bytes(self._rows), ROW)

    def _header(self, length_s: float, rows: bytes = b"") -> TimelineRecord:
        lanes = [TimelineLane(peer, worker) for peer, worker in self._lanes]
        return TimelineRecord(length_s, lanes, list(self._activities), list(self._marks), rows, list(self._phases))

    def view(self, length_s: float, window: TimelineWindow) -> TimelineView:
        """A window of the timeline of a job that has run for `length_s`."""
        return timeline_view(self._header(length_s), self._bars(), window)

    def record(self) -> TimelineRecord:
        """The timeline to be kept, coarser if it is long."""
        is_long = len(self._rows) > KEPT_ROWS_MAX * _PACKED.size
        rows = _merge_bars(self._bars(), KEPT_ROWS_MAX).tobytes() if is_long else self._rows
        return self._header(max(self._ends, default=0.0), zlib.compress(rows, 1))  # others take 30 ms


def _pack(bars: _Bars) -> bytes:
    """Pack bars compactly by lane and time: each starts about where the previous ended."""
    bars = bars[np.lexsort((bars["begin"], bars["lane"]))]
    bars["begin"][1:] -= bars["begin"][:-1] + bars["length"][:-1]
    bars["item"][1:] -= bars["item"][:-1].copy()
    return zlib.compress(bars.view(np.uint8).reshape(-1, _PACKED.size).T.tobytes(), 9)


def _unpack(data: bytes) -> _Bars:
    """The bars that `_pack` was given, in its order. Raises ValueError and zlib.error."""
    columns = np.frombuffer(zlib.decompress(data), np.uint8).reshape(_PACKED.size, -1)
    bars: _Bars = columns.T.copy().reshape(-1).view(ROW)
    bars["item"] = np.cumsum(bars["item"], dtype=np.uint32)
    bars["begin"] = np.cumsum(bars["begin"], dtype=np.uint32)
    bars["begin"][1:] += np.cumsum(bars["length"], dtype=np.uint32)[:-1]
    return bars


def _merge_bars(rows: _Bars, rows_max: int) -> _Bars:
    """Reduce to `rows_max` bars by merging neighbours of the same lane and kind."""
    while len(rows) > rows_max:
        rows = rows[np.lexsort((rows["begin"], rows["lane"]))]
        first, second = rows[0::2].copy(), rows[1::2]
        pairs = first[: len(second)]
        alike = (pairs["lane"] == second["lane"]) & (pairs["kind"] == second["kind"])
        if not alike.any():
            return rows[:rows_max]
        pairs["length"][alike] = (second["begin"] + second["length"] - pairs["begin"])[alike]
        pairs["count"][alike] += second["count"][alike]
        rows = np.concatenate([first, second[~alike]])
    return rows
