"""Applies the changes of one run to the caller's folder: all of them, or none.

New contents are first written to hidden files, so a full disk changes nothing. Renames then put them in place, and are
undone if one fails. Deletions come last, so even a killed caller loses no moved file. The changes may come from a
device that is not trusted.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import shutil
import stat
from collections.abc import Mapping
from pathlib import Path

from meshwit.blob import BlobSource
from meshwit.system import SYSTEM
from meshwit.workspace.entries import Entries, EntryKind, PathEntry, content_size, open_content
from meshwit.workspace.folder_listing import staging_name
from meshwit.workspace.paths import below, have_same_start, link_destination, parents, shown
from meshwit.workspace.snapshots import FOLDER_LOCK, is_current


class ChangeSet:
    """The changes of one run. Only one may be applied to a folder at a time.

    Args:
        seen: the folder as the run saw it.
        taken: the paths that concurrent runs have replaced; `apply` adds its own.
        label: identifies the run in the names of conflicting files; None to make a conflict an error.
    """

    def __init__(
        self,
        folder: Path,
        store: BlobSource,
        changes: Entries,
        seen: Mapping[bytes, PathEntry],
        taken: set[bytes],
        label: str | None,
    ) -> None:
        self._folder, self._store, self._changes = folder, store, changes
        self._seen, self._taken, self._label = seen, taken, label
        self._undo = contextlib.ExitStack()
        self._hidden: list[Path] = []
        self._conflicts: list[str] = []

    def apply(self) -> list[str]:
        """Make the changes, and describe the conflicts. Raises OSError or ValueError, and then changes nothing."""
        changes = sorted(self._changes.items())
        for path, entry in changes:
            self._check(path, entry)
        try:
            with contextlib.ExitStack() as locks, self._undo:
                staged = [(path, entry, self._stage(path, entry)) for path, entry in changes]
                locks.enter_context(FOLDER_LOCK)  # released after an undo
                for path, entry, file in staged:
                    if file is not None:
                        self._commit(path, entry, file)
                for path, entry in changes:
                    if entry.kind is EntryKind.ABSENT:
                        self._delete(path)
                self._undo.pop_all()
        except OverflowError:
            raise ValueError("a file has an invalid time") from None
        for file in self._hidden:
            with contextlib.suppress(OSError):
                file.unlink()
        with FOLDER_LOCK:
            for path, entry in reversed(changes):
                self._finish_folder(path, entry)
        self._taken.update(path for path, entry in changes if entry.kind in (EntryKind.FILE, EntryKind.LINK))
        return self._conflicts

    def _check(self, path: bytes, entry: PathEntry) -> None:
        below(self._folder, path)
        if entry.kind is EntryKind.OMITTED or entry.content is None:
            raise ValueError(f"{shown(path)} has no content")
        if entry.kind is EntryKind.LINK and not (
            isinstance(entry.content, bytes) and link_destination(path, entry.content)
        ):
            raise ValueError(f"{shown(path)} is a link out of the folder")
        for parent in parents(path):
            status, seen, changed = self._status(parent), self._seen.get(parent), self._changes.get(parent)
            if changed and changed.kind not in (EntryKind.FOLDER, EntryKind.ABSENT):
                raise ValueError(f"it replaced the folder {shown(parent)} with a file")
            if status and (stat.S_ISLNK(status.st_mode) or getattr(status, "st_reparse_tag", 0) & 0x20000000):
                raise ValueError(f"{shown(parent)} is a link")  # the bit marks junctions
            is_hidden = parent.rpartition(b"/")[2].startswith(b".")
            if status and is_hidden and parent not in self._taken and not (seen and seen.kind is EntryKind.FOLDER):
                raise ValueError(f"it wrote into {shown(parent)}, which was not sent: add it with --with")

    def _stage(self, path: bytes, entry: PathEntry) -> Path | None:
        if entry.kind is EntryKind.ABSENT:
            return None
        for folder in (*parents(path), *([path] if entry.kind is EntryKind.FOLDER else [])):
            self._make_folder(folder)
        if entry.kind is EntryKind.FOLDER:
            return None
        file = self._hidden_beside(path)
        self._undo.callback(file.unlink, missing_ok=True)
        assert entry.content is not None
        with open_content(entry.content, self._store) as content:
            if entry.kind is EntryKind.LINK:
                file.symlink_to(os.fsdecode(content.read()))
                return file
            with file.open("xb") as copy:
                shutil.copyfileobj(content, copy, 1 << 20)
        if entry.modified_ns:
            os.utime(file, ns=(entry.modified_ns, entry.modified_ns))
        with contextlib.suppress(PermissionError):  # some file systems have no modes
            file.chmod(entry.mode)
        return file

    def _make_folder(self, path: bytes) -> None:
        folder, status = below(self._folder, path), self._status(path)
        if status and stat.S_ISDIR(status.st_mode):
            return
        if status and path in self._changes and is_current(self._seen.get(path), status):
            self._set_aside(path)
        folder.mkdir()
        self._undo.callback(folder.rmdir)
        self._taken.add(path)

    def _commit(self, path: bytes, entry: PathEntry, staged: Path) -> None:
        target, status, seen = below(self._folder, path), self._status(path), self._seen.get(path)
        was_sent = seen is not None and seen.kind is not EntryKind.OMITTED
        is_file = status is not None and stat.S_ISREG(status.st_mode)
        if entry.kind is EntryKind.APPENDED and status and is_file and was_sent:
            with staged.open("rb") as addition:
                self._undo.callback(_cut, target, status)
                with target.open("ab") as file:
                    shutil.copyfileobj(addition, file)
            return
        if status is None:
            self._undo.callback(target.unlink, missing_ok=True)
        elif is_current(seen, status) and path not in self._taken and not stat.S_ISDIR(status.st_mode):
            self._set_aside(path, keep_name=is_file)
        elif self._label is None:
            raise ValueError(f"{shown(path)} changed meanwhile")
        elif is_file and entry.kind is EntryKind.FILE and _has_content(target, status, entry, self._store):
            return
        else:
            target = self._conflict_name(target)
            self._undo.callback(target.unlink, missing_ok=True)
            cause = "changed while it ran" if was_sent else "exists, but was not sent to it"
            cause = "was also written by another run" if path in self._taken else cause
            self._conflicts.append(f"{shown(path)} {cause}; its version is saved as {shown(os.fsencode(target.name))}")
        staged.replace(target)

    def _delete(self, path: bytes) -> None:
        status = self._status(path)
        if self._label is None and not is_current(self._seen.get(path), status):
            raise ValueError(f"{shown(path)} changed meanwhile")
        if status is None or stat.S_ISDIR(status.st_mode):
            return
        if is_current(self._seen.get(path), status):
            self._set_aside(path)
        else:
            self._conflicts.append(f"{shown(path)} changed while it ran, so it is not deleted")

    def _finish_folder(self, path: bytes, entry: PathEntry) -> None:
        status, seen = self._status(path), self._seen.get(path)
        if not (status and stat.S_ISDIR(status.st_mode) and (is_current(seen, status) or path in self._taken)):
            return
        try:
            if entry.kind is EntryKind.ABSENT:
                below(self._folder, path).rmdir()
            elif entry.kind is EntryKind.FOLDER:
                below(self._folder, path).chmod(entry.mode | 0o700)
        except OSError as reason:
            self._conflicts.append(f"the folder {shown(path)} is kept as it is: {reason.strerror}")

    def _set_aside(self, path: bytes, *, keep_name: bool = False) -> None:
        """Keep a file for an undo. With `keep_name`, readers find it until it is replaced."""
        file, backup = below(self._folder, path), self._hidden_beside(path)
        with contextlib.suppress(OSError):
            if keep_name:
                SYSTEM.hard_link(file, backup)
        if not backup.exists():
            file.rename(backup)
        self._undo.callback(_restore, backup, file)

    def _hidden_beside(self, path: bytes) -> Path:
        self._hidden.append(below(self._folder, path).with_name(staging_name()))
        return self._hidden[-1]

    def _conflict_name(self, file: Path) -> Path:
        labels = itertools.chain([self._label], (f"{self._label}-{count}" for count in itertools.count(2)))
        names = (file.with_name(f"{file.stem[:50]}.conflict-{label}{file.suffix[:10]}") for label in labels)
        return next(each for each in names if not os.path.lexists(each))

    def _status(self, path: bytes) -> os.stat_result | None:
        try:
            return below(self._folder, path).lstat()
        except (FileNotFoundError, NotADirectoryError):
            return None


def _restore(backup: Path, file: Path) -> None:
    backup.replace(file)
    backup.unlink(missing_ok=True)  # a rename between two links to one file does nothing


def _cut(file: Path, before: os.stat_result) -> None:
    os.truncate(file, before.st_size)
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))


def _has_content(file: Path, status: os.stat_result, entry: PathEntry, store: BlobSource) -> bool:
    if entry.content is None or content_size(entry.content) != status.st_size:
        return False
    with file.open("rb") as old, open_content(entry.content, store) as new:
        return have_same_start(old, new, status.st_size)
