"""Operations on descriptors that differ between systems."""

import os
import sys
import time
from typing import Final

from meshwit.lazy import lazy_module

_LOCKED_OFFSET: Final = 1 << 40
"""A lock on Windows keeps readers from its bytes, so it is placed beyond the end."""
_LOCK_WAIT_S: Final = 5.0
_PATH_BYTES_MAX: Final = 1024


def append_in_one_piece(descriptor: int, data: bytes) -> int:
    """Write to a file that several processes have opened with `O_APPEND`. Returns and raises as `os.write`."""
    if sys.platform == "win32":  # there, appending is a seek and a write, between which another process can write
        msvcrt, deadline = lazy_module("msvcrt"), time.monotonic() + _LOCK_WAIT_S
        os.lseek(descriptor, _LOCKED_OFFSET, os.SEEK_SET)
        while True:
            try:
                msvcrt.locking(descriptor, msvcrt.LK_NBLCK, 1)  # the blocking form would pause for a second
                break
            except PermissionError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.001)
        try:
            return os.write(descriptor, data)
        finally:
            os.lseek(descriptor, _LOCKED_OFFSET, os.SEEK_SET)
            msvcrt.locking(descriptor, msvcrt.LK_UNLCK, 1)
    return os.write(descriptor, data)


def find_open_path(descriptor: int) -> str:
    """Return the path of an open file or folder. Raises OSError, and always does on Windows."""
    if sys.platform == "darwin":
        fcntl = lazy_module("fcntl")
        return os.fsdecode(fcntl.fcntl(descriptor, fcntl.F_GETPATH, bytes(_PATH_BYTES_MAX)).rstrip(b"\0"))
    return os.readlink(f"/proc/self/fd/{descriptor}")
