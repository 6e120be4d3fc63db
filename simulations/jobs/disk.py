"""A simulated disk with the methods of `JobStore`. It outlives the process, can be full, and can lose its last
writes."""

import random
from collections.abc import Sequence, Set

import msgspec

from meshwit.codec import Buffer
from meshwit.outcome import JobState
from meshwit.peer.protocol.replication import LogId
from meshwit.peer.replication.records import EndRecord, JobSpec, LogRecord, StartRecord
from meshwit.peer.replication.store.job_store import StoredJob, StoreError
from meshwit.peer.replication.valid_records import History


class SimulatedDisk:
    """See the module.

    Attributes:
        specs: specifications of the stored jobs, with the buffers of their arguments.
        full: writes fail.
        busy_until: virtual time at which it has done all that it was asked.
    """

    notice = ""

    def __init__(self) -> None:
        self.specs: dict[str, tuple[JobSpec, Sequence[Buffer]]] = {}
        self.full = False
        self.busy_until = 0.0
        self._logs: dict[str, dict[LogId, list[LogRecord]]] = {}
        self._histories: dict[str, History] = {}
        self._written: list[tuple[str, LogId]] = []

    # --- as a `JobStorage` -------------------------------------------------------------------------------------------

    def close(self) -> None:
        """Do nothing: the disk outlives the process."""

    def put(self, spec: JobSpec, buffers: Sequence[Buffer], roots: Sequence[str] = ()) -> None:
        """Store a job."""
        self._check_room()
        self.specs.setdefault(spec.id, (spec, buffers))

    def jobs(self) -> list[StoredJob]:
        """All jobs."""
        return [self._stored_job(spec) for spec, _ in self.specs.values()]

    def specification(self, job: str) -> tuple[JobSpec, list[Buffer]]:
        """Specification of a job, with the buffers of its arguments."""
        self._check_stored(job, LookupError)
        spec, buffers = self.specs[job]
        return spec, list(buffers)

    def roots(self, job: str) -> tuple[str, ...]:
        """Folders of a job: none."""
        self._check_stored(job, LookupError)
        return ()

    def expire(self, now: float, spared: Set[str] = frozenset()) -> list[str]:
        """Delete jobs that ended longer ago than they are to be kept."""
        ended = [each for each in self.jobs() if each.ended_at is not None and each.spec.id not in spared]
        expired = [each.spec.id for each in ended if now > (each.ended_at or 0.0) + each.spec.keep_s]
        for job in expired:
            del self.specs[job]
            self._logs.pop(job, None)
            self._histories.pop(job, None)
            self._written = [each for each in self._written if each[0] != job]
        return expired

    def append(self, job: str, log: LogId, first: int, records: Sequence[LogRecord]) -> None:
        """Store records of a log; records that are there already are skipped."""
        self._check_room()
        self._check_stored(job, StoreError)
        stored = self._logs.setdefault(job, {}).get(log, [])
        if first > len(stored) or any(
            isinstance(record.body, StartRecord) != (n == 0) for n, record in enumerate(records, first)
        ):
            raise ValueError("the records do not continue their log")
        history = self.history(job)
        for number, record in enumerate(records, first):
            if number >= len(stored):
                history.add(log, number, record.body)
                self._logs[job].setdefault(log, stored).append(record)
                self._written.append((job, log))

    def read(self, job: str, log: LogId, first: int, stop: int, bytes_max: int) -> list[LogRecord]:
        """Records of a log."""
        return self._logs.get(job, {}).get(log, [])[first:stop]

    def history(self, job: str) -> History:
        """History of the stored records of a job."""
        history = self._histories.get(job)
        if history is None:
            history = self._histories[job] = History()
            for log, records in self._logs.get(job, {}).items():
                for number, record in enumerate(records):
                    history.add(log, number, record.body)
        return history

    def blobs(self, job: str) -> set[str]:
        """Blobs of a job: none."""
        return set()

    # --- checks and faults -------------------------------------------------------------------------------------------

    def outcome(self, job: str) -> JobState | None:
        """Outcome of a job in the log of the highest term."""
        head = self.history(job).head
        ends = self._ends(job, head) if head is not None else []
        return ends[-1].state if ends else None

    def records(self, job: str) -> int:
        """Number of stored records of a job."""
        return sum(map(len, self._logs.get(job, {}).values()))

    def tear(self, rng: random.Random) -> int:
        """Lose the last writes, as in a power cut; returns their number."""
        count = min(len(self._written), rng.choice((1, 2, 5, 20)))
        for _ in range(count):
            job, log = self._written.pop()
            records = self._logs[job][log]
            records.pop()
            if not records:
                del self._logs[job][log]
            self._histories.pop(job, None)
        return count

    # --- inside ------------------------------------------------------------------------------------------------------

    def _stored_job(self, spec: JobSpec) -> StoredJob:
        """Of several ends the one in the highest log counts, as in `JobStore`."""
        logs = self._logs.get(spec.id, {})
        ends = [end for log in sorted(logs) for end in self._ends(spec.id, log)]
        stored = StoredJob(spec, versions={log: len(records) for log, records in logs.items()})
        if not ends:
            return stored
        end = ends[-1]
        return msgspec.structs.replace(
            stored, outcome=end.state, ended_at=end.ended_at, failure=end.failure, electorate=end.electorate
        )

    def _ends(self, job: str, log: LogId) -> list[EndRecord]:
        return [record.body for record in self._logs[job][log] if isinstance(record.body, EndRecord)]

    def _check_stored(self, job: str, error: type[Exception]) -> None:
        if job not in self.specs:
            raise error(f"nothing of the job {job} is stored on this device")

    def _check_room(self) -> None:
        if self.full:
            raise StoreError("the disk is full")
