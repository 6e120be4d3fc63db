"""The change sets that one device has made or applied, in a file that is extended together with the folder.

So whoever is killed, the log says exactly which runs the folder has, and none is applied twice.
"""

import contextlib
import os
import shutil
import stat
import struct
import time
import zlib
from collections.abc import Callable, Container, Iterable, Iterator, Set
from pathlib import Path
from typing import Final

import msgspec

from meshwit.blob import BlobSource
from meshwit.workspace.ahead.change_sets import ChangeSet, RecordedRun
from meshwit.workspace.ahead.manifest import describe_omitted, read_entry
from meshwit.workspace.commits.journal import recover
from meshwit.workspace.commits.journal_folders import hold_lock, lock_path
from meshwit.workspace.entries import (
    ABSENT_ENTRY,
    Content,
    ContentPacker,
    Entries,
    EntryKind,
    PathEntry,
    content_size,
    stored_content,
)
from meshwit.workspace.folder_listing import Audience, FolderListing
from meshwit.workspace.paths import parents, status_of

FILE: Final = "changes"
INLINE_BYTES_MAX: Final = 4096
"""Larger contents are blobs, since a new leader has all sets in memory."""
FREE_BYTES_MIN: Final = 500 * 10**6
STOPPING_NS: Final = 3 * 10**9
"""Processes may write for this long after their last sign of life."""
_BUSY: Final = "busy-since-"
_HEAD: Final = struct.Struct("<II")


class LoggedSet(msgspec.Struct, frozen=True, omit_defaults=True):
    """A set in the log.

    Attributes:
        versions: the size and time of its files on this disk afterwards.
        is_foreign: another leader made it.
        is_rejected: it did not fit the folder, so its run must be repeated.
        notes: how it was applied differently, for the user.
        diverted: the other names that the job's versions of these paths have from now on.
    """

    change_set: ChangeSet
    versions: dict[bytes, tuple[int, int]] = {}
    is_foreign: bool = False
    is_rejected: bool = False
    notes: list[str] = []
    diverted: dict[bytes, bytes] = {}


def begin_busy_period(place: Path) -> Path:
    """Act as `ChangeLog.begin_busy_period` for the log in this folder. Raises OSError."""
    (alive := place / f"{_BUSY}{time.time_ns()}").touch()
    return alive


def drop_tool_state(changes: Entries, tool_state: Set[bytes]) -> Entries:
    """Return the changes to log. Other leaders can do without tool state, and a delivery must not conflict on it."""
    above_data = {parent for path in changes.keys() - tool_state for parent in parents(path)}
    return {path: change for path, change in changes.items() if path not in tool_state or path in above_data}


class LogReader:
    """Reads what has been added to a log."""

    def __init__(self, file: Path) -> None:
        self.file, self.offset = file, 0

    def read(self) -> Iterator[LoggedSet]:
        """The complete entries since the last call. Raises OSError."""
        with contextlib.suppress(FileNotFoundError), self.file.open("rb") as file:
            file.seek(self.offset)
            while len(head := file.read(_HEAD.size)) == _HEAD.size:
                length, checksum = _HEAD.unpack(head)
                if not length or len(body := file.read(length)) < length or zlib.crc32(body) != checksum:
                    return
                self.offset += _HEAD.size + length
                yield msgspec.msgpack.decode(body, type=LoggedSet)


class ChangeLog:
    """The log of one job and folder, which several processes may share. Methods raise OSError.

    Args:
        may_omit: the folder is the destination, so contents are left out if space is short.

    Attributes:
        runs: the latest try of each run, by its key.
        rejected: the runs that must be repeated, by their keys.
        rejected_sets: the stamps of all sets that were rejected.
        versions, diverted: of all entries.
    """

    def __init__(self, file: Path, folder: Path, store: BlobSource, *, may_omit: bool = False) -> None:
        self.file, self.folder = file, folder
        self.runs: dict[bytes, RecordedRun] = {}
        self.rejected: dict[bytes, RecordedRun] = {}
        self.versions: dict[bytes, tuple[int, int]] = {}
        self.diverted: dict[bytes, bytes] = {}
        self.rejected_sets: set[bytes] = set()
        self._store, self._may_omit, self._reader = store, may_omit, LogReader(file)
        self._seen: set[object] = set()
        self._stored_bytes = 0
        self._folder_lock = lock_path(folder)

    @contextlib.contextmanager
    def locked(self) -> Iterator[None]:
        """Keep other processes from adding sets, and learn of those that they have added."""
        with hold_lock(self.file.with_suffix(".lock")):
            # Recovery removes the entry of a transaction that it reverses, so it must precede the reading.
            recover([self._folder_lock])
            self._catch_up()
            # A half-written entry would hide all that are appended after it.
            if (status := status_of(self.file)) and status.st_size > self._reader.offset:
                os.truncate(self.file, self._reader.offset)
            yield
            self._catch_up()

    def _catch_up(self) -> None:
        for logged in self._reader.read():
            self._seen.add(logged.change_set.stamp)
            self.versions |= logged.versions
            self.diverted |= logged.diverted
            if (run := logged.change_set.run) is None:
                continue
            if logged.is_rejected:
                self.rejected[run.key] = run
                self.rejected_sets.add(logged.change_set.stamp)
            else:
                self._seen.add(run.identity)
                self.runs[run.key] = run
                self.rejected.pop(run.key, None)

    def has(self, change_set: ChangeSet) -> bool:
        """Whether a set has been handled, or its run has ended here."""
        if change_set.stamp in self._seen or (run := change_set.run) is None:
            return change_set.stamp in self._seen
        return run.identity in self._seen or self.find_ended(run.key, run.generation) is not None

    def has_written(self, path: bytes) -> bool:
        """Whether a file is as the job has left it."""
        status = status_of(self.folder / os.fsdecode(path))
        return status is not None and self.versions.get(path) == (status.st_size, status.st_mtime_ns)

    def find_ended(self, key: bytes, generation: int) -> RecordedRun | None:
        """The last try of a run, if the folder has it."""
        run = self.runs.get(key)
        return run if run and not run.is_retried and run.generation >= generation else None

    def append(self, logged: LoggedSet, written: Iterable[bytes] = ()) -> None:
        """Within `locked`: add an entry, with the present versions of the `written` paths."""
        found = ((path, status_of(self.folder / os.fsdecode(path))) for path in written)
        versions = {path: (status.st_size, status.st_mtime_ns) for path, status in found if status}
        body = msgspec.msgpack.encode(msgspec.structs.replace(logged, versions=versions))
        with self.file.open("ab") as file:
            file.write(_HEAD.pack(len(body), zlib.crc32(body)) + body)

    def begin_busy_period(self) -> Path:
        """Note that processes now write in the folder faster than the log follows. Touch the file while they do."""
        return begin_busy_period(self.file.parent)

    def list_busy_periods(self) -> list[range]:
        """The times in which a file that has changed counts as the job's, even if no set says so."""
        found = ((int(file.name.removeprefix(_BUSY)), status_of(file)) for file in self.file.parent.glob(f"{_BUSY}*"))
        return [range(start, status.st_mtime_ns + STOPPING_NS) for start, status in found if status]

    def has_room(self, size: int = 0) -> bool:
        """Whether the contents of the log stay below the free space, with this many further bytes."""
        return shutil.disk_usage(self.file.parent).free > FREE_BYTES_MIN + self._stored_bytes + 2 * size

    def keep_content(self, content: Content) -> Content:
        """The form in which a set holds content."""
        self._stored_bytes += content_size(content)
        is_large = isinstance(content, bytes) and len(content) > INLINE_BYTES_MAX
        return stored_content(self._store.put(content)) if isinstance(content, bytes) and is_large else content

    def keep_change(self, change: PathEntry) -> PathEntry:
        """The form in which a set holds a change."""
        if change.content is None or content_size(change.content) <= INLINE_BYTES_MAX:
            return change
        if self._may_omit and not self.has_room():
            return PathEntry(EntryKind.OMITTED, is_file=True)
        return msgspec.structs.replace(change, content=self.keep_content(change.content))

    def keep_changes(self, changes: Entries) -> Entries:
        """Return the form in which a set holds these changes."""
        return {path: self.keep_change(change) for path, change in changes.items()}

    def list_foreign_appends(self, changes: Entries) -> list[bytes]:
        """Before changes are applied: return the files that they extend, and that are not as the job has left them."""
        extended = (path for path, change in changes.items() if change.kind is EntryKind.APPENDED)
        return [path for path in extended if (self.folder / os.fsdecode(path)).exists() and not self.has_written(path)]

    def capture(
        self,
        paths: Iterable[bytes],
        *,
        is_incomplete: bool = False,
        is_carried: bool = False,
        withheld: Container[bytes] = (),
        is_ignored: Callable[[str], bool] = lambda _: False,
    ) -> ChangeSet:
        """Add a set with the present state of paths that were changed in the folder itself, and return it.

        Args:
            withheld: files whose content must not leave the destination.
            is_ignored: selects further paths to omit, as in `FolderListing`.
        """
        changes: Entries = {}
        waiting = list(dict.fromkeys(paths))
        for path in waiting:
            is_withheld = self._may_omit and path in withheld
            changes[path] = PathEntry(EntryKind.OMITTED, is_file=True) if is_withheld else self._read(path, is_ignored)
            if changes[path].kind is EntryKind.FOLDER:
                waiting += [path + b"/" + os.fsencode(name) for name in os.listdir(self.folder / os.fsdecode(path))]
            elif changes[path].kind is EntryKind.ABSENT:
                gone = (parent for parent in parents(path) if not os.path.lexists(self.folder / os.fsdecode(parent)))
                changes |= dict.fromkeys(gone, ABSENT_ENTRY)
        change_set = ChangeSet(changes=changes, is_incomplete=is_incomplete, is_carried=is_carried)
        if changes or is_incomplete:
            with self.locked():
                self.append(LoggedSet(change_set), changes)
        return change_set

    def capture_late(self, paths: Iterable[bytes]) -> ChangeSet:
        """Act as `capture`, but obey the ignore file, since these paths may also hold what the job has not written."""
        return self.capture(paths, is_ignored=FolderListing(self.folder, Audience.OWNER).is_ignored)

    def recapture(self, skipped: bytes) -> list[bytes]:
        """Capture again what the sets so far have changed in the folder, except the set with this stamp.

        A manifest that was taken meanwhile may or may not include their effects, so an append could count twice.

        Returns:
            The paths whose state the log now holds, so that the manifest need not.
        """
        sets = (logged.change_set for logged in LogReader(self.file).read() if logged.change_set.stamp != skipped)
        captured = self.capture_late(path for each in sets for path in each.changes if not path.startswith(b"/"))
        unknown = EntryKind.OMITTED, EntryKind.FOLDER  # a folder that the manifest omits stays so
        return [path for path, change in captured.changes.items() if change.kind not in unknown]

    def _read(self, path: bytes, is_ignored: Callable[[str], bool]) -> PathEntry:
        file = self.folder / os.fsdecode(path)
        for _ in range(3):  # another task may be replacing it
            if (status := status_of(file)) is None:
                return ABSENT_ENTRY
            if is_ignored(os.fsdecode(path) + "/" * stat.S_ISDIR(status.st_mode)):
                return describe_omitted(status)
            if self._may_omit and status.st_size > INLINE_BYTES_MAX and not self.has_room(status.st_size):
                return describe_omitted(status)
            entry = read_entry(file, status, ContentPacker(self._store, INLINE_BYTES_MAX))
            if entry.kind is not EntryKind.OMITTED or self._may_omit:
                self._stored_bytes += entry.size
                return entry
        raise OSError(f"{os.fsdecode(path)} cannot be stored for delivery")
