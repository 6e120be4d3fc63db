"""History of the owner's jobs, kept after their results are deleted. Adapter.

Script, outcome, failure, timeline, output and thumbnails are kept for `DAYS`, up to `BYTES_MAX`; the oldest are
evicted first. They are written when a job finishes, to a file separate from the results in `jobs.sqlite`. A corrupt
file is recreated, since nothing depends on it.
"""

import contextlib
import logging
import re
import sqlite3
import threading
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import msgspec

from meshwit.lang.control import Failure
from meshwit.outcome import JobState
from meshwit.peer.protocol.peer_contributions import JobAccount
from meshwit.peer.replication.records import Content, EndRecord, JobSpec

FILE: Final = "past_jobs.sqlite"
DAYS: Final = 90
BYTES_MAX: Final = 1024**3
LISTED_MAX: Final = 1_000
"""Number of recent jobs kept in memory for listing; `search` finds the rest."""
_KEPT: Final = 0.95
"""Fraction of the size limit to shrink to when it is reached."""
_VERSION: Final = 1
_TABLE: Final = "CREATE TABLE jobs (id TEXT PRIMARY KEY, ended REAL, name TEXT, listed BLOB, whole BLOB) WITHOUT ROWID"
_MORE: Final = (
    "CREATE TABLE IF NOT EXISTS results (job TEXT PRIMARY KEY, results BLOB) WITHOUT ROWID",
    "CREATE TABLE IF NOT EXISTS pictures (job TEXT, hash TEXT, picture BLOB, PRIMARY KEY (hash, job)) WITHOUT ROWID",
    "CREATE INDEX IF NOT EXISTS pictures_of ON pictures (job)",
    "CREATE INDEX IF NOT EXISTS jobs_by_name ON jobs (name)",
    "CREATE INDEX IF NOT EXISTS jobs_by_end ON jobs (ended)",
)
_log = logging.getLogger(__name__)


class PastJob(msgspec.Struct, frozen=True):
    """A job that has ended, without its arguments and results."""

    spec: JobSpec
    state: JobState
    ended_at: float
    failure: Failure | None = None
    account: JobAccount = JobAccount()

    @property
    def listed(self) -> PastJob:
        """The job with only the fields shown in lists."""
        return msgspec.structs.replace(self, spec=self.spec.listed, failure=None, account=self.account.listed)


_ID: Final = re.compile(r"\w+")
"""A job id, id prefix or name."""
_encode: Final = msgspec.msgpack.encode
_decoder: Final = msgspec.msgpack.Decoder(PastJob)


class HistoryStore:
    """The job history database. Call all methods except `listed` from one thread."""

    def __init__(self, folder: Path, bytes_max: int = BYTES_MAX) -> None:
        self._listed: dict[str, PastJob] = {}
        self._lock = threading.Lock()
        self.total = 0
        """Number of all jobs in the file, from any thread."""
        self._bytes = 0
        self._look_at = 0.0
        self._path = folder / FILE
        self._bytes_max = bytes_max
        self._db: sqlite3.Connection | None = None

    @property
    def listed(self) -> list[PastJob]:
        """The latest jobs as lists show them, from any thread."""
        with self._lock:
            return list(self._listed.values())

    def open(self, now: float) -> None:
        """Read the file and drop expired jobs. If the file is unusable, no history is kept."""
        for _ in range(2):
            with contextlib.suppress(sqlite3.Error, msgspec.MsgspecError, UnicodeDecodeError, OSError):
                self._db = self._open()
                self._forget(now)
                rows = self._db.execute("SELECT id, listed FROM jobs ORDER BY ended DESC LIMIT ?", (LISTED_MAX,))
                self._listed = {job: _decoder.decode(listed) for job, listed in reversed(rows.fetchall())}
                return
            self.close()
            with contextlib.suppress(OSError):
                self._path.unlink(missing_ok=True)
        _log.warning("past jobs cannot be remembered in %s", self._path)

    def close(self) -> None:
        """Close the file."""
        if self._db is not None:
            self._db.close()
            self._db = None

    def add(self, spec: JobSpec, end: EndRecord, now: float, listed: PastJob | None = None) -> None:
        """Record a finished job; for a resumed job, the last outcome wins. Pass `listed` to reuse an existing
        summary."""
        bare = msgspec.structs.replace(spec, arguments=Content(b"", [], []), software=None)
        past = PastJob(bare, end.state, end.ended_at, end.failure, end.account or JobAccount())
        if self._db is None:
            return
        try:
            listed = listed or past.listed
            row = (spec.id, end.ended_at, spec.name.casefold(), _encode(listed), _encode(past))
            is_new = self._db.execute("SELECT 1 FROM jobs WHERE id = ?", (spec.id,)).fetchone() is None
            self._db.execute("INSERT OR REPLACE INTO jobs VALUES (?, ?, ?, ?, ?)", row)
            if is_new:
                self.total += 1
            with self._lock:
                self._listed.pop(spec.id, None)
                self._listed[spec.id] = listed
                if len(self._listed) > LISTED_MAX:
                    del self._listed[next(iter(self._listed))]
            self._bytes += len(row[3]) + len(row[4])
            if self._bytes > self._bytes_max or now >= self._look_at:
                self._forget(now)
        except sqlite3.Error as reason:
            _log.warning("the job %s is not remembered: %s", spec.id, reason)

    def search(self, like: str) -> list[PastJob]:
        """Summaries of the latest jobs matching an id prefix or name."""
        query = "SELECT listed FROM jobs WHERE id GLOB ? OR name = ? ORDER BY ended DESC LIMIT ?"
        with contextlib.suppress(sqlite3.Error):
            if self._db is not None and _ID.fullmatch(like):
                return [
                    _decoder.decode(listed)
                    for (listed,) in self._db.execute(query, (f"{like}*", like.casefold(), LISTED_MAX))
                ]
        return []

    def count(self, like: str) -> int:
        """The number of matching jobs."""
        query = "SELECT COUNT(*) FROM jobs WHERE id GLOB ? OR name = ?"
        with contextlib.suppress(sqlite3.Error):
            if self._db is not None and _ID.fullmatch(like):
                return int(self._db.execute(query, (f"{like}*", like.casefold())).fetchone()[0])
        return 0

    def find(self, job: str) -> PastJob:
        """All that is remembered of a job. Raises LookupError."""
        row = None
        with contextlib.suppress(sqlite3.Error):
            row = self._db.execute("SELECT whole FROM jobs WHERE id = ?", (job,)).fetchone() if self._db else None
        if row is None:
            raise LookupError(f"there is no record of the job {job}")
        return _decoder.decode(row[0])

    def add_thumbnails(self, job: str, results: bytes, thumbnails: Mapping[str, bytes]) -> None:
        """Store a recorded job's thumbnails, by file hash and as results."""
        if self._db is None:
            return
        try:
            self._db.execute("INSERT OR REPLACE INTO results VALUES (?, ?)", (job, results))
            rows = [(job, hash, thumbnail) for hash, thumbnail in thumbnails.items()]
            self._db.executemany("INSERT OR REPLACE INTO pictures VALUES (?, ?, ?)", rows)
            self._bytes += len(results) + sum(map(len, thumbnails.values()))
        except sqlite3.Error as reason:
            _log.warning("images of the job %s are not remembered: %s", job, reason)

    def results(self, job: str) -> bytes:
        """The results that `add_thumbnails` was given. Raises LookupError."""
        return self._find("SELECT results FROM results WHERE job = ?", job)

    def thumbnail(self, hash: str) -> bytes:
        """A file's thumbnail. Raises LookupError."""
        return self._find("SELECT picture FROM pictures WHERE hash = ? LIMIT 1", hash)

    def _find(self, query: str, key: str) -> bytes:
        row = None
        with contextlib.suppress(sqlite3.Error):
            row = self._db.execute(query, (key,)).fetchone() if self._db else None
        if row is None:
            raise LookupError(key)
        return bytes(row[0])

    def _open(self) -> sqlite3.Connection:
        self._path.touch(0o600)
        db = sqlite3.connect(self._path, isolation_level=None, check_same_thread=False)
        try:
            (version,) = db.execute("PRAGMA user_version").fetchone()
            if version != _VERSION:
                db.execute("PRAGMA auto_vacuum = FULL")
                db.execute(_TABLE)
                db.execute(f"PRAGMA user_version = {_VERSION}")
            for table in _MORE:
                db.execute(table)
        except BaseException:
            db.close()
            raise
        return db

    def _forget(self, now: float) -> None:
        """Evict expired jobs and the oldest over the size limit, leaving enough headroom that full scans are rare."""
        assert self._db is not None
        pictures = "(SELECT COALESCE(SUM(LENGTH(picture)), 0) FROM pictures WHERE job = id)"
        sizes = f"SELECT id, ended, LENGTH(whole) + LENGTH(listed) + {pictures} FROM jobs ORDER BY ended DESC"
        rows = self._db.execute(sizes).fetchall()
        size, oldest = sum(length for *_, length in rows), now - DAYS * 86_400
        most = self._bytes_max if size <= self._bytes_max else self._bytes_max * _KEPT
        while rows and (size > most or rows[-1][1] < oldest):
            job, _, length = rows.pop()
            for table, key in (("jobs", "id"), ("results", "job"), ("pictures", "job")):
                self._db.execute(f"DELETE FROM {table} WHERE {key} = ?", (job,))
            size -= length
            with self._lock:
                self._listed.pop(job, None)
        self.total, self._bytes, self._look_at = len(rows), size, now + 86_400
