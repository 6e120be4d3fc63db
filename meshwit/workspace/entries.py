"""The state of paths and their contents, as devices exchange them.

Paths are bytes, since file names need not be valid Unicode. They use `/`; see `paths`.
"""

import contextlib
import enum
import io
import os
import stat
from functools import partial
from pathlib import Path
from typing import Annotated, BinaryIO, Final

import msgspec

from meshwit.blob import Blob, BlobSource
from meshwit.files.received_files import SMALL_BYTES_MAX
from meshwit.system import SYSTEM

INLINE_BYTES_MAX: Final = 8 * 1024 * 1024
"""Further files of one message become blobs, however small."""


class StoredContent(msgspec.Struct, frozen=True, array_like=True):
    """A reference to a blob."""

    hash: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{64}\Z")]
    size: int

    def bind(self, store: BlobSource) -> Blob:
        """The handle in this device's store."""
        return Blob(self.hash, self.size, "application/octet-stream", store)


class BundledContent(StoredContent, frozen=True):
    """A part of a blob. Messages cannot express it; see `transient_contents.BundledParts`."""

    offset: int
    length: int


type Content = bytes | StoredContent


class EntryKind(enum.IntEnum):
    """What a path is, or what a run did to it."""

    FILE = 0
    FOLDER = 1
    LINK = 2
    ABSENT = 3
    OMITTED = 4
    """It exists in the caller's folder, but is not sent."""
    APPENDED = 5
    """The content was added to the end of the file."""


class PathEntry(msgspec.Struct, frozen=True, array_like=True, omit_defaults=True):
    """The state of one path.

    Attributes:
        content: the bytes of a file or the target of a link; None for a file whose content comes another way.
        modified_ns: 0 in a result for the current time, since the clocks of devices differ.
        is_file: an omitted path is a regular file with this mode, size and time.
        is_partial: listing this folder of a copy, or reading this file, does not show what the caller has.
        source: in a result, where this same file was before the run. It is the path itself if the file was modified
            in place; with no `content`, only its mode or time changed.
        age_ns: in a result, how long before the end of the run the file was written, so that outputs keep their order.
        changed_ns: on the caller's device, a time that programs cannot set, for versions of equal size and time.
        same_as: in the result of a view, it is a hard link to this file of the result, or with `is_file` of the caller.
    """

    kind: EntryKind
    content: Content | None = b""
    mode: Annotated[int, msgspec.Meta(ge=0, le=0o777)] = 0o755
    size: int = 0
    modified_ns: int = 0
    is_file: bool = False
    is_partial: bool = False
    source: bytes = b""
    age_ns: Annotated[int, msgspec.Meta(ge=0)] = 0
    changed_ns: int = 0
    same_as: bytes = b""

    @property
    def is_empty_file(self) -> bool:
        """Whether it is a file that is known to have no content, as a lock file."""
        return self.kind is EntryKind.FILE and self.content == b"" and not self.same_as

    @property
    def version(self) -> tuple[int, int, int, int]:
        """Equal if the path has not changed. The time of a folder does not count, since its contents do."""
        return self.kind, self.mode, self.size, 0 if self.kind is EntryKind.FOLDER else self.modified_ns


Entries = dict[bytes, PathEntry]
ABSENT_ENTRY: Final = PathEntry(EntryKind.ABSENT)


class Completeness(enum.IntEnum):
    """How much of a folder a device must get before a run starts, because it cannot notice what the run misses."""

    USUAL = 0
    NAMES = 1
    """The names in all folders, within the limits of a copy."""
    CONTENTS = 2
    """Also all files that may be sent unasked."""


class CopyFindings(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a copy reveals about a run, besides its changes.

    Attributes:
        outside: a path above the folder that it used or changed, or a file that it moved out of the copy.
        special: a change that entries cannot express. It completes "it ...".
        programs: programs of the caller that it tried to start, and that this device lacks.
        read: the files that it read, or may have; None if the disk does not record that.
        read_back: those changed files whose last read may have followed their last write.
        seen: the earlier state of the changed and read paths, if the caller's own device made the copy.
        is_approximate: the copy differs from the folder in a way that can make a program fail.
        with_copy_path: changed files that contain the path of the copy.
        was_cleaned: a cleaner of old files has visited the copy.
        swept: deleted files that such a cleaner may have taken.
        needs: the run has not started, because the device needs this `Completeness`.
        was_searched: another program has gone through the copy, and may be the one that used or missed paths.
        unused: the beginning of an absolute path that was made to lead into the copy, and that it has not used.
        misspelled: how such a path has become part of its result. It completes "it ...".
        received: the digests of the files that it has got from an earlier holder of its lock.
    """

    outside: bytes = b""
    special: str = ""
    programs: list[str] = []
    read: list[bytes] | None = None
    read_back: list[bytes] = []
    seen: Entries = {}
    is_approximate: bool = False
    with_copy_path: list[bytes] = []
    was_cleaned: bool = False
    swept: list[bytes] = []
    needs: int = 0
    was_searched: bool = False
    unused: bytes | None = None
    misspelled: str = ""
    received: dict[bytes, bytes] = {}


def describe_status(status: os.stat_result | None) -> PathEntry:
    """The entry, without content, for the result of `lstat`. Special files count as omitted."""
    if status is None:
        return ABSENT_ENTRY
    mode = status.st_mode & 0o777
    if stat.S_ISDIR(status.st_mode):
        return PathEntry(EntryKind.FOLDER, mode=mode, modified_ns=status.st_mtime_ns)
    kind = {stat.S_IFREG: EntryKind.FILE, stat.S_IFLNK: EntryKind.LINK}.get(stat.S_IFMT(status.st_mode))
    return PathEntry(EntryKind.OMITTED if kind is None else kind, None, mode, status.st_size, status.st_mtime_ns)


def describe_changes(changes: Entries) -> str:
    """List changes for the debug log, one on each line, with the sizes of their contents only."""
    lines = []
    for path, change in sorted(changes.items()):
        size = "no content" if change.content is None else f"{content_size(change.content)} bytes"
        origin = f", from {other!r}" if (other := change.source or change.same_as) else ""
        lines.append(f"\n    {path!r}: {change.kind.name}, mode {change.mode:#o}, {size}{origin}")
    return "".join(lines) or "none"


class ContentPacker:
    """Collects the contents of one message: small ones inline, the others as blobs."""

    def __init__(self, store: BlobSource, each_max: int = SMALL_BYTES_MAX, room: int = INLINE_BYTES_MAX) -> None:
        self._store, self._each_max, self._room = store, each_max, room

    def reserve(self, size: int) -> bool:
        """True if content of this size goes inline."""
        if size > min(self._each_max, self._room):
            return False
        self._room -= size
        return True

    def file(self, path: Path, size: int, *, is_final: bool = False) -> Content:
        """The content of a file. One that `is_final` is never written again, and needs no copy. Raises OSError."""
        if self.reserve(size):
            return path.read_bytes() if size else b""
        if is_final:
            with contextlib.suppress(OSError):  # the store may be on another disk
                return stored_content(self._store.put_written(partial(SYSTEM.hard_link, path)))
        return stored_content(self._store.put_file(path))

    def data(self, data: bytes) -> Content:
        """The content for these bytes. Raises OSError."""
        return data if self.reserve(len(data)) else stored_content(self._store.put(data))


def stored_content(blob: Blob) -> StoredContent:
    """The reference to a blob."""
    return StoredContent(blob.hash, blob.size)


def open_content(content: Content, store: BlobSource) -> BinaryIO:
    """Open content for reading. Raises OSError."""
    if isinstance(content, BundledContent):
        with content.bind(store).open() as bundle:
            bundle.seek(content.offset)
            return io.BytesIO(bundle.read(content.length))
    return io.BytesIO(content) if isinstance(content, bytes) else content.bind(store).open()


def read_end(content: Content, store: BlobSource, size: int) -> bytes:
    """The last `size` bytes of content. Raises OSError."""
    with open_content(content, store) as file:
        file.seek(max(0, content_size(content) - size))
        return file.read(size)


def content_size(content: Content) -> int:
    """The number of bytes."""
    if isinstance(content, BundledContent):
        return content.length
    return len(content) if isinstance(content, bytes) else content.size
