"""Record checksums of files written by scripts, to distinguish old results from a user's work.

The record is sharded into small files by path hash. Each write appends an entry, which processes can do
concurrently; a path's last entry wins. A second entry, keyed by the hash of path and script, stores the run's start
time in place of the size.
"""

from __future__ import annotations

import contextlib
import enum
import hashlib
import io
import os
import struct
import time
import zlib
from pathlib import Path
from typing import BinaryIO, Final, TypeAlias

from meshwit.blob import Blob
from meshwit.plugins.context import RunStart
from meshwit.system import SYSTEM

_Checksum: TypeAlias = tuple[int, int]
"""The size, and the CRC of the first `_CHECKED_BYTES`. Times would not do: backups and sync programs change them."""
_ENTRY: Final = struct.Struct("<16sqI")
"""The hash of a path, and a checksum."""
_FORGOTTEN: Final = -1, 0
_KEPT_MAX: Final = 1000
"""Entries in each of the 256 parts of the record; the oldest are forgotten."""
_CHECKED_BYTES: Final = 64 << 20
_READ_BYTES: Final = 1 << 20


class Replaced(enum.Enum):
    """The file that a script is about to replace."""

    NOTHING = "none, or one with the new content"
    RESULT = "an earlier result as it was"
    LATER = "the result of a run of the same script that began after this one"
    CHANGED = "an earlier result that was changed since"
    UNKNOWN = "one that no script is known to have written"


class SavedFile:
    """A file in the record. A cache that cannot be read or written is no reason to fail."""

    def __init__(self, file: Path, start: RunStart | None = None) -> None:
        self._file = file
        self._start = start
        self._key = _key_of(str(file))
        self._run_key = _key_of(f"{file}\0{start.script}") if start else b""
        cache = SYSTEM.cache_folder()
        self._part = cache / "saved-files" / self._key[:1].hex()

    def before(self, new: _Checksum) -> Replaced:
        """The kind of file that such content would replace."""
        try:
            if not self._file.is_file():
                return Replaced.NOTHING
            with self._file.open("rb") as source:
                there = _checksum(source)
        except OSError:
            return Replaced.UNKNOWN
        if there == new:
            return Replaced.NOTHING
        entries = self._read()
        known, (began_ms, crc) = entries.get(self._key, _FORGOTTEN), entries.get(self._run_key, _FORGOTTEN)
        # A start in the future only means that the clock was set back.
        if self._start and crc == there[1] and self._start.at_ms < began_ms <= 1000 * time.time():
            return Replaced.LATER
        return Replaced.RESULT if there == known else Replaced.UNKNOWN if known == _FORGOTTEN else Replaced.CHANGED

    def forget(self) -> None:
        """Notes that a script has put another file in its place."""
        if self._key in self._read():
            self.note(_FORGOTTEN)

    def note(self, content: _Checksum) -> None:
        """Notes what a script has written."""
        try:
            self._part.parent.mkdir(parents=True, exist_ok=True)
            with self._part.open("ab") as part:
                run = _ENTRY.pack(self._run_key, self._start.at_ms, content[1]) if self._start else b""
                part.write(_ENTRY.pack(self._key, *content) + run)
                size = part.tell()
            if size > 2 * _KEPT_MAX * _ENTRY.size or size % _ENTRY.size:
                kept = list(self._read().items())[-_KEPT_MAX:]
                self._part.write_bytes(b"".join(_ENTRY.pack(key, *checksum) for key, checksum in kept))
        except OSError:
            with contextlib.suppress(OSError):
                self._part.unlink()  # or this result would look user-modified

    def _read(self) -> dict[bytes, _Checksum]:
        """The entries of its shard, oldest first; empty if the shard is truncated."""
        known: dict[bytes, _Checksum] = {}
        with contextlib.suppress(OSError, struct.error):
            for key, size, crc in _ENTRY.iter_unpack(self._part.read_bytes()):
                known.pop(key, None)
                known[key] = size, crc
        return known


def _key_of(name: str) -> bytes:
    return hashlib.blake2b(os.fsencode(name), digest_size=16).digest()


def checksum_of(content: Blob | bytes) -> _Checksum:
    """The checksum recorded for some content. Raises OSError."""
    with io.BytesIO(content) if isinstance(content, bytes) else content.open() as source:
        return _checksum(source)


def _checksum(source: BinaryIO) -> _Checksum:
    crc = 0
    while source.tell() < _CHECKED_BYTES and (piece := source.read(_READ_BYTES)):
        crc = zlib.crc32(piece, crc)
    return source.seek(0, io.SEEK_END), crc
