"""Records the jobs that this peer leads: collects records, writes them to disk, and reports durable ones. Shell.

A leader waits for the disk only before a task that must not run twice, or that changes files, and if the disk is far
behind. All else that needs durable records is done once they are.
"""

import asyncio
import contextlib
import math
from collections import deque
from collections.abc import Iterable, Sequence
from functools import partial
from typing import Final, Protocol

from meshwit.bench.memory import job_memory_bytes
from meshwit.blob import size_text
from meshwit.codec import Buffer
from meshwit.model.ids import PeerId
from meshwit.peer.leader.effects import RecordEffect, RecordIntent, WorkerReport
from meshwit.peer.protocol.replication import LogId
from meshwit.peer.replication.record_builder import RECENT_BYTES_MAX, DurableReports, RecordBuilder
from meshwit.peer.replication.records import Body, ChangesRecord, JobSpec, LogRecord
from meshwit.peer.replication.store.job_store import StoreError
from meshwit.peer.replication.store.store_thread import StoreThread

BACKLOG_BYTES_MAX: Final = 8 * RECENT_BYTES_MAX
"""Size of in-memory records above which new steps wait: a loop can read files faster than their records are written."""
_SMALL_SHARE: Final = 0.01
"""Jobs using less than this share of the memory for unwritten records continue when others fill it."""
CONFIRMED_MAX: Final = 64
"""Maximum steps confirmed per loop iteration."""
FLUSH_S: Final = 0.05
"""Interval at which new records are closed; each time costs a message to each standby, and one write."""
RETRY_S: Final = 1.0
"""Time after which records that could not be written are written again."""


class LogListener(Protocol):
    """Listener to the events of the logs; implemented by `ReplicationService`."""

    def written(self, job: str, count: int) -> None:
        """The log has `count` closed records, which can be sent."""

    def refers_to(self, job: str, hashes: Iterable[str]) -> None:
        """New records refer to these blobs."""

    def stored(self, job: str, log: LogId, count: int) -> None:
        """The first `count` records of the log are on disk."""

    def on_write_failure(self, job: str) -> None:
        """The records cannot be written to disk."""

    def confirm_reports(self, peer: PeerId, step: int, upto: int) -> None:
        """The reports of a worker on a step are durable up to this number."""

    def intended(self, job: str, intent: RecordIntent) -> None:
        """An intent is durable: its items may run."""


class LeaderLog:
    """The log of a job led by this peer, and the specification sent to its standbys.

    Attributes:
        timer: closes the new records.
        retry: retries failed writes.
        is_refused: the latest write failed.
        stored: number of records on disk.
        durable: number of those that the standbys also have.
        waiting: futures that resolve when a given number of records is durable, or the write fails.
    """

    def __init__(
        self, spec: JobSpec, arguments: Sequence[Buffer], writer: RecordBuilder, roots: Sequence[str] = ()
    ) -> None:
        self.spec = spec
        self.arguments = arguments
        self.writer = writer
        self.roots = roots
        self.durable_reports = DurableReports()
        self.timer: asyncio.TimerHandle | None = None
        self.stored = 0
        self.is_refused = False
        self.retry: asyncio.TimerHandle | None = None
        self.durable = 0
        self.waiting: deque[tuple[int, asyncio.Future[None]]] = deque()

    def release(self, upto: float = math.inf) -> None:
        """Resolve the futures waiting for at most `upto` records."""
        while self.waiting and self.waiting[0][0] <= upto:
            self.waiting.popleft()[1].set_result(None)


class LogRecorder:
    """Writes the logs of jobs led by this peer. Create it on the running loop."""

    def __init__(self, disk: StoreThread, listener: LogListener) -> None:
        self.logs: dict[str, LeaderLog] = {}
        self._disk = disk
        self._listener = listener
        self._loop = asyncio.get_running_loop()
        self._refused_bytes_max = job_memory_bytes() // 3
        self._closed = False

    def close(self) -> None:
        """Write all new records and stop calling the listener."""
        for job in list(self.logs):
            self.flush(job)
        self._closed = True

    def begin(self, job: str, log: LeaderLog) -> None:
        """Begin a log and write its first record, which has been added."""
        self.logs[job] = log
        self._write(job, log, 0, log.writer.close())

    def leave(self, job: str) -> None:
        """Stop recording a job that this peer no longer leads."""
        log = self.logs.pop(job, None)
        for timer in (log.timer, log.retry) if log is not None else ():
            if timer is not None:
                timer.cancel()
        if log is not None:
            log.release()
            log.writer.recent.clear()

    def secured(self, job: str) -> asyncio.Future[None]:
        """A future that resolves when all records so far are durable, or cannot be made durable."""
        future = self._loop.create_future()
        log = self.logs.get(job)
        self.flush(job)
        if log is None or log.durable >= log.writer.count or log.retry is not None:
            future.set_result(None)
        else:
            log.waiting.append((log.writer.count, future))
        return future

    def backlog(self, job: str) -> asyncio.Future[None] | None:
        """If the disk is far behind the job, a future that resolves when it catches up."""
        log = self.logs.get(job)
        is_behind = log is not None and not self._closed and log.writer.recent_bytes > BACKLOG_BYTES_MAX
        return self._disk.start(lambda: None) if is_behind else None

    def overflow(self, job: str) -> str:
        """The reason to abort a job if unwritten records fill the memory; otherwise empty."""
        log = self.logs.get(job)
        if log is None or not log.is_refused or log.writer.recent_bytes <= _SMALL_SHARE * self._refused_bytes_max:
            return ""
        waiting = sum(each.writer.recent_bytes for each in self.logs.values())  # those of ended jobs wait too
        if waiting <= self._refused_bytes_max:
            return ""
        return (
            f"the disk of the job's leader is full or broken, and {size_text(waiting)} of results wait "
            "for it in memory: see `meshwit doctor` there"
        )

    def add(self, job: str, bodies: Sequence[Body]) -> None:
        """Add complete records, and write them at once."""
        log = self.logs.get(job)
        if log is not None:
            for body in bodies:
                log.writer.add(body)
            self.flush(job)

    def record(self, job: str, effect: RecordEffect, report: WorkerReport | None) -> None:
        """Perform an effect of the job's leader that records something; see `RecordBuilder.record`."""
        log = self.logs.get(job)
        if log is None:
            return
        log.writer.record(effect, report)
        if isinstance(effect, RecordIntent):
            self.flush(job)
        elif log.timer is None:
            log.timer = self._loop.call_later(FLUSH_S, self.flush, job)

    def record_changes(self, job: str, changes: ChangesRecord) -> None:
        """See `RecordBuilder.add_changes`."""
        if (log := self.logs.get(job)) is not None:
            log.writer.add_changes(changes)
            log.timer = log.timer or self._loop.call_later(FLUSH_S, self.flush, job)

    def confirm_empty_report(self, job: str, step: int, peer: PeerId, number: int) -> None:
        """Treat a report that brought nothing to record as durable, so that its worker can drop it."""
        log = self.logs.get(job)
        if log is not None:
            upto = log.durable_reports.add(step, peer, number)
            if upto:
                self._listener.confirm_reports(peer, step, upto)

    def flush(self, job: str) -> None:
        """Close the new records, have them sent to standbys, and write them."""
        log = self.logs.get(job)
        if log is None:
            return
        if log.timer is not None:
            log.timer.cancel()
            log.timer = None
        first = log.writer.count
        records = log.writer.close()
        if records:
            self._listener.refers_to(job, (name for record in records for name, _ in record.blobs))
            self._listener.written(job, log.writer.count)
            if log.retry is None:  # else they are written with the earlier ones
                self._write(job, log, first, records)

    def durable(self, job: str, upto: int) -> None:
        """Confirm all reports and intents in the first `upto` records, which are durable now."""
        log = self.logs.get(job)
        if log is None:
            return
        log.durable = upto
        log.release(upto)
        reports, intents = log.writer.durable(upto)
        confirmed: dict[tuple[int, PeerId], int] = {}
        for step, peer, number in reports:
            confirmed[step, peer] = log.durable_reports.add(step, peer, number) or confirmed.get((step, peer), 0)
        self._confirm([(peer, step, number) for (step, peer), number in confirmed.items() if number])
        for intent in intents:
            self._listener.intended(job, intent)

    def _confirm(self, reports: list[tuple[PeerId, int, int]], first: int = 0) -> None:
        """Confirm a few reports per loop iteration: a late standby makes thousands of steps durable at once."""
        if first and self._closed:
            return
        stop = first + CONFIRMED_MAX
        for report in reports[first:stop]:
            self._listener.confirm_reports(*report)
        if stop < len(reports):
            self._loop.call_soon(self._confirm, reports, stop)

    def recent(self, job: str, log: LogId, first: int, stop: int) -> list[LogRecord] | None:
        """Records from memory; None if they are not there."""
        own = self.logs.get(job)
        return own.writer.recent_records(first, stop) if own is not None and own.writer.log == log else None

    def _write(self, job: str, log: LeaderLog, first: int, records: Sequence[LogRecord]) -> None:
        try:
            store = self._disk.store
        except StoreError:
            log.is_refused = True
            self._loop.call_soon(self._listener.on_write_failure, job)
            log.durable = log.writer.count  # there is no disk to wait for
            return
        writing = self._disk.start(store.append, job, log.writer.log, first, records)
        writing.add_done_callback(partial(self._on_written, job, log, first + len(records)))

    def _retry_write(self, job: str, log: LeaderLog) -> None:
        """Write all records that the disk lacks: later ones cannot be written before them."""
        log.retry = None
        records = log.writer.recent_records(log.stored, log.writer.count)
        if records and not self._closed and self.logs.get(job) is log:
            with contextlib.suppress(StoreError):
                self._disk.start(self._disk.store.put, log.spec, log.arguments, log.roots).add_done_callback(
                    _ignore_failure
                )
            self._write(job, log, log.stored, records)

    def _on_written(self, job: str, log: LeaderLog, upto: int, writing: asyncio.Future[None]) -> None:
        problem = None if writing.cancelled() else writing.exception()
        if self._closed or writing.cancelled() or self.logs.get(job) is not log:
            return
        log.is_refused = problem is not None
        if problem is not None:
            log.release()
            self._listener.on_write_failure(job)
            if log.retry is None:
                self._disk.problem(problem)
                log.retry = self._loop.call_later(RETRY_S, self._retry_write, job, log)
        else:
            log.stored = max(log.stored, upto)
            log.writer.stored(upto)
            self._listener.stored(job, log.writer.log, upto)


def _ignore_failure(done: asyncio.Future[None]) -> None:
    """Mark an exception as retrieved: the write that follows fails too, and reports it."""
    if not done.cancelled():
        done.exception()
