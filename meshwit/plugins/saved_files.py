"""Remembers the content of files that scripts wrote, to tell a script's old result from the work of a person.

The record is spread over small files by the hash of a path: each write of a script reads and writes one of them.
"""

from __future__ import annotations

import contextlib
import enum
import io
import os
import zlib
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Final, TypeAlias

import msgspec

from meshwit.blob import Blob
from meshwit.lazy import lazy_module
from meshwit.whole_files import whole_file

if TYPE_CHECKING:
    import platformdirs
else:
    platformdirs = lazy_module("platformdirs")

_PARTS: Final = 1024
_PART_MAX: Final = 200
"""Files in one part of the record; the oldest are forgotten."""
_CHECKED_BYTES: Final = 64 << 20
_READ_BYTES: Final = 1 << 20
_Checksum: TypeAlias = tuple[int, int]
"""The size, and the CRC of the first `_CHECKED_BYTES`. Times would not do: backups and sync programs change them."""


class Replaced(enum.Enum):
    """The file that a script is about to replace."""

    NOTHING = "none, one with the new content, or an earlier result as it was"
    CHANGED = "an earlier result that was changed since"
    UNKNOWN = "one that no script is known to have written"


class SavedFile:
    """One write of a script. Raises OSError if the content cannot be read."""

    def __init__(self, file: Path, content: Blob | bytes) -> None:
        self._file = file
        self._name = os.fsencode(file)
        with io.BytesIO(content) if isinstance(content, bytes) else content.open() as source:
            self._checksum = _checksum(source)
        cache = Path(platformdirs.user_cache_dir("meshwit", appauthor=False))
        self._part = cache / "saved-files" / f"{zlib.crc32(self._name) % _PARTS}.msgpack"

    def replaces(self) -> Replaced:
        """The kind of file that lies in its place."""
        try:
            if not self._file.is_file():
                return Replaced.NOTHING
            with self._file.open("rb") as source:
                there = _checksum(source)
        except OSError:
            return Replaced.UNKNOWN
        known = self._read().get(self._name)
        if there in (known, self._checksum):
            return Replaced.NOTHING
        return Replaced.UNKNOWN if known is None else Replaced.CHANGED

    def written(self) -> None:
        """Notes that the file has its new content. A cache that cannot be written is no reason to fail."""
        known = self._read()
        known.pop(self._name, None)
        known[self._name] = self._checksum
        with contextlib.suppress(OSError):
            self._part.parent.mkdir(parents=True, exist_ok=True)
            try:
                with whole_file(self._part) as part:
                    part.write(msgspec.msgpack.encode(dict(list(known.items())[-_PART_MAX:])))
            except OSError:
                self._part.unlink()  # else this result would count as changed by somebody

    def _read(self) -> dict[bytes, _Checksum]:
        try:
            return msgspec.msgpack.decode(self._part.read_bytes(), type=dict[bytes, _Checksum])
        except (OSError, msgspec.DecodeError):
            return {}


def _checksum(source: BinaryIO) -> _Checksum:
    crc = 0
    while source.tell() < _CHECKED_BYTES and (piece := source.read(_READ_BYTES)):
        crc = zlib.crc32(piece, crc)
    return source.seek(0, io.SEEK_END), crc
