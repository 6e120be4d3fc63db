"""A worker process's copy of a caller's folder: lays out what a run sees, and finds what the run changed.

The copy is kept between runs, so only differences are written. An omitted path is a dangling link, whose access time
shows whether a run tried to use it.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import stat
import tempfile
import threading
import time
from collections.abc import Container, Iterator, Sequence
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

import msgspec

from meshwit.blob import BlobSource
from meshwit.system import SYSTEM
from meshwit.workspace.entries import ContentPacker, Entries, EntryKind, PathEntry, StoredContent, open_content
from meshwit.workspace.folder_listing import CACHE_FOLDER
from meshwit.workspace.paths import below, have_same_start, shown

IDLE_S: Final = 10.0
"""An unused copy is deleted after this time."""
CHANGES_MAX: Final = 200_000
_CLOCK_SLACK_NS: Final = 2 * 10**9


class _Placed(NamedTuple):
    entry: PathEntry
    stamp: tuple[int, ...]


class Workspace:
    """One copy, at `inner` in a new folder within `parent`. Raises OSError.

    Attributes:
        folder: the working directory of runs.
        private: for other files of a run, such as its output.
    """

    def __init__(self, parent: Path, store: BlobSource, inner: Path = Path("above", "folder")) -> None:
        for other in parent.glob("workspace-*-*"):
            if not SYSTEM.process_exists(int(other.name.split("-")[1])):
                remove_tree(other)
        self.private = Path(tempfile.mkdtemp(prefix=f"workspace-{os.getpid()}-", dir=parent)).resolve()
        self.folder = self.private / inner
        self.folder.mkdir(parents=True)
        self._store = store
        self._placed: dict[bytes, _Placed] = {}
        self._layers: dict[StoredContent, Entries] = {}
        self._source = b""
        self._began_ns, self._placeholders = time.time_ns(), 0

    def lay_out(self, layers: Sequence[StoredContent], files: Entries, source: bytes = b"") -> None:
        """Make the copy equal to the layers and files; `source` is the original, if it is on this device.

        Raises:
            OSError, ValueError: the disk is full, or a name is invalid here or differs from another only by case.
        """
        self._layers = {
            each: self._layers.get(each) or msgspec.msgpack.decode(each.bind(self._store).read(), type=Entries)
            for each in layers
        }
        wanted: Entries = {}
        for entries in (*self._layers.values(), files):
            wanted |= entries
        self._remove([
            path for path, (entry, _) in self._placed.items()
            if source != self._source or (wanted.get(path) is not entry and wanted.get(path) != entry)
        ])  # fmt: skip
        self._source = source
        self._place_missing(wanted)
        self._began_ns = time.time_ns()

    def entries(self) -> Entries:
        """What has been laid out."""
        return {path: each.entry for path, each in self._placed.items()}

    def outdated(self, entries: Entries) -> Entries:
        """Those entries that differ from the copy, except where the running task has changed it."""
        absent = _Placed(PathEntry(EntryKind.ABSENT), ())
        other = (path for path, each in entries.items() if self._placed.get(path, absent).entry.version != each.version)
        return {path: entries[path] for path in other if not self._is_changed(path)}

    def update(self, entries: Entries) -> None:
        """Lay out further entries while a task runs. Raises as `lay_out`."""
        entries = self.outdated(entries)
        for path in sorted(entries.keys() & self._placed.keys(), reverse=True):
            file = self.folder / os.fsdecode(path)
            if self._placed[path].entry.kind is not EntryKind.FOLDER or not os.listdir(file):
                remove_tree(file)
                del self._placed[path]
        self._place_missing(entries)

    def _is_changed(self, path: bytes) -> bool:
        placed = self._placed.get(path)
        try:
            status = os.lstat(self.folder / os.fsdecode(path))
        except OSError:
            return placed is not None or (b"/" in path and self._is_changed(path.rpartition(b"/")[0]))
        return placed is None or placed.stamp != _stamp(status, placed.entry)

    def _place_missing(self, wanted: Entries) -> None:
        for path in sorted(wanted.keys() - self._placed.keys()):
            parent = self._placed.get(path.rpartition(b"/")[0])
            if wanted[path].kind is not EntryKind.ABSENT and (
                b"/" not in path or (parent and parent.entry.kind is EntryKind.FOLDER)
            ):
                self._place(path, wanted[path])

    def collect(
        self, packer: ContentPacker, append_only: Sequence[bytes] = (), rewritten: Container[bytes] = ()
    ) -> tuple[Entries, list[bytes]]:
        """Take out what a run changed. Also returns the omitted paths that it tried to use.

        A file that gained lines at its end counts as appended to, unless it is known to be `rewritten`.

        Raises:
            OSError, ValueError: the changes cannot be returned. The workspace is then unusable.
        """
        found = dict(_walk(os.fsencode(self.folder)))
        if strays := set(os.listdir(self.folder.parent)) - {self.folder.name}:
            raise ValueError(f"it wrote ../{min(strays)}, outside the folder: use --in-place")
        touched = [
            path for path, status in found.items()
            if (placed := self._placed.get(path)) is None or placed.stamp != _stamp(status, placed.entry)
        ]  # fmt: skip
        touched += self._placed.keys() - found.keys()
        written = {each.name: each for each in self.private.glob("omitted-*")} if self._placeholders else {}
        if written:  # access times are optional
            touched += [path for path in self._placed.keys() - touched if self._behind(path, found) in written]
        if len(touched) > CHANGES_MAX:
            raise ValueError(f"it changed more than {CHANGES_MAX:,} files: use --in-place")
        changes, missed = {}, []
        for path in touched:
            file, before = self.folder / os.fsdecode(path), self._placed.get(path)
            if behind := self._behind(path, found):
                if behind not in written:
                    missed.append(path)
                    continue
                written[behind].replace(file)
                found[path] = file.lstat()
            elif before and before.entry.kind is EntryKind.OMITTED and path not in found:
                raise ValueError(f"it moved or deleted {shown(path)}, which was not sent: add it with --with")
            appends, rewrites = path in append_only, path in rewritten
            if change := self._change(path, found.get(path), packer, appends=appends, rewrites=rewrites):
                changes[path] = change
        self._remove(touched)
        return changes, missed

    def _behind(self, path: bytes, found: dict[bytes, os.stat_result]) -> str:
        """The name that an intact placeholder points to; empty for other paths."""
        placed, status = self._placed.get(path), found.get(path)
        if placed and status and placed.entry.kind is EntryKind.OMITTED and stat.S_ISLNK(status.st_mode):
            return (self.folder / os.fsdecode(path)).readlink().name
        return ""

    def _place(self, path: bytes, entry: PathEntry) -> None:
        file = below(self.folder, path)
        if entry.kind is EntryKind.FOLDER:
            file.mkdir()
            file.chmod(entry.mode | 0o700)
        elif entry.kind is EntryKind.OMITTED:
            if os.utime not in os.supports_follow_symlinks:
                return
            self._placeholders += 1
            file.symlink_to(self.private / f"omitted-{self._placeholders}")
            os.utime(file, (1, 2), follow_symlinks=False)  # `relatime` updates a time that is older than the file
        elif entry.kind is EntryKind.LINK and isinstance(entry.content, bytes):
            file.symlink_to(os.fsdecode(entry.content))
        else:
            with self._original(path, entry) as original, file.open("xb") as copy:
                shutil.copyfileobj(original, copy, 1 << 20)
            os.utime(file, ns=(entry.modified_ns, entry.modified_ns))
            file.chmod(entry.mode | 0o400)
        self._placed[path] = _Placed(entry, _stamp(file.lstat(), entry))

    def _original(self, path: bytes, entry: PathEntry) -> BinaryIO:
        if entry.content is not None:
            return open_content(entry.content, self._store)
        if not self._source:
            raise ValueError(f"{shown(path)} has no content")
        return below(Path(os.fsdecode(self._source)), path).open("rb")

    def _change(
        self, path: bytes, status: os.stat_result | None, packer: ContentPacker, *, appends: bool, rewrites: bool
    ) -> PathEntry | None:
        file, placed = self.folder / os.fsdecode(path), self._placed.get(path)
        if status is None:
            return PathEntry(EntryKind.ABSENT)
        mode = status.st_mode & SYSTEM.permission_mask
        if stat.S_ISDIR(status.st_mode):
            return PathEntry(EntryKind.FOLDER, mode=mode)
        if stat.S_ISLNK(status.st_mode):
            return PathEntry(EntryKind.LINK, os.fsencode(os.readlink(file)))
        if not stat.S_ISREG(status.st_mode):
            return None
        before = placed.entry if placed and placed.entry.kind is EntryKind.FILE else None
        if placed and before and placed.stamp[0] == status.st_mode:
            mode = before.mode  # this system may have fewer permissions than the caller's
            size = placed.stamp[1]  # an original on this device may have changed before and after it was copied
            with contextlib.suppress(FileNotFoundError), file.open("rb") as new, self._original(path, before) as old:
                is_extended = have_same_start(new, old, size)
                if is_extended and (status.st_size, status.st_mtime_ns) == placed.stamp[1:3]:
                    return None
                new.seek(max(0, size - 1))
                ends_line = new.read(min(1, size)) in (b"\n", b"" if appends else None)
                if is_extended and status.st_size > size and (appends or (ends_line and not rewrites)):
                    with (rest := self.private / "appended").open("wb") as copy:
                        shutil.copyfileobj(new, copy)
                    return PathEntry(EntryKind.APPENDED, packer.file(rest, status.st_size - size), mode)
        is_recent = self._began_ns - _CLOCK_SLACK_NS <= status.st_mtime_ns <= time.time_ns() + _CLOCK_SLACK_NS
        kind = EntryKind.APPENDED if appends and before is None else EntryKind.FILE
        return PathEntry(kind, packer.file(file, status.st_size), mode, 0, 0 if is_recent else status.st_mtime_ns)

    def _remove(self, paths: Sequence[bytes]) -> None:
        """Delete paths. Parents go first, so that nothing is deleted through a folder that became a link."""
        has_folders = False
        for path in sorted(paths):
            placed = self._placed.pop(path, None)
            has_folders |= placed is not None and placed.entry.kind is EntryKind.FOLDER
            remove_tree(self.folder / os.fsdecode(path))
        for path in sorted(self._placed) if has_folders else ():
            if b"/" in path and path.rpartition(b"/")[0] not in self._placed:
                del self._placed[path]


def _stamp(status: os.stat_result, entry: PathEntry) -> tuple[int, ...]:
    if entry.kind is EntryKind.FOLDER:
        return (status.st_mode,)
    used = status.st_atime_ns if entry.kind is EntryKind.OMITTED else 0
    return status.st_mode, status.st_size, status.st_mtime_ns, status.st_ctime_ns, used


def _walk(folder: bytes) -> Iterator[tuple[bytes, os.stat_result]]:
    waiting, cache = [b""], os.fsencode(CACHE_FOLDER)
    for prefix in waiting:
        for name in os.listdir(folder + b"/" + prefix):
            if name == cache:
                remove_tree(Path(os.fsdecode(folder + b"/" + prefix + name)))
                continue
            status = os.lstat(folder + b"/" + (path := prefix + name))
            yield path, status
            if stat.S_ISDIR(status.st_mode):
                waiting.append(path + b"/")


def remove_tree(path: Path) -> None:
    """Delete a file or folder as far as possible, even if it is read-only. Does not follow links."""
    with contextlib.suppress(OSError, RecursionError):
        status = path.lstat()
        if stat.S_ISDIR(status.st_mode) and not getattr(status, "st_reparse_tag", 0):
            path.chmod(0o700)
            for child in list(path.iterdir()):
                remove_tree(child)
            path.rmdir()
            return
        try:
            path.unlink()
        except PermissionError:
            path.chmod(0o600)
            path.unlink()


class KeptWorkspace:
    """Keeps one workspace while runs follow each other."""

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._workspace: Workspace | None = None
        self._used_at = 0.0

    @contextlib.contextmanager
    def use(self, parent: Path, store: BlobSource) -> Iterator[Workspace]:
        """The workspace for one run. An exception discards it."""
        with self._lock:
            if self._workspace is None or not self._workspace.folder.exists():
                self._workspace = Workspace(parent, store)
                threading.Thread(target=self._expire, args=(self._workspace,), daemon=True).start()
            try:
                yield self._workspace
            except BaseException:
                self.discard()
                raise
            finally:
                self._used_at = time.monotonic()

    def discard(self) -> None:
        """Delete the workspace."""
        if self._workspace is not None:
            remove_tree(self._workspace.private)
            self._workspace = None

    def _expire(self, workspace: Workspace) -> None:
        while self._workspace is workspace:
            time.sleep(IDLE_S / 4)
            with self._lock:
                if time.monotonic() - self._used_at > IDLE_S:
                    self.discard()
