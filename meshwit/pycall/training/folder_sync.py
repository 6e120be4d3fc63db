"""Exchanges the files that long-running processes write with the caller's folder, as soon as they are complete."""

from __future__ import annotations

import contextlib
import itertools
import os
import shutil
import stat
from collections.abc import Callable, Container
from pathlib import Path

from meshwit.blob import BlobSource
from meshwit.programs.call_queries import ListRecent
from meshwit.programs.served_folder import Commit, Describe, Read
from meshwit.pycall.worker.folder_mirror import FolderAccess
from meshwit.workspace.copies import Workspace
from meshwit.workspace.entries import ContentPacker, Entries, EntryKind, PathEntry, open_content
from meshwit.workspace.paths import CACHE_FOLDER, below, parents

_ABSENT = PathEntry(EntryKind.ABSENT)
_Stamp = tuple[int, int]


class FolderSync:
    """Keeps the caller's folder up to date with a workspace. Methods raise OSError and ValueError.

    Args:
        label: for the names of files that another device has written too, with other contents.
    """

    def __init__(self, workspace: Workspace, store: BlobSource, access: FolderAccess, label: str) -> None:
        self._workspace, self._store, self._access, self._label = workspace, store, access, label
        self._at_home: Entries = {
            path: PathEntry(each.kind, b"", *each.version[1:]) for path, each in workspace.entries().items()
        }
        self._sent = self._stamps()
        self._contested: set[bytes] = set()

    def append(self, path: bytes, data: bytes) -> None:
        """Append to a file in an existing folder of the caller."""
        seen = {path: _ABSENT} | dict.fromkeys(parents(path), PathEntry(EntryKind.FOLDER))
        self._access.ask(Commit({path: PathEntry(EntryKind.APPENDED, data, 0o600)}, seen, os.getpid()))

    def send(self, open_files: Callable[[], Container[str]], *, is_last: bool = False) -> list[str]:
        """Send changed files unless they are being written. Conflicts wait for the last call, which returns them."""
        stamps, packer = self._stamps(), ContentPacker(self._store)
        changed = {path for path, _ in stamps.items() ^ self._sent.items()} - (set() if is_last else self._contested)
        if not changed:
            return []
        current = self._access.ask(Describe(paths=list(changed), is_bulk=True)).entries
        self._at_home |= {path: each for path, each in current.items() if each.kind is EntryKind.FOLDER}
        self._contested |= {
            each for each in changed if current.get(each, _ABSENT).version != self._at_home.get(each, _ABSENT).version
        }
        changed -= set() if is_last else self._contested
        changes: Entries = {}
        for path in changed & stamps.keys():
            with contextlib.suppress(FileNotFoundError):
                if entry := self._complete_file(path, packer, open_files):
                    changes[path] = entry
        if changes or is_last:  # an old checkpoint stays until something newer has arrived
            changes |= dict.fromkeys(changed - stamps.keys(), _ABSENT)
        if not changes:
            return []
        seen = {each: self._at_home.get(each, _ABSENT) for path in changes for each in (*parents(path), path)}
        try:
            answer = self._access.ask(Commit(changes, seen, os.getpid(), self._label if is_last else None))
        except ValueError:
            if is_last:
                raise
            return []  # another device was faster, which the next call finds
        self._at_home |= self._access.ask(Describe(paths=list(changes), is_bulk=True)).entries
        self._sent = {path: each for path, each in self._sent.items() if path not in changes}
        self._sent |= {path: stamps[path] for path in changes.keys() & stamps.keys()}
        return answer.conflicts

    def receive(self, since_ns: int, open_files: Callable[[], Container[str]]) -> None:
        """Take over what has changed in the caller's folder since a time, except files that have changed here too."""
        recent = self._access.ask(ListRecent(since_ns)).entries
        gone = [path for path in self._sent if _is_unlisted(path, recent)]
        if gone:  # listings leave out ignored files
            current = self._access.ask(Describe(paths=gone, is_bulk=True)).entries
            gone = [path for path in gone if current.get(path) == _ABSENT]
        for path, entry in sorted((recent | dict.fromkeys(gone, _ABSENT)).items()):
            if path == b"." or entry.kind is EntryKind.OMITTED:
                continue
            if entry.version == self._at_home.get(path, _ABSENT).version:
                continue
            file = below(self._workspace.folder, path)
            if entry.kind is EntryKind.FOLDER:
                file.mkdir(parents=True, exist_ok=True)
                self._at_home[path] = entry
            elif _stamp_of(file) == self._sent.get(path):
                self._take(path, self._access.ask(Read({path: entry})).entries[path], open_files)

    def _take(self, path: bytes, entry: PathEntry, open_files: Callable[[], Container[str]]) -> None:
        file, copy = below(self._workspace.folder, path), self._workspace.private / "incoming"
        if entry.kind is EntryKind.FILE and entry.content is not None:
            with open_content(entry.content, self._store) as original, copy.open("wb") as target:
                shutil.copyfileobj(original, target, 1 << 20)
            os.utime(copy, ns=(entry.modified_ns, entry.modified_ns))
            copy.chmod(entry.mode | 0o600)
        if (path in self._sent and str(file) in open_files()) or _stamp_of(file) != self._sent.get(path):
            return
        if entry.kind is EntryKind.FILE:
            stamp = _stamp(copy.stat())
            file.parent.mkdir(parents=True, exist_ok=True)
            copy.replace(file)
            self._sent[path] = stamp
        elif self._sent.pop(path, None):
            file.unlink()
        self._at_home[path] = PathEntry(entry.kind, b"", *entry.version[1:])

    def _complete_file(
        self, path: bytes, packer: ContentPacker, open_files: Callable[[], Container[str]]
    ) -> PathEntry | None:
        file, copy = self._workspace.folder / os.fsdecode(path), self._workspace.private / "outgoing"
        with file.open("rb") as original:
            before = os.fstat(original.fileno())
            if str(file) in open_files():
                return None
            with copy.open("wb") as target:
                shutil.copyfileobj(original, target, 1 << 20)
            if _stamp(os.fstat(original.fileno())) != _stamp(before):
                return None
        return PathEntry(EntryKind.FILE, packer.file(copy, before.st_size), before.st_mode & 0o777)

    def _stamps(self) -> dict[bytes, _Stamp]:
        return {
            os.fsencode(path): _stamp(status) for path, status in _regular_files(str(self._workspace.folder)).items()
        }


def _regular_files(folder: str) -> dict[str, os.stat_result]:
    """The files below a folder that is changing, without Python's caches."""
    found = {}
    for parent, folders, names in os.walk(folder):
        folders[:] = [each for each in folders if each != CACHE_FOLDER]
        for name in names:
            with contextlib.suppress(OSError):
                if stat.S_ISREG((status := os.lstat(file := os.path.join(parent, name))).st_mode):
                    found[file[len(folder) + 1 :].replace(os.sep, "/")] = status
    return found


def _is_unlisted(path: bytes, recent: Entries) -> bool:
    """True if a changed folder lacks a path, or a folder on the way to it."""
    steps = itertools.pairwise((b".", *parents(path), path))
    return any(recent.get(parent, _ABSENT).kind is EntryKind.FOLDER and child not in recent for parent, child in steps)


def _stamp_of(file: Path) -> _Stamp | None:
    try:
        return _stamp(file.lstat())
    except (FileNotFoundError, NotADirectoryError):
        return None


def _stamp(status: os.stat_result) -> _Stamp:
    return status.st_size, status.st_mtime_ns
