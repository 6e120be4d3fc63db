"""Compares a copy with its state before a run, and describes what the run read, missed and changed."""

import bisect
import codecs
import contextlib
import hashlib
import mmap
import os
import shutil
import stat
import time
from collections import ChainMap, Counter
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

import msgspec

from meshwit.files.copy_paths import find_copy_paths
from meshwit.files.python_sources import BYTECODE_FOLDER
from meshwit.system import SYSTEM
from meshwit.system.disks.file_attributes import read_creation_time, read_flags
from meshwit.system.disks.file_times import read_status
from meshwit.system.file_copies import read_ownership
from meshwit.system.file_replacement import await_release
from meshwit.workspace.copies.cleaner_traces import select_swept
from meshwit.workspace.copies.copy_locations import CopyLocations
from meshwit.workspace.copies.placeholders import (
    CLOCK_TICK_NS,
    UNREAD_NS,
    AccessRecording,
    Placeholders,
    reset_access_time,
)
from meshwit.workspace.entries import ABSENT_ENTRY, ContentPacker, CopyFindings, Entries, EntryKind, PathEntry
from meshwit.workspace.paths import (
    display_path,
    have_same_start,
    is_bytecode,
    list_upwards,
    parents,
    remove_tree,
)

CHANGES_MAX: Final = 200_000
TEXT_BYTES_MAX: Final = 256_000_000
"""The path of the copy is replaced in outputs up to this size."""
GUARD_TARGETS: Final = "omitted"
"""The folder beside a copy into which its guards point. It is empty unless a run has written through one."""
_CLOCK_SLACK_NS: Final = 2 * 10**9


class LaidOut(NamedTuple):
    """One path of a copy: what was `wanted`, and the `entry` that it really has.

    `digest` identifies the content of a file whose original may change meanwhile, and `folder_ns` is a folder's time.
    `target` is the name to which a guard leads. Reading that from the link would count as a use.
    """

    wanted: PathEntry
    entry: PathEntry
    stamp: tuple[int, ...]
    inode: int
    ownership: tuple[object, ...]
    is_guard: bool
    digest: bytes = b""
    folder_ns: int = 0
    created_s: float = 0
    target: str = ""

    @property
    def is_hollow(self) -> bool:
        """Whether a hollow folder takes the place of a guard."""
        return self.is_guard and stat.S_ISDIR(self.stamp[0])


class CopyChanges(NamedTuple):
    """What a run did. `missed` is as in `Attempt`."""

    changes: Entries
    missed: list[bytes]
    findings: CopyFindings


def digest_of(data: bytes) -> bytes:
    """See `LaidOut`."""
    return hashlib.sha1(data, usedforsecurity=False).digest()


def stamp_of(status: os.stat_result) -> tuple[int, ...]:
    """Equal if a path has not been changed, or followed in the case of a guard."""
    if stat.S_ISDIR(status.st_mode):
        return status.st_mode, status.st_uid, status.st_gid, read_flags(status)
    is_guard = stat.S_ISLNK(status.st_mode) and status.st_mtime_ns < UNREAD_NS
    times = status.st_mtime_ns, status.st_ctime_ns, is_guard and status.st_atime_ns
    return status.st_mode, status.st_size, *times, read_flags(status)  # Windows reports no time for a change of flags


def replace_root(file: Path, root: bytes, real_root: bytes | None, *further_drives: bytes) -> bool:
    """Replace the path of the copy in a text file. Returns False if it remains. Raises OSError.

    Every spelling of the path has the random name of the folder above `root`, so none goes unnoticed.
    """
    status, name = file.stat(), root.replace(b"\\", b"/").split(b"/")[-2]
    if status.st_size < len(name):
        return True
    with file.open("rb") as opened, mmap.mmap(opened.fileno(), 0, access=mmap.ACCESS_READ) as data:
        if data.find(name) < 0:  # PowerShell and other programs of Windows write UTF-16
            return not (b"\\" in root or data[:2] == codecs.BOM_UTF16_LE) or data.find(_as_utf_16(name)) < 0
        if real_root is None or status.st_size > TEXT_BYTES_MAX or data.find(b"\0") >= 0 or data[:4] == b"%PDF":
            return False
        text = find_copy_paths(root, real_root, *further_drives).replace(data[:])
    file.chmod(0o600)
    with await_release(lambda: file.open("r+b"), file) as target:  # Windows refuses to create a hidden file again
        target.write(text)
        target.truncate()
    return name not in text


def _as_utf_16(name: bytes) -> bytes:
    return os.fsdecode(name).encode("utf-16-le")


class ChangeFinder:
    """Examines a copy once.

    Attributes:
        touched: the paths that must be laid out again.
        read: the files that the run has read, or may have, if the disk records that.
    """

    def __init__(
        self,
        locations: CopyLocations,
        private: Path,
        placed: dict[bytes, LaidOut],
        open_original: Callable[[bytes, PathEntry], BinaryIO],
        placeholders: Placeholders,
        began_ns: int,
    ) -> None:
        self.touched: list[bytes] = []
        self._locations, self._private, self._placed = locations, private, placed
        self._tops: Sequence[bytes] = ()
        self._skipped: Container[bytes] = ()
        self._fixed: dict[bytes, os.stat_result] = {}
        self._open_original, self._placeholders = open_original, placeholders
        self._recording: AccessRecording | None = None
        self._watched: Container[bytes] = ()
        self._root, self._is_home = b"", False
        self._real_root: bytes | None = None
        self._found: dict[bytes, os.stat_result] = {}
        self._missed, self._special, self._outside = list(placeholders.missed), "", b""
        self.read: list[bytes] = []
        self._read_back: list[bytes] = []
        self._with_root: list[bytes] = []
        self._began_ns, self._now_ns = began_ns, time.time_ns()

    def watch(
        self,
        recording: AccessRecording,
        watched: Container[bytes],
        root: bytes,
        real_root: bytes | None,
        *,
        is_home: bool,
    ) -> None:
        """Also find reads, listings of the `watched` folders, moves, and the path of the copy in outputs."""
        self._recording, self._watched = recording, watched
        self._root, self._real_root, self._is_home = root, real_root, is_home

    def include_outside(self, linked: Container[bytes]) -> None:
        """Also examine the paths outside the folder, except those that are links to the caller's own."""
        self._tops, self._skipped = self._locations.list_tops(), linked

    def look_for(self, root: bytes, real_root: bytes | None) -> None:
        """Without `watch`: only replace this path in outputs, or report those that contain it."""
        self._root, self._real_root = root, real_root

    def find(
        self,
        packer: ContentPacker,
        append_only: Container[bytes],
        rewritten: Container[bytes],
        held: Mapping[bytes, int],
        used: Container[bytes],
    ) -> CopyChanges:
        """Raises OSError and ValueError.

        Args:
            held: descriptors of files that the run may have moved out.
            used: the decoys and hollow folders that it has used.
        """
        self._scan(used)
        self._check_stand_ins()
        if len(self.touched) > CHANGES_MAX:
            self._special = f"changed more than {CHANGES_MAX:,} files"
        sources = self._match_inodes(held)
        changes: Entries = {}
        for path in () if self._missed or self._special or self._outside else self.touched:
            change = self._describe(path, sources.get(path), packer, path in append_only, path in rewritten)
            if change is not None:
                changes[path] = change
        return CopyChanges(changes, self._widen(self._missed), self._summarize(changes))

    def was_used(self, start: bytes) -> bool:
        """After `find`: whether the run has read, listed or changed a path that begins like this, or may have."""
        statuses, following = ChainMap(self._fixed, self._found), bisect.bisect_left(self._used, start)
        if start not in self._fixed and any(path.startswith(start) for path in self._used[following : following + 1]):
            return True
        if (status := statuses.get(start)) and not stat.S_ISDIR(status.st_mode):
            return not (self._recording and self._recording.files)
        folder = start if status else next(filter(statuses.__contains__, list_upwards(start)), b".")
        is_listed = bool(status) or start.endswith(b"/") or not start
        if is_listed and (
            statuses[folder].st_atime_ns > UNREAD_NS or not (self._recording and self._recording.folders)
        ):
            return True
        # It may have made a temporary file there, unless another of its changes explains the folder's time.
        is_explained = any(list_upwards(path)[0] == folder for path in self.touched)
        return (
            not is_explained
            and folder not in self._fixed
            and statuses[folder].st_mtime_ns >= self._began_ns - CLOCK_TICK_NS
        )

    @cached_property
    def _used(self) -> list[bytes]:
        return sorted((*self.touched, *self.read))

    def _widen(self, missed: list[bytes]) -> list[bytes]:
        """A tool that keeps its state in a hidden folder needs all of it, and on the caller's device it can have it."""
        if not self._is_home:
            return missed
        return list(dict.fromkeys(path.partition(b"/")[0] if path.startswith(b".") else path for path in missed))

    def _scan(self, used: Container[bytes]) -> None:
        fixed = (b".", *self._tops, *(self._locations.above if self._tops else ()))
        self._fixed = {path: self._file(path).stat() for path in fixed}
        self._found = dict(self._walk())
        for path, status in (*self._fixed.items(), *self._found.items()):
            if path in self._watched and status.st_atime_ns > UNREAD_NS and self._recording:
                is_recorded = self._recording.folders if stat.S_ISDIR(status.st_mode) else self._recording.files
                self._missed += [path] if is_recorded and not self._is_replaced(path, status) else []
            if path in self._fixed:
                continue
            laid = self._placed.get(path)
            if (
                laid is None
                or laid.stamp != stamp_of(status)
                or path in used
                or (laid.entry.kind is EntryKind.FOLDER and self._has_changed_folder(path, laid, status))
            ):
                self.touched.append(path)
            elif self._recording and status.st_atime_ns > UNREAD_NS and laid.entry.kind is EntryKind.FILE:
                self.read.append(path)
                reset_access_time(file := self._file(path), status)
                self._placed[path] = laid._replace(stamp=stamp_of(read_status(file)))
        self.touched += self._placed.keys() - self._found.keys()

    def _is_replaced(self, path: bytes, status: os.stat_result) -> bool:
        return path not in self._fixed and (path not in self._placed or self._placed[path].inode != status.st_ino)

    def _has_changed_folder(self, path: bytes, laid: LaidOut, status: os.stat_result) -> bool:
        may_differ = self._recording and status.st_ctime_ns >= self._began_ns - _CLOCK_SLACK_NS
        return self._has_set_time(laid, status) or bool(
            may_differ and read_ownership(self._file(path)) != laid.ownership
        )

    def _has_set_time(self, laid: LaidOut, status: os.stat_result) -> bool:
        """Whether the run has dated a folder, rather than only changed its contents."""
        return laid.folder_ns not in (0, status.st_mtime_ns) and not self._is_recent(status)

    def _is_recent(self, status: os.stat_result) -> bool:
        return self._began_ns - _CLOCK_SLACK_NS <= status.st_mtime_ns <= self._now_ns + _CLOCK_SLACK_NS

    def _walk(self) -> Iterator[tuple[bytes, os.stat_result]]:
        waiting, cache = (
            [b"" if path == b"." else path.rstrip(b"/") + b"/" for path in self._fixed],
            os.fsencode(BYTECODE_FOLDER),
        )
        for prefix in waiting:
            folder = os.fsencode(self._file(prefix))
            for name in os.listdir(folder):
                path = prefix + name
                if self._tops and (path in self._fixed or path in self._skipped or path == self._locations.folder_path):
                    continue
                if name == cache and not self._is_home:
                    remove_tree(self._file(path))
                    continue
                status = read_status(folder + b"/" + name)
                yield path, status
                if stat.S_ISDIR(status.st_mode) and not ((laid := self._placed.get(path)) and laid.is_hollow):
                    if status.st_mode & 0o500 != 0o500:
                        self._file(path).chmod(status.st_mode | 0o700)
                    waiting.append(path + b"/")

    def _check_stand_ins(self) -> None:
        """A run may move or delete a placeholder on the caller's device. Any other use of a stand-in is a miss."""
        written = set(os.listdir(self._private / GUARD_TARGETS))
        for name in written:
            remove_tree(self._private / GUARD_TARGETS / name)
        if written:  # access times are optional
            guards = (path for path, laid in self._placed.items() if laid.target in written)
            self.touched += [path for path in guards if path not in self.touched]
        for path in self.touched:
            laid = self._placed.get(path)
            if laid and laid.entry.kind is EntryKind.OMITTED and (laid.is_guard or not self._is_home):
                self._missed.append(path)
        self.touched += [path for path in self._placeholders.missed if path not in self.touched]
        self._missed = list(dict.fromkeys(self._missed))

    def _match_inodes(self, held: Mapping[bytes, int]) -> dict[bytes, bytes]:
        """The earlier path of each touched file that may be one of the files that were laid out."""
        files = {path: laid for path in self.touched if (laid := self._placed.get(path)) and _is_file(laid)}
        by_inode = {laid.inode: path for path, laid in files.items() if laid.inode}
        regular = {
            path: status for path in self.touched if (status := self._found.get(path)) and stat.S_ISREG(status.st_mode)
        }
        for path, status in regular.items():
            if status.st_nlink > 1 and self._recording:
                self._special = f"made a hard link to {display_path(path)}"
                if (source := by_inode.get(status.st_ino, b"")) in self._placeholders:  # the link may be outside
                    self._placeholders.complete(source)
        present = Counter(status.st_ino for status in regular.values())
        for path, laid in files.items():
            if present[laid.inode]:
                continue
            if path in self._placeholders and self._placeholders.has_other_name(path):
                self._missed += [] if self._placeholders.complete(path) else [path]
            elif path in held and os.fstat(held[path]).st_nlink:
                self._outside = path
        return {path: by_inode[status.st_ino] for path, status in regular.items() if status.st_ino in by_inode}

    def _describe(
        self, path: bytes, source: bytes | None, packer: ContentPacker, appends: bool, rewrites: bool
    ) -> PathEntry | None:
        file, status, laid = self._file(path), self._found.get(path), self._placed.get(path)
        before = laid if laid and _is_file(laid) else None
        if before and self._recording:
            self._note_reads(path, status if source == path else None)
        if status is None:
            return ABSENT_ENTRY
        mode = status.st_mode & SYSTEM.permission_mask
        if stat.S_ISLNK(status.st_mode):
            target = os.fsencode(os.readlink(file))
            if self._root and self._real_root is not None and target.startswith(self._root + b"/"):
                target = self._real_root + target.removeprefix(self._root)
            return PathEntry(EntryKind.LINK, target)
        earlier = self._placed[source] if source else laid if stat.S_ISDIR(status.st_mode) else None
        if not (stat.S_ISDIR(status.st_mode) or stat.S_ISREG(status.st_mode)):
            self._special = f"made {display_path(path)}, which is not a regular file" if self._recording else ""
            return None
        if self._recording:
            self._check_ownership(path, status, earlier)
        if stat.S_ISDIR(status.st_mode):
            return self._add_time(PathEntry(EntryKind.FOLDER, mode=mode), status)
        known = earlier or before
        if known and known.stamp[0] == status.st_mode:
            mode = known.entry.mode  # this system may have fewer permissions than the caller's
        if known and self._has_same_content(path, source or path):
            is_same_time = status.st_mtime_ns == known.stamp[2]
            if source in (None, path) and is_same_time and mode == known.entry.mode:
                return None
            if source:
                content = None if self._recording else packer.file(file, status.st_size)  # if moves are not understood
                entry = PathEntry(EntryKind.FILE, content, mode, modified_ns=known.entry.modified_ns, source=source)
                return entry if is_same_time else self._add_time(entry, status)
        may_be_extended = before and before.stamp[0] == status.st_mode and (source == path or not self._recording)
        if (
            before
            and may_be_extended
            and (addition := self._describe_addition(path, before, packer, appends, rewrites))
        ):
            return msgspec.structs.replace(addition, mode=mode)
        self._replace_root(path, file)
        kind = EntryKind.APPENDED if appends and before is None else EntryKind.FILE
        content = packer.file(file, file.stat().st_size)
        is_in_place = source == path and kind is EntryKind.FILE
        return self._add_time(PathEntry(kind, content, mode, source=path if is_in_place else b""), status)

    def _note_reads(self, path: bytes, status: os.stat_result | None) -> None:
        """`status` is None if the file is gone, which hides whether it was read."""
        if status is None or status.st_atime_ns > UNREAD_NS:
            self.read.append(path)
        if status is None or status.st_atime_ns >= status.st_mtime_ns:
            self._read_back.append(path)

    def _check_ownership(self, path: bytes, status: os.stat_result, earlier: LaidOut | None) -> None:
        has_special_bits = stat.S_ISREG(status.st_mode) and status.st_mode & 0o7000
        if earlier and stat.S_IFMT(earlier.stamp[0]) == stat.S_IFMT(status.st_mode):
            # Setting the modification time can move the creation date too.
            has_same_time = stat.S_ISREG(status.st_mode) and status.st_mtime_ns == earlier.stamp[2]
            is_redated = has_same_time and read_creation_time(status) != earlier.created_s
            differs = is_redated or read_ownership(self._file(path)) != earlier.ownership
        else:  # programs hide a name that begins with a dot only to imitate other systems
            differs = bool(read_flags(status)) and not path.rpartition(b"/")[2].startswith(b".")
        if has_special_bits or differs:
            self._special = f"changed the owner, group or attributes of {display_path(path)}"

    def _has_same_content(self, path: bytes, source: bytes) -> bool:
        status, earlier = self._found[path], self._placed[source]
        if status.st_size != earlier.stamp[1]:
            return False
        if earlier.entry.kind is EntryKind.OMITTED:  # its lease was never broken, and keeps its inode from being reused
            return status.st_ino == earlier.inode
        return self._starts_with_original(path, source)

    def _starts_with_original(self, path: bytes, source: bytes) -> bool:
        laid = self._placed[source]
        with contextlib.suppress(FileNotFoundError, PermissionError), self._file(path).open("rb") as new:
            if laid.digest:
                return digest_of(new.read(laid.stamp[1])) == laid.digest
            with self._open_original(source, laid.entry) as old:
                return have_same_start(new, old, laid.stamp[1])
        return False

    def _describe_addition(
        self, path: bytes, before: LaidOut, packer: ContentPacker, appends: bool, rewrites: bool
    ) -> PathEntry | None:
        size = before.stamp[1]
        if self._found[path].st_size <= size or (rewrites and not appends) or not (size or appends):
            return None
        if not self._starts_with_original(path, path):
            return None
        with self._file(path).open("rb") as new:
            new.seek(max(0, size - 1))
            if new.read(min(1, size)) == b"\n" or appends or self._recording:
                with (rest := self._private / "appended").open("wb") as copy:
                    shutil.copyfileobj(new, copy)
                self._replace_root(path, rest)
                return PathEntry(EntryKind.APPENDED, packer.file(rest, rest.stat().st_size))
        return None

    def _replace_root(self, path: bytes, file: Path) -> None:
        if not self._found[path].st_mode & 0o400:
            file.chmod(0o600)
        if (
            self._root
            and not is_bytecode(path)
            and not replace_root(file, self._root, self._real_root, *self._locations.further_drives)
        ):
            self._with_root.append(path)

    def _add_time(self, entry: PathEntry, status: os.stat_result) -> PathEntry:
        """A time that the run has set stays. Others are relative, since the clocks of devices differ."""
        if not self._is_recent(status) or status.st_mtime_ns in self._original_times:
            return msgspec.structs.replace(entry, modified_ns=status.st_mtime_ns or 1)
        return msgspec.structs.replace(entry, modified_ns=0, age_ns=max(0, self._now_ns - status.st_mtime_ns))

    @cached_property
    def _original_times(self) -> set[int]:
        return {laid.entry.modified_ns for laid in self._placed.values()}

    def _summarize(self, changes: Entries) -> CopyFindings:
        has_reads = bool(self._recording and self._recording.files and changes)
        concerned = {part for path in changes for part in (*parents(path), path)}.union(self.read if changes else ())
        seen = {path: laid.entry for path in concerned if (laid := self._placed.get(path))} if self._is_home else {}
        return CopyFindings(
            outside=self._outside,
            special=self._special,
            read=self.read if has_reads else None,
            read_back=self._read_back,
            seen=seen,
            with_copy_path=self._with_root,
            swept=self._find_swept(changes),
        )

    def _find_swept(self, changes: Entries) -> list[bytes]:
        moved = {change.source for change in changes.values()}
        deleted = {
            path: self._placed[path].entry.modified_ns
            for path, change in changes.items()
            if change.kind is EntryKind.ABSENT and path not in moved and _is_file(self._placed[path])
        }
        unread = (
            status.st_mtime_ns
            for status in self._found.values()
            if stat.S_ISREG(status.st_mode) and status.st_atime_ns < UNREAD_NS
        )
        return select_swept(deleted, unread, self._now_ns)

    def _file(self, path: bytes) -> Path:
        return self._locations.locate(path)


def _is_file(laid: LaidOut) -> bool:
    return not laid.is_guard and (laid.entry.kind is EntryKind.FILE or laid.entry.is_file)
