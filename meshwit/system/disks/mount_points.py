"""Distinguishes a folder on a drive from the empty mount point that remains while the drive is absent."""

import os
from pathlib import Path


def find_mount_point(folder: Path) -> bytes:
    """Return where the drive that holds a folder is mounted. The folder need not exist yet."""
    real = Path(os.path.realpath(folder))
    return os.fsencode(next((path for path in (real, *real.parents) if os.path.ismount(path)), ""))


def is_mounted(mount_point: bytes) -> bool:
    """Return whether a drive is mounted at an earlier result of `find_mount_point`. True if that is empty."""
    if not mount_point:
        return True
    name = os.fsdecode(mount_point)
    # Looking inside first lets an automounter bring the drive back.
    return os.path.isdir(os.path.join(name, os.curdir)) and os.path.ismount(name)
