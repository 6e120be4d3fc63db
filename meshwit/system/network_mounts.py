"""Finds the network drives of this device, on which a path can mean the same file as on other devices."""

from __future__ import annotations

import os
from typing import Final

from meshwit.lazy import lazy_module

_psutil = lazy_module("psutil")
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
