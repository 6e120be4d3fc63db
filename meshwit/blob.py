"""A blob: a handle to bytes of any size, which the mesh stores under their content hash."""

from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Final, Protocol

from meshwit.lazy import lazy_module

if TYPE_CHECKING:
    import mimetypes
else:
    mimetypes = lazy_module("mimetypes")
TRANSIENT_PREFIX: Final = "0" * 32
"""No content can be found whose hash begins like this."""


def is_transient(hash: str) -> bool:
    """Return whether a blob has a random name instead of a hash; see `workspace.transient_contents`."""
    return hash.startswith(TRANSIENT_PREFIX)


class BlobSource(Protocol):
    """Stores the bytes of blobs; every process of a peer has one."""

    def put(self, data: bytes | bytearray | memoryview, media_type: str = ...) -> Blob:
        """Store bytes; returns their handle. Raises OSError if there is no room."""
        ...

    def put_file(self, path: Path, media_type: str = ..., name: str = ...) -> Blob:
        """Store a copy of a file and return its handle. `name` is its display name. Raises OSError."""
        ...

    def put_open(self, file: BinaryIO, size_max: int) -> Blob:
        """Store the first bytes of an open file, which may be growing. Raises OSError."""
        ...

    def put_written(self, write: Callable[[Path], None]) -> Blob:
        """Store the file that a function creates at a given path, without copying it. Raises OSError."""
        ...

    def name(self, blob: Blob) -> str:
        """The display name of the file last stored with these bytes; empty if unknown here."""
        ...

    def path(self, blob: Blob) -> Path:
        """The file that holds the bytes. Raises FileNotFoundError if they are not here."""
        ...


class Blob:
    """A handle to stored bytes. Two handles are equal if bytes and media type are equal.

    Attributes:
        hash: BLAKE2b-256 of the bytes, 64 hex digits.
        size: in bytes.
        media_type: such as `image/png`; `application/octet-stream` if unknown.
    """

    __slots__ = ("__weakref__", "_source", "hash", "media_type", "size")

    def __init__(self, hash: str, size: int, media_type: str, source: BlobSource | None = None) -> None:
        self.hash = hash
        self.size = size
        self.media_type = media_type
        self._source = source

    @property
    def path(self) -> Path:
        """The file that holds the bytes; for reading only. Raises FileNotFoundError."""
        if self._source is None:
            raise FileNotFoundError(f"{self} is not bound to a store")
        return self._source.path(self)

    def read(self) -> bytes:
        """All bytes. Raises OSError."""
        return self.path.read_bytes()

    def open(self) -> BinaryIO:
        """The bytes as a file open for reading. Raises OSError."""
        return self.path.open("rb")

    def retyped(self, media_type: str) -> Blob:
        """A handle to the same bytes with another media type."""
        return self if media_type == self.media_type else Blob(self.hash, self.size, media_type, self._source)

    @property
    def suffix(self) -> str:
        """The usual file name extension of the media type, with its dot."""
        essence = self.media_type.partition(";")[0].strip().lower()
        return SUFFIXES.get(essence) or builtin_media_types().guess_extension(essence, strict=False) or ".bin"

    @property
    def label(self) -> str:
        """Text for messages: the name of the user's file, where this device knows it, else that of the blob."""
        return (self._source.name(self) if self._source is not None else "") or str(self)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Blob) and (self.hash, self.media_type) == (other.hash, other.media_type)

    def __hash__(self) -> int:
        return hash((self.hash, self.media_type))

    def __repr__(self) -> str:
        return f"<blob {self.hash[:10]} {self.media_type} {size_text(self.size)}>"


SUFFIXES = {
    "application/octet-stream": ".bin",
    "application/json": ".json",
    "application/x-blender": ".blend",
    "application/x-blender+zip": ".zip",
    "application/x-numpy": ".npy",
    "application/xml": ".xml",
    "application/zip": ".zip",
    "image/avif": ".avif",
    "image/bmp": ".bmp",
    "image/gif": ".gif",
    "image/heic": ".heic",
    "image/jpeg": ".jpg",
    "image/png": ".png",
    "image/tiff": ".tiff",
    "image/vnd.radiance": ".hdr",
    "image/webp": ".webp",
    "image/x-exr": ".exr",
    "image/x-tga": ".tga",
    "text/markdown": ".md",
    "text/plain": ".txt",
    "video/dv": ".dv",
    "video/mp2t": ".mts",
    "video/mp4": ".mp4",
    "video/mxf": ".mxf",
    "video/webm": ".webm",
    "video/x-matroska": ".mkv",
    "video/x-ms-wmv": ".wmv",
    "video/x-msvideo": ".avi",
}


@cache
def builtin_media_types() -> mimetypes.MimeTypes:
    """Python's built-in type table. The global one also reads system files, so it varies by device."""
    return mimetypes.MimeTypes()


def size_text(size: int) -> str:
    """Format a byte count: `1.2 MB`."""
    if size < 1000:
        return f"{size} B"
    value = float(size)
    for unit in ("kB", "MB", "GB"):
        value /= 1000
        if value < 1000:
            return f"{value:.1f} {unit}"
    return f"{value / 1000:.1f} TB"
