"""Takes the locks that a task has or may have taken in its view, on the caller's own files."""

import contextlib
import fcntl
import os
import stat
import struct
import sys
import time
from collections.abc import Callable, Container, Iterable, Sequence, Set
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from meshwit.system.connections import list_descriptors
from meshwit.system.disks.descriptors import open_descriptor
from meshwit.system.linux_constants import F_OFD_SETLK

assert sys.platform == "linux" or not TYPE_CHECKING

LOCK_FILE_BYTES_MAX: Final = 64
"""A file that is only a lock holds a process id at most."""
HELD_MAX: Final = 100
"""Further files are only tested, since each needs a descriptor."""
_WHOLE_FILE: Final = struct.Struct("h30x")
_RETRY_S: Final = 0.002


def hold_file_locks(paths: Iterable[bytes], patience_s: float) -> contextlib.ExitStack:
    """Lock existing files against both `flock` and `lockf`: all or none, so nobody deadlocks. Raises OSError."""
    return _lock_all([partial(_lock, path) for path in paths], patience_s)


def lock_by_name(path: bytes) -> contextlib.ExitStack | None:
    """Lock whatever has a name now, as `hold_file_locks` does. Returns None if it is locked. Raises OSError.

    If the name is free, it gets an empty file: the task that has asked still has it open, and means the next one.
    """
    with contextlib.suppress(FileExistsError):
        os.close(open_descriptor(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o666))
    with contextlib.suppress(BlockingIOError), contextlib.ExitStack() as stack:
        # Whoever held the lock before may have replaced or removed the file.
        if os.path.samestat(os.fstat(_lock(path, stack)), os.stat(path)):
            return stack.pop_all()
    return None


class OpenFiles(NamedTuple):
    """What some processes have open.

    Attributes:
        paths: all their files.
        locks: those of the examined paths that they have locked, each with whether any of those locks is exclusive.
    """

    paths: set[bytes]
    locks: dict[bytes, bool]


def list_open_files(pids: Iterable[int], examined: Container[bytes]) -> OpenFiles:
    """Look at the descriptors of processes. /proc/locks would make the whole system wait."""
    found = OpenFiles(set(), {})
    for pid, descriptor, link in list_descriptors(pids):
        found.paths.add(path := link.removesuffix(b" (deleted)"))
        if path in examined:
            with contextlib.suppress(OSError), open(f"/proc/{pid}/fdinfo/{descriptor}", "rb", buffering=0) as file:
                if locks := [line for line in file.read().splitlines() if line.startswith(b"lock:")]:
                    found.locks[path] = found.locks.get(path, False) or any(b" WRITE " in line for line in locks)
    return found


def exclude_lock_holders(
    paths: Iterable[bytes],
    patience_s: float,
    *,
    is_writer: bool,
    changing: Container[bytes],
    own: Set[tuple[int, int]] | None = None,
) -> contextlib.ExitStack:
    """Keep other programs from locking files exclusively; a writer also keeps them from sharing mere lock files.

    Files that this process has open are left out: closing another descriptor would release its `lockf` locks. Those
    that it is `changing` are only tested, since a lock on an SMB share would stop that too.

    Args:
        own: a recent result of `identify_open_files`.

    Raises:
        BlockingIOError: its `filename` stays locked.
    """
    found = _identify(paths)
    for file in found.keys() & (own or identify_open_files()) if found else ():
        del found[file]
    steps = [
        partial(
            _share,
            path,
            is_exclusive=is_writer and size <= LOCK_FILE_BYTES_MAX,
            is_held=place < HELD_MAX and path not in changing,
        )
        # The smallest files are the likeliest to be locks, so they get the descriptors.
        for place, (size, path) in enumerate(sorted(found.values()))
    ]
    return _lock_all(steps, patience_s)


def identify_open_files() -> Set[tuple[int, int]]:
    """Return the disk and inode of each file and folder that this process has open."""
    return _identify(b"/proc/self/fd/" + name for name in os.listdir(b"/proc/self/fd")).keys()


def _identify(paths: Iterable[bytes]) -> dict[tuple[int, int], tuple[int, bytes]]:
    """The size and one path of each file and folder, by disk and inode."""
    found = {}
    for path in paths:
        with contextlib.suppress(OSError, ValueError):
            if stat.S_IFMT((status := os.stat(path)).st_mode) in (stat.S_IFREG, stat.S_IFDIR):
                found[status.st_dev, status.st_ino] = status.st_size, path
    return found


def _lock_all(steps: Sequence[Callable[[contextlib.ExitStack], object]], patience_s: float) -> contextlib.ExitStack:
    """Take all locks or none. Releasing them before each pause avoids a deadlock with a program that holds one."""
    until = time.monotonic() + patience_s
    while True:
        with contextlib.ExitStack() as stack:
            try:
                for lock in steps:
                    lock(stack)
            except BlockingIOError:
                if time.monotonic() >= until:
                    raise
            else:
                return stack.pop_all()
        time.sleep(_RETRY_S)


def _lock(path: bytes, stack: contextlib.ExitStack) -> int:
    is_writable = os.path.isfile(path) and os.access(path, os.W_OK)
    descriptor = open_descriptor(path, (os.O_RDWR if is_writable else os.O_RDONLY) | os.O_NONBLOCK)
    stack.callback(os.close, descriptor)
    # On a local disk, the locks of `flock` and of `fcntl` do not exclude each other, so both are needed.
    fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    if is_writable:
        with contextlib.suppress(PermissionError):  # NFS has one kind of lock, which is now held
            fcntl.fcntl(descriptor, F_OFD_SETLK, _WHOLE_FILE.pack(fcntl.F_WRLCK))
    return descriptor


def _share(path: bytes, stack: contextlib.ExitStack, *, is_exclusive: bool, is_held: bool) -> None:
    with contextlib.ExitStack() as briefly:
        try:
            descriptor = open_descriptor(path, os.O_RDONLY | os.O_NONBLOCK)
            owner = stack if is_held else briefly
            owner.callback(os.close, descriptor)
            fcntl.fcntl(descriptor, F_OFD_SETLK, _WHOLE_FILE.pack(fcntl.F_RDLCK))
            fcntl.flock(descriptor, (fcntl.LOCK_EX if is_exclusive else fcntl.LOCK_SH) | fcntl.LOCK_NB)
        except BlockingIOError as error:
            error.filename = path
            raise
        except OSError:  # it is gone or unreadable, or its disk has no such locks
            return
