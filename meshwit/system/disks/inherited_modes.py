"""Finds the mode that new files get from the default access control list of a folder, as in a group's project."""

import os
import struct
import sys
from pathlib import Path
from typing import Final

DEFAULT_ACL: Final = "system.posix_acl_default"
_ACL_OWNER, _ACL_GROUP, _ACL_MASK, _ACL_OTHERS = 1, 4, 16, 32


def read_default_mode(folder: Path | bytes) -> int | None:
    """Return the permissions that a folder allows its new files in place of the umask; None if the umask applies."""
    if sys.platform != "linux":
        return None
    try:
        # The attribute holds a version, and then a tag, permissions and an id for each entry; see also acl(5).
        entries: dict[int, int] = dict(struct.iter_unpack("<HH4x", os.getxattr(folder, DEFAULT_ACL)[4:]))
        return entries[_ACL_OWNER] << 6 | entries.get(_ACL_MASK, entries[_ACL_GROUP]) << 3 | entries[_ACL_OTHERS]
    except OSError, KeyError, struct.error:
        return None


def inherit_mode(mode: int, default_mode: int, umask: int) -> int:
    """Return the mode that a file which was created elsewhere, under a umask, would have got under a default ACL.

    Any mode but the umask's own was chosen by a program, and stays. So does a private one, which may have been chosen.
    """
    for requested in (0o666, 0o777):
        if mode == requested & ~umask and mode & 0o077:
            return requested & default_mode
    return mode
