"""The files of the run cache, which all processes of a user share without a lock. Only that user can read them."""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from meshwit.files.atomic_write import write_private
from meshwit.files.eviction import CacheEntry, scan_files
from meshwit.system import SYSTEM

NAME: Final = "runs"
VARIANTS_MAX: Final = 8
"""Entries for one command. A miss reads them all; with fewer, switching between versions of an input recomputes."""


def locate(name: str) -> Path:
    """A path in the store."""
    return SYSTEM.cache_folder() / NAME / name


def list_files(name: str) -> list[Path]:
    """The complete files below a folder of the store, the most recently used first."""
    found = sorted(((status.st_mtime_ns, path) for path, status in scan_files(locate(name))), reverse=True)
    return [Path(path) for _, path in found if not os.path.basename(path).startswith(".")]


def write_file(name: str, data: bytes) -> None:
    """Add or replace a file. Raises OSError."""
    locate("").mkdir(0o700, parents=True, exist_ok=True)
    write_private(locate(name), data)


def add_variant(key: str, name: str, data: bytes) -> None:
    """Add an entry for a command, in place of its least recently used one if necessary. Raises OSError."""
    write_file(f"{key}/{name}", data)
    for file in list_files(key)[VARIANTS_MAX:]:
        file.unlink(missing_ok=True)


def list_entries() -> Iterator[CacheEntry]:
    """List the files for eviction."""
    for path, status in scan_files(locate("")):
        yield CacheEntry(path, status.st_size, status.st_mtime, remove=_remove)


def _remove(path: str) -> None:
    os.unlink(path)
    with contextlib.suppress(OSError):
        for folder in Path(path).relative_to(locate("")).parents[:-1]:
            locate(str(folder)).rmdir()
