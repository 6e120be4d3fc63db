"""Track files written by earlier commands, so results never overwrite user files.

A file that is unrecorded or modified since counts as the user's, and is renamed first.
"""

from __future__ import annotations

import contextlib
import filecmp
import os
import stat
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

import msgspec

from meshwit.blob import Blob
from meshwit.system import SYSTEM
from meshwit.system.shared_files import replace_file

RECORDED_MAX: Final = 100_000
_State = tuple[int, int]
"""Size and modification time."""


class WrittenFiles:
    """One user's record of written files. A context manager that saves on exit."""

    def __init__(self, file: Path | None = None) -> None:
        self._file = file or SYSTEM.cache_folder() / "written-files.json"
        self._known: dict[str, _State] = {}
        self._news: dict[str, _State] = {}

    def __enter__(self) -> WrittenFiles:
        self._known = self._read()
        return self

    def __exit__(self, *_: object) -> None:
        if not self._news:
            return
        kept = {**self._read(), **self._news}  # another command may have written in the meantime
        for path in list(kept)[: max(0, len(kept) - RECORDED_MAX)]:
            del kept[path]
        fresh = self._file.with_name(f"{self._file.name}.{os.getpid()}.part")
        with contextlib.suppress(OSError):  # then the next command keeps these files under other names
            self._file.parent.mkdir(parents=True, exist_ok=True)
            fresh.write_bytes(msgspec.json.encode(kept))
            replace_file(fresh, self._file)

    def is_own(self, path: Path, blob: Blob) -> bool:
        """True if the path is a user file that differs from the blob."""
        return self._is_unknown(path) and not holds(path, blob)

    def is_user_copy(self, path: Path, blob: Blob) -> bool:
        """True if the path is a user file identical to the blob. It must not be recorded as written."""
        return self._is_unknown(path) and holds(path, blob)

    def _is_unknown(self, path: Path) -> bool:
        return _state(path) not in (None, tuple(self._known.get(str(path.absolute()), ())))

    def make_room(self, path: Path, blob: Blob) -> Path | None:
        """Rename a user file that the blob would overwrite.

        Returns:
            The new name; None if there is no such file, or it already matches.

        Raises:
            OSError: it cannot be renamed.
        """
        return set_aside(path) if self.is_own(path, blob) else None

    def wrote(self, path: Path) -> None:
        """Note a file that was written just now."""
        state = _state(path)
        if state is not None:
            self._known[str(path.absolute())] = self._news[str(path.absolute())] = state

    def among(self, paths: Iterable[Path]) -> Iterator[Path]:
        """Those files that an earlier command wrote, and nobody has changed since."""
        known = self._read()
        return (path for path in paths if known and tuple(known.get(str(path), ())) == _state(path))

    def _read(self) -> dict[str, _State]:
        try:
            return msgspec.json.decode(self._file.read_bytes(), type=dict[str, _State])
        except (OSError, msgspec.DecodeError, UnicodeDecodeError):
            return {}


def set_aside(path: Path) -> Path:
    """Rename a user file to an unused sibling name and return it. Raises OSError."""
    number = 1
    while (other := path.with_name(f"{path.stem}.own{number}{path.suffix}")).exists():
        number += 1
    return path.rename(other)


def keep_original(path: Path) -> Path:
    """Keep the original of a file edited in place, under a name that patterns like `*.jpg` do not match. Raises
    OSError."""
    kept = path.with_name(f"{path.name}_original")
    return set_aside(path) if kept.exists() else path.rename(kept)


def holds(path: Path, blob: Blob) -> bool:
    """True if a file has the bytes of a blob."""
    try:
        return path.stat().st_size == blob.size and filecmp.cmp(path, blob.path, shallow=False)
    except OSError:  # it cannot even be read
        return False


def _state(path: Path) -> _State | None:
    try:
        found = path.stat()
    except OSError:
        return None
    return (found.st_size, found.st_mtime_ns) if stat.S_ISREG(found.st_mode) else None
