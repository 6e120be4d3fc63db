"""Reads the times of a path without opening it.

On Windows, `os.lstat` opens the file, which some disks record as an access. Those of Wine do.
"""

import contextlib
import os
import stat
import struct
import sys
from typing import Final, NamedTuple

from meshwit.lazy import lazy_module
from meshwit.system.disks.file_attributes import read_flags

_ctypes = lazy_module("ctypes")
_ATTRIBUTE_DATA: Final = struct.Struct("<I3Q2I")
"""`WIN32_FILE_ATTRIBUTE_DATA`: the attributes, the times of creation, access and change, and the size."""
_UNIX_EPOCH: Final = 116_444_736_000_000_000
"""In the unit of Windows: 100 ns since 1601."""


class FileTimes(NamedTuple):
    """When a path was last read and written."""

    accessed_ns: int
    modified_ns: int


def read_times(path: os.PathLike[str] | bytes) -> FileTimes:
    """Does not follow a link. Raises OSError."""
    if sys.platform == "win32":
        data = _ctypes.create_string_buffer(_ATTRIBUTE_DATA.size)
        if _ctypes.windll.kernel32.GetFileAttributesExW(os.fsdecode(path), 0, data):
            accessed, modified = _ATTRIBUTE_DATA.unpack(data.raw)[2:4]
            return FileTimes((accessed - _UNIX_EPOCH) * 100, (modified - _UNIX_EPOCH) * 100)
    status = os.lstat(path)
    return FileTimes(status.st_atime_ns, status.st_mtime_ns)


def read_status(path: os.PathLike[str] | bytes) -> os.stat_result:
    """As `os.lstat`, but it does not count as a read of a file. Raises OSError."""
    if sys.platform != "win32":
        return os.lstat(path)
    times, status = read_times(path), os.lstat(path)
    if status.st_atime_ns == times.accessed_ns or not stat.S_ISREG(status.st_mode):
        return status
    if read_flags(status):  # Wine would drop them together with the access time
        return status
    with contextlib.suppress(PermissionError):  # the file then counts as read, which at worst costs a repeat
        os.utime(path, ns=(times.accessed_ns, times.modified_ns))
    fields = {name: getattr(status, name) for name in dir(status) if name.startswith("st_")}
    hidden = {name: value for name, value in fields.items() if name not in os.stat_result.__match_args__}
    return os.stat_result(status, hidden | {"st_atime_ns": times.accessed_ns})
