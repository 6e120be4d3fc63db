"""Recovers the new files of runs that were interrupted, from the copies that their killed processes left."""

from __future__ import annotations

import contextlib
import os
import stat
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

from meshwit.workspace.entries import ContentPacker, Entries, EntryKind, PathEntry
from meshwit.workspace.paths import is_bytecode, remove_tree

KEPT_S: Final = 120.0
"""How long other processes leave such a copy alone after they have first noticed it."""
_MARKER: Final = "attempt"
_NOTICED: Final = "noticed"


class _Marker(msgspec.Struct, frozen=True):
    job: str
    folder: bytes


@contextlib.contextmanager
def marked_attempt(private: Path, folder: Path, job: str) -> Iterator[None]:
    """Surrounds a run, so that its job can find the copy if this process is killed. Raises OSError."""
    (private / _MARKER).write_bytes(msgspec.msgpack.encode(_Marker(job, os.fsencode(folder))))
    yield
    (private / _MARKER).unlink()


def has_recent_attempt(private: Path) -> bool:
    """Whether the copy of a process that has ended may still be asked for."""
    try:
        if not (private / _MARKER).exists():
            return False
        if not (private / _NOTICED).exists():
            (private / _NOTICED).touch()
        return time.time() - (private / _NOTICED).stat().st_mtime < KEPT_S
    except OSError:
        return False


def collect_leftovers(parent: Path, job: str, packer: ContentPacker) -> Entries:
    """Take the files that a job's interrupted runs wrote, and delete their copies. Raises OSError."""
    entries: Entries = {}
    for file in sorted(parent.glob(f"workspace-*-*/{_MARKER}")):
        try:
            marker, began_ns = msgspec.msgpack.decode(file.read_bytes(), type=_Marker), file.stat().st_mtime_ns
        except (OSError, msgspec.MsgspecError):
            continue
        if marker.job == job:
            for path, status in _find_written(marker.folder, began_ns):
                content = packer.file(Path(os.fsdecode(os.path.join(marker.folder, path))), status.st_size)
                entries[path] = PathEntry(EntryKind.FILE, content, status.st_mode & 0o777)
            remove_tree(file.parent)
    return entries


def _find_written(folder: bytes, began_ns: int) -> Iterator[tuple[bytes, os.stat_result]]:
    for parent, _, names in os.walk(folder):
        for name in names:
            status = os.lstat(file := os.path.join(parent, name))
            path = os.path.relpath(file, folder).replace(os.fsencode(os.sep), b"/")
            is_placeholder = status.st_size and not getattr(status, "st_blocks", 1)
            if stat.S_ISREG(status.st_mode) and status.st_mtime_ns >= began_ns:
                yield from () if is_placeholder or is_bytecode(path) else [(path, status)]
