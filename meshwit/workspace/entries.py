"""The state of paths and their contents, as devices exchange them.

Paths are bytes, since file names need not be valid Unicode. They are relative and use `/`.
"""

from __future__ import annotations

import enum
import io
from pathlib import Path
from typing import Annotated, BinaryIO, Final, TypeAlias

import msgspec

from meshwit.blob import Blob, BlobSource
from meshwit.files.received_files import SMALL_BYTES_MAX

INLINE_BYTES_MAX: Final = 8 * 1024 * 1024
"""Further files of one message become blobs, however small."""


class StoredContent(msgspec.Struct, frozen=True, array_like=True):
    """A reference to a blob."""

    hash: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{64}\Z")]
    size: int

    def bind(self, store: BlobSource) -> Blob:
        """The handle in this device's store."""
        return Blob(self.hash, self.size, "application/octet-stream", store)


Content: TypeAlias = bytes | StoredContent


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


class PathEntry(msgspec.Struct, frozen=True, array_like=True):
    """The state of one path.

    Attributes:
        content: the bytes of a file or the target of a link; None for a file whose content comes another way.
        modified_ns: 0 in a result for the current time, since the clocks of devices differ.
    """

    kind: EntryKind
    content: Content | None = b""
    mode: Annotated[int, msgspec.Meta(ge=0, le=0o777)] = 0o755
    size: int = 0
    modified_ns: int = 0

    @property
    def version(self) -> tuple[int, ...]:
        """Equal if the path has not changed."""
        return self.kind, self.mode, self.size, self.modified_ns


Entries: TypeAlias = dict[bytes, PathEntry]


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

    def file(self, path: Path, size: int) -> Content:
        """The content of a file. Raises OSError."""
        if self.reserve(size):
            return path.read_bytes() if size else b""
        return stored(self._store.put_file(path))

    def data(self, data: bytes) -> Content:
        """The content for these bytes. Raises OSError."""
        return data if self.reserve(len(data)) else stored(self._store.put(data))


def stored(blob: Blob) -> StoredContent:
    """The reference to a blob."""
    return StoredContent(blob.hash, blob.size)


def open_content(content: Content, store: BlobSource) -> BinaryIO:
    """Open content for reading. Raises OSError."""
    return io.BytesIO(content) if isinstance(content, bytes) else content.bind(store).open()


def content_size(content: Content) -> int:
    """The number of bytes."""
    return len(content) if isinstance(content, bytes) else content.size
