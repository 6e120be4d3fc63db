"""Makes files and their names survive a power cut."""

import contextlib
import errno
import itertools
import os
import re
import stat
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from meshwit.lazy import lazy_module
from meshwit.system.disks.descriptors import open_descriptor

type AnyPath = Path | bytes
_ctypes, _fcntl = lazy_module("ctypes"), lazy_module("fcntl")
MODE_FOR_SYNC: Final = stat.S_IWUSR if sys.platform == "win32" else stat.S_IRUSR
"""A file without this permission cannot be opened for syncing."""
_WRITE_ERRORS: Final = errno.EIO, errno.ENOSPC, errno.EDQUOT
_SYNC_FILE_RANGE_WRITE: Final = 2
_BATCH_MIN: Final = 8
"""Fewer files are synced one by one, which saves opening each of them twice."""
_WHOLE_DISK_MIN: Final = 100
"""From this many paths on, one call for their whole disk takes a fraction of the time of one for each."""
_UNWRITTEN_BYTES_MAX: Final = 256 * 10**6
"""That call also waits for what other programs have written, so it is not made if more than this is unwritten."""
_LOCAL_DISKS: Final = b"ext4", b"xfs", b"f2fs"
"""On these, it is known to be as reliable. FUSE, for one, ignores it."""
_REPORTS_ERRORS_FROM: Final = 5, 8


def sync_paths(paths: Iterable[AnyPath]) -> None:
    """Wait until the contents of these files, and the names in these folders, are on their disks.

    A path is skipped if it is gone or cannot be synced, as is the case for folders on Windows and some network drives.

    Raises:
        OSError: a disk could not write the data.
    """
    unique = list(dict.fromkeys(paths))
    if sys.platform == "linux" and len(unique) >= _WHOLE_DISK_MIN:
        unique = _sync_whole_disks(unique)
    if len(unique) >= _BATCH_MIN:
        _start_writing(unique)
    last_on_disk = {}
    for path, descriptor in _open_each(unique):
        try:
            os.fsync(descriptor)
            last_on_disk[os.fstat(descriptor).st_dev] = path
        except OSError as reason:
            if reason.errno in _WRITE_ERRORS:
                raise OSError(reason.errno, reason.strerror, os.fsdecode(path)) from None
    if sys.platform == "darwin":  # its `fsync` leaves the data in the drive's cache, which one call empties for all
        for _, descriptor in _open_each(last_on_disk.values()):
            with contextlib.suppress(OSError):
                _fcntl.fcntl(descriptor, _fcntl.F_FULLFSYNC)


def _sync_whole_disks(paths: list[AnyPath]) -> list[AnyPath]:
    """Where Linux can do so cheaply, sync the disks of these paths. Returns the paths that are left."""
    sync_disk = getattr(_ctypes.CDLL(None), "syncfs", None)
    if sync_disk is None or not (disks := _list_quiet_disks()):
        return paths
    by_disk: dict[int, list[AnyPath]] = {}
    for path in paths:
        with contextlib.suppress(OSError):
            by_disk.setdefault(os.stat(path).st_dev, []).append(path)
    for disk in disks & by_disk.keys():
        for _, descriptor in itertools.islice(_open_each(by_disk[disk]), 1):
            if sync_disk(descriptor) == 0:  # after an error, the single calls show which file it concerns
                del by_disk[disk]
    return [path for left in by_disk.values() for path in left]


def _list_quiet_disks() -> set[int]:
    """Return the device numbers of the `_LOCAL_DISKS`; none if much data waits to be written, or the kernel is old."""
    if sys.platform != "linux":
        return set()
    try:
        release = tuple(map(int, re.findall(r"\d+", os.uname().release)[:2]))
        unwritten = re.findall(rb"(?m)^(?:Dirty|Writeback): +(\d+) kB", Path("/proc/meminfo").read_bytes())
        mounts = re.findall(rb"(?m)^\d+ \d+ (\d+):(\d+) .* - (\w+) ", Path("/proc/self/mountinfo").read_bytes())
    except OSError:
        return set()
    if release < _REPORTS_ERRORS_FROM or sum(map(int, unwritten)) * 1024 > _UNWRITTEN_BYTES_MAX:
        return set()
    return {os.makedev(int(major), int(minor)) for major, minor, kind in mounts if kind in _LOCAL_DISKS}


def _start_writing(paths: Iterable[AnyPath]) -> None:
    """Let Linux write the files side by side, so that one commit of the file system's own journal covers them all."""
    if sys.platform == "linux" and (start := getattr(_ctypes.CDLL(None), "sync_file_range", None)):
        for _, descriptor in _open_each(paths):
            start(descriptor, _ctypes.c_int64(0), _ctypes.c_int64(0), _SYNC_FILE_RANGE_WRITE)


def _open_each(paths: Iterable[AnyPath]) -> Iterator[tuple[AnyPath, int]]:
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
