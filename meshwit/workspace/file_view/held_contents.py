"""Keeps the beginning of each open file in memory, so that a task can read it after the caller's file has changed.

An ordinary program keeps its version of an open file when someone replaces that file. A view reads by name instead, and
loses the version. Fetching at the moment of opening closes that gap for small files and for tool state.
"""

import sys
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.workspace.file_view.caller_files import FileSource
from meshwit.workspace.file_view.queries import FolderNames, ViewFaultError
from meshwit.workspace.observations import FileStatus, ViewFaultKind

HELD_BYTES_MAX: Final = 128 * 10**6
"""The limit for one view. A file of tool state that does not fit causes a repeat if it changes in mid-read."""
_CHUNK_BYTES: Final = 4 << 20
_READS_MAX: Final = 200
"""A read succeeds only if its file rests for a tick of the clock, and many tasks may be appending to it."""


class HeldContents:
    """A `FileSource` in front of another one.

    Attributes:
        follows_changes: a file that is changed in place, as by an append, is read as it is now. An ordinary program
            would do the same, and a task that has connected cannot be repeated instead.
    """

    def __init__(self, source: FileSource) -> None:
        self._source = source
        self._held: dict[tuple[bytes, tuple[int, ...]], bytes] = {}
        self.room, self.follows_changes = HELD_BYTES_MAX, False

    def hold(self, path: bytes, status: FileStatus, size: int) -> None:
        """Fetch the first bytes of a version, if there is room. Raises as `read`."""
        if len(self._held.get((path, status.version), b"")) < size <= self.room:
            offsets = range(0, size, _CHUNK_BYTES)
            data = b"".join(self._read_current(path, status, at, min(_CHUNK_BYTES, size - at)) for at in offsets)
            self.release(path, status)
            self._held[path, status.version] = data
            self.room -= len(data)

    def release(self, path: bytes, status: FileStatus) -> None:
        """Free what is held of a version."""
        self.room += len(self._held.pop((path, status.version), b""))

    def release_others(self, open_paths: set[bytes]) -> None:
        """Free all files but these."""
        self._held = {key: data for key, data in self._held.items() if key[0] in open_paths}
        self.room = HELD_BYTES_MAX - sum(map(len, self._held.values()))

    def read(self, path: bytes, status: FileStatus, offset: int, size: int) -> bytes:
        """See `FileSource`."""
        if len(data := self._held.get((path, status.version), b"")) >= offset + size:
            return data[offset : offset + size]
        return self._read_current(path, status, offset, size)

    def _read_current(self, path: bytes, status: FileStatus, offset: int, size: int) -> bytes:
        for _ in range(_READS_MAX if self.follows_changes else 0):
            try:
                return self._source.read(path, status, offset, size)
            except ViewFaultError as error:
                now = self._source.status(path, is_fresh=True) if error.fault.kind is ViewFaultKind.CHANGED else None
                if now is None or (now.disk, now.inode) != (status.disk, status.inode):
                    raise
                status, size = now, min(size, now.size - offset)
                if size <= 0:
                    return b""
        return self._source.read(path, status, offset, size)

    def begin_task(self) -> None:
        """See `FileSource`."""
        self.follows_changes = False
        self._source.begin_task()

    def forget_statuses(self) -> None:
        """See `FileSource`."""
        self._source.forget_statuses()

    def status(self, path: bytes, *, is_fresh: bool = False) -> FileStatus | None:
        """See `FileSource`."""
        return self._source.status(path, is_fresh=is_fresh)

    def refresh(self, paths: Iterable[bytes]) -> None:
        """See `FileSource`."""
        self._source.refresh(paths)

    def names(self, path: bytes, *, is_fresh: bool = False) -> FolderNames:
        """See `FileSource`."""
        return self._source.names(path, is_fresh=is_fresh)
