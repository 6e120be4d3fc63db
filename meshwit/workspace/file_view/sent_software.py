"""The caller's software while the caller is away: collects its files, and serves it from a stand-in."""

import contextlib
import os
import stat
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.blob import BlobSource
from meshwit.system.mounting.device_paths import KERNEL_FOLDERS
from meshwit.workspace.ahead.manifest import FolderManifest, describe_omitted, make_packer, read_entry
from meshwit.workspace.ahead.outside_inputs import find_outside_inputs
from meshwit.workspace.ahead.program_files import follow_paths, list_program_files
from meshwit.workspace.ahead.run_traces import READ, RUN_ENDED
from meshwit.workspace.ahead.stand_in import StandIn
from meshwit.workspace.entries import ContentPacker, Entries, EntryKind
from meshwit.workspace.file_view.exports import ENTRIES_MAX, ExportedFiles
from meshwit.workspace.file_view.queries import PRIVATE_LINK, ExaminePaths, ListNames, ReadBlocks, ViewAnswer, join_path
from meshwit.workspace.folder_listing import is_internal_name
from meshwit.workspace.observations import IS_OWN, MAY_WRITE, FileStatus
from meshwit.workspace.paths import display_path, is_bytecode, parents

UNREAD_BYTES_MAX: Final = 4 * 10**6
"""A larger file is sent only if it was read, and not merely looked up."""
_READ_BY_MOST: Final = tuple(b"/etc/" + name for name in b"group localtime nsswitch.conf os-release passwd".split())
"""These may be links, whose targets are not among the files of `/etc`."""
_ABOVE_MOUNTS: Final = (b"/run", b"/tmp")
"""A worker may mount the sockets of its drivers in these folders."""


class SoftwarePath(NamedTuple):
    """A real path that a job has read or may read, or that it has only looked up."""

    path: bytes
    is_read: bool = True


class SoftwareSurvey:
    """Reads the files of one job that its manifest lacks, each only once. Its methods block, and raise OSError.

    Args:
        exported: knows what is private.

    Attributes:
        room: the bytes that may still be stored.
        unsent: says which named or used file did not fit; empty while all do.
    """

    def __init__(self, manifest: FolderManifest, exported: ExportedFiles, store: BlobSource, room: int) -> None:
        self._manifest, self._exported, self._store = manifest, exported, store
        self.room = room
        self.unsent = ""
        self._handled: set[bytes] = set()
        self._offset = 0

    def list_named(self, variables: Mapping[str, str], programs: Sequence[bytes]) -> Iterator[bytes]:
        """Yield the named programs, the places where a shell looks for them, and their libraries."""
        folders = [folder for folder in os.fsencode(variables.get("PATH", "")).split(b":") if os.path.isabs(folder)]
        yield from follow_paths((*_READ_BY_MOST, *_ABOVE_MOUNTS, *folders, self._manifest.folder))
        files = list(programs)
        for name in map(os.fsencode, self._manifest.programs):
            files += [file for folder in folders if os.path.isfile(file := join_path(folder, name))][:1]
        yield from list_program_files(files, variables)

    def list_outside_inputs(self) -> list[bytes]:
        """Return the inputs that the job names outside its folder, as far as they fit."""
        inputs, self.unsent = find_outside_inputs(self._manifest, self.room)
        return inputs

    def read_trace(self, trace: Path) -> list[SoftwarePath]:
        """Return the entries that are new in a trace."""
        # Runs are still extending the trace, so its last entry may be incomplete.
        data = trace.read_bytes()[self._offset :].rpartition(b"\0")[0]
        self._offset += len(data)
        return [SoftwarePath(entry[1:], entry[:1] == READ) for entry in data.split(b"\0") if entry]

    def is_handled(self, path: bytes) -> bool:
        """Whether a path has been taken, or found to be private."""
        return path in self._handled

    def may_send(self, file: bytes) -> bool:
        """Whether a file may leave this device."""
        return not self._exported.is_private(file)

    def take(self, used: Iterable[SoftwarePath]) -> tuple[Entries, list[bytes]]:
        """Return the entries for those paths and their folders that are new, and the read-only ones among them."""
        entries: Entries = {}
        packer, read_only = make_packer(self._store), []
        for used_path, is_read in dict.fromkeys(used):
            for path in (b"/", *parents(used_path), used_path):
                with contextlib.suppress(OSError):
                    if self._add(path, entries, packer, is_read=is_read) and not os.access(path, os.W_OK):
                        read_only.append(self._shorten(path))
        entries.pop(b"/", None)
        return entries, read_only

    def claim(self, files: Iterable[bytes], size: int) -> dict[bytes, bytes]:
        """Leave files out of `take`, since they go another way. Returns each by the path that its entry must have."""
        claimed = {self._shorten(file): file for file in files}
        self._handled.update(claimed.values())
        self.room -= size
        return claimed

    def _shorten(self, path: bytes) -> bytes:
        return path.removeprefix(self._manifest.folder + b"/")

    def _add(self, path: bytes, entries: Entries, packer: ContentPacker, *, is_read: bool) -> bool:
        known = self._manifest.entries.get(short := self._shorten(path))
        if path in self._handled or (known is not None and known.kind is not EntryKind.OMITTED):
            return False
        status = os.lstat(path)
        is_folder = stat.S_ISDIR(status.st_mode)
        if not is_folder and status.st_size > min(self.room, self.room if is_read else UNREAD_BYTES_MAX):
            if is_read:
                self.unsent = self.unsent or f"{display_path(short)} is too large to be sent ahead"
            return False
        self._handled.add(path)
        if path not in KERNEL_FOLDERS and path != self._manifest.folder:
            if self._exported.is_private(path, is_folder=is_folder):
                return False
            if is_folder:
                entries |= self._list_children(path, packer)
        self.room -= status.st_size
        entries[short] = read_entry(Path(os.fsdecode(path)), status, packer)
        return True

    def _list_children(self, folder: bytes, packer: ContentPacker) -> Entries:
        """Return the entries of a folder without their contents, so that a stand-in can tell unsent from absent.

        Bytecode that is not sent counts as absent, because Python then compiles the source.
        """
        if len(names := os.listdir(folder)) > ENTRIES_MAX:
            raise OSError("it has too many entries")
        children = {}
        for path in (join_path(folder, name) for name in names if not is_internal_name(name)):
            if is_bytecode(path):
                continue
            with contextlib.suppress(FileNotFoundError):
                status = os.lstat(path)
                is_whole = path in KERNEL_FOLDERS or (
                    stat.S_ISLNK(status.st_mode) and not self._exported.is_private(path)
                )
                entry = read_entry(Path(os.fsdecode(path)), status, packer) if is_whole else describe_omitted(status)
                children[self._shorten(path)] = entry
        return children


def list_traced_reads(trace: Path, size: int) -> set[bytes] | None:
    """Return what was read until the last end of a run in the first bytes of a trace; None if no run has ended."""
    data, end, _ = trace.read_bytes()[:size].rpartition(b"\0" + RUN_ENDED)
    return {entry[1:] for entry in data.split(b"\0") if entry[:1] == READ} if end else None


class StandInFiles(ExportedFiles):
    """Answers views from a stand-in. To them, what was not sent is private."""

    def __init__(self, stand_in: StandIn) -> None:
        super().__init__(os.fsencode(stand_in.folder), {}, ())
        self._stand_in = stand_in

    def answer(self, query: ExaminePaths | ListNames | ReadBlocks) -> ViewAnswer:
        """See `ExportedFiles`."""
        if isinstance(query, ListNames):
            return super().answer(replace(query, path=self._place(query.path)))
        if isinstance(query, ReadBlocks):
            return super().answer(ReadBlocks(replace(query.file, path=self._place(query.file.path))))
        paths, root = list(map(self._place, query.paths)), self._stand_in.root
        answer = super().answer(replace(query, paths=paths, folder=self._place(query.folder)))
        statuses = {path.removeprefix(root) or b"/": status for path, status in answer.statuses.items()}
        return replace(answer, statuses=statuses)

    def is_private(self, path: bytes, *, is_folder: bool = False) -> bool:
        """See `ExportedFiles`."""
        return bool(self._stand_in.find_unsent(self._stand_in.shorten(path)))

    def _place(self, path: bytes) -> bytes:
        if path in self._stand_in.twins:
            return path
        return (self._stand_in.root + b"/" + path.lstrip(b"/")).rstrip(b"/")

    def _status(self, path: bytes) -> FileStatus | int | None:
        is_twin = (short := self._stand_in.shorten(path) or b"/") in self._stand_in.twins
        status = PRIVATE_LINK if self.is_private(path) else super()._status(short if is_twin else path)
        if isinstance(status, FileStatus) and (is_twin or short in self._stand_in.read_only):
            return replace(status, rights=status.rights & ~(MAY_WRITE | IS_OWN))
        return status
