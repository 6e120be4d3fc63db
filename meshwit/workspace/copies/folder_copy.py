"""A worker process's copy of a caller's folder: lays out what a run sees, and finds out what the run did.

The copy is kept between runs, so only differences are written. Hard links to the originals would be cheaper, but a
discarded attempt could write through them, and SQLite corrupts a database that has two names.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import stat
import threading
import time
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from functools import cached_property
from pathlib import Path
from typing import BinaryIO, Final

import msgspec

from meshwit.blob import BlobSource
from meshwit.system import SYSTEM
from meshwit.system.disks.descriptors import open_descriptor
from meshwit.system.disks.file_attributes import copy_marks, read_creation_time
from meshwit.system.disks.file_times import read_status
from meshwit.system.file_copies import clone_file, copy_ownership, read_ownership
from meshwit.system.file_replacement import await_release
from meshwit.workspace.copies.cleaner_traces import Bait
from meshwit.workspace.copies.copy_changes import GUARD_TARGETS, ChangeFinder, CopyChanges, LaidOut, digest_of, stamp_of
from meshwit.workspace.copies.decoys import make_decoy, make_hollow_folder, stopping_readers, was_used
from meshwit.workspace.copies.outside_searches import SearchBarrier
from meshwit.workspace.copies.parent_folders import Lineage, ParentFolders
from meshwit.workspace.copies.placeholders import (
    OLD_ACCESS_NS,
    OLD_CHANGE_NS,
    AccessRecording,
    Placeholders,
    make_guard,
    probe_access_times,
    reset_access_time,
)
from meshwit.workspace.copies.snapshots import NotPortableError
from meshwit.workspace.entries import (
    ABSENT_ENTRY,
    Completeness,
    ContentPacker,
    Entries,
    EntryKind,
    PathEntry,
    StoredContent,
    describe_status,
    open_content,
)
from meshwit.workspace.interrupted_runs import make_private_folder
from meshwit.workspace.paths import display_path, fold_name, join_inside, remove_tree, status_of

IDLE_S: Final = 10.0
"""An unused copy is deleted after this time."""
EAGER_BYTES: Final = 32_000_000
"""On the caller's device, unnamed files up to this total are copied at once, as some programs cannot wait for one."""
COPIED_BYTES_MAX: Final = 10**9
"""The limit for unnamed files, where there are neither leases nor clones. Every slot needs a copy."""
DIGESTED_BYTES_MAX: Final = 16_000_000
"""A larger file is compared with its original, since another version hardly shares so long a start by chance."""
_CHUNK_BYTES: Final = 1 << 20


class Workspace:
    """One copy, at `inner` in a new folder within `parent`. Raises OSError.

    Attributes:
        folder: the working directory of runs.
        private: for other files of a run, such as its output.
        allows_decoys: runs have no effects outside the copy, so they may read false content before they are discarded.
    """

    def __init__(self, parent: Path, store: BlobSource, inner: Path = Path("above", "folder")) -> None:
        self.private = make_private_folder(parent)
        self.folder = self.private / inner
        self.folder.mkdir(parents=True)
        (self.private / GUARD_TARGETS).mkdir()
        self.allows_decoys = self._has_remains = False
        self._barrier: SearchBarrier | None = None
        self._store, self._bait = store, Bait(self.private)
        self._placed: dict[bytes, LaidOut] = {}
        self._layers: dict[StoredContent, Entries] = {}
        self._source: Path | None = None
        self._parents: ParentFolders | None = None
        self._lineage: Lineage | None = None
        self._placeholders = Placeholders(self._fill, self.private)
        self._has_leases = self._is_watching = False
        self._watched: set[bytes] = set()
        self._held: dict[bytes, int] = {}
        self._guards = self._copied_bytes = 0
        self._copied: dict[bytes, int] = {}
        """The sizes of the unnamed files that were copied at once; `_copied_bytes` is their sum."""
        self._began_ns = time.time_ns()

    @cached_property
    def recording(self) -> AccessRecording:
        """What this disk reveals."""
        return probe_access_times(self.private)

    @property
    def root(self) -> Path:
        """Corresponds to the root of the caller's disk, after `move_below`."""
        return self.private / "root"

    @property
    def was_cleaned(self) -> bool:
        """Whether a cleaner of old files has been here since the last `collect`. Any file may then be missing."""
        return self._bait.is_taken

    @property
    def _was_searched(self) -> bool:
        return self._barrier is not None and self._barrier.was_passed

    @property
    def is_reusable(self) -> bool:
        """Whether only meshwit and its runs have used the copy, and it holds nothing but what was laid out."""
        return not (self.was_cleaned or self._was_searched or self._has_remains) and self.folder.exists()

    def move_below(self, lineage: Lineage, source: Path | None = None, *, is_validated: bool = True) -> None:
        """Give the copy these parents.

        Args:
            source: the original, if it is on this device.
            is_validated: the caller wants `CopyFindings`, and understands moves.

        Raises:
            OSError, ValueError: the disk is full, or a name is invalid here.
        """
        if self._barrier is None and not self.allows_decoys:  # the warden of a sandbox must measure its files
            self._barrier = SearchBarrier(self.private)
        if (lineage, source, is_validated) == (self._lineage, self._source, self._is_watching):
            return
        if (source, is_validated) != (self._source, self._is_watching):
            self._remove(list(self._placed))
        self.folder.rename(parked := self.private / "parked")
        remove_tree(self.root)
        self._parents = ParentFolders(self.root, lineage, parked, source, self.recording)
        self.folder, self._lineage = self._parents.folder, lineage
        self._source, self._is_watching = source, is_validated

    def read_layers(self, layers: Sequence[StoredContent]) -> list[Entries]:
        """Decode stored layers. Raises OSError and ValueError."""
        self._layers = {
            layer: self._layers.get(layer) or msgspec.msgpack.decode(layer.bind(self._store).read(), type=Entries)
            for layer in layers
        }
        return list(self._layers.values())

    def lay_out(self, layers: Iterable[Entries], *, is_partial: bool = False) -> None:
        """Make the copy equal to the layers, of which later ones override earlier ones.

        Raises:
            OSError, ValueError: the disk is full, or a name is invalid here or differs from another only by case.
            NotPortableError: the original is on this device, and is too large to copy.
        """
        wanted: Entries = {}
        for entries in layers:
            wanted |= entries
        outdated = [path for path, laid in self._placed.items() if not _fits(laid, wanted.get(path))]
        self._remove(outdated)
        if self._has_remains:
            raise OSError("another program holds a file of the copy open")
        self._place_missing(wanted)
        self.date_folders(wanted)
        self._began_ns = time.time_ns()
        if self._is_watching:
            self._watched = {path for path, entry in wanted.items() if entry.is_partial} | (
                {b"."} if is_partial else set()
            )
            self._watched.update(_parent(path) for path, laid in self._placed.items() if _misleads(path, laid))

    def find_needs(self, offered: int, *, is_final: bool = False) -> tuple[Completeness, list[bytes]]:
        """What the caller must add before a run may start in a copy on another device, and for which stand-ins.

        Args:
            offered: the `Completeness` that the caller has provided, as far as it could.
            is_final: the run cannot be repeated, so it should not come across false content.

        Raises:
            OSError: a run could miss a file unnoticed, and the caller cannot help that.
        """
        omitted = {path: laid for path, laid in self._placed.items() if laid.entry.kind is EntryKind.OMITTED}
        if self._source or not (omitted or self._watched) or all(self.recording):
            return Completeness.USUAL, []
        decoys = [path for path, laid in omitted.items() if self._is_decoy(path, laid) and laid.entry.size]
        hollow = [path for path, laid in omitted.items() if laid.is_hollow]
        partial = {path for path in self._watched if path == b"." or path in self._placed}
        ends = {path for path in partial - {b"."} if self._placed[path].entry.kind is EntryKind.FILE}
        decoys, partial = decoys + ([] if self.recording.files else sorted(ends)), partial - ends
        if decoys and (is_final or not self.recording.files) and offered < Completeness.CONTENTS:
            return Completeness.CONTENTS, decoys
        if (hollow or (partial and not self.recording.folders)) and offered < Completeness.NAMES:
            return Completeness.NAMES, hollow or sorted(partial)
        unnoticed = [] if self.recording.files else decoys
        if not self.recording.folders:  # searches skip hidden folders, of which `.git` is often too large to list
            unnoticed += (path for path in (*hollow, *partial) if not _is_in_hidden_folder(path))
        if unnoticed:
            cause = f"so it would not notice if a run needed {display_path(min(unnoticed))}"
            raise OSError(f"its disk records no access times, {cause}; name that path, or add it with --with")
        return Completeness.USUAL, []

    def date_folders(self, entries: Entries) -> None:
        """Give the folders among these entries their times, which laying out their contents has changed."""
        for path, entry in entries.items():
            if entry.kind is EntryKind.FOLDER and entry.modified_ns and (laid := self._placed.get(path)):
                with contextlib.suppress(OSError):
                    status = (folder := self.folder / os.fsdecode(path)).lstat()
                    if stat.S_ISDIR(status.st_mode) and status.st_mtime_ns != entry.modified_ns:
                        os.utime(folder, ns=(status.st_atime_ns, entry.modified_ns))
                        status = folder.lstat()
                    self._placed[path] = laid._replace(folder_ns=status.st_mtime_ns)

    def entries(self) -> Entries:
        """What has been laid out."""
        return {path: laid.entry for path, laid in self._placed.items()}

    def entry(self, path: bytes) -> PathEntry:
        """What has been laid out at one path."""
        return laid.entry if (laid := self._placed.get(path)) else ABSENT_ENTRY

    def outdated(self, entries: Entries) -> Entries:
        """Return the entries that differ from the copy, except where the running task has changed it."""
        other = (path for path, entry in entries.items() if self.entry(path).version != entry.version)
        return {path: entries[path] for path in other if not self._is_changed(path)}

    def update(self, entries: Entries) -> None:
        """Lay out further entries while a task runs. Raises as `lay_out`."""
        entries = self.outdated(entries)
        above = {
            path: status_of(self.folder / os.fsdecode(path)) for path in set(map(_parent, entries)) - entries.keys()
        }
        for path in sorted(entries.keys() & self._placed.keys(), reverse=True):
            file = self.folder / os.fsdecode(path)
            if self._placed[path].entry.kind is not EntryKind.FOLDER or not os.listdir(file):
                remove_tree(file)
                del self._placed[path]
        self._place_missing(entries)
        self.date_folders(entries | {path: describe_status(status) for path, status in above.items()})

    @contextlib.contextmanager
    def watching(self, named: Iterable[bytes]) -> Iterator[Callable[[Callable[[], None]], None]]:
        """Surrounds a run; see `Placeholders.serving`. The `named` files are followed if they leave the copy."""
        for path in self._watched:
            with contextlib.suppress(OSError):
                reset_access_time(folder := self.folder / os.fsdecode(path), folder.stat())
        for path in named if SYSTEM.can_remove_open_files and not self._source else ():
            if (laid := self._placed.get(path)) and laid.entry.kind is EntryKind.FILE and len(self._held) < 200:
                self._held[path] = open_descriptor(self.folder / os.fsdecode(path), os.O_RDONLY)
        decoys = [self.folder / os.fsdecode(path) for path, laid in self._placed.items() if self._is_decoy(path, laid)]
        with self._placeholders.serving() as serve, stopping_readers(decoys) as watch:

            def on_start(stop_run: Callable[[], None]) -> None:
                serve(stop_run)
                watch(stop_run)

            yield on_start

    def collect(
        self,
        packer: ContentPacker,
        append_only: Container[bytes] = (),
        rewritten: Container[bytes] = (),
        *,
        real_root: bytes | None = None,
    ) -> CopyChanges:
        """Take out what a run changed.

        Args:
            append_only, rewritten: files that are known to have been appended to, or written from their start.
            real_root: replaces the path of `root` in text files.

        Raises:
            OSError, ValueError: the changes cannot be returned. The workspace is then unusable.
        """
        finder = ChangeFinder(
            self.folder,
            self.private,
            self._placed,
            self._original,
            self._placeholders,
            self._began_ns,
        )
        if self._is_watching:
            finder.watch(self.recording, self._watched, os.fsencode(self.root), real_root, is_home=bool(self._source))
        else:
            finder.look_for(os.fsencode(self.root))
        used = {path for path, laid in self._placed.items() if self._is_used_decoy(path, laid)}
        try:
            result = finder.find(packer, append_only, rewritten, self._held, used)
        finally:
            while self._held:
                os.close(self._held.popitem()[1])
        if self._parents is None:
            strays = set(os.listdir(self.folder.parent)) - {self.folder.name}
            outside, is_approximate = os.fsencode(f"../{min(strays)}") if strays else b"", False
        else:
            outside, is_approximate = self._parents.find_use(), self._parents.is_approximate
            self._lineage = None if outside else self._lineage
        self._remove(finder.touched)
        for path in self._placed:
            self._rearm(path)
        findings = msgspec.structs.replace(
            result.findings,
            outside=outside or result.findings.outside,
            is_approximate=is_approximate or SYSTEM.path_length_max is not None,  # an output's path may be too long
            was_searched=self._was_searched,
        )
        if self.was_cleaned:
            findings = msgspec.structs.replace(findings, was_cleaned=True, special="met a cleaner of old files")
            self._bait.renew()
        return result._replace(findings=findings)

    def close(self) -> None:
        """Delete the copy."""
        self._placeholders.close()
        while self._held:
            os.close(self._held.popitem()[1])
        remove_tree(self.private)

    def _is_changed(self, path: bytes) -> bool:
        placed = self._placed.get(path)
        if placed and self._is_used_decoy(path, placed):
            return True  # replacing it would hide the miss
        try:
            status = read_status(self.folder / os.fsdecode(path))
        except OSError:
            return placed is not None or (b"/" in path and self._is_changed(path.rpartition(b"/")[0]))
        return placed is None or placed.stamp != stamp_of(status)

    def _is_used_decoy(self, path: bytes, laid: LaidOut) -> bool:
        is_candidate = laid.is_hollow or self._is_decoy(path, laid)
        return is_candidate and was_used(self.folder / os.fsdecode(path), is_folder=laid.is_hollow)

    def _is_decoy(self, path: bytes, laid: LaidOut) -> bool:
        return laid.entry.is_file and not laid.is_guard and path not in self._placeholders

    def _place_missing(self, wanted: Entries) -> None:
        missing = sorted(wanted.keys() - self._placed.keys())
        unsent = [wanted[path].size for path in missing if wanted[path].is_file]
        is_eager = self._source is not None and self._copied_bytes + sum(unsent) <= EAGER_BYTES and len(unsent) < 200
        self._has_leases = (
            bool(unsent) and self._is_watching and not is_eager and self._placeholders.reserve(len(unsent))
        )
        for path in missing:
            parent = self._placed.get(path.rpartition(b"/")[0])
            if wanted[path].kind is not EntryKind.ABSENT and (
                b"/" not in path or (parent and parent.entry.kind is EntryKind.FOLDER)
            ):
                try:
                    self._place(path, wanted[path])
                except FileExistsError:  # a command may name a file under another spelling than the folder lists
                    twins = [other for other in self._placed if _fold(other) == _fold(path)]
                    if not twins:
                        raise
                    if not any(wanted.get(other) == wanted[path] for other in twins):
                        names = f"{display_path(twins[0])} and {display_path(path)}"
                        raise FileExistsError(f"the disk of this device takes {names} for one file") from None

    def _place(self, path: bytes, wanted: PathEntry) -> None:
        file, entry, is_guard, digest = join_inside(self.folder, path), wanted, False, b""
        self._check_length(path, file)
        if wanted.kind is EntryKind.FOLDER:
            file.mkdir()
            file.chmod(wanted.mode | 0o700)
        elif wanted.kind is EntryKind.LINK and isinstance(wanted.content, bytes):
            file.symlink_to(os.fsdecode(wanted.content))
        elif wanted.kind is EntryKind.OMITTED and not (wanted.is_file and self._source):
            is_guard = not (self._make_placeholder(path, file, wanted) or self._make_decoy(path, file, wanted))
        elif wanted.content is not None and wanted.kind is not EntryKind.OMITTED:
            with open_content(wanted.content, self._store) as original, file.open("xb") as copy:
                shutil.copyfileobj(original, copy, _CHUNK_BYTES)
            _set_attributes(file, wanted)
        elif not self._make_placeholder(path, file, wanted):
            try:
                entry, digest = self._copy_original(path, file, is_named=not wanted.is_file)
            except (FileNotFoundError, NotADirectoryError):
                if self._source and _is_listed(join_inside(self._source, path)):
                    raise  # Windows reports it like this if a path is too long
                return
            except (PermissionError, IsADirectoryError):
                entry, is_guard = PathEntry(EntryKind.OMITTED), True
        if is_guard:
            self._guards += 1
            if not (
                (self._source or self.recording.links)
                and make_guard(file, self.private / GUARD_TARGETS / str(self._guards))
            ):
                if self._source:
                    raise NotPortableError(f"works beside {display_path(path)}, which cannot be copied")
                make_hollow_folder(file)
        elif self._source and entry.kind is not EntryKind.LINK:
            copy_marks(join_inside(self._source, path), file)
        status = read_status(file)
        ownership = (
            read_ownership(file) if self._is_watching and entry.kind is not EntryKind.LINK and not is_guard else ()
        )
        self._placed[path] = LaidOut(
            wanted,
            entry,
            stamp_of(status),
            status.st_ino,
            ownership,
            is_guard,
            digest,
            created_s=read_creation_time(status),
        )
        self._rearm(path)

    def _check_length(self, path: bytes, file: Path) -> None:
        """Even where this process can create such a file, many programs would not find it."""
        if (limit := SYSTEM.path_length_max) is None or len(str(file)) <= limit:
            return
        if self._source is None:
            if not _is_in_hidden_folder(path):  # such as a virtual environment, which is never sent
                raise OSError(f"the path of {display_path(path)} would have more than {limit} characters there")
        elif len(str(join_inside(self._source, path))) <= limit:
            raise NotPortableError(f"works beside {display_path(path)}, whose copy would have too long a path")

    def _rearm(self, path: bytes) -> None:
        """Forget our own look at a decoy, which some disks record; see `file_times`."""
        if self._is_used_decoy(path, self._placed[path]):
            reset_access_time(file := self.folder / os.fsdecode(path), file.lstat())

    def _make_placeholder(self, path: bytes, file: Path, entry: PathEntry) -> bool:
        if entry.is_file and self._has_leases:
            self._has_leases = self._placeholders.make(path, file, entry)
        return entry.is_file and self._has_leases

    def _make_decoy(self, path: bytes, file: Path, entry: PathEntry) -> bool:
        # A search for files skips a guard, and only a copy that watches its folders would notice that.
        is_preferred = self.allows_decoys if self._is_watching else not _is_hidden(path)
        if not entry.is_file or (self.recording.links and not (is_preferred and self.recording.files)):
            return False
        make_decoy(file, entry.size, entry.modified_ns or OLD_CHANGE_NS)
        file.chmod(entry.mode | 0o400)
        return True

    def _copy_original(self, path: bytes, file: Path, *, is_named: bool) -> tuple[PathEntry, bytes]:
        """Copy a file of this device as it is now, which may be newer than its listing. Also returns its digest."""
        if self._source is None:
            raise ValueError(f"{display_path(path)} has no content")
        with (source := join_inside(self._source, path)).open("rb") as original:
            status = os.fstat(original.fileno())
            digest = b""
            if status.st_size > _CHUNK_BYTES and clone_file(original.fileno(), file):
                digest = digest_of(file.read_bytes()) if status.st_size <= DIGESTED_BYTES_MAX else b""
            else:
                self._copied[path] = 0 if is_named else status.st_size
                self._copied_bytes += self._copied[path]
                if self._copied_bytes > COPIED_BYTES_MAX:
                    raise NotPortableError("works in a folder that is too large to copy")
                with file.open("xb") as copy:
                    digest = _copy_bytes(original, copy, status.st_size, float("inf")) or b""
        copy_ownership(source, file)
        entry = PathEntry(EntryKind.FILE, None, status.st_mode & 0o777, status.st_size, status.st_mtime_ns)
        _set_attributes(file, entry)
        return entry, digest

    def _fill(self, path: bytes, descriptor: int, deadline: float) -> bool:
        laid = self._placed[path]
        if self._source is None or (laid.entry.mode & 0o111 and deadline < float("inf")):
            return False  # a program cannot start while we have it open for writing
        try:
            with join_inside(self._source, path).open("rb") as original, open(descriptor, "wb", closefd=False) as copy:
                status, before = os.fstat(original.fileno()), os.fstat(descriptor)
                if (status.st_size, status.st_mtime_ns) != (laid.entry.size, laid.entry.modified_ns):
                    return False
                if (digest := _copy_bytes(original, copy, status.st_size, deadline)) is None:
                    return False
            os.utime(descriptor, ns=(OLD_ACCESS_NS, before.st_mtime_ns))
        except OSError:
            return False
        entry = PathEntry(EntryKind.FILE, None, laid.entry.mode, laid.entry.size, laid.entry.modified_ns)
        stamp = stamp_of(os.fstat(descriptor)) if stamp_of(before) == laid.stamp else laid.stamp
        self._placed[path] = laid._replace(entry=entry, stamp=stamp, digest=digest)
        return True

    def _original(self, path: bytes, entry: PathEntry) -> BinaryIO:
        if entry.content is not None:
            return open_content(entry.content, self._store)
        assert self._source is not None
        original = join_inside(self._source, path).open("rb")
        if os.fstat(original.fileno()).st_size < entry.size:
            original.close()
            raise FileNotFoundError(display_path(path))
        return original

    def _remove(self, paths: Sequence[bytes]) -> None:
        """Delete paths. Parents go first, so that nothing is deleted through a folder that became a link."""
        has_folders = False
        for path in sorted(paths):
            laid = self._forget(path)
            has_folders |= laid is not None and laid.entry.kind is EntryKind.FOLDER
            self._has_remains |= not _remove_when_released(self.folder / os.fsdecode(path))
        for path in sorted(self._placed) if has_folders else ():
            if b"/" in path and path.rpartition(b"/")[0] not in self._placed:
                self._forget(path)

    def _forget(self, path: bytes) -> LaidOut | None:
        self._placeholders.release(path)
        self._copied_bytes -= self._copied.pop(path, 0)
        return self._placed.pop(path, None)


def _remove_when_released(path: Path) -> bool:
    """Returns False if something remains, which the next run would seem to have made."""

    def remove() -> None:
        remove_tree(path)
        if os.path.lexists(path):
            raise PermissionError(str(path))

    remove_tree(path)
    if SYSTEM.can_remove_open_files or not os.path.lexists(path):
        return True
    try:
        await_release(remove, path, *(Path(folder, name) for folder, _, names in os.walk(path) for name in names))
    except PermissionError:
        return False
    return True


def _fits(laid: LaidOut, wanted: PathEntry | None) -> bool:
    if wanted is laid.wanted or wanted == laid.wanted:
        return True
    if wanted is None or laid.is_guard:
        return False
    if wanted.kind is EntryKind.FOLDER:
        return laid.entry.version == wanted.version
    # On the caller's device, a copy of the file serves as its placeholder.
    is_copied = laid.entry.kind is EntryKind.FILE and laid.entry.version[1:] == wanted.version[1:]
    return is_copied and wanted.changed_ns == laid.wanted.changed_ns != 0


def _misleads(path: bytes, laid: LaidOut) -> bool:
    """A search for files skips a guard. Most also skip hidden files."""
    return laid.is_guard and laid.entry.is_file and not _is_hidden(path)


def _is_hidden(path: bytes) -> bool:
    return path.rpartition(b"/")[2].startswith(b".")


def _is_in_hidden_folder(path: bytes) -> bool:
    """Also true for a path that is hidden itself."""
    return path != b"." and b"/." in b"/" + path


def _is_listed(file: Path) -> bool:
    try:
        return file.name in os.listdir(file.parent)
    except OSError:
        return False


def _fold(path: bytes) -> str:
    return fold_name(os.fsdecode(path))


def _parent(path: bytes) -> bytes:
    return path.rpartition(b"/")[0] or b"."


def _set_attributes(file: Path, entry: PathEntry) -> None:
    os.utime(file, ns=(OLD_ACCESS_NS, entry.modified_ns))
    file.chmod(entry.mode | 0o400)


def _copy_bytes(original: BinaryIO, copy: BinaryIO, size: int, deadline: float) -> bytes | None:
    """Copy a file. Returns the digest, if the size allows one; None if the copy is incomplete."""
    if size <= DIGESTED_BYTES_MAX:
        copy.write(data := original.read(size))
        return digest_of(data) if len(data) == size else None
    while size > 0 and time.monotonic() < deadline and (chunk := original.read(min(size, _CHUNK_BYTES))):
        size -= copy.write(chunk)
    return b"" if size <= 0 else None


class KeptWorkspace:
    """Keeps one workspace while runs follow each other."""

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._workspace: Workspace | None = None
        self._used_at = 0.0

    @contextlib.contextmanager
    def use(self, parent: Path, store: BlobSource) -> Iterator[Workspace]:
        """The workspace for one run. An error discards it."""
        with self._lock:
            if self._workspace is None or not self._workspace.is_reusable:
                self.discard()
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
            self._workspace.close()
            self._workspace = None

    def _expire(self, workspace: Workspace) -> None:
        while self._workspace is workspace:
            time.sleep(IDLE_S / 4)
            with self._lock:
                if time.monotonic() - self._used_at > IDLE_S:
                    self.discard()
