"""File leases of Linux and Android: a process that opens a leased file waits until the holder has reacted.

The kernel stops waiting after `/proc/sys/fs/lease-break-time`, by default 45 s. An open with `O_NONBLOCK` does not
wait, but fails. On other systems no lease is granted.
"""

import contextlib
import os
import signal
import struct
import sys
import time
from collections.abc import Mapping
from typing import Final

from meshwit.lazy import lazy_module
from meshwit.system.disks.descriptors import open_descriptor

_fcntl, _resource = lazy_module("fcntl"), lazy_module("resource")
_F_SETOWN_EX: Final = 15
_F_OWNER_TID: Final = 0
_SPARE_DESCRIPTORS: Final = 512


def reserve_descriptors(count: int) -> bool:
    """Make room for this many leases, each of which needs an open file. Returns False if there are no leases."""
    if sys.platform != "linux" and sys.platform != "android":
        return False
    soft, hard = _resource.getrlimit(_resource.RLIMIT_NOFILE)
    try:
        if soft < count + _SPARE_DESCRIPTORS:
            _resource.setrlimit(_resource.RLIMIT_NOFILE, (min(hard, 2 * count + _SPARE_DESCRIPTORS), hard))
    except OSError, ValueError:
        return False
    return bool(hard >= count + _SPARE_DESCRIPTORS)


def take_lease(descriptor: int, thread: int) -> bool:
    """Lease a file that nobody else has open, until it is closed. `thread` is the native id of one in `await_break`."""
    if sys.platform != "linux" and sys.platform != "android":
        return False
    try:
        _fcntl.fcntl(descriptor, _fcntl.F_SETSIG, signal.SIGURG)  # the default, SIGIO, would end the process
        with contextlib.suppress(OSError):  # then only polling finds the break
            _fcntl.fcntl(descriptor, _F_SETOWN_EX, struct.pack("ii", _F_OWNER_TID, thread))
        _fcntl.fcntl(descriptor, _fcntl.F_SETLEASE, _fcntl.F_WRLCK)
    except OSError:
        return False
    return True


def is_open_for_writing(file: os.PathLike[str]) -> bool:
    """Whether a process is known to have a file open for writing."""
    if sys.platform == "linux":
        with contextlib.suppress(OSError), open(open_descriptor(file, os.O_RDONLY | os.O_NONBLOCK), "rb", 0) as opened:
            _fcntl.fcntl(opened, _fcntl.F_SETSIG, signal.SIGURG)
            try:
                _fcntl.fcntl(opened, _fcntl.F_SETLEASE, _fcntl.F_RDLCK)
            except BlockingIOError:  # so does NFS without a delegation, where the slower way is right too
                return True
    return False


def select_broken[T](descriptors: Mapping[T, int]) -> list[T]:
    """The keys of the leased files that a process has tried to open."""
    fcntl, command, intact = _fcntl.fcntl, _fcntl.F_GETLEASE, _fcntl.F_WRLCK
    return [key for key, descriptor in descriptors.items() if fcntl(descriptor, command) != intact]


def find_path(descriptor: int) -> str:
    """Where a leased file is now. Raises OSError."""
    return os.readlink(f"/proc/self/fd/{descriptor}")


def is_awaited(descriptor: int) -> bool:
    """Whether the process that broke a lease is known to be still waiting."""
    try:
        _fcntl.fcntl(descriptor, _fcntl.F_SETLEASE, _fcntl.F_WRLCK)
    except BlockingIOError:
        return True
    return False


def await_break(timeout_s: float) -> None:
    """Return when a lease that names this thread may have been broken, or after a time."""
    if sys.platform == "linux" or sys.platform == "android":
        with contextlib.suppress(OSError):  # a sandbox may forbid it
            signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGURG])
            signal.sigtimedwait([signal.SIGURG], timeout_s)
            return
    time.sleep(timeout_s)
