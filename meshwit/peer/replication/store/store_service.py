"""Jobs stored on this device: specifications in memory, logs on disk, and the blobs that they need, pinned. Shell.

For ended jobs only the fields for lists stay in memory (`JobSpec.listed`); the rest is read from disk on request.
"""

import asyncio
import contextlib
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from meshwit.codec import Buffer
from meshwit.model.ids import PeerId
from meshwit.outcome import JobState
from meshwit.peer.leader.script.resume_plan import ResumePlan
from meshwit.peer.protocol.peer_contributions import JobAccount
from meshwit.peer.protocol.replication import Electorate, LogId, Term, Versions
from meshwit.peer.replication.records import EndRecord, JobSpec, LogRecord
from meshwit.peer.replication.store.blob_pins import BlobPins, PinnableBlobs
from meshwit.peer.replication.store.job_store import JobStorage, StoredJob, StoreError
from meshwit.peer.replication.store.reopening import Reopening, find_reopening
from meshwit.peer.replication.store.replay import Replay, read_replay
from meshwit.peer.replication.store.store_thread import StoreThread
from meshwit.peer.replication.valid_records import History


class FoundJob(NamedTuple):
    """A job as the disk has it: its logs, the highest term, its outcome if that term has one, and its electorate."""

    id: str
    versions: Versions
    term: Term
    outcome: JobState | None
    electorate: Electorate | None


class StoreService:
    """The jobs stored on this device.

    Attributes:
        specs: specifications of all stored jobs, by id.
        pins: the pinned blobs that they refer to.
    """

    def __init__(self, disk: StoreThread, blobs: PinnableBlobs) -> None:
        self.specs: dict[str, JobSpec] = {}
        self.pins = BlobPins(blobs)
        self._disk = disk
        self._ended_at: dict[str, float] = {}
        self._accounts: dict[str, JobAccount] = {}

    async def load(self) -> list[FoundJob]:
        """Load the job list. To keep startup fast, read logs only for jobs that were taken over or are unfinished."""
        found: list[FoundJob] = []
        with contextlib.suppress(StoreError):
            store = self._disk.store
            for stored in await self._disk.run(store.jobs):
                job, outcome = stored.spec.id, stored.outcome
                if outcome is not None and [epoch for epoch, _ in stored.versions] == [1]:
                    ((_, leader),) = stored.versions
                    ended = FoundJob(job, stored.versions, Term(1, 0, leader), outcome, stored.electorate)
                    found.append(self._add_loaded(stored, ended))
                    continue
                history = await self._disk.run(store.history, job)
                if history.head is not None:
                    # The end that a leader recorded counts only if the present leader knows of it.
                    outcome = outcome if history.ended else None
                    read = FoundJob(job, history.versions, history.term(history.head), outcome, history.electorate)
                    found.append(self._add_loaded(stored, read))
        return found

    def _add_loaded(self, stored: StoredJob, found: FoundJob) -> FoundJob:
        self.specs[found.id] = stored.spec if found.outcome is None else stored.spec.listed
        if stored.ended_at is not None and found.outcome is not None:
            self._ended_at[found.id] = stored.ended_at
            if stored.account is not None:
                self._accounts[found.id] = stored.account.listed
        return found

    async def pin_all(self) -> None:
        """Pin the blobs of all jobs, so that others may be evicted."""
        for job in list(self.specs):
            with contextlib.suppress(StoreError):
                blobs = await self._disk.run(self._disk.store.blobs, job)
                spec = self.specs.get(job)
                if spec is not None:
                    self.pins.add(job, blobs | {name for name, _ in spec.arguments.blobs})
        self.pins.complete()

    def add(self, spec: JobSpec) -> None:
        """Add a job, whose specification is on disk or on its way there."""
        if (known := self.specs.get(spec.id)) and known.is_amended and not spec.is_amended:
            return  # its sender was away when the job was amended
        self.specs[spec.id] = spec
        self.pins.add(spec.id, (name for name, _ in spec.arguments.blobs))

    def put(self, spec: JobSpec, arguments: Sequence[Buffer], roots: Sequence[str]) -> None:
        """Write a new job to the disk; a problem is noted there."""
        with contextlib.suppress(StoreError):
            putting = self._disk.start(self._disk.store.put, spec, arguments, roots)
            putting.add_done_callback(self._put_done)

    def _put_done(self, putting: asyncio.Future[None]) -> None:
        if not putting.cancelled() and (problem := putting.exception()) is not None:
            self._disk.problem(problem)

    def ended(self, job: str, end: EndRecord) -> None:
        """Free everything but the summary of a finished job."""
        if job in self.specs:
            self._ended_at[job] = end.ended_at
            if end.account is not None:
                self._accounts[job] = end.account.listed
            self.specs[job] = self.specs[job].listed

    def ended_at(self, job: str) -> float | None:
        """When a job ended, in seconds since 1970; None if it has not, or is not stored here."""
        return self._ended_at.get(job)

    def listed_account(self, job: str) -> JobAccount:
        """Who did what in a job that has ended, as far as lists show it; empty if that is not known."""
        return self._accounts.get(job, JobAccount())

    async def account(self, job: str) -> JobAccount:
        """Who did what in a job that has ended. Raises LookupError if that is not known here, and StoreError."""
        account = await self._disk.run(_account, self._disk.store, job)
        if account is None:
            raise LookupError(f"nothing is known here of who ran the job {job}")
        return account

    async def specification(self, job: str) -> tuple[JobSpec, Sequence[Buffer]]:
        """The whole specification, with the buffers of the arguments. Raises LookupError and StoreError."""
        if job not in self.specs:
            raise LookupError(
                f"nothing of the job {job} is stored on this device, but on its leader and standbys: "
                f"`meshwit status {job}` names them"
            )
        return await self._disk.run(self._disk.store.specification, job)

    async def roots(self, job: str) -> Sequence[str]:
        """Folders that a job may use here. Raises LookupError and StoreError."""
        return await self._disk.run(self._disk.store.roots, job)

    async def replay(self, job: str) -> Replay:
        """All that the logs say. Raises StoreError."""
        return await self._disk.run(read_replay, self._disk.store, job)

    async def history(self, job: str) -> History:
        """Which records are here. Raises StoreError."""
        return await self._disk.run(self._disk.store.history, job)

    async def read(self, job: str, log: LogId, numbers: range, bytes_max: int) -> list[LogRecord]:
        """See `JobStore.read`. Raises StoreError."""
        return await self._disk.run(self._disk.store.read, job, log, numbers.start, numbers.stop, bytes_max)

    async def basis_for(self, job: str, leader: PeerId) -> Versions:
        """See `History.basis_for`. Raises StoreError."""
        return await self._disk.run(lambda: self._disk.store.history(job).basis_for(leader))

    async def reopening(self, job: str, plan: ResumePlan) -> Reopening:
        """Find where to reopen a finished job. Raises StoreError."""
        return await self._disk.run(find_reopening, self._disk.store, job, plan)

    def list_overdue(self, now_s: float) -> set[str]:
        """Return the jobs that are past their retention time, without reading the disk."""
        return {job for job, spec in self.specs.items() if self._ended_at.get(job, now_s) + spec.keep_s < now_s}

    async def expire(self, now_s: float, running: Iterable[str]) -> list[str]:
        """Delete and return the jobs expired at `now_s` (seconds since 1970), except `running` ones."""
        with contextlib.suppress(StoreError):
            expired = await self._disk.run(self._disk.store.expire, now_s, set(running))
            for job in expired:
                self.specs.pop(job, None)
                self._ended_at.pop(job, None)
                self._accounts.pop(job, None)
                self.pins.drop(job)
            return list(expired)
        return []


def _account(store: JobStorage, job: str) -> JobAccount | None:
    history = store.history(job)
    if history.head is None:
        return None
    count = history.count(history.head)
    bodies = [record.body for record in store.read(job, history.head, count - 1, count, 1)]
    return next((body.account for body in bodies if isinstance(body, EndRecord)), None)
