"""Replaces a file by its new version as if that had been written into it.

On macOS and Windows, the tags, access control list and creation date belong to the file, so a plain rename would lose
them. On Linux, `copy_ownership` covers all that can be carried over.
"""

import os
import struct
import sys
from pathlib import Path
from typing import Any, Final

from meshwit.lazy import lazy_module
from meshwit.system import SYSTEM
from meshwit.system.file_copies import ignore_refusal
from meshwit.system.file_replacement import await_release, replace_when_released

_ctypes = lazy_module("ctypes")
_COPYFILE_ACL, _COPYFILE_XATTR = 1, 4
_CREATION_TIME: Final = struct.pack("=HH5I", 5, 0, 0x200, 0, 0, 0, 0)
"""A `struct attrlist` with `ATTR_CMN_CRTIME` alone."""
_REPLACEFILE_IGNORE_MERGE_ERRORS, _REPLACEFILE_IGNORE_ACL_ERRORS = 2, 4


def replace_rewritten(new: Path, file: Path) -> None:
    """Rename `new` to `file`, and carry over as much as the disk allows. Raises OSError."""
    if sys.platform == "darwin":
        replace_on_macos(_ctypes.CDLL(None), new, file)
    elif sys.platform == "win32":
        replace_on_windows(_ctypes.WinDLL("kernel32"), new, file)
    else:
        replace_when_released(new, file)


def replace_on_macos(libc: Any, new: Path, file: Path) -> None:
    """Implement `replace_rewritten` with the C library of macOS. Finder's tags are extended attributes."""
    source, target, before = os.fsencode(file), os.fsencode(new), new.stat()
    reply = _ctypes.create_string_buffer(20)  # its own length in four bytes, and a `struct timespec`
    if libc.getattrlist(source, _CREATION_TIME, reply, _ctypes.c_size_t(len(reply)), 0) == 0:
        created = reply.raw[4:]
        libc.setattrlist(target, _CREATION_TIME, created, _ctypes.c_size_t(len(created)), 0)
    libc.copyfile(source, target, None, _COPYFILE_ACL | _COPYFILE_XATTR)
    replace_when_released(new, file)
    _restore_times(file, before)


def replace_on_windows(kernel32: Any, new: Path, file: Path) -> None:
    """Implement `replace_rewritten` with `ReplaceFileW`, which also keeps named streams."""
    flags, before = _REPLACEFILE_IGNORE_MERGE_ERRORS | _REPLACEFILE_IGNORE_ACL_ERRORS, new.stat()

    def replace() -> None:
        is_held = SYSTEM.is_held(file, is_exclusive=True) or SYSTEM.is_held(new)  # a failure can leave a temporary file
        if is_held or not kernel32.ReplaceFileW(str(file), str(new), None, flags, None, None):
            os.replace(new, file)  # after every failure, the new file still has its own name

    await_release(replace, new, file)
    _restore_times(file, before)


def _restore_times(file: Path, before: os.stat_result) -> None:
    """Copying a resource fork or a stream counts as a write, and the journal identifies the file by its time."""
    if file.stat().st_mtime_ns != before.st_mtime_ns:
        with ignore_refusal():
            os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
