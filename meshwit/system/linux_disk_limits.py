"""Find the limits on Linux that `statvfs` does not show: disk quotas, and the Windows drive below WSL 2."""

import contextlib
import ctypes
import os
import re
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Final

from meshwit.system.mounting.mountinfo import parse_mountinfo

assert sys.platform == "linux" or not TYPE_CHECKING

_GET_USER_QUOTA: Final = 0x80000700
"""This is `QCMD(Q_GETQUOTA, USRQUOTA)` in quotactl(2)."""
_GET_GROUP_QUOTA: Final = 0x80000701
_QUOTA_BLOCK_BYTES: Final = 1024
_QuotaRecord = ctypes.c_uint64 * 9
"""A `struct dqblk` begins with the hard and the soft limit in blocks, and the usage in bytes."""


def list_free_bytes(folder: Path, mountinfo: str) -> Iterator[int]:
    """Yield the room that each such limit leaves in a folder, given `/proc/self/mountinfo`. Raises OSError."""
    status = folder.stat()
    mounts = parse_mountinfo(mountinfo)
    device = f"{os.major(status.st_dev)}:{os.minor(status.st_dev)}"
    disk = next((mount for mount in mounts if mount.device == device), None)
    if disk is None:
        return
    if disk.source.startswith("/dev/"):
        yield from _read_quota(_GET_USER_QUOTA, disk.source, os.geteuid())
        yield from _read_quota(_GET_GROUP_QUOTA, disk.source, status.st_gid)
    # The root of WSL 2 is a growing image file. Linux cannot see on which drive, so this assumes the default one.
    if any(mount.point == "/" and mount.device == device for mount in mounts):
        for mount in mounts:
            if mount.kind == "9p" and re.search(r"aname=drvfs;path=C:\\?(;|$)", mount.options):
                with contextlib.suppress(OSError):
                    yield shutil.disk_usage(mount.point).free


def _read_quota(command: int, device: str, owner: int) -> list[int]:
    """Return the room below each limit that is set. A soft limit counts, since it becomes hard after some days."""
    quotactl = getattr(ctypes.CDLL(None), "quotactl", None)
    record = _QuotaRecord()
    if quotactl is None or quotactl(ctypes.c_uint(command), os.fsencode(device), ctypes.c_uint(owner), record) != 0:
        return []
    hard, soft, used = record[:3]
    return [max(0, limit * _QUOTA_BLOCK_BYTES - used) for limit in (hard, soft) if limit]
