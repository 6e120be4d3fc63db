"""Builds the records of a leader's log from its `RecordEffect` effects. Core.

Results of one step that come close together make one record, so that a million items take a few thousand records. The
builder notes which record holds the results of which worker's report, so that the worker can be notified when they are
durable.
"""

import array
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from typing import Final

import msgspec

from meshwit.codec import Buffer, Codec, CodecError, EncodedValue, copy_if_small
from meshwit.lang.control import Failure
from meshwit.lang.runtime.commands import Path
from meshwit.model.ids import PeerId
from meshwit.peer.leader.effects import (
    RecordAnswer,
    RecordConclusion,
    RecordEffect,
    RecordIntent,
    RecordResults,
    RecordSleep,
    WorkerReport,
)
from meshwit.peer.protocol.replication import LogId
from meshwit.peer.protocol.tasks import span
from meshwit.peer.replication.records import (
    AnswerRecord,
    Body,
    ChangesRecord,
    Content,
    IntentRecord,
    LogRecord,
    Part,
    ResultsRecord,
    SleepRecord,
    StepEndRecord,
    WithEvents,
)

CHUNK_BYTES_MAX: Final = 4 * 1024 * 1024
"""Size at which a chunk of results is full."""
RECENT_BYTES_MAX: Final = 64 * 1024 * 1024
"""Limit for the records that stay in memory after they were written, since standbys are about to need them."""
RECENT_MAX: Final = 2000
"""Limit on the number of such records."""


class _Chunk:
    """Results of one step that become one record; more can be added until the record is closed."""

    __slots__ = ("buffers", "bytes", "files", "parts", "path", "since")

    def __init__(self, path: Path, since: int) -> None:
        self.path = path
        self.since = since
        self.parts: list[Part] = []
        self.buffers: list[Buffer] = []
        self.files: list[bytes] = []
        self.bytes = 0

    def record(self, timeline: bytes) -> LogRecord:
        return LogRecord(ResultsRecord(self.path, self.since, self.parts, timeline, files=self.files), self.buffers)


class RecordBuilder:
    """Builds the records of one log.

    Attributes:
        log: its id.
        count: number of closed records.
        recent: the latest closed records, from number `recent_first` on; they take `recent_bytes`.
        reports: step, peer and number of each `TaskResults` in a closed record, by the record's number.
        intents: effects that wait until their closed record is durable, by the record's number.
        timeline, events: give what the leader's timeline and event log noted since the last call.
        names: of the leader's workers.
    """

    def __init__(self, log: LogId, codec: Codec) -> None:
        self.log = log
        self.count = 0
        self.recent: deque[LogRecord] = deque()
        self.recent_first = 0
        self.reports: dict[int, list[tuple[int, PeerId, int]]] = {}
        self.intents: dict[int, RecordIntent] = {}
        self.timeline: Callable[[], bytes] = bytes
        self.events: Callable[[], list[bytes]] = list
        self.names: Mapping[PeerId, str] = {}
        self._codec = codec
        self._open: list[_Chunk | LogRecord] = []
        self._chunks: dict[Path, int] = {}
        self._reports: dict[int, list[tuple[int, PeerId, int]]] = {}
        self._intents: dict[int, RecordIntent] = {}
        self.recent_bytes = 0

    @property
    def waiting(self) -> int:
        """Number of records that are not closed."""
        return len(self._open)

    def add(self, body: Body, buffers: Sequence[Buffer] = ()) -> None:
        """Add a complete record."""
        self._open.append(LogRecord(body, buffers))

    def add_changes(self, changes: ChangesRecord) -> None:
        """Add changes to the job's folder, before all results that are recorded later."""
        first = self._open[0] if self._open else None
        if isinstance(first, LogRecord) and isinstance(first.body, ChangesRecord):
            first.body.sets.extend(changes.sets)
            first.body.outputs.extend(changes.outputs)
            first.body.inputs.extend(changes.inputs)
        else:
            self._chunks = {}
            self.add(changes)

    def record(self, effect: RecordEffect, report: WorkerReport | None = None) -> None:
        """Record an effect of the leader; `report` is the worker's report that caused it."""
        match effect:
            case RecordResults():
                self._add_results(effect, report)
            case RecordAnswer(path=path, since=since, answer=answer):
                if answer.failure is not None:
                    self.add(AnswerRecord(path, since, None, answer.failure, files=effect.files))
                else:
                    self._add_answer(effect, report)
            case RecordConclusion(path=path, since=since, failure=failure):
                self._chunks.pop(path, None)
                self.add(StepEndRecord(path, since, failure))
            case RecordSleep(path=path, since=since, until=until):
                self.add(SleepRecord(path, since, until))
            case RecordIntent(path=path, since=since, peer=peer, numbers=numbers):
                self._intents[len(self._open)] = effect
                self.add(IntentRecord(path, since, span(numbers), peer))

    def close(self) -> list[LogRecord]:
        """Close the new records and return them, to be written."""
        records = [each.record(self.timeline()) if isinstance(each, _Chunk) else each for each in self._open]
        for place in reversed(range(len(records))):
            if isinstance(body := records[place].body, WithEvents):
                records[place] = LogRecord(msgspec.structs.replace(body, events=self.events()), records[place].buffers)
                break
        for place, reports in self._reports.items():
            self.reports[self.count + place] = reports
        for place, intent in self._intents.items():
            self.intents[self.count + place] = intent
        self._open, self._chunks, self._reports, self._intents = [], {}, {}, {}
        self.count += len(records)
        self.recent.extend(records)
        self.recent_bytes += sum(map(record_size, records))
        return records

    def stored(self, upto: int) -> None:
        """Drop the oldest records beyond the memory limits; the first `upto` are on disk."""
        while self.recent_first < min(upto, self.count) and (
            self.recent_bytes > RECENT_BYTES_MAX or len(self.recent) > RECENT_MAX
        ):
            self.recent_bytes -= record_size(self.recent.popleft())
            self.recent_first += 1

    def recent_records(self, first: int, stop: int) -> list[LogRecord] | None:
        """Records from memory; None if some of them were dropped from it."""
        if first < self.recent_first:
            return None
        return [self.recent[number - self.recent_first] for number in range(first, min(stop, self.count))]

    def durable(self, upto: int) -> tuple[list[tuple[int, PeerId, int]], list[RecordIntent]]:
        """Reports (step, peer, number) and intents that have become durable with the first `upto` records."""
        reports = [each for number in [n for n in self.reports if n < upto] for each in self.reports.pop(number)]
        intents = [self.intents.pop(number) for number in [n for n in self.intents if n < upto]]
        return reports, intents

    # --- inside ------------------------------------------------------------------------------------------------------

    def _add_answer(self, effect: RecordAnswer, report: WorkerReport | None) -> None:
        path, since, value = effect.path, effect.since, effect.answer.value
        try:
            content, buffers = _as_reported(value, report) or content_of(self._codec, value)
        except (CodecError, OSError) as reason:
            self.add(AnswerRecord(path, since, None, Failure(f"the value could not be recorded: {reason}")))
            return
        self.add(AnswerRecord(path, since, content, files=effect.files), buffers)

    def _add_results(self, effect: RecordResults, report: WorkerReport | None) -> None:
        place = self._chunks.get(effect.path, -1)
        chunk = self._open[place] if place >= 0 else None
        if not isinstance(chunk, _Chunk) or chunk.bytes >= CHUNK_BYTES_MAX or chunk.since != effect.since:
            chunk = _Chunk(effect.path, effect.since)
            place = self._chunks[effect.path] = len(self._open)
            self._open.append(chunk)
        numbers = effect.numbers
        if report is not None and (effect.peer, effect.step) != (report.peer, report.done.step):
            report = None  # the results are not from this report: they came up while it was handled
        if report is not None and report.holds_results(effect):
            buffers, header, blobs = list(report.buffers), report.done.header, report.done.blobs
        else:
            try:
                values = effect.values if isinstance(effect.values, EncodedValue) else list(effect.values)
                header, views, blobs = self._codec.encode_with_blobs(values)
                buffers = list(views)
            except CodecError, OSError:
                return  # without a record they are computed again after a takeover
        sizes = [memoryview(each).nbytes for each in buffers]
        content, device = Content(header, sizes, list(blobs)), self.names.get(effect.peer, "")
        chunk.parts.append(Part(span(numbers), content, effect.given_up, device, _read_single_time(report)))
        chunk.buffers += buffers
        chunk.files += effect.files
        chunk.bytes += len(header) + sum(sizes)
        if report is not None and report.done.number:
            self._reports.setdefault(place, []).append((report.done.step, report.peer, report.done.number))


def content_of(codec: Codec, value: object) -> tuple[Content, list[Buffer]]:
    """Encode a value for a record; returns its content and its buffers. Raises CodecError."""
    header, buffers, blobs = codec.encode_with_blobs(value)
    return Content(header, [each.nbytes for each in buffers], list(blobs)), list(buffers)


def _as_reported(value: object, report: WorkerReport | None) -> tuple[Content, list[Buffer]] | None:
    """Like `content_of`, but skips encoding if the value is the only one in a worker's report."""
    if report is None or not report.holds_only(value):
        return None
    sizes = [memoryview(each).nbytes for each in report.buffers]
    return Content(copy_if_small(memoryview(report.done.header)[1:]), sizes, list(report.done.blobs)), list(
        report.buffers
    )


def _read_single_time(report: WorkerReport | None) -> float | None:
    """Return the duration of a report's only item. Items that share a report are short."""
    seconds = array.array("f")
    if report is None or len(report.done.seconds) != seconds.itemsize:
        return None
    seconds.frombytes(report.done.seconds)
    return seconds[0]


def record_size(record: LogRecord) -> int:
    """The bytes that a record takes, roughly."""
    size = 256 + sum(memoryview(each).nbytes for each in record.buffers)
    if isinstance(record.body, ChangesRecord):
        size += sum(map(len, record.body.sets))
    if isinstance(record.body, WithEvents):
        size += sum(map(len, record.body.events))
    if isinstance(record.body, AnswerRecord | ResultsRecord):
        size += sum(map(len, record.body.files))
    if isinstance(record.body, ResultsRecord):
        size += len(record.body.timeline) + sum(len(part.content.header) for part in record.body.parts)
    elif isinstance(record.body, AnswerRecord) and record.body.content is not None:
        size += len(record.body.content.header)
    return size


class DurableReports:
    """Numbers of durable reports by step and peer. Numbers begin with 1."""

    def __init__(self) -> None:
        self._upto: dict[tuple[int, PeerId], int] = {}
        self._beyond: dict[tuple[int, PeerId], set[int]] = {}

    def add(self, step: int, peer: PeerId, number: int) -> int:
        """Note a durable report; returns the number up to which all are durable now, or 0 if it has not changed."""
        key = (step, peer)
        upto = self._upto.get(key, 0)
        if number != upto + 1:
            if number > upto:
                self._beyond.setdefault(key, set()).add(number)
            return 0
        upto = number
        beyond = self._beyond.get(key, set())
        while upto + 1 in beyond:
            upto += 1
            beyond.discard(upto)
        self._upto[key] = upto
        return upto
