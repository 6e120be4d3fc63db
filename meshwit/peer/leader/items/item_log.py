"""The items of one job: those of its running steps, and a bounded number of ended ones. Core.

All streams of one caller share a log, so a run that is repeated on another stream keeps its row.
"""

import contextlib
import itertools
import zlib
from collections import Counter, OrderedDict
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from meshwit import events
from meshwit.model.ids import PeerId
from meshwit.outcome import TaskFault
from meshwit.peer.leader.items.step_items import StepItems, with_error
from meshwit.peer.leader.steps.step_run import StepRun
from meshwit.peer.protocol.items import STATUS_ORDER, ItemAction, ItemPage, ItemQuery, ItemRecord, ItemView
from meshwit.peer.protocol.stream_needs import ItemLabel

ROWS_MAX: Final = 10_000
"""The log keeps this many finished items, and as many failed ones. The oldest are dropped first."""
STORED_ROWS_MAX: Final = 2_000
QUICK_S: Final = 0.01
QUICK_ROWS_MAX: Final = 200
"""Further quick items get no row: describing them would slow the job down."""
TAIL_CHARS: Final = 4_000
TAILS_MAX: Final = 500
STORED_TAIL_CHARS: Final = 256 * 1024
_RECORD_BYTES_MAX: Final = 16 * 1024 * 1024
type _Key = tuple[int, int]


class FoundItem(NamedTuple):
    """An item. Unless it has ended, `step` is the leader's number of its step, and `peer` runs it."""

    view: ItemView
    tail: str = ""
    step: int | None = None
    peer: PeerId | None = None
    refusal: str = ""


class ItemLog:
    """Records what leaders report about a job's items, and answers queries about them."""

    def __init__(self) -> None:
        self._open: dict[int, StepItems] = {}
        self._done: OrderedDict[_Key, ItemView] = OrderedDict()
        self._failed: OrderedDict[_Key, ItemView] = OrderedDict()
        self._tails: OrderedDict[_Key, str] = OrderedDict()
        self._unlisted = self._place = 0
        self._reasons: dict[int, str] = {}
        self._calls = itertools.count(1)

    # --- reports of leaders ------------------------------------------------------------------------------------

    def note_event(self, event: events.JobEvent) -> None:
        """Take what a job announces about the step that it opens next."""
        if isinstance(event, events.StepStarted):
            self._place, self._reasons = event.step, {}
        elif isinstance(event, events.ItemFailed) and event.repeated and event.failure.item is not None:
            self._reasons[event.failure.item] = event.failure.message

    def open(self, step: StepRun, names: Mapping[PeerId, str], frame_labels: str) -> None:
        """Add a step; see `FRAME_LABELS`."""
        frames: list[tuple[int, str]] = []
        if frame_labels and not step.single:
            with contextlib.suppress(msgspec.MsgspecError):
                frames = msgspec.json.decode(frame_labels, type=list[tuple[int, str]])
        place, first = (0, next(self._calls)) if step.single else (self._place, 0)
        items = self._open[step.number] = StepItems(step, place, first, names, frames)
        items.reasons, self._reasons = self._reasons, {}

    def adopt(self, other: ItemLog) -> None:
        """Take over the step of a new stream."""
        self._open |= other._open

    def label(self, step: StepRun, labels: Mapping[int, ItemLabel]) -> None:
        """Name items of a stream, by index. Single calls are numbered here."""
        for index, label in labels.items() if step.number in self._open else ():
            if index >= 0 and not step.settled(index):
                named = label if label.step else label._replace(number=next(self._calls))
                self._open[step.number].labels[index] = named
                for rows in (self._done, self._failed, self._tails):
                    rows.pop((named.step, named.number), None)

    def find_label(self, step: StepRun, index: int) -> _Key | None:
        """Return the step and number by which the caller of a stream knows an unsettled item, if it has named it."""
        items = self._open.get(step.number)
        return items.key(index) if items and index in items.labels else None

    def find_name(self, step: StepRun, index: int) -> str:
        """Return what the caller of a stream calls an unsettled item; empty if it has not named it."""
        label = items.labels.get(index) if (items := self._open.get(step.number)) else None
        return label.text if label else ""

    def printed(self, step: StepRun, index: int, text: str) -> None:
        """Keep the end of an item's output. That of failed items stays longest."""
        if (items := self._open.get(step.number)) and 0 <= index < step.total and self._is_listed(items, index):
            key = items.key(index)
            tail = (self._tails.pop(key, "") + text[-TAIL_CHARS:])[-TAIL_CHARS:]
            self._tails[key] = tail.encode(errors="replace").decode()
            if len(self._tails) > TAILS_MAX:
                older = itertools.islice(self._tails, TAILS_MAX // 2)
                del self._tails[next((old for old in older if old not in self._failed), next(iter(self._tails)))]

    def finished(
        self, step: StepRun, fresh: Sequence[int], device: str, numbers: Sequence[int], seconds: Sequence[float]
    ) -> None:
        """Note the items of a report that got their value. `seconds` are those of all its `numbers`."""
        if not fresh or (items := self._open.get(step.number)) is None:
            return
        items.seen_count += len(fresh)
        is_quick = not step.settings.runs_programs and sum(seconds) < QUICK_S * len(numbers)
        kept = fresh[: max(0, QUICK_ROWS_MAX - len(self._done))] if is_quick else fresh
        took = dict(zip(numbers, seconds, strict=False)) if kept else {}
        for index in kept:
            if self._is_listed(items, index):
                self._add(items.view_ended(index, device, _valid_seconds(took.get(index)), ""))
                self._take_tails(items, index)
        self._unlisted += len(fresh) - len(kept)
        for index in fresh if items.labels else ():
            items.labels.pop(index, None)

    def failed(self, step: StepRun, faults: Mapping[int, TaskFault], seconds: Mapping[int, float]) -> None:
        """Note items that were given up."""
        for index, fault in faults.items() if step.number in self._open else ():
            items = self._open[step.number]
            items.seen_count += 1
            if self._is_listed(items, index):
                error = step.with_file_names(fault.message, index) or fault.kind
                self._add(items.view_ended(index, fault.peer, _valid_seconds(seconds.get(index)), error))
                self.printed(step, index, ("" if items.key(index) in self._tails else fault.output) + fault.traceback)
            items.labels.pop(index, None)

    def overrule(self, label: ItemLabel, error: str) -> None:
        """Note that the caller of a stream counts an item as failed, even if it was never sent."""
        key = label.step, label.number
        unsent = ItemView(step=label.step, number=label.number, index=0, input=label.text)
        self._add(with_error(self._done.get(key) or self._failed.get(key) or unsent, error))

    def close(self, step: StepRun) -> None:
        """Drop a step before its values are gone."""
        if items := self._open.pop(step.number, None):
            self._catch_up(items)
            for index, attempts in items.find_running().items():
                view = items.view_unsettled(index, attempts, attempts[0].since)
                self._add(replace(view, state="stopped", seconds=None, actions=()))

    def _take_tails(self, items: StepItems, index: int) -> None:
        if tails := items.read_tails(index):
            self._tails.pop(items.key(index), None)
        for text in tails:
            self.printed(items.step, index, text)

    def _is_listed(self, items: StepItems, index: int) -> bool:
        return items.step.is_complete or index in items.labels

    def _add(self, view: ItemView) -> None:
        key, rows = (view.step, view.number), self._done if view.state == "done" else self._failed
        self._done.pop(key, None)
        self._failed.pop(key, None)
        rows[key] = view
        if len(rows) > ROWS_MAX:
            rows.popitem(last=False)
            self._unlisted += 1

    def _catch_up(self, items: StepItems) -> None:
        """Add the items that ended under earlier leaders."""
        step, missing = items.step, items.step.done - items.seen_count
        if missing <= 0 or not step.is_complete:
            return
        items.seen_count = step.done
        for index in itertools.chain(itertools.islice(items.reasons, ROWS_MAX), range(min(step.total, ROWS_MAX))):
            key = items.key(index)
            if missing and step.settled(index) and key not in self._done and key not in self._failed:
                device, seconds = step.earlier.get(index, ("", None))
                self._add(items.view_ended(index, device, _valid_seconds(seconds), items.reasons.get(index, "")))
                self._take_tails(items, index)
                missing -= 1
        self._unlisted += missing

    # --- what people ask ---------------------------------------------------------------------------------------

    def list_page(self, query: ItemQuery, now: float) -> ItemPage:
        """A part of the list."""
        for items in self._open.values():
            self._catch_up(items)
        rows = [*(found.view for found in self.list_running(now)), *self._failed.values(), *self._done.values()]
        steps = max([self._place, *(view.step for view in rows)])
        rows = [view for view in rows if query.step in (None, view.step)]
        counts = Counter[str](view.state for view in rows)
        counts["waiting"] = self._count_unsettled(query.step) - counts["running"]
        rows = [view for view in rows if query.state in (None, view.state)]
        rows.sort(key=lambda view: (STATUS_ORDER.index(view.state), view.step, view.number))
        page = rows[query.offset : query.offset + query.limit]
        if query.state in (None, "waiting"):
            start = max(0, query.offset - len(rows))
            waiting = itertools.islice(self._list_waiting(query.step), start, start + query.limit - len(page))
            page += [items.view_unsettled(index, (), now) for items, index in waiting]
        return ItemPage(page, dict(+counts), self._unlisted, steps)

    def _count_unsettled(self, place: int | None) -> int:
        return sum(
            (items.step.total - items.step.done) * (place in (None, items.place))
            if items.step.is_complete
            else sum(place in (None, items.key(index)[0]) for index in items.list_unsettled())
            for items in self._open.values()
        )

    def _list_waiting(self, place: int | None) -> Iterator[tuple[StepItems, int]]:
        for items in self._open.values():
            if place in (None, items.place) or not items.step.is_complete:
                running = items.find_running()
                waiting = (index for index in items.list_unsettled() if index not in running)
                yield from ((items, index) for index in waiting if place in (None, items.key(index)[0]))

    def list_running(self, now: float) -> list[FoundItem]:
        """All running items."""
        return [
            FoundItem(items.view_unsettled(index, attempts, now), step=number, peer=attempts[0].owner.peer)
            for number, items in self._open.items()
            for index, attempts in items.find_running().items()
        ]

    def list_overdue(self, now: float) -> list[ItemView]:
        """Return the running items that take much longer than the finished ones, the oldest first."""
        overdue = [
            items.view_unsettled(index, attempts, now)
            for items in self._open.values()
            for index, attempts in items.find_running().items()
            if items.step.scheduler.is_overdue(attempts[0], now)
        ]
        return sorted(overdue, key=lambda view: -(view.seconds or 0.0))

    def find(self, number: int, place: int | None, action: ItemAction | None, now: float) -> list[FoundItem]:
        """The items of a number: the unsettled ones, or else the ended ones. Single calls count last."""
        found = []
        for step, items in self._open.items():
            self._catch_up(items)
            for index in items.find_unsettled(number):
                attempts = items.find_running().get(index, [])
                view, tail = items.view_unsettled(index, attempts, now), self._tails.get(items.key(index), "")
                refusal = items.refuse(action, index, attempts, now) if action else ""
                found.append(FoundItem(view, tail, step, attempts[0].owner.peer if attempts else None, refusal))
        found = [item for item in found if place in (None, item.view.step)] or [
            FoundItem(view, self._tails.get(key, ""))
            for key, view in itertools.chain(self._failed.items(), self._done.items())
            if view.number == number and place in (None, view.step)
        ]
        return [item for item in found if item.view.step] or found

    # --- storage -----------------------------------------------------------------------------------------------

    def pack(self) -> bytes:
        """The ended items to store with the job, failed ones first."""
        rows, room = [], STORED_TAIL_CHARS
        for key, view in itertools.islice(itertools.chain(self._failed.items(), self._done.items()), STORED_ROWS_MAX):
            tail = self._tails.get(key, "") if room > 0 else ""
            room -= len(tail)
            rows.append((view, tail))
        record = ItemRecord(rows, self._unlisted + len(self._failed) + len(self._done) - len(rows), self._place)
        return zlib.compress(msgspec.msgpack.encode(record), 1) if rows else b""

    @classmethod
    def unpack(cls, packed: bytes) -> ItemLog:
        """The log of an ended job; empty if the data is damaged."""
        log = cls()
        with contextlib.suppress(zlib.error, msgspec.MsgspecError, UnicodeDecodeError):
            record = msgspec.msgpack.decode(zlib.decompressobj().decompress(packed, _RECORD_BYTES_MAX), type=ItemRecord)
            log._unlisted, log._place = record.unlisted, record.steps
            for view, tail in record.rows:
                log._add(view)
                log._tails[view.step, view.number] = tail
        return log


def _valid_seconds(seconds: float | None) -> float | None:
    return float(seconds) if seconds is not None and 0 <= seconds < 1e9 else None
