"""The store of files that meshwit wrote for this user, which distinguishes earlier results from the user's own work.

A file without an entry counts as the user's, so a store that cannot be read or written is not an error.
"""

import enum
import filecmp
import io
import os
import time
import zlib
from collections.abc import Iterable, Iterator
from functools import cached_property
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

import msgspec

from meshwit.blob import Blob
from meshwit.files.path_records import PathRecords, read_stamp

type _Checksum = tuple[int, int]
"""The size, and the CRC of the first `_CHECKED_BYTES`. Times would not do: backups and sync programs change them."""
_FORGOTTEN: Final = -1, 0
_EXPORTED: Final = "exported"
_CHECKED_BYTES: Final = 64 << 20
_READ_BYTES: Final = 1 << 20


class Replaced(enum.Enum):
    """The file that a script is about to replace."""

    NOTHING = "none, or one with the new content"
    RESULT = "an earlier result as it was"
    LATER = "the result of a run of the same script that began after this one"
    CHANGED = "an earlier result that was changed since"
    UNKNOWN = "one that no script is known to have written"


class RunStart(NamedTuple):
    """Identifies a run of a script.

    Attributes:
        script: names its file, job and arguments; empty if they cannot be distinguished from others.
        at_ms: counts from 1970.
        updates_files: see `may_update_files`.
    """

    script: str
    at_ms: int
    updates_files: bool = True


class FileStore:
    """A view of the store for one operation; it does not see later writes by other processes.

    A path has up to three kinds of entries: the checksum of what a script saved, the start of each script's latest
    run that saved it, and the size and time of a returned value that a command exported.
    """

    def __init__(self) -> None:
        self._records = PathRecords("saved-files", "qI")

    def classify(self, file: Path, new: _Checksum, start: RunStart | None = None) -> Replaced:
        """The kind of file that a script's new content would replace."""
        try:
            if not file.is_file():
                return Replaced.NOTHING
            with file.open("rb") as source:
                there = _checksum(source)
        except OSError:
            return Replaced.UNKNOWN
        if there == new:
            return Replaced.NOTHING
        if start and start.script:
            began_ms, crc = self._get(file, start.script)
            if crc == there[1] and start.at_ms < began_ms <= 1000 * time.time():  # a clock may have been set back
                return Replaced.LATER
        known = self._get(file)
        return Replaced.RESULT if there == known else Replaced.UNKNOWN if known == _FORGOTTEN else Replaced.CHANGED

    def record_saved(self, file: Path, content: _Checksum, start: RunStart | None = None) -> None:
        """Record what a script has written."""
        of_script = {start.script: (start.at_ms, content[1])} if start and start.script else {}
        self._records.put(file, {"": content, **of_script})

    def was_saved(self, file: Path) -> bool:
        """True if a script has written this path."""
        return self._get(file) != _FORGOTTEN

    def forget(self, file: Path) -> None:
        """Record that a user's file was copied or moved to this path."""
        if self.was_saved(file):
            self.record_saved(file, _FORGOTTEN)

    def record_exported(self, path: Path) -> None:
        """Record a file that a command has just written."""
        if stamp := read_stamp(path):
            self._records.put(path.absolute(), {_EXPORTED: stamp})

    def list_exported(self, paths: Iterable[Path]) -> Iterator[Path]:
        """Yield the absolute paths that a command wrote and that are unchanged since."""
        for path in paths:
            known = [self._get(path, _EXPORTED), self._legacy.get(str(path), _FORGOTTEN)]
            if known != [_FORGOTTEN] * 2 and read_stamp(path) in known:
                yield path

    def is_user_file(self, path: Path, blob: Blob) -> bool:
        """True if the path is a user file that differs from the blob."""
        return self._is_unknown(path) and not has_content(path, blob)

    def is_user_copy(self, path: Path, blob: Blob) -> bool:
        """True if the path is a user file identical to the blob. It must not be recorded as written."""
        return self._is_unknown(path) and has_content(path, blob)

    def _is_unknown(self, path: Path) -> bool:
        return os.path.isfile(path) and not any(self.list_exported([path.absolute()]))

    @cached_property
    def _legacy(self) -> dict[str, _Checksum]:
        """The exported files in the format that came before the path records."""
        try:
            data = self._records.folder.with_name("written-files.json").read_bytes()
            known = msgspec.json.decode(data, type=dict[str, tuple[int, int]])
        except OSError, msgspec.DecodeError, UnicodeDecodeError:
            return {}
        return {path: (size, zlib.crc32(b"%d" % changed)) for path, (size, changed) in known.items()}

    def _get(self, file: Path, kind: str = "") -> tuple[int, ...]:
        return self._records.get(file, kind) or _FORGOTTEN


def checksum_of(content: Blob | bytes) -> _Checksum:
    """The checksum recorded for some content. Raises OSError."""
    with io.BytesIO(content) if isinstance(content, bytes) else content.open() as source:
        return _checksum(source)


def _checksum(source: BinaryIO) -> _Checksum:
    crc = 0
    while source.tell() < _CHECKED_BYTES and (piece := source.read(_READ_BYTES)):
        crc = zlib.crc32(piece, crc)
    return source.seek(0, io.SEEK_END), crc


def name_aside(path: Path) -> Path:
    """Return an unused sibling name for a user file that a result would replace."""
    number = 1
    while os.path.lexists(other := path.with_name(f"{path.stem}.own{number}{path.suffix}")):
        number += 1
    return other


def name_original(path: Path) -> Path:
    """Return a name for the original of a file edited in place, which patterns like `*.jpg` do not match."""
    kept = path.with_name(f"{path.name}_original")
    return name_aside(path) if os.path.lexists(kept) else kept


def has_content(path: Path, content: Blob | bytes) -> bool:
    """True if a file has these bytes."""
    try:
        if isinstance(content, bytes):
            return path.stat().st_size == len(content) and path.read_bytes() == content
        return path.stat().st_size == content.size and filecmp.cmp(path, content.path, shallow=False)
    except OSError:  # it cannot even be read
        return False
