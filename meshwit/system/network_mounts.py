"""Finds the network drives of this device, on which a path can mean the same file as on other devices.

Since those devices can change such a file, it also reads statuses past the cache of a drive.
"""

import errno
import os
import sys
from functools import cache
from typing import Any, Final

from meshwit.lazy import lazy_module

_ctypes, _psutil = lazy_module("ctypes"), lazy_module("psutil")
_AT_FDCWD, _AT_SYMLINK_NOFOLLOW, _AT_NO_AUTOMOUNT, _AT_STATX_FORCE_SYNC = -100, 0x100, 0x800, 0x2000
_STATX_BASIC_STATS, _STATX_BYTES = 0x7FF, 256
_TYPES: Final = (
    "nfs",
    "cifs",
    "smb",
    "afpfs",
    "9p",
    "ceph",
    "glusterfs",
    "lustre",
    "beegfs",
    "gpfs",
    "fuse.",
    "webdav",
)


def list_network_mounts() -> list[str]:
    """Their mount points, each with a separator at its end."""
    mounts = _psutil.disk_partitions(all=True)
    remote = (mount for mount in mounts if mount.fstype.startswith(_TYPES) or "remote" in mount.opts.split(","))
    return [os.path.join(mount.mountpoint, "") for mount in remote]


def read_current_status(path: bytes) -> os.stat_result:
    """Do as `os.lstat`, but on Linux ask the server of a network drive. Its cached answer can be a minute old.

    Examine a folder before its entries: NFS forgets the names in a folder when it finds that this has changed.
    Opening a file would refresh it too, but closing it would release this process's `lockf` locks on it.
    """
    found = os.lstat(path)
    # Network drives have no block device. Neither have tmpfs and Btrfs, where the further calls are cheap.
    if sys.platform == "linux" and os.major(found.st_dev) == 0 and (statx := _load_statx()):
        flags = _AT_STATX_FORCE_SYNC | _AT_SYMLINK_NOFOLLOW | _AT_NO_AUTOMOUNT
        result = _ctypes.create_string_buffer(_STATX_BYTES)
        if statx(_AT_FDCWD, path, flags, _STATX_BASIC_STATS, result) and _ctypes.get_errno() == errno.ENOENT:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
        return os.lstat(path)
    return found


@cache
def _load_statx() -> Any:
    return getattr(_ctypes.CDLL(None, use_errno=True), "statx", None)
