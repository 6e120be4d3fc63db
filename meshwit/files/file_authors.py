"""Remembers which job wrote a file, so that a job which ends late does not replace the work of a newer one.

Jobs are ordered by their starts, not by their writes: a job cannot have seen what a later one has written. Result
files, the writes of scripts and delivered changes all record their author here, and ask before they replace a file.
"""

import os
import time
import zlib
from pathlib import Path
from typing import NamedTuple

from meshwit.files.path_records import PathRecords, read_stamp


class Author(NamedTuple):
    """A job that writes files. `began_ms` counts from 1970: its start, or when the user asked for its files again."""

    job: str
    began_ms: int

    @classmethod
    def since(cls, job: str, seconds: float) -> Author:
        """Return the author that began at a time in seconds since 1970."""
        return cls(job, int(1000 * seconds))

    @property
    def conflict_label(self) -> str:
        """The middle part of the names of its versions of files that it may not replace."""
        return f"conflict-{self.job[:6]}".rstrip("-")

    def is_conflict(self, name: str) -> bool:
        """Whether a file's name is one that `name_conflict` gives."""
        return bool(self.job) and f".{self.conflict_label}" in name

    def name_conflict(self, path: Path) -> Path:
        """Return `NAME.conflict-JOB.EXT`. A job that writes a file again gets the same name."""
        return path.with_name(f"{path.stem}.{self.conflict_label}{path.suffix}")


def describe_conflict(shown: object, other_name: str) -> str:
    """Return the note about a file that has stayed as it was."""
    return f"{shown} changed meanwhile; the job's version is saved as {other_name}"


class FileAuthors:
    """A view of the authors for one operation. A record counts only while its file is unchanged."""

    def __init__(self) -> None:
        self._records = PathRecords("file-authors", "qIqI")

    def record(self, file: Path, author: Author) -> None:
        """Note who has just written a file."""
        if stamp := read_stamp(file):
            # A scheduled job may have begun on a device whose clock is ahead.
            began_ms = min(author.began_ms, int(1000 * time.time()))
            self._records.put(_resolve(file), {"": (*stamp, began_ms, _hash_job(author.job))})

    def is_newer(self, file: Path, author: Author) -> bool:
        """Whether a file is as another job has written it, which began after this author."""
        if (found := self._find(file)) is None or (author.job and found[1] == _hash_job(author.job)):
            return False
        return _is_since_start(author, found[0])

    def is_unseen(self, file: Path, author: Author) -> bool:
        """Whether a file `is_newer`, or someone without a record has changed it since this author began.

        This is for a job without a manifest, which would say exactly what it has seen.
        """
        if self._find(file) is not None:
            return self.is_newer(file, author)
        return os.path.isfile(file) and _is_since_start(author, file.stat().st_mtime_ns // 10**6)

    def is_by(self, file: Path, job: str) -> bool:
        """Whether a file is as this job has written it."""
        return (found := self._find(file)) is not None and found[1] == _hash_job(job)

    def _find(self, file: Path) -> tuple[int, ...] | None:
        record = self._records.get(_resolve(file)) if (stamp := read_stamp(file)) else None
        return record[2:] if record and record[:2] == stamp else None


def _is_since_start(author: Author, at_ms: int) -> bool:
    """A time in the future shows that the clock was set back. Such a file would otherwise block all new jobs."""
    return author.began_ms < at_ms <= 1000 * time.time()


def _hash_job(job: str) -> int:
    return zlib.crc32(job.encode())


def _resolve(file: Path) -> Path:
    return Path(os.path.realpath(file))
