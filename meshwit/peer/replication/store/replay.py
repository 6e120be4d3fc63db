"""Read a job's history from disk for its next leader: command results by path, item results by path and item.
Adapter."""

import traceback
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final, NamedTuple

import msgspec
import psutil

from meshwit.bench.memory import job_memory_bytes
from meshwit.codec import Buffer, Codec
from meshwit.lang.runtime.commands import Path
from meshwit.model.ids import PeerId
from meshwit.outcome import JobState
from meshwit.peer.leader.script.journal import Answer, Journal
from meshwit.peer.protocol.replication import LogId
from meshwit.peer.replication.record_builder import record_size
from meshwit.peer.replication.records import (
    AnswerRecord,
    Body,
    DecisionRecord,
    EndRecord,
    IntentRecord,
    LogRecord,
    PauseRecord,
    ResultsRecord,
    SleepRecord,
    StepEndRecord,
    WithEvents,
    decode_parts,
)
from meshwit.peer.replication.store.job_store import JobStorage, StoreError

READ_BYTES_MAX: Final = 32 * 1024 * 1024
TRIES_MAX: Final = 8
"""Limit for reading a history again. A damaged record that is found on the way cuts its log, and so changes the
view."""


class RecordsTooLargeError(StoreError):
    """The records of a job do not fit into the memory of this device."""


class _DamageFound(Exception):  # noqa: N818  it is no error: reading begins again
    """A record could not be read."""


class DecodedHistory(NamedTuple):
    """The values of a `Replay`.

    Attributes:
        journal: answers and results of the view, with which the leader starts.
        results, answers: from consistent records outside the view.
    """

    journal: Journal
    results: list[tuple[Path, Sequence[int], list[Any]]]
    answers: list[tuple[Path, Answer]]


class Replay(msgspec.Struct, frozen=True):
    """History of a job, prepared for its next leader.

    Attributes:
        view: the records that count (`replication.valid_records`). Their values are still encoded.
        extras: consistent records outside the view.
        elapsed: least number of seconds since the job started, as its waits show.
        limits: highest `since` of each log up to which results still count (`History.limits`).
        paused: true if the job was paused last.
        whole: true if no record of the lineage is missing here.
        end: record of the job's end; None if there is none.
        timeline: news of the timelines of its leaders.
        events: news of their event logs.
        cancelled: a person has cancelled the job at one of its leaders, be it one whose records do not count.
        paused_at: leaders at which a person has paused it, unknown to those that led it on.
        reopened_in, redone: see `FolderSetup`.
        extras_by: the leader that wrote each of the `extras`.
    """

    job: str
    view: list[LogRecord]
    extras: list[LogRecord]
    elapsed: float
    limits: dict[LogId, int]
    paused: bool
    whole: bool
    end: EndRecord | None
    timeline: list[bytes] = []
    events: Sequence[bytes] = ()
    cancelled: bool = False
    paused_at: frozenset[PeerId] = frozenset()
    reopened_in: int = 0
    redone: dict[int, int] = {}
    extras_by: list[PeerId] = []

    def with_extras_of(self, leader: PeerId | None) -> Replay:
        """Without the other leaders' extras, whose changes to a folder are not where the job continues."""
        kept = [record for record, writer in zip(self.extras, self.extras_by, strict=True) if writer == leader]
        return msgspec.structs.replace(self, extras=kept, extras_by=[])

    def decode(self, codec: Codec) -> DecodedHistory:
        """Decode all values; the peer leaves this to a script process. Raises CodecError and RecordsTooLargeError."""
        journal, results, answers = history = DecodedHistory(Journal(), [], [])
        unchecked = 0
        for record in self.view:
            _add_to_journal(journal, record, codec)
            if (unchecked := unchecked + record_size(record)) > READ_BYTES_MAX:
                unchecked = 0
                _check_memory(self.job)
        for record in self.extras:
            _note_devices(journal, record.body)
            match record.body:
                case ResultsRecord(path=path):
                    results += [(path, *part) for part in _late_parts(journal, path, record, codec)]
                # A failed call is retried, as in a resumed job.
                case AnswerRecord(path=path, failure=None) if not journal.runs_again(path, 0):
                    answers.append((path, _decode_answer(record.body, record.buffers, codec)))
        return history

    def undecided(self) -> list[tuple[Path, list[int], str]]:
        """As `Journal.undecided`, without decoding any value."""
        journal = Journal()
        paths = {record.body.path for record in self.view if isinstance(record.body, IntentRecord)}
        for record in self.view:
            match record.body:
                case AnswerRecord(path=path):
                    journal.record(path, Answer())
                case ResultsRecord(path=path, parts=parts):
                    for part in parts if path in paths else ():
                        journal.record_items(path, part.items.numbers, part.items.numbers)
                case _:
                    _add_to_journal(journal, record, Codec())
        return journal.undecided()


def read_replay(store: JobStorage, job: str) -> Replay:
    """Read the stored history of a job. Raises StoreError."""
    return retry_on_corruption(job, lambda: _replay_once(store, job))


def retry_on_corruption[T](job: str, read: Callable[[], T]) -> T:
    """Read a job's records, retrying if some turn out to be corrupt. Raises StoreError."""
    for _ in range(TRIES_MAX):
        try:
            return read()
        except _DamageFound:
            continue
        except RecordsTooLargeError as reason:
            traceback.clear_frames(reason.__traceback__)  # they hold all that was read
            raise
    raise StoreError(f"the stored records of the job {job} are too damaged to be read")


def _replay_once(store: JobStorage, job: str) -> Replay:
    history = store.history(job)
    view: list[LogRecord] = []
    sleeps: dict[Path, float] = {}
    end: EndRecord | None = None
    elapsed = 0.0
    paused, reopened_in = False, 0
    redone: dict[int, int] = {}
    timeline: list[bytes] = []
    events: list[bytes] = []
    for log, first, stop in history.view():
        for record in records_of(store, job, log, first, stop):
            match record.body:
                case SleepRecord(path=path, until=until):
                    sleeps[path] = until
                case AnswerRecord(path=path):
                    elapsed = max(elapsed, sleeps.pop(path, 0.0))
                case ResultsRecord(timeline=news) if news:
                    timeline.append(news)
                case PauseRecord():
                    paused = record.body.paused
                    reopened_in = log[0] if record.body.reopens else reopened_in
                case DecisionRecord(items=items, again=True):
                    redone |= dict.fromkeys(items.numbers, log[0])
                case EndRecord():
                    end = record.body
            if isinstance(record.body, WithEvents):
                events += record.body.events
            view.append(record)
    extras = [record for log, at in history.extras() for record in records_of(store, job, log, at, at + 1)]
    whole = not history.lacking()
    ended = [log for log in history.ended_logs() if log[0] >= reopened_in]
    cancelled = any(_is_cancelled(store, job, log, history.count(log)) for log in ended)
    return Replay(
        job=job,
        view=view,
        extras=extras,
        elapsed=elapsed,
        limits=history.limits(),
        paused=paused,
        whole=whole,
        end=end,
        timeline=timeline,
        events=events,
        cancelled=cancelled,
        paused_at=history.paused_at(),
        reopened_in=reopened_in,
        redone=redone,
        extras_by=[leader for (_, leader), _ in history.extras()],
    )


def _is_cancelled(store: JobStorage, job: str, log: LogId, count: int) -> bool:
    last = next(records_of(store, job, log, count - 1, count)).body
    return isinstance(last, EndRecord) and last.state is JobState.CANCELLED


def records_of(store: JobStorage, job: str, log: LogId, first: int, stop: int) -> Iterator[LogRecord]:
    """Read a range of a log; for use within `retry_on_corruption`. Raises StoreError before its reader runs out of
    memory."""
    while first < stop:
        records = store.read(job, log, first, stop, READ_BYTES_MAX)
        if not records:
            raise _DamageFound
        yield from records
        first += len(records)
        if first < stop:
            _check_memory(job)


def _check_memory(job: str) -> None:
    if psutil.Process().memory_info().rss > job_memory_bytes():
        raise RecordsTooLargeError(
            f"the recorded values of the job {job} do not fit into {job_memory_bytes() / 2**30:.1f} GiB of memory: "
            "use a device with more, or split the job"
        )


def _add_to_journal(journal: Journal, record: LogRecord, codec: Codec) -> None:
    body: Body = record.body
    _note_devices(journal, body)
    if isinstance(body, AnswerRecord | ResultsRecord) and body.files:
        journal.files.setdefault(body.path, []).extend(body.files)
    match body:
        case AnswerRecord(path=path):
            journal.record(path, _decode_answer(body, record.buffers, codec))
        case ResultsRecord(path=path):
            for numbers, values, given_up in decode_parts(record, codec):
                journal.record_items(path, numbers, [None] * len(numbers) if given_up else values)
                journal.give_up(path, numbers if given_up else (), given_up)
        case StepEndRecord(path=path, failure=failure):
            journal.conclude(path, failure)
        case SleepRecord(path=path, until=until):
            journal.sleep(path, until)
        case IntentRecord(path=path, items=items, peer=peer):
            journal.intend(path, items.numbers, PeerId(peer))
        case DecisionRecord(path=path, items=items, again=again):
            journal.decide(path, items.numbers, again=again)


def _note_devices(journal: Journal, body: Body) -> None:
    if isinstance(body, ResultsRecord):
        for part in body.parts:
            if part.items.sane and not part.given_up:
                journal.note_device(body.path, part.items.numbers, part.device, part.seconds)


def _decode_answer(body: AnswerRecord, buffers: Sequence[Buffer], codec: Codec) -> Answer:
    if body.failure is not None or body.content is None:
        return Answer(failure=body.failure)
    return Answer(codec.decode(body.content.header, buffers))


def _late_parts(
    journal: Journal, path: Path, record: LogRecord, codec: Codec
) -> Iterator[tuple[Sequence[int], list[Any]]]:
    """Results outside the view, except items that a user chose to rerun."""
    for numbers, values, given_up in decode_parts(record, codec):
        values = [None] * len(numbers) if given_up else values
        kept = {
            number: value for number, value in zip(numbers, values, strict=True) if not journal.runs_again(path, number)
        }
        if given_up:
            journal.give_up(path, list(kept), given_up)
        yield (numbers, values) if len(kept) == len(numbers) else (list(kept), list(kept.values()))
