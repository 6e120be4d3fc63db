"""Reads the caller's files for the run cache. Functions raise OSError, and ViewFaultError if a version is gone."""

import contextlib
import hashlib
import os
from functools import lru_cache
from pathlib import Path
from typing import Final

from meshwit.lazy import lazy_module
from meshwit.programs.run_cache import run_store
from meshwit.programs.run_cache.cached_runs import digest_of
from meshwit.system import SYSTEM
from meshwit.system.file_leases import is_open_for_writing
from meshwit.system.network_mounts import read_current_status
from meshwit.workspace.file_view.queries import FolderNames, ViewFaultError
from meshwit.workspace.observations import IS_OWN, FileStatus, ViewFaultKind
from meshwit.workspace.paths import display_path

_caller_files = lazy_module("meshwit.workspace.file_view.caller_files")  # it exists only on Linux

REMEMBERED_BYTES_MIN: Final = 10**6
"""The digests of larger files are stored, so that each version is hashed once."""
_CHUNK_BYTES: Final = 1 << 20


def read_status(path: bytes, earlier: FileStatus | None) -> FileStatus | None:
    """The current `TracedPath.status`, which is quick to find if it is still the `earlier` one. Raises nothing."""
    try:
        found = read_current_status(path)
        if earlier and _is_unchanged(found, earlier):
            return earlier
        status: FileStatus | None = _caller_files.CallerFiles().status(path)
    except FileNotFoundError, NotADirectoryError:
        return None
    except OSError:
        return FileStatus(0)
    return status


def _is_unchanged(found: os.stat_result, earlier: FileStatus) -> bool:
    """Return whether `lstat` proves that an earlier status still holds.

    Rights that come from a group can change without the file.
    """
    now = found.st_mode, found.st_size, found.st_mtime_ns, found.st_ctime_ns, found.st_ino
    before = earlier.mode, earlier.size, earlier.modified_ns, earlier.changed_ns, earlier.inode
    is_link = bool(earlier.target)  # a new one can get the same inode and time
    return now == before and not is_link and bool(earlier.rights & IS_OWN or earlier.mode & 7 == earlier.mode >> 3 & 7)


def read_names(path: bytes) -> FolderNames:
    """The current entries of a folder."""
    names: FolderNames = _caller_files.CallerFiles().names(path)
    return names


def read_version(path: bytes, status: FileStatus, size: int, offset: int = 0) -> bytes:
    """Bytes of exactly this version. Once it has returned, any change to the file gives another version."""
    data: bytes = _caller_files.CallerFiles().read(path, status, offset, size)
    return data


@lru_cache(50_000)
def check_closed(path: bytes, status: FileStatus) -> None:
    """Refuse a version that another program has open for writing: through a mapping, it changes without a new time."""
    file = Path(os.fsdecode(path))
    if is_open_for_writing(file) and not SYSTEM.is_on_network(file.parent):
        raise ViewFaultError(ViewFaultKind.CHANGED, f"read {display_path(path)}, which is open for writing")


@lru_cache(50_000)
def hash_version(path: bytes, status: FileStatus) -> bytes:
    """The BLAKE2b-256 hash of the content."""
    check_closed(path, status)
    if status.size < REMEMBERED_BYTES_MIN:
        return _hash(path, status)
    name = f"digests/{digest_of(path).hex()}"
    with contextlib.suppress(OSError):
        stored = run_store.locate(name).read_bytes()
        # The second half ties the digest to this version, and also exposes a damaged file.
        if stored[32:] == digest_of((status.version, stored[:32])):
            return stored[:32]
    digest = _hash(path, status)
    with contextlib.suppress(OSError):
        run_store.write_file(name, digest + digest_of((status.version, digest)))
    return digest


def _hash(path: bytes, status: FileStatus) -> bytes:
    digest = hashlib.blake2b(digest_size=32)
    for offset in range(0, status.size, _CHUNK_BYTES):
        digest.update(read_version(path, status, min(_CHUNK_BYTES, status.size - offset), offset))
    return digest.digest()
