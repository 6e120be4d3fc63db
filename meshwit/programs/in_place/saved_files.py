"""Saves the files that runs in place name, and records their changes in the job's journal.

Such a record is written after its changes, as a transaction that is already done. `undo` reverses it like any other.
"""

import contextlib
import itertools
import os
import shutil
import stat
import threading
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

from meshwit.system import SYSTEM
from meshwit.system.disks.file_attributes import copy_marks
from meshwit.system.disks.file_sync import sync_paths
from meshwit.system.file_copies import clone_file, copy_ownership, ignore_refusal
from meshwit.workspace.commits import undo
from meshwit.workspace.commits.journal import FolderJournal
from meshwit.workspace.commits.transactions import (
    INHERITED_MODE,
    Appended,
    Placed,
    Taken,
    Transaction,
    checksum_of,
)
from meshwit.workspace.folder_listing import is_evicted
from meshwit.workspace.paths import locate, parents, remove_tree


@dataclass
class _Copy:
    """One version of a file. `spare` is empty until it is saved, and if it cannot be."""

    size: int
    spare: bytes = b""
    users: int = 0
    is_tried: bool = False
    is_recorded: bool = False
    lock: threading.Lock = field(default_factory=threading.Lock)


class EarlierState(NamedTuple):
    """A path before a run. Its `status` is None if it was absent. A file that is only appended to needs no `copy`."""

    status: os.stat_result | None
    copy: _Copy | None = None


ABSENT: Final = EarlierState(None)


class RecordedChanges(NamedTuple):
    """The files that a run has changed, and the paths that it has created."""

    changed: list[str]
    created: list[str]


class SavedFiles:
    """The earlier versions of one job's files. Thread-safe. Raises OSError if there can be no journal.

    Attributes:
        kept_files: how many files have been replaced or deleted, and can be restored.
    """

    def __init__(self, folder: Path, job: str, title: str) -> None:
        self.journal = FolderJournal.create(folder, job, title)
        self.kept_files = self._unpruned_bytes = 0
        self._folder = folder
        self._lock, self._committing = threading.Lock(), threading.Lock()
        self._copies: dict[tuple[str, tuple[int, ...]], _Copy] = {}
        """In the order of their last use."""
        self._unrecorded: set[str] = set()
        self._held_bytes = 0
        self.journal.begin_saving()
        undo.prune(only_if_due=True)

    def save(self, paths: Iterable[str], append_only: Iterable[str]) -> dict[str, EarlierState]:
        """Before a run: note the state of these paths, and save those files whose version has not been saved yet."""
        earlier = {}
        for path in dict.fromkeys(paths):
            with contextlib.suppress(OSError, ValueError):  # most words of a command are no paths
                if (status := self._find(path)) and is_evicted(status):
                    with locate(self._folder, path).open("rb") as file:  # the download must not count as a change
                        file.read(1)
                    status = self._find(path)
                is_file = status is not None and stat.S_ISREG(status.st_mode)
                earlier[path] = EarlierState(status, self._save_once(path, status) if status and is_file else None)
        for path in append_only:
            with contextlib.suppress(OSError, ValueError):
                earlier.setdefault(path, EarlierState(self._find(path)))
        above = {os.fsdecode(parent) for path in earlier for parent in parents(os.fsencode(path))} - earlier.keys()
        return earlier | {path: ABSENT for path in above if not os.path.lexists(locate(self._folder, path))}

    def record(self, earlier: Mapping[str, EarlierState], appended: Iterable[str], lost: str = "") -> RecordedChanges:
        """After a run: compare these paths with their earlier state, and record the differences.

        Args:
            lost: another file that it may have removed or replaced. Its outputs may be all that is left of that.
        """
        transaction, found = (
            Transaction(time.time_ns(), is_in_place=True, lost=os.fsencode(lost)),
            RecordedChanges([], []),
        )
        appended = set(appended)
        for path, before in sorted(earlier.items()):
            try:
                now = self._find(path)
                if _version_of(now) != _version_of(before.status):
                    found.changed.extend([] if before.status is None and _is_folder(now) else [path])
                    found.created.extend([path] if before.status is None else [])
                    self._add_steps(transaction, path, before, now, is_append=path in appended)
            except OSError:
                self.note_unrecorded(path)
        try:
            if transaction.list_changed():
                self._commit(transaction)
        except OSError:
            for path in found.changed:
                self.note_unrecorded(path)
        with self._lock:
            for state in earlier.values():
                if state.copy is not None:
                    state.copy.users -= 1
        return found

    def note_unrecorded(self, path: str) -> None:
        """Let `undo` list a change that it cannot reverse."""
        if path not in self._unrecorded:
            self._unrecorded.add(path)
            self.journal.note_unrecorded(locate(self._folder, path))

    def close(self, *, is_complete: bool) -> None:
        """Delete the copies of the files that have not changed. Unless all runs were recorded, they are kept."""
        if is_complete:
            with self._lock:
                self._discard_unused(self._held_bytes + 1)
            self.journal.end_saving()
            self.journal.remove_empty_folders()
            with contextlib.suppress(OSError):
                if self.journal.is_empty:
                    undo.forget_job(self.journal)

    def _find(self, path: str) -> os.stat_result | None:
        try:
            return os.lstat(locate(self._folder, path))
        except FileNotFoundError, NotADirectoryError:
            return None

    def _save_once(self, path: str, status: os.stat_result) -> _Copy:
        key = path, _version_of(status)
        with self._lock:
            if (copy := self._copies.pop(key, None)) is None or copy.is_recorded:
                copy = _Copy(status.st_size)
            self._copies[key] = copy
            copy.users += 1
        with copy.lock, contextlib.suppress(OSError):  # a file that cannot be saved is listed if it changes
            if not copy.is_tried:
                copy.is_tried = True
                copy.spare = self._copy_file(locate(self._folder, path), status)
                with self._lock:
                    self._held_bytes += copy.size if copy.spare else 0
        return copy

    def _copy_file(self, file: Path, status: os.stat_result) -> bytes:
        if status.st_size > undo.KEPT_BYTES_MAX:
            return b""
        with self._lock:
            spare = Path(os.fsdecode(self.journal.name_kept_file(file.parent)))
            lacking = undo.FREE_BYTES_MIN + status.st_size - shutil.disk_usage(spare.parent).free
            lacking -= self._discard_unused(max(lacking, self._held_bytes + status.st_size - undo.KEPT_BYTES_MAX))
        try:
            with file.open("rb") as original:
                is_cloned = clone_file(original.fileno(), spare)
            if not is_cloned:
                if lacking > 0 and status.st_size > undo.FREE_BYTES_MIN // 1000:
                    return b""
                shutil.copyfile(file, spare)
            copy_ownership(file, spare)
            with ignore_refusal():
                os.utime(spare, ns=(status.st_atime_ns, status.st_mtime_ns))
            with ignore_refusal():
                spare.chmod(stat.S_IMODE(status.st_mode))
            copy_marks(file, spare)
            self.journal.note_saved(file, spare)
        except OSError:
            remove_tree(spare)
            raise
        return os.fsencode(spare)

    def _discard_unused(self, wanted_bytes: int) -> int:
        """Delete the copies that have been unused for longest. Returns the bytes that this has freed."""
        freed = 0
        for key, copy in list(self._copies.items()) if wanted_bytes > 0 else ():
            if freed >= wanted_bytes:
                break
            if not copy.users:
                del self._copies[key]
                if copy.spare and not copy.is_recorded:
                    remove_tree(Path(os.fsdecode(copy.spare)))
                    freed += copy.size
        self._held_bytes -= freed
        return freed

    def _add_steps(
        self, transaction: Transaction, path: str, before: EarlierState, now: os.stat_result | None, *, is_append: bool
    ) -> None:
        key, file = os.fsencode(path), locate(self._folder, path)
        # A reversal first moves a file to this name, which must not keep it from removing the new folders.
        made = {folder for folder, _ in transaction.made_folders}
        beside = next(filter(made.__contains__, parents(key)), key)
        staged = b"".join(beside.rpartition(b"/")[:2]) + os.fsencode(self.journal.name_staged_file())
        if before.status is None and _is_folder(now):
            transaction.made_folders.append((key, INHERITED_MODE))
            return
        if is_append and before.status and now and not before.copy and now.st_size > before.status.st_size:
            size = before.status.st_size
            with file.open("rb") as added:
                added.seek(size)
                step = Appended(key, staged, size, before.status.st_mtime_ns, now.st_size - size, checksum_of(added))
            transaction.appended.append(step)
            return
        if before.status is not None:
            if not (before.copy and before.copy.spare) or _is_folder(now):
                self.note_unrecorded(path)
                transaction.lost = key
                return
            with self._lock:
                if before.copy.is_recorded:  # by an overlapping run that names the same file
                    return
                before.copy.is_recorded = True
                self._held_bytes -= before.copy.size
                self._unpruned_bytes += before.copy.size
                self.kept_files += 1
            transaction.taken.append(
                Taken.keeping(key, before.copy.spare, os.lstat(before.copy.spare), is_replaced=False)
            )
        if now is not None:
            transaction.placed.append(Placed(key, staged, now.st_size, now.st_mtime_ns))

    def _commit(self, transaction: Transaction) -> None:
        spares = [step.spare for step in transaction.taken]
        sync_paths(itertools.chain(spares, set(map(os.path.dirname, spares))))
        with self._committing:
            with self.journal.locked():
                self.journal.record_done(transaction)
            if self._unpruned_bytes > undo.PRUNE_EVERY_BYTES:
                self._unpruned_bytes = 0
                undo.prune()


def _is_folder(status: os.stat_result | None) -> bool:
    return status is not None and stat.S_ISDIR(status.st_mode)


def _version_of(status: os.stat_result | None) -> tuple[int, ...]:
    """The time of a folder does not count, since its contents do. A program may restore the time of a file."""
    if status is None or _is_folder(status):
        return () if status is None else (stat.S_IFDIR,)
    return status.st_mode, status.st_size, status.st_mtime_ns, status.st_ino, SYSTEM.changed_at_ns(status)
