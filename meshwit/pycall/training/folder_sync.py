"""Exchanges the files that long-running processes write with the caller's folder, as soon as they are complete."""

import contextlib
import itertools
import os
import shutil
import stat
from collections.abc import Callable, Container
from pathlib import Path
from typing import Final

from meshwit.blob import BlobSource
from meshwit.files.python_sources import BYTECODE_FOLDER
from meshwit.pycall.folder_queries import ListRecent
from meshwit.pycall.served_folder import Commit, Describe, Read
from meshwit.pycall.worker.folder_mirror import FolderAccess
from meshwit.workspace.copies.folder_copy import Workspace
from meshwit.workspace.entries import ContentPacker, Entries, EntryKind, PathEntry, open_content
from meshwit.workspace.paths import display_path, join_inside, parents

_ABSENT = PathEntry(EntryKind.ABSENT)
_Stamp = tuple[int, int]
_COMMITS_MAX: Final = 3
"""Attempts in one round. Each refusal reveals a file that another device has just written."""


class FolderSync:
    """Keeps the caller's folder up to date with a workspace. Methods raise OSError and ValueError.

    Args:
        label: for the names of files that another device has written too, with other contents.
    """

    def __init__(self, workspace: Workspace, store: BlobSource, access: FolderAccess, label: str) -> None:
        self._workspace, self._store, self._access, self._label = workspace, store, access, label
        self._at_home: Entries = {
            path: PathEntry(entry.kind, b"", *entry.version[1:]) for path, entry in workspace.entries().items()
        }
        self._sent = self._stamps()
        self._contested: dict[bytes, tuple[_Stamp | None, object]] = {}
        """What both sides have changed, with this device's stamp and the caller's version when they last differed."""
        self._superseded: set[bytes] = set()
        self._conflicts: list[str] = []

    def append(self, path: bytes, data: bytes) -> None:
        """Append to a file in an existing folder of the caller."""
        seen = {path: _ABSENT} | dict.fromkeys(parents(path), PathEntry(EntryKind.FOLDER))
        self._access.ask(Commit({path: PathEntry(EntryKind.APPENDED, data, 0o600)}, seen, os.getpid()))

    def send(self, open_files: Callable[[], Container[str]], *, is_last: bool = False) -> list[str]:
        """Send changed files unless they are being written. Conflicts wait for the last call, which returns them."""
        for _ in range(_COMMITS_MAX):
            if self._try_sending(open_files, is_last=is_last):
                break
        if is_last and self._workspace.was_cleaned and (gone := self._sent.keys() - self._stamps().keys()):
            self._conflicts.append(f"{display_path(min(gone))} was not deleted, because a cleaner has visited the copy")
        return self._conflicts if is_last else []

    def _try_sending(self, open_files: Callable[[], Container[str]], *, is_last: bool) -> bool:
        stamps, packer = self._stamps(), ContentPacker(self._store)
        changed = {path for path, _ in stamps.items() ^ self._sent.items()}
        if self._workspace.was_cleaned:  # a missing file may not have been deleted by the script
            changed &= stamps.keys()
        self._contested = {path: sides for path, sides in self._contested.items() if path in changed}
        if not changed:
            return True
        current = self._access.ask(Describe(paths=list(changed), is_bulk=True)).entries
        self._at_home |= {path: each for path, each in current.items() if each.kind is EntryKind.FOLDER}
        for path in sorted(changed):
            if (at_home := current.get(path, _ABSENT)).version == self._at_home.get(path, _ABSENT).version:
                self._contested.pop(path, None)
            elif self._settle(path, at_home, open_files) or not is_last:
                changed.remove(path)
        changes: Entries = {}
        for path in changed & stamps.keys():
            with contextlib.suppress(FileNotFoundError):
                if entry := self._complete_file(path, packer, open_files):
                    changes[path] = entry
        if changes or is_last:  # an old checkpoint stays until something newer has arrived
            changes |= dict.fromkeys(changed - stamps.keys(), _ABSENT)
        if not changes:
            return True
        seen = {each: self._at_home.get(each, _ABSENT) for path in changes for each in (*parents(path), path)}
        try:
            answer = self._access.ask(Commit(changes, seen, os.getpid(), self._label if is_last else None))
        except ValueError:
            if is_last:
                raise
            return False
        self._at_home |= self._access.ask(Describe(paths=list(changes), is_bulk=True)).entries
        self._sent = {path: each for path, each in self._sent.items() if path not in changes}
        self._sent |= {path: stamps[path] for path in changes.keys() & stamps.keys()}
        self._conflicts += answer.conflicts
        return True

    def _settle(self, path: bytes, entry: PathEntry, open_files: Callable[[], Container[str]]) -> bool:
        """Try to end a conflict: both sides may be equal, or the caller's file may have been written again since.

        In that case this device's version is saved under another name, but only once: if all ranks keep writing one
        checkpoint, the copies would fill the disk.
        """
        file = join_inside(self._workspace.folder, path)
        stamp, earlier = _stamp_of(file), self._contested.get(path)
        if earlier == (stamp, entry.version) or (stamp and str(file) in open_files()):
            return False
        if stamp is None and entry.kind is EntryKind.ABSENT:
            self._sent.pop(path, None)
            self._at_home[path] = entry
            return True
        self._contested[path] = stamp, entry.version
        if stamp is None or entry.kind is not EntryKind.FILE:
            return False
        with contextlib.suppress(FileNotFoundError, ValueError):  # one side is changing
            if entry.size == stamp[0] and self._is_equal(file, read := self._read(path, entry)):
                self._sent[path], self._at_home[path] = stamp, PathEntry(read.kind, b"", *read.version[1:])
            elif earlier and earlier[0] == stamp and path not in self._superseded:
                if (own := self._complete_file(path, ContentPacker(self._store), open_files)) is None:
                    return False
                seen = {step: self._at_home.get(step, _ABSENT) for step in (*parents(path), path)}
                self._conflicts += self._access.ask(Commit({path: own}, seen, os.getpid(), self._label)).conflicts
                self._superseded.add(path)
                self._sent[path] = stamp
                self._take(path, self._read(path, entry), open_files)
            else:
                return False
            del self._contested[path]
            return True
        return False

    def _read(self, path: bytes, entry: PathEntry) -> PathEntry:
        return self._access.ask(Read({path: entry})).entries[path]

    def _is_equal(self, file: Path, entry: PathEntry) -> bool:
        if entry.kind is not EntryKind.FILE or entry.content is None:
            return False
        with open_content(entry.content, self._store) as other, file.open("rb") as own:
            while chunk := other.read(1 << 20):
                if own.read(len(chunk)) != chunk:
                    return False
            return not own.read(1)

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
            file = join_inside(self._workspace.folder, path)
            if entry.kind is EntryKind.FOLDER:
                file.mkdir(parents=True, exist_ok=True)
                self._at_home[path] = entry
            elif _stamp_of(file) != self._sent.get(path):
                self._settle(path, entry, open_files)
            else:
                with contextlib.suppress(ValueError):  # it is changing, so the next round gets it
                    self._take(path, self._read(path, entry), open_files)

    def _take(self, path: bytes, entry: PathEntry, open_files: Callable[[], Container[str]]) -> None:
        file, copy = join_inside(self._workspace.folder, path), self._workspace.private / "incoming"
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
        folders[:] = [each for each in folders if each != BYTECODE_FOLDER]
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
    except FileNotFoundError, NotADirectoryError:
        return None


def _stamp(status: os.stat_result) -> _Stamp:
    return status.st_size, status.st_mtime_ns
