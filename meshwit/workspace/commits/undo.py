"""Lists the jobs that can be undone, and limits what is kept for that."""

import contextlib
import errno
import os
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from meshwit.files.eviction import DAY_S, CacheEntry, evict
from meshwit.workspace.commits.call_log import CALL_LOG
from meshwit.workspace.commits.journal import FolderJournal, list_journals
from meshwit.workspace.commits.journal_folders import undo_folder
from meshwit.workspace.paths import remove_tree

KEPT_DAYS: Final = 7
"""A journal expires this long after its last change. More wastes space; less may not cover a long weekend."""
KEPT_BYTES_MAX: Final = 10 * 10**9
"""All jobs share this limit. Without one, compressing a folder would never free space."""
FREE_BYTES_MIN: Final = 2 * 10**9
"""A large file is not copied for `undo` if less would be left for the job's outputs."""
PRUNE_EVERY_S: Final = 3600
PRUNE_EVERY_BYTES: Final = KEPT_BYTES_MAX // 10


class UndoableJob(NamedTuple):
    """The changes of one job to one folder. `at` is the time of the first, in seconds since 1970."""

    journal: FolderJournal
    at: float


def list_jobs() -> list[UndoableJob]:
    """The jobs that have a journal, oldest first."""
    found = []
    for journal in list_journals():
        with contextlib.suppress(OSError):
            found.append(UndoableJob(journal, (journal.path / "job").stat().st_mtime))
    return sorted(found, key=lambda job: job.at)


def count_kept_bytes(journal: FolderJournal) -> int:
    """The size of the files that a journal keeps."""
    return sum(size for _, size in _list_kept(journal))


def _list_kept(journal: FolderJournal) -> Iterator[tuple[Path, int]]:
    for kept in journal.list_kept_folders():
        with contextlib.suppress(OSError), os.scandir(kept) as entries:
            for entry in entries:
                with contextlib.suppress(OSError):
                    yield Path(entry.path), entry.stat(follow_symlinks=False).st_size


def forget_job(journal: FolderJournal) -> None:
    """Delete a journal and the files that it keeps. Raises OSError."""
    with journal.locked():
        for kept in journal.list_kept_folders():
            remove_tree(kept)
        journal.remove_empty_folders()
        remove_tree(journal.path)


def prune(*, only_if_due: bool = False) -> None:
    """Delete expired journals, and then the oldest kept files beyond the size limit."""
    stamp, now = undo_folder() / "pruned", time.time()
    with contextlib.suppress(OSError):
        if only_if_due and stamp.exists() and abs(now - stamp.stat().st_mtime) < PRUNE_EVERY_S:
            return
        stamp.touch()
        evict(list_entries())


def list_entries() -> list[CacheEntry]:
    """List the journals for eviction. Each is protected until it expires.

    The oldest kept files beyond `KEPT_BYTES_MAX` have expired already, and are entries of their own.
    """
    journals, files, now = {}, [], time.time()
    for journal, _ in list_jobs():
        with contextlib.suppress(OSError):
            changed_at, kept = _find_last_change(journal), list(_list_kept(journal))
            until = changed_at + KEPT_DAYS * DAY_S
            journals[journal] = CacheEntry(
                path=str(journal.path),
                size=sum(size for _, size in kept) + sum(file.stat().st_size for file in journal.path.glob("journal")),
                used_at=changed_at,
                protected_until=until,
                expires_at=until,
                remove=partial(_remove_expired, journal),
            )
            files += [(file, size, journal) for file, size in kept if until > now]
    surplus, excess = [], sum(size for _, size, _ in files) - KEPT_BYTES_MAX
    # Names sort by age. The newest file stays even if it exceeds the limit by itself.
    for file, size, journal in sorted(files, key=lambda kept: kept[0].name)[:-1]:
        if excess <= 0:
            break
        surplus.append(CacheEntry(str(file), size, used_at=0.0, expires_at=0.0, remove=partial(_remove_kept, journal)))
        journals[journal] = journals[journal]._replace(size=journals[journal].size - size)
        excess -= size
    return [*journals.values(), *surplus]


def _find_last_change(journal: FolderJournal) -> float:
    files = journal.path / "job", *journal.path.glob("journal"), *journal.path.glob(CALL_LOG)
    return max(file.stat().st_mtime for file in files)


def _remove_expired(journal: FolderJournal, path: str) -> None:
    if time.time() < _find_last_change(journal) + KEPT_DAYS * DAY_S:
        raise OSError(errno.EBUSY, "the job has changed files again", path)
    forget_job(journal)


def _remove_kept(journal: FolderJournal, path: str) -> None:
    with journal.locked():  # an unfinished transaction needs its files
        remove_tree(Path(path))
