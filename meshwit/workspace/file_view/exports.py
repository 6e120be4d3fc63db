"""Answers the queries of a job's views on the owner's other devices, and keeps private files from them.

Such a device may already run any code as the caller. The limits keep secrets out of its cache.
"""

import contextlib
import errno
import itertools
import os
import shlex
import stat
import sys
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system.mounting.device_paths import KERNEL_FOLDERS, SHARED_MEMORY
from meshwit.system.network_mounts import read_current_status
from meshwit.workspace.credentials import PrivatePaths, match_other_store
from meshwit.workspace.file_view.blocks.block_size import BLOCK_BYTES
from meshwit.workspace.file_view.caller_files import CallerFiles, describe_change
from meshwit.workspace.file_view.queries import (
    PRIVATE_LINK,
    ExaminePaths,
    FileBlocks,
    FolderNames,
    ListNames,
    ReadBlocks,
    ViewAnswer,
    ViewFaultError,
    join_path,
)
from meshwit.workspace.folder_listing import Audience, FolderListing
from meshwit.workspace.observations import FileStatus, ViewFaultKind
from meshwit.workspace.paths import display_path, is_within, parents

BLOCKS_MAX: Final = 32
"""One answer holds about this many blocks at most."""
ENTRIES_MAX: Final = 50_000
"""Statuses in one answer, which must stay below the size limit of a message."""
ADDED_ENTRIES_MAX: Final = 10_000
"""Statuses that were not asked for. A single folder may take a tenth of them."""
NAMES_BYTES_MAX: Final = 64 * 10**6
_BELOW_KERNEL: Final = tuple(folder + b"/" for folder in KERNEL_FOLDERS)


class ExportedFiles:
    """Serves the files of one job's caller. The methods are thread-safe, and block.

    Args:
        folder: the job's, whose `.meshwitignore` applies. Raises ValueError or OSError if that is unreadable.
        variables: the caller's, which may move its credentials.
        own: meshwit's folders with keys.
    """

    def __init__(self, folder: bytes, variables: Mapping[str, str], own: Iterable[Path]) -> None:
        self._files, self._inside = CallerFiles(), join_path(folder, b"")
        self._is_ignored = FolderListing(Path(os.fsdecode(folder)), Audience.OWNER).is_ignored
        self._private = PrivatePaths(variables, own)

    def answer(self, query: ExaminePaths | ListNames | ReadBlocks) -> ViewAnswer:
        """Answer a query. Raises ViewFaultError if it needs a private file, or a version that is gone."""
        try:
            if isinstance(query, ExaminePaths):
                return self._examine(query)
            return self._list(query) if isinstance(query, ListNames) else ViewAnswer(data=self._read(query.file))
        except OSError as reason:
            return ViewAnswer(error=reason.errno or errno.EIO)

    def read_runs(self, runs: Iterable[FileBlocks]) -> Iterator[tuple[FileBlocks, bytes]]:
        """Yield those runs that can be read. A task that needs another one asks again, and learns why."""
        room, real = BLOCKS_MAX * BLOCK_BYTES, _RealFolders()
        for run in runs:
            # Reading follows no link at the end of a path, so only its folder needs the check.
            if room <= 0 or not real.holds(run.path) or self.is_private(run.path):
                continue
            with contextlib.suppress(ViewFaultError, OSError):
                if data := self._read_checked(run):
                    room -= len(data)
                    yield run, data

    def add_folders(self, answer: ViewAnswer, folders: Iterable[bytes]) -> ViewAnswer:
        """Add the names and statuses in further folders to an answer, as far as they may be served."""
        statuses, listed = dict[bytes, FileStatus | int | None](), dict[bytes, FolderNames]()
        for folder in folders:
            if len(statuses) > ADDED_ENTRIES_MAX:
                break
            with contextlib.suppress(OSError, ViewFaultError):
                self._check(folder, is_folder=True)
                names = self._files.names(folder)
                if len(names.types) > ADDED_ENTRIES_MAX // 10:
                    continue
                examined = self._examine_entries([join_path(folder, name) for name in names.split()])
                if examined.is_complete:
                    statuses |= examined.statuses
                    listed[folder] = names
        return msgspec.structs.replace(answer, statuses=statuses | answer.statuses, folders=listed)

    def is_private(self, path: bytes, *, is_folder: bool = False) -> bool:
        """Whether the contents of a path stay on this device. That it exists is no secret."""
        if (path + b"/").startswith(_BELOW_KERNEL) or self._private.holds(path):
            return True
        relative = os.fsdecode(path.removeprefix(self._inside))
        return path.startswith(self._inside) and self._is_ignored(f"{relative}/" if is_folder else relative)

    def describe(self, path: bytes) -> FileStatus | None:
        """The status of a regular file that may be served, or else None."""
        status = self._status(path)
        is_file = isinstance(status, FileStatus) and stat.S_ISREG(status.mode)
        return status if isinstance(status, FileStatus) and is_file and not self.is_private(path) else None

    def _examine(self, query: ExaminePaths) -> ViewAnswer:
        real = _RealFolders()
        statuses = {
            path: self._status(path) if path == b"/" or real.holds(path) else None
            for path in sorted(query.paths[:ENTRIES_MAX])  # folders first; see `read_current_status`
        }
        limit = min(query.entries_max, ENTRIES_MAX)
        if not (limit > 0 and _is_real(query.folder)) or self.is_private(query.folder, is_folder=True):
            return ViewAnswer(statuses=statuses)
        try:
            with os.scandir(query.folder) as found:
                entries = [entry.path for entry in itertools.islice(found, limit + 1)]
        except OSError:
            return ViewAnswer(statuses=statuses)
        if len(entries) > limit:
            return ViewAnswer(statuses=statuses)
        examined = self._examine_entries(entries)
        return msgspec.structs.replace(examined, statuses=examined.statuses | statuses)

    def _examine_entries(self, entries: list[bytes]) -> ViewAnswer:
        """Return the statuses of all entries of a folder, and whether any other name there is absent."""
        listed = {path: self._status(path) for path in entries}
        # On a disk that ignores case, a name that is not listed may still exist.
        other = next((name for path in entries if (name := _respell(path)) not in listed), b"")
        return ViewAnswer(statuses=listed, is_complete=not (other and os.path.lexists(other)))

    def _status(self, path: bytes) -> FileStatus | int | None:
        if path.startswith(_BELOW_KERNEL) and os.path.dirname(path) != SHARED_MEMORY:
            return None
        try:
            status = self._files.status(path)
        except OSError as reason:
            return reason.errno or errno.EIO
        is_link = status is not None and stat.S_ISLNK(status.mode)  # its target would be served under its own name
        return PRIVATE_LINK if is_link and self.is_private(path, is_folder=os.path.isdir(path)) else status

    def _list(self, query: ListNames) -> ViewAnswer:
        self._check(query.path, is_folder=True)
        if query.changed_ns and read_current_status(query.path).st_ctime_ns == query.changed_ns:
            return ViewAnswer()
        if len((names := self._files.names(query.path)).names) > NAMES_BYTES_MAX:
            raise ViewFaultError(
                ViewFaultKind.PRIVATE, f"listed {display_path(query.path)}, which is too large to send"
            )
        return ViewAnswer(names=names)

    def _read(self, file: FileBlocks) -> bytes:
        self._check(file.path, is_folder=False)
        return self._read_checked(file)

    def _read_checked(self, file: FileBlocks) -> bytes:
        size = min(len(file.blocks), BLOCKS_MAX) * BLOCK_BYTES
        return self._files.read(file.path, file.status, file.blocks[0] * BLOCK_BYTES, size)

    def _check(self, path: bytes, *, is_folder: bool) -> None:
        if not _is_real(path):  # a view follows links itself, so this one is new, or meant to get around the check
            raise describe_change(path)
        if self.is_private(path, is_folder=is_folder):
            detail = f"needed {display_path(path)}, which is private"
            stores = (store for root, store in self._private.stores.items() if is_within(path, root))
            if store := next(stores, match_other_store(path)):
                detail += f" (with --local {shlex.quote(display_path(store))}, each device uses its own, or none)"
            raise ViewFaultError(ViewFaultKind.PRIVATE, detail, path)


class _RealFolders:
    """Privacy is decided by path, so no path may lead through a link. Most paths of a query share a few folders."""

    def __init__(self) -> None:
        self._known = {b"": True}

    def holds(self, path: bytes) -> bool:
        """Whether a path is absolute, and names an entry of a folder without a detour."""
        folder, slash, name = path.rpartition(b"/")
        if not slash or name in (b"", b".", b".."):
            return False
        if folder not in self._known:
            for above in parents(path):  # outermost first, so that this never goes deeper than one level
                if above not in self._known:
                    self._known[above] = self.holds(above) and not os.path.islink(above)
        return self._known.get(folder, False)


def _is_real(path: bytes) -> bool:
    return path.startswith(b"/") and os.path.realpath(path) == path


def _respell(path: bytes) -> bytes:
    folder, name = os.path.split(path)
    return join_path(folder, name.swapcase())
