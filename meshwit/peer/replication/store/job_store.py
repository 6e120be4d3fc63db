"""Stores the jobs that this device leads or stands by for, in one SQLite file, `jobs.sqlite`. Adapter.

A read returns data as it was written, or nothing. A log ends before the first record that is missing or fails its
checksum (`job_rows`), so the records read of a log are always a prefix of it. A file that SQLite itself finds damaged
is set aside, and all that can still be read of it goes into a new one. Lost records come again from other devices, or
are computed again.

A committed write outlives the process. A power cut may undo the latest ones, never an earlier one alone (WAL mode,
`synchronous=NORMAL`). One process holds the file and makes one call at a time, from any thread.
"""

import contextlib
import sqlite3
from collections.abc import Callable, Sequence, Set
from pathlib import Path
from typing import Final, Protocol

import msgspec

from meshwit.codec import Buffer
from meshwit.lang.control import Failure
from meshwit.outcome import JobState
from meshwit.peer.protocol.peer_contributions import JobAccount
from meshwit.peer.protocol.replication import Electorate, LogId, Versions
from meshwit.peer.replication.record_batches import last_electorate
from meshwit.peer.replication.records import (
    EndRecord,
    JobSpec,
    LogRecord,
    StartRecord,
    decode_body,
    decode_spec,
    encode_body,
    encode_spec,
)
from meshwit.peer.replication.store import job_database, job_rows
from meshwit.peer.replication.valid_records import History
from meshwit.peer.trust.errors import TrustError
from meshwit.peer.trust.private_files import make_private_folder
from meshwit.system.disks.file_sync import sync_paths
from meshwit.system.file_replacement import replace_file
from meshwit.system.home import JOBS_FILE

FILE: Final = JOBS_FILE
BYTES_MAX: Final = 4 * 1024**3
"""Limit for all jobs together. Above it jobs that have ended are deleted, the oldest first."""
ASIDE_MAX: Final = 3
"""Number of damaged files that are kept: the first ones and the latest."""


class StoreError(Exception):
    """Jobs cannot be stored or read on this device; the message is user-facing. Stored data is unchanged, and the
    call can be retried."""


class StoredJob(msgspec.Struct, frozen=True):
    """A job as it is stored here, without arguments and records.

    Attributes:
        roots: folders for activities; empty except on the device where the job was submitted.
        outcome: None until the job has ended; `ended_at`, `failure`, `account` and `electorate` belong to it.
        bytes: size of the job in the file.
        versions: count of records of each log, damaged ones included; `JobStore.history` leaves these out.
    """

    spec: JobSpec
    roots: tuple[str, ...] = ()
    outcome: JobState | None = None
    ended_at: float | None = None
    failure: Failure | None = None
    account: JobAccount | None = None
    bytes: int = 0
    versions: Versions = {}
    electorate: Electorate | None = None


class JobStorage(Protocol):
    """Storage of jobs with the methods of `JobStore`, which documents them and their errors."""

    notice: str

    def close(self) -> None: ...
    def put(self, spec: JobSpec, buffers: Sequence[Buffer], roots: Sequence[str] = ()) -> None: ...
    def jobs(self) -> list[StoredJob]: ...
    def specification(self, job: str) -> tuple[JobSpec, list[Buffer]]: ...
    def roots(self, job: str) -> tuple[str, ...]: ...
    def expire(self, now: float, spared: Set[str] = frozenset()) -> list[str]: ...
    def append(self, job: str, log: LogId, first: int, records: Sequence[LogRecord]) -> None: ...
    def read(self, job: str, log: LogId, first: int, stop: int, bytes_max: int) -> list[LogRecord]: ...
    def history(self, job: str) -> History: ...
    def blobs(self, job: str) -> set[str]: ...


class JobStore:
    """SQLite storage for jobs. Every method raises StoreError on disk failure.

    Args:
        folder: folder of the file; created if missing.
        bytes_max: limit that `expire` enforces by deleting finished jobs.
        pages_max: file size limit, used by tests to simulate a full disk.

    Attributes:
        notice: user-facing message about the latest corruption found; empty if none.
    """

    def __init__(self, folder: Path, bytes_max: int = BYTES_MAX, pages_max: int | None = None) -> None:
        self.path = folder / FILE
        self.bytes_max = bytes_max
        self.notice = ""
        self._pages_max = pages_max
        self._db: job_database.Database | None = None
        self._cuts: set[tuple[str, LogId]] = set()
        self._closed = self._mending = False
        try:
            make_private_folder(folder)
        except TrustError as error:
            raise StoreError(str(error)) from error
        self._read(lambda db: None)

    def close(self) -> None:
        """Close the file; closing twice is harmless."""
        self._closed = True
        self._close_file()

    # --- jobs --------------------------------------------------------------------------------------------------------

    def put(self, spec: JobSpec, buffers: Sequence[Buffer], roots: Sequence[str] = ()) -> None:
        """Store a job. A stored specification is replaced only if it is damaged, or by an amended one."""

        def work(db: job_database.Database) -> None:
            if job_rows.job_row(db, spec.id) is None:
                job_rows.delete(db, spec.id)  # other rows, if only the job's own row was lost
                job_rows.insert_job(db, spec.id, roots)
            elif not spec.is_amended and job_rows.read_job(db, spec.id)[0] is not None:
                return
            job_rows.truncate_log(db, spec.id, job_rows.SUBMITTED, 0)
            job_rows.add_size(
                db, spec.id, job_rows.insert(db, spec.id, job_rows.SUBMITTED, 0, encode_spec(spec), buffers)
            )

        self._write(work)
        if spec.is_amended:  # after a power cut, its submitter would otherwise ignore what other leaders have done
            self._sync()

    def jobs(self) -> list[StoredJob]:
        """All jobs, the oldest first."""
        stored, damaged = self._read(_list_jobs)
        for job in damaged:
            self._drop(job)
        return sorted(stored, key=lambda each: (each.spec.started_at, each.spec.id))

    def specification(self, job: str) -> tuple[JobSpec, list[Buffer]]:
        """A job's specification, and the buffers of its arguments.

        Raises LookupError if it is not stored, or damaged; a damaged job is deleted."""
        found, damaged = self._read(lambda db: job_rows.read_job(db, job))
        if damaged:
            self._drop(job)
        if found is None:
            raise LookupError(_not_stored_message(job))
        return decode_spec(found[0]), list(found[1])

    def roots(self, job: str) -> tuple[str, ...]:
        """Folders that a job may use. Raises LookupError if it is not stored."""
        row = self._read(lambda db: job_rows.job_row(db, job))
        if row is None:
            raise LookupError(_not_stored_message(job))
        return row.roots

    def forget(self, job: str) -> None:
        """Delete a job."""
        self._write(lambda db: job_rows.delete(db, job))

    def expire(self, now: float, spared: Set[str] = frozenset()) -> list[str]:
        """Delete finished jobs past their retention time, then the oldest finished ones while over the size limit.
        Unfinished and `spared` jobs are kept.

        Args:
            now: seconds since 1970.

        Returns:
            The ids of the deleted jobs.
        """
        stored = self.jobs()
        ended = ((each.ended_at, each) for each in stored if each.ended_at is not None and each.spec.id not in spared)
        excess = sum(each.bytes for each in stored) - self.bytes_max
        deleted = []
        for ended_at, job in sorted(ended, key=lambda pair: pair[0]):
            if excess > 0 or not now <= ended_at + job.spec.keep_s:
                self.forget(job.spec.id)
                deleted.append(job.spec.id)
                excess -= job.bytes
        if deleted:
            self._read(job_database.shrink)
        return deleted

    # --- records -----------------------------------------------------------------------------------------------------

    def append(self, job: str, log: LogId, first: int, records: Sequence[LogRecord]) -> None:
        """Store records of a log, numbered from `first` on: all of them or none. Records that are there already are
        skipped.

        Raises:
            ValueError: they do not continue the log. It may have become shorter, since damage was found.
            StoreError: the job is not stored, or the disk fails.
        """
        if not (0 <= log[0] <= job_rows.NUMBER_MAX and 0 <= first <= job_rows.NUMBER_MAX):
            raise ValueError(f"no log of epoch {log[0]} has a record {first}")
        if any(isinstance(record.body, StartRecord) != (number == 0) for number, record in enumerate(records, first)):
            raise ValueError("a log begins with its only StartRecord")

        def work(db: job_database.Database) -> None:
            if not job_rows.has_job(db, job):
                raise StoreError(_not_stored_message(job))
            start = job_rows.next_number(db, job, log, first, first + len(records))
            size = 0
            for number, record in enumerate(records[start - first :], start):
                body = encode_body(record.body)
                size += job_rows.insert(db, job, log, number, body, record.buffers)
                if isinstance(record.body, EndRecord):
                    job_rows.set_job_end(db, job, log, body)
            job_rows.add_size(db, job, size)

        self._write(work)
        electorate = last_electorate(records)
        if first == 0 or (electorate is not None and electorate.has_connected):
            # Later records come again from other devices. But a job without any is not loaded after a power cut,
            # and only its submitter knows its folders. With an older electorate, it might repeat connections.
            self._sync()

    def read(self, job: str, log: LogId, first: int, stop: int, bytes_max: int) -> list[LogRecord]:
        """Records of a log from `first` to before `stop`, up to `bytes_max` but at least one.

        Fewer, or none, if one of them is found to be damaged: the log then ends before it.
        """
        stop = min(stop, job_rows.NUMBER_MAX)
        if not (0 <= log[0] <= job_rows.NUMBER_MAX and 0 <= first < stop):
            return []
        found, bad = self._read(lambda db: job_rows.read(db, job, log, first, stop, bytes_max, decode_body))
        if bad is not None:
            self._truncate_log(job, log, bad)
        return [LogRecord(decode_body(body), buffers) for body, buffers in found]

    def history(self, job: str) -> History:
        """History of a job. Reads all its records, without their buffers; a damaged log is cut before the damage."""
        history, damaged = self._read(lambda db: job_rows.history(db, job))
        for log, number in damaged:
            self._truncate_log(job, log, number)
        return history

    def blobs(self, job: str) -> set[str]:
        """Hashes of the blobs that a job's readable records refer to."""
        return self._read(lambda db: job_rows.blobs(db, job))

    # --- damage ------------------------------------------------------------------------------------------------------

    def _truncate_log(self, job: str, log: LogId, number: int) -> None:
        """Truncate a log before a corrupt record. If it happens twice to one log, the file is corrupt: start a new
        one. Disk errors are ignored, since the next read finds the corruption again."""
        with contextlib.suppress(StoreError):
            if (job, log) in self._cuts:
                self._rebuild_database(f"records of job {job}")
                return
            self._cuts.add((job, log))
            self.notice = (
                f"records of job {job} were damaged on the disk of this device and are removed: "
                "they are fetched from other devices, or computed again"
            )
            self._write(lambda db: job_rows.truncate_log(db, job, log, number))

    def _drop(self, job: str) -> None:
        with contextlib.suppress(StoreError):
            self.forget(job)
        self.notice = f"job {job} was damaged on the disk of this device and has been deleted here"

    def _rebuild_database(self, why: str) -> None:
        """Set the file aside, and copy all that can be read of it to a new one."""
        self._close_file()
        self._cuts.clear()
        aside = self._quarantine()
        self._mending = True
        try:
            self._read(lambda db: None)
            rescued = self._rescue(aside)
        finally:
            self._mending = False
        self.notice = (
            f"the job journal on this device was damaged ({why}): it was set aside as {aside}, and the "
            f"readable records of {rescued} jobs were taken over into a new one"
        )

    def _quarantine(self) -> Path:
        names = [self.path.with_name(f"{FILE}.damaged-{number}") for number in range(1, ASIDE_MAX + 1)]
        aside = next((name for name in names if not name.exists()), names[-1])
        try:
            for suffix in ("", "-wal"):
                _with_suffix(aside, suffix).unlink(missing_ok=True)
                if _with_suffix(self.path, suffix).exists():
                    replace_file(_with_suffix(self.path, suffix), _with_suffix(aside, suffix))
            _with_suffix(self.path, "-shm").unlink(missing_ok=True)
        except OSError as error:
            raise StoreError(f"the damaged journal {self.path} cannot be set aside: {error.strerror}") from error
        return aside

    def _rescue(self, aside: Path) -> int:
        """Copy jobs as far as they can be read and the disk has room; returns their number."""
        jobs: list[str] = []
        rescued = 0
        with contextlib.suppress(sqlite3.Error, StoreError), contextlib.closing(job_database.connect(aside)) as old:
            with contextlib.suppress(sqlite3.Error):
                jobs.extend(job_rows.job_ids(old))
            for job in jobs:
                with contextlib.suppress(sqlite3.Error):
                    rescued += self._rescue_job(old, job)
        return rescued

    def _rescue_job(self, old: job_database.Database, job: str) -> bool:
        row = job_rows.job_row(old, job)
        found, _ = job_rows.read_job(old, job)
        if row is None or found is None:
            return False
        self.put(decode_spec(found[0]), found[1], row.roots)
        for log in job_rows.logs(old, job):
            number = 0
            with contextlib.suppress(sqlite3.Error, ValueError):
                # One record at a time, so that an error costs no others.
                while records := job_rows.read(old, job, log, number, number + 1, 0, decode_body)[0]:
                    self.append(job, log, number, [LogRecord(decode_body(body), data) for body, data in records])
                    number += 1
        return True

    # --- the file ----------------------------------------------------------------------------------------------------

    def _sync(self) -> None:
        with contextlib.suppress(OSError):
            sync_paths([self.path.with_name(f"{FILE}-wal")])

    def _write(self, work: Callable[[job_database.Database], None]) -> None:
        def whole(db: job_database.Database) -> None:
            db.execute("BEGIN IMMEDIATE")
            work(db)
            db.execute("COMMIT")

        self._run(whole, "written")

    def _read[T](self, work: Callable[[job_database.Database], T]) -> T:
        return self._run(work, "read")

    def _run[T](self, work: Callable[[job_database.Database], T], done: str) -> T:
        """Run `work`; if the file is damaged, run it again on a new file. `done` is the participle in the message."""
        if self._closed:
            raise StoreError("the job journal on this device is closed")
        try:
            return self._attempt(work)
        except sqlite3.Error as error:
            if self._mending or not job_database.is_corruption(error):
                raise StoreError(f"the job journal on this device cannot be {done}: {error}") from error
            why = str(error)
        self._rebuild_database(why)
        try:
            return self._attempt(work)
        except sqlite3.Error as error:
            raise StoreError(f"the job journal on this device cannot be {done}: {error}") from error

    def _attempt[T](self, work: Callable[[job_database.Database], T]) -> T:
        if self._db is None:
            self._db = self._open()
        db = self._db
        try:
            return work(db)
        finally:
            if db.in_transaction:
                with contextlib.suppress(sqlite3.Error):
                    db.execute("ROLLBACK")

    def _open(self) -> job_database.Database:
        try:
            return job_database.open_database(self.path, self._pages_max)
        except OSError as error:
            raise StoreError(f"the job journal {self.path} cannot be opened: {error.strerror}") from error
        except job_database.NewerFormatError as error:
            raise StoreError(
                f"the job journal {self.path} was written by a newer meshwit ({error}): update this one, or "
                "move the file"
            ) from error

    def _close_file(self) -> None:
        if self._db is not None:
            with contextlib.suppress(sqlite3.Error):
                self._db.close()
            self._db = None


def _list_jobs(db: job_database.Database) -> tuple[list[StoredJob], list[str]]:
    """All readable jobs, and the ids of the damaged ones."""
    stored: list[StoredJob] = []
    damaged: list[str] = []
    for job in dict.fromkeys(job_rows.job_ids(db)):
        row, spec = job_rows.job_row(db, job), _spec(job_rows.read_spec(db, job))
        if row is None or spec is None:
            damaged.append(job)
            continue
        each = StoredJob(spec, row.roots, bytes=row.bytes, versions=job_rows.versions(db, job))
        if (end := row.end) is not None:
            each = msgspec.structs.replace(
                each,
                outcome=end.state,
                ended_at=end.ended_at,
                failure=end.failure,
                account=end.account,
                electorate=end.electorate,
            )
        stored.append(each)
    return stored, damaged


def _spec(data: Buffer | None) -> JobSpec | None:
    try:
        return None if data is None else decode_spec(data)
    except ValueError:
        return None


def _not_stored_message(job: str) -> str:
    return f"nothing of the job {job} is stored on this device"


def _with_suffix(path: Path, suffix: str) -> Path:
    return path.with_name(path.name + suffix)
