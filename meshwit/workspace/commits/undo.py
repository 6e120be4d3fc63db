"""Lists and reverses what jobs did to folders, and limits what is kept for that."""

from __future__ import annotations

import contextlib
import errno
import os
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from meshwit.files.eviction import DAY_S, CacheEntry, evict
from meshwit.workspace.commits.journal import FolderJournal, Phase, undo_folder
from meshwit.workspace.commits.transactions import Transaction
from meshwit.workspace.paths import display_path, remove_tree

KEPT_DAYS: Final = 7
"""After a job's last change. Longer keeps deleted files on the disk; shorter may not cover a weekend and a holiday."""
KEPT_BYTES_MAX: Final = 10 * 10**9
"""For all jobs together. Without a limit, compressing a folder would never free space."""
PRUNE_EVERY_S: Final = 3600
PRUNE_EVERY_BYTES: Final = KEPT_BYTES_MAX // 10


class UndoableJob(NamedTuple):
    """The changes of one job to one folder. `at` is the time of the first, in seconds since 1970."""

    journal: FolderJournal
    at: float


class UndoReport(NamedTuple):
    """What an undo did: the numbers of files, and what it left as it is."""

    restored: int
    removed: int
    notes: list[str]


def list_jobs() -> list[UndoableJob]:
    """The jobs that have a journal, oldest first."""
    found = []
    for file in undo_folder().glob("*/job"):
        with contextlib.suppress(OSError, ValueError):
            found.append(UndoableJob(FolderJournal.open(file.parent), file.stat().st_mtime))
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


def undo_job(journal: FolderJournal, *, dry_run: bool = False) -> UndoReport:
    """Reverse a job's transactions, the last one first. Raises OSError."""
    restored: set[bytes] = set()
    created: set[bytes] = set()
    notes: list[str] = []
    has_records = False
    with journal.locked():
        for offset, phase, transaction in reversed(list(journal.records())):
            if phase is not Phase.DONE:
                continue
            if expired := _find_expired(transaction):  # its outputs may be all that is left
                notes.append(f"{display_path(expired)} is no longer kept, so the changes of that run stay")
                continue
            left = {} if dry_run else journal.undo(offset, transaction)
            notes += left.values()
            has_records |= bool(transaction.records)
            moved = {step.spare for step in transaction.taken if step.is_moved}
            targets = {step.path: step.spare in moved for step in transaction.placed}
            existed = {step.path for step in transaction.taken} | {step.path for step in transaction.appended}
            existed.update(step.path for step in transaction.attributes if step.path not in targets)
            new = {path for path, is_moved in targets.items() if not is_moved} - existed
            restored.difference_update(new)
            restored.update(existed - left.keys())
            created.update(new - left.keys())
    if not (restored or created or notes):
        notes.append("no change of the job is left to reverse")
    if journal.is_incomplete:
        notes.append("changes of Python calls on this device, and of runs in place, are not recorded, and stay")
    if has_records:
        notes.append("a job log or result table is not changed: delete any that lists these runs before --resume")
    return UndoReport(len(restored), len(created), list(dict.fromkeys(notes)))


def _find_expired(transaction: Transaction) -> bytes:
    return next((step.path for step in transaction.taken if not (step.is_moved or os.path.lexists(step.spare))), b"")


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
    for file, size, journal in sorted(files, key=lambda kept: kept[0].name)[:-1]:
        if excess <= 0:
            break
        surplus.append(CacheEntry(str(file), size, used_at=0.0, expires_at=0.0, remove=partial(_remove_kept, journal)))
        journals[journal] = journals[journal]._replace(size=journals[journal].size - size)
        excess -= size
    return [*journals.values(), *surplus]


def _find_last_change(journal: FolderJournal) -> float:
    return max(file.stat().st_mtime for file in (journal.path / "job", *journal.path.glob("journal")))


def _remove_expired(journal: FolderJournal, path: str) -> None:
    if time.time() < _find_last_change(journal) + KEPT_DAYS * DAY_S:
        raise OSError(errno.EBUSY, "the job has changed files again", path)
    forget_job(journal)


def _remove_kept(journal: FolderJournal, path: str) -> None:
    with journal.locked():  # an unfinished transaction needs its files
        remove_tree(Path(path))
