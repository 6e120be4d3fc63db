"""Makes files and their names survive a power cut."""

from __future__ import annotations

import contextlib
import errno
import os
import stat
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from meshwit.lazy import lazy_module
from meshwit.system.disks.descriptors import open_descriptor

_ctypes, _fcntl = lazy_module("ctypes"), lazy_module("fcntl")
MODE_FOR_SYNC: Final = stat.S_IWUSR if sys.platform == "win32" else stat.S_IRUSR
"""A file without this permission cannot be opened for syncing."""
_WRITE_ERRORS: Final = errno.EIO, errno.ENOSPC, errno.EDQUOT
_SYNC_FILE_RANGE_WRITE: Final = 2
_BATCH_MIN: Final = 8
"""Fewer files are synced one by one, which saves opening each of them twice."""


def sync_paths(paths: Iterable[Path]) -> None:
    """Wait until the contents of these files, and the names in these folders, are on their disks.

    A path is skipped if it is gone or cannot be synced, as is the case for folders on Windows and some network drives.

    Raises:
        OSError: a disk could not write the data.
    """
    unique = list(dict.fromkeys(paths))
    if len(unique) >= _BATCH_MIN:
        _start_writing(unique)
    last_on_disk = {}
    for path, descriptor in _open_each(unique):
        try:
            os.fsync(descriptor)
            last_on_disk[os.fstat(descriptor).st_dev] = path
        except OSError as reason:
            if reason.errno in _WRITE_ERRORS:
                raise OSError(reason.errno, reason.strerror, str(path)) from None
    if sys.platform == "darwin":  # its `fsync` leaves the data in the drive's cache, which one call empties for all
        for _, descriptor in _open_each(last_on_disk.values()):
            with contextlib.suppress(OSError):
                _fcntl.fcntl(descriptor, _fcntl.F_FULLFSYNC)


def _start_writing(paths: Iterable[Path]) -> None:
    """Let Linux write the files side by side, so that one commit of the file system's own journal covers them all."""
    if sys.platform == "linux" and (start := getattr(_ctypes.CDLL(None), "sync_file_range", None)):
        for _, descriptor in _open_each(paths):
            start(descriptor, _ctypes.c_int64(0), _ctypes.c_int64(0), _SYNC_FILE_RANGE_WRITE)


def _open_each(paths: Iterable[Path]) -> Iterator[tuple[Path, int]]:
    access = os.O_RDWR if sys.platform == "win32" else os.O_RDONLY  # Windows syncs only what is open for writing
    for path in paths:
        try:
            if stat.S_IFMT(os.stat(path).st_mode) not in (stat.S_IFREG, stat.S_IFDIR):  # a pipe would block
                continue
            descriptor = open_descriptor(path, access)
        except OSError:
            continue
        try:
            yield path, descriptor
        finally:
            os.close(descriptor)
