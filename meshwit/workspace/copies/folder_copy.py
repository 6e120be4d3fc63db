"""A worker process's copy of a caller's folder: lays out what a run sees, and finds out what the run did.

The copy is kept between runs, so only differences are written. Hard links to the originals would be cheaper, but a
discarded attempt could write through them, and SQLite corrupts a database that has two names.
"""

import contextlib
import itertools
import os
import shutil
import stat
import time
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

import msgspec

from meshwit.blob import BlobSource
from meshwit.system import SYSTEM
from meshwit.system.disks.descriptors import open_descriptor
from meshwit.system.disks.file_attributes import copy_marks, read_creation_time
from meshwit.system.disks.file_times import read_status
from meshwit.system.file_copies import clone_file, copy_ownership, link_to, read_ownership
from meshwit.system.file_replacement import await_release
from meshwit.workspace.copies.cleaner_traces import Bait
from meshwit.workspace.copies.copy_changes import GUARD_TARGETS, ChangeFinder, CopyChanges, LaidOut, digest_of, stamp_of
from meshwit.workspace.copies.copy_locations import CopyLocations
from meshwit.workspace.copies.decoys import make_decoy, make_hollow_folder, stopping_readers, was_used
from meshwit.workspace.copies.layers import NotPortableError
from meshwit.workspace.copies.outside_searches import SearchBarrier
from meshwit.workspace.copies.parent_folders import Lineage, ParentFolders
from meshwit.workspace.copies.path_traces import TypedPaths
from meshwit.workspace.copies.placeholders import (
    OLD_ACCESS_NS,
    OLD_CHANGE_NS,
    UNREAD_NS,
    AccessRecording,
    Placeholders,
    make_guard,
    probe_access_times,
    reset_access_time,
)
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
from meshwit.workspace.paths import display_path, fold_name, join_inside, list_upwards, locate, remove_tree, status_of

EAGER_BYTES: Final = 32_000_000
"""On the caller's device, unnamed files up to this total are copied at once, as some programs cannot wait for one."""
COPIED_BYTES_MAX: Final = 10**9
"""The limit for unnamed files, where there are neither leases nor clones. Every slot needs a copy."""
DIGESTED_BYTES_MAX: Final = 16_000_000
"""A larger file is compared with its original, since another version hardly shares so long a start by chance."""
_CHUNK_BYTES: Final = 1 << 20
_ADDED_LENGTH: Final = 40


class CopyProgress(NamedTuple):
    """What a run that goes on has done to its copy.

    Attributes:
        has_missed: it has used something that the copy lacks, or made a hard link.
        updated: the files that it has read and changed.
        unchanged: the paths that are as they were laid out.
    """

    has_missed: bool
    updated: list[bytes]
    unchanged: set[bytes]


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
        self._locations, self._drive = CopyLocations(self.root, self.folder), b""
        self._has_outside = False
        """Entries describe paths outside the folder, instead of its lineage."""
        self._linked: set[bytes] = set()
        """The outside paths that are links to their originals."""
        self._placeholders = Placeholders(self._fill, self.private)
        self._has_leases = self._is_watching = False
        self._watched: set[bytes] = set()
        self._held: dict[bytes, int] = {}
        self._named: list[bytes] = []
        self._received: dict[bytes, bytes] = {}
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
    def further_drives(self) -> list[bytes]:
        """See `CopyPaths`."""
        return self._locations.further_drives

    def locate(self, path: bytes) -> Path:
        """Return where a path is in the copy. Raises ValueError if it is not valid here."""
        return self._locations.join(path)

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

    def move_below(
        self, lineage: Lineage, source: Path | None = None, *, is_validated: bool = True, drive: bytes = b""
    ) -> None:
        """Give the copy these parents.

        Args:
            source: the original, if it is on this device.
            is_validated: the caller wants `CopyFindings`, and understands moves.
            drive: that of the original, if it is on another device that has drives.

        Raises:
            OSError, ValueError: the disk is full, or a name is invalid here.
        """
        if self._barrier is None and not self.allows_decoys:  # the warden of a sandbox must measure its files
            self._barrier = SearchBarrier(self.private)
        drive = os.fsencode(source.drive) if source else drive
        if (lineage, source, is_validated, drive) == (self._lineage, self._source, self._is_watching, self._drive):
            return
        if (source, is_validated) != (self._source, self._is_watching):
            self._remove(list(self._placed))
        self._source, self._is_watching, self._drive = source, is_validated, drive
        self._make_parents(lineage, has_outside=False)

    def _make_parents(self, lineage: Lineage, *, has_outside: bool) -> None:
        self._lineage = None
        self.folder.rename(parked := self.private / "parked")
        for path in [path for path in self._placed if path.startswith(b"/")]:
            self._forget(path)
        for root in {self.root, *map(self._locations.locate, self._locations.list_tops())}:
            remove_tree(root)
        shown = [(name, []) for name, _ in lineage] if has_outside else lineage
        self._parents = ParentFolders(self.root, shown, parked, self._source, self.recording)
        self.folder, self._lineage, self._has_outside, self._linked = self._parents.folder, lineage, has_outside, set()
        self._locations = CopyLocations(self.root, self.folder, self._drive)

    def _provide_for(self, entries: Entries, *, is_complete: bool) -> Entries:
        """Make room for the outside paths among some entries. Returns those that have to be laid out."""
        outside = [path for path in entries if path.startswith(b"/")]
        if self._lineage is not None and bool(outside) != self._has_outside and (outside or is_complete):
            self._make_parents(self._lineage, has_outside=bool(outside))
        if not outside:
            return entries
        if not self._has_outside:
            raise ValueError(f"{display_path(outside[0])} is not a valid path inside the folder")
        for path in outside if self._drive else ():
            if path.count(b"/") == 1:
                self._locations.join(path).mkdir(exist_ok=True)
        for path in [
            path for path in self._linked if (path in entries or is_complete) and not _is_guard(entries.get(path))
        ]:
            remove_tree(self._locations.locate(path))
            self._linked.remove(path)
        fixed = {*self._list_fixed(), *self._linked, self._locations.folder_path}
        return {path: entry for path, entry in entries.items() if path not in fixed}

    def _list_fixed(self) -> list[bytes]:
        """The outside folders that exist without having been laid out."""
        return [*self._locations.above, *self._locations.list_tops()] if self._has_outside else []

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
        partial = {path for path, entry in wanted.items() if entry.is_partial} | ({b"."} if is_partial else set())
        wanted = self._provide_for(wanted, is_complete=True)
        outdated = [path for path, laid in self._placed.items() if not _fits(laid, wanted.get(path))]
        self._remove(outdated)
        if self._has_remains:
            raise OSError("another program holds a file of the copy open")
        self._place_missing(wanted)
        self.date_folders(wanted)
        self._began_ns = time.time_ns()
        if self._is_watching:
            self._watched = partial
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
        outside = {path: omitted.pop(path) for path in list(omitted) if path.startswith(b"/")}
        if not (self._source or self.recording.files) and any(itertools.starmap(self._is_decoy, outside.items())):
            raise OSError("its disk records no access times, so it would not notice which outside files a run needs")
        if self._source or not (omitted or self._watched) or all(self.recording):
            return Completeness.USUAL, []
        decoys = [path for path, laid in omitted.items() if self._is_decoy(path, laid) and laid.entry.size]
        hollow = [path for path, laid in omitted.items() if laid.is_hollow]
        partial = {
            path for path in self._watched if path == b"." or (path in self._placed and not path.startswith(b"/"))
        }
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
                    status = (folder := self._locations.locate(path)).lstat()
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
        entries = self.outdated(self._provide_for(entries, is_complete=False))
        above = {path: status_of(self._locations.locate(path)) for path in set(map(_parent, entries)) - entries.keys()}
        for path in sorted(entries.keys() & self._placed.keys(), reverse=True):
            file = self._locations.locate(path)
            if self._placed[path].entry.kind is not EntryKind.FOLDER or not os.listdir(file):
                remove_tree(file)
                del self._placed[path]
        self._place_missing(entries)
        self.date_folders(entries | {path: describe_status(status) for path, status in above.items()})

    @contextlib.contextmanager
    def watching(
        self, named: Iterable[bytes], checked: Iterable[bytes] = ()
    ) -> Iterator[Callable[[Callable[[], None]], None]]:
        """Surrounds a run; see `Placeholders.serving`.

        Args:
            named: these files are followed if they leave the copy.
            checked: see `collect`.
        """
        self._named = named = list(named)
        folders = (path for start in checked for path in (start, list_upwards(start)[0]))
        for path in (*self._watched, *(path for path in folders if os.path.isdir(self._locations.locate(path)))):
            with contextlib.suppress(OSError):
                reset_access_time(folder := self._locations.locate(path), folder.stat())
        for path in named if SYSTEM.can_remove_open_files and not self._source else ():
            if (laid := self._placed.get(path)) and laid.entry.kind is EntryKind.FILE and len(self._held) < 200:
                self._held[path] = open_descriptor(self._locations.locate(path), os.O_RDONLY)
        decoys = [self._locations.locate(path) for path, laid in self._placed.items() if self._is_decoy(path, laid)]
        with self._placeholders.serving() as serve, stopping_readers(decoys) as watch:

            def on_start(stop_run: Callable[[], None]) -> None:
                serve(stop_run)
                watch(stop_run)

            yield on_start

    def inspect(self) -> CopyProgress:
        """Look at the copy while a run works there, without listing a folder. `collect` finds all that this does."""
        has_left = self._parents is not None and not self._has_outside and self._parents.find_use()
        has_missed = bool(self._placeholders.missed or os.listdir(self.private / GUARD_TARGETS) or has_left)
        updated, unchanged = [], set()
        for path, laid in self._placed.copy().items():
            status = status_of(self._locations.locate(path))
            has_missed |= bool(status and stat.S_ISREG(status.st_mode) and status.st_nlink > 1)
            if status and stamp_of(status) == laid.stamp and not self._is_used_decoy(path, laid):
                unchanged.add(path)
            elif laid.entry.kind is EntryKind.OMITTED:
                has_missed |= laid.is_guard or not self._source
            elif status and laid.entry.kind is EntryKind.FILE and status.st_atime_ns > UNREAD_NS:
                updated.append(path)
        for status in filter(None, (status_of(self._locations.locate(path)) for path in self._watched)):
            is_recorded = self.recording.folders if stat.S_ISDIR(status.st_mode) else self.recording.files
            has_missed |= is_recorded and status.st_atime_ns > UNREAD_NS
        return CopyProgress(has_missed, updated, unchanged)

    def receive(self, files: Mapping[bytes, bytes]) -> list[bytes]:
        """Give a run that goes on newer contents for the files that it has not changed, and return their paths.

        The files keep their inodes, since the run may have them open.
        """
        renewed = []
        for path, content in files.items():
            with contextlib.suppress(OSError, ValueError):  # its validation then finds the file outdated
                file, laid = join_inside(self.folder, path), self._placed.get(path)
                status = status_of(file)
                if laid is None:
                    is_renewable = status is None or (stat.S_ISREG(status.st_mode) and not status.st_size)
                else:
                    is_whole = laid.entry.kind is EntryKind.FILE and not laid.entry.is_partial
                    is_renewable = is_whole and status is not None and stamp_of(status) == laid.stamp
                if is_renewable and content and self._received.get(path) != (digest := digest_of(content)):
                    file.write_bytes(content)
                    mode = laid.entry.mode if laid else file.stat().st_mode & 0o777
                    _set_attributes(
                        file, entry := PathEntry(EntryKind.FILE, content, mode, len(content), self._began_ns)
                    )
                    status, ownership = read_status(file), read_ownership(file)
                    self._placed[path] = LaidOut(
                        ABSENT_ENTRY,
                        entry,
                        stamp_of(status),
                        status.st_ino,
                        ownership,
                        False,
                        digest,
                        created_s=read_creation_time(status),
                    )
                    self._received[path] = digest
                    renewed.append(path)
        return renewed

    def collect(
        self,
        packer: ContentPacker,
        append_only: Container[bytes] = (),
        rewritten: Container[bytes] = (),
        *,
        real_root: bytes | None = None,
        checked: Iterable[bytes] = (),
        finds_aliases: bool = False,
    ) -> CopyChanges:
        """Take out what a run changed.

        Args:
            append_only, rewritten: files that are known to have been appended to, or written from their start.
            real_root: replaces the path of `root` in text files.
            checked: the beginnings of paths that the run should have used.
            finds_aliases: report if it may have reached a file that it has replaced by the original's path.

        Raises:
            OSError, ValueError: the changes cannot be returned. The workspace is then unusable.
        """
        finder = ChangeFinder(
            self._locations,
            self.private,
            self._placed,
            self._original,
            self._placeholders,
            self._began_ns,
        )
        if self._is_watching:
            finder.watch(self.recording, self._watched, os.fsencode(self.root), real_root, is_home=bool(self._source))
        else:
            finder.look_for(os.fsencode(self.root), real_root)
        if self._has_outside:
            finder.include_outside(self._linked)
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
            outside = b"" if self._has_outside else self._parents.find_use()
            is_approximate = self._parents.is_approximate
            self._lineage = None if outside else self._lineage
        misspelled = self._find_alias(finder.read, result.changes) if finds_aliases else ""
        self._remove(finder.touched)
        for path in self._placed:
            self._rearm(path)
        findings = msgspec.structs.replace(
            result.findings,
            outside=outside or result.findings.outside,
            is_approximate=is_approximate or self._is_near_length_limit(),
            was_searched=self._was_searched,
            misspelled=misspelled,
            received=self._received,
            unused=next((start for start in checked if not finder.was_used(start)), None),
        )
        self._received = {}
        if self.was_cleaned:
            findings = msgspec.structs.replace(findings, was_cleaned=True, special="met a cleaner of old files")
            self._bait.renew()
        return result._replace(findings=findings)

    def _find_alias(self, read: Sequence[bytes], changes: Entries) -> str:
        """Return how a run has met the absolute path of a changed file, which completes "it ..."; empty if it has not.

        That path lacks the root, so it leads to the earlier version.
        """
        replaced = [path for path in changes if path.startswith(b"/") and self.entry(path).kind is EntryKind.FILE]
        if not replaced:
            return ""
        paths = TypedPaths(map(_parent, replaced), has_drives=bool(self._drive))
        for path in read if self.recording.files else self._named:
            if (entry := self.entry(path)).kind is EntryKind.FILE:
                with contextlib.suppress(OSError), self._original(path, entry) as file:
                    if found := paths.find_in(file):
                        return f"read {display_path(path)}, which also names {display_path(found)}"
        return ""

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
            status = read_status(self._locations.locate(path))
        except OSError:
            parent = _parent(path)
            return placed is not None or (parent not in (b".", *self._list_fixed()) and self._is_changed(parent))
        return placed is None or placed.stamp != stamp_of(status)

    def _is_used_decoy(self, path: bytes, laid: LaidOut) -> bool:
        is_candidate = laid.is_hollow or self._is_decoy(path, laid)
        return is_candidate and was_used(self._locations.locate(path), is_folder=laid.is_hollow)

    def _is_decoy(self, path: bytes, laid: LaidOut) -> bool:
        return laid.entry.is_file and not laid.is_guard and path not in self._placeholders

    def _place_missing(self, wanted: Entries) -> None:
        missing = sorted(wanted.keys() - self._placed.keys())
        unsent = [wanted[path].size for path in missing if wanted[path].is_file]
        is_eager = self._source is not None and self._copied_bytes + sum(unsent) <= EAGER_BYTES and len(unsent) < 200
        self._has_leases = (
            bool(unsent) and self._is_watching and not is_eager and self._placeholders.reserve(len(unsent))
        )
        fixed = {b".", *self._list_fixed()}
        for path in missing:
            has_parent = _parent(path) in fixed or self.entry(_parent(path)).kind is EntryKind.FOLDER
            if wanted[path].kind is not EntryKind.ABSENT and has_parent:
                try:
                    self._place(path, wanted[path])
                except ValueError:  # what is only on the way to an outside path need not be valid here
                    if not (path.startswith(b"/") and wanted[path].kind is EntryKind.OMITTED):
                        raise
                except FileExistsError:  # a command may name a file under another spelling than the folder lists
                    twins = [other for other in self._placed if _fold(other) == _fold(path)]
                    if not twins:
                        raise
                    if not any(wanted.get(other) == wanted[path] for other in twins):
                        names = f"{display_path(twins[0])} and {display_path(path)}"
                        raise FileExistsError(f"the disk of this device takes {names} for one file") from None

    def _place(self, path: bytes, wanted: PathEntry) -> None:
        file, entry, is_guard, digest = self._locations.join(path), wanted, False, b""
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
            except FileNotFoundError, NotADirectoryError:
                if self._source and _is_listed(_locate_original(self._source, path)):
                    raise  # Windows reports it like this if a path is too long
                return
            except PermissionError, IsADirectoryError:
                entry, is_guard = PathEntry(EntryKind.OMITTED), True
        if is_guard:
            self._guards += 1
            if not (
                (self._source or self.recording.links)
                and make_guard(file, self.private / GUARD_TARGETS / str(self._guards))
            ):
                if self._source and path.startswith(b"/"):
                    self._link_original(path, file)
                    return
                if self._source:
                    raise NotPortableError(f"works beside {display_path(path)}, which cannot be copied")
                make_hollow_folder(file)
        elif self._source and entry.kind is not EntryKind.LINK:
            copy_marks(_locate_original(self._source, path), file)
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
            target=str(self._guards) if is_guard else "",
        )
        self._rearm(path)

    def _link_original(self, path: bytes, file: Path) -> None:
        """Without guards, an outside path that is not named leads to its original, as the folder's parents do."""
        assert self._source is not None and self._parents is not None
        original = locate(self._source, path)
        try:
            link_to(original, file, is_folder=os.path.isdir(original))
        except OSError:
            self._parents.is_approximate = True
        self._linked.add(path)

    def _check_length(self, path: bytes, file: Path) -> None:
        """Even where this process can create such a file, many programs would not find it."""
        if (limit := SYSTEM.path_length_max) is None or len(str(file)) <= limit:
            return
        if self._source is None:
            if not _is_in_hidden_folder(path):  # such as a virtual environment, which is never sent
                raise OSError(f"the path of {display_path(path)} would have more than {limit} characters there")
        elif len(str(_locate_original(self._source, path))) <= limit:
            raise NotPortableError(f"works beside {display_path(path)}, whose copy would have too long a path")

    def _is_near_length_limit(self) -> bool:
        """Whether the path of an output may have been too long. Outputs are named, or named after what is there."""
        if (limit := SYSTEM.path_length_max) is None:
            return False
        paths = (path for path in (*self._placed, *self._named) if not _is_in_hidden_folder(path))
        return max(len(str(self._locations.locate(path))) for path in (b".", *paths)) + _ADDED_LENGTH > limit

    def _rearm(self, path: bytes) -> None:
        """Forget our own look at a decoy, which some disks record; see `file_times`."""
        if self._is_used_decoy(path, self._placed[path]):
            reset_access_time(file := self._locations.locate(path), file.lstat())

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
        with (source := _locate_original(self._source, path)).open("rb") as original:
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
            with (
                _locate_original(self._source, path).open("rb") as original,
                open(descriptor, "wb", closefd=False) as copy,
            ):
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
        original = _locate_original(self._source, path).open("rb")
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
            self._has_remains |= not _remove_when_released(self._locations.locate(path))
        fixed = {b".", *self._list_fixed()}
        self._linked = {
            path for path in self._linked if not has_folders or os.path.lexists(self._locations.locate(path))
        }
        for path in sorted(self._placed) if has_folders else ():
            if _parent(path) not in self._placed and _parent(path) not in fixed:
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
    if wanted is None or laid.is_guard or laid.wanted is ABSENT_ENTRY:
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
    return path.rpartition(b"/")[0] or (b"/" if path.startswith(b"/") else b".")


def _is_guard(entry: PathEntry | None) -> bool:
    return entry is not None and entry.kind is EntryKind.OMITTED and not entry.is_file


def _locate_original(source: Path, path: bytes) -> Path:
    return locate(source, path) if path.startswith(b"/") else join_inside(source, path)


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
