"""Reads the caller's files, on its own device: for a view there, and for its peer to serve."""

import contextlib
import os
import stat
import sys
import time
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final, Protocol

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system.disks.descriptors import open_descriptor
from meshwit.system.disks.inherited_modes import DEFAULT_ACL, read_default_mode
from meshwit.system.network_mounts import read_current_status
from meshwit.workspace.file_view.queries import FolderNames, ViewFaultError
from meshwit.workspace.folder_listing import is_internal_name
from meshwit.workspace.observations import (
    HAS_ATTRIBUTES,
    HAS_CAPABILITIES,
    IS_OWN,
    MAY_ENTER,
    MAY_READ,
    MAY_WRITE,
    FileStatus,
    ViewFaultKind,
)
from meshwit.workspace.paths import display_path

TICK_NS: Final = 12 * 10**6
"""Two changes within this time can leave a file with the same times. Some disks store only whole seconds."""
_COARSE_TICK_NS: Final = 2 * 10**9


class FileSource(Protocol):
    """The caller's files. Methods raise the OSError that the caller would get, and ViewFaultError."""

    def begin_task(self) -> None:
        """From now on, show nothing that is older than this moment."""

    def forget_statuses(self) -> None:
        """Act as `begin_task`, but in the middle of a task."""

    def status(self, path: bytes, *, is_fresh: bool = False) -> FileStatus | None:
        """Return the status of a path, or None if it is absent. With `is_fresh`, no cache is used."""

    def refresh(self, paths: Iterable[bytes]) -> None:
        """Prepare for `status` of many paths."""

    def names(self, path: bytes, *, is_fresh: bool = False) -> FolderNames:
        """The entries of a folder."""

    def read(self, path: bytes, status: FileStatus, offset: int, size: int) -> bytes:
        """Bytes of exactly this version of a file."""


class CallerFiles:
    """A `FileSource` on the caller's device. Thread-safe."""

    def __init__(self) -> None:
        self._user = os.geteuid()

    def begin_task(self) -> None:
        """Nothing is cached."""

    def forget_statuses(self) -> None:
        """Nothing is cached."""

    def refresh(self, paths: Iterable[bytes]) -> None:
        """Nothing is cached."""

    def status(self, path: bytes, *, is_fresh: bool = False) -> FileStatus | None:
        """See `FileSource`."""
        try:
            found = read_current_status(path)
            is_link = stat.S_ISLNK(found.st_mode)
            target = os.readlink(path) if is_link else b""
        except FileNotFoundError, NotADirectoryError:
            return None
        attributes = [] if is_link else _list_attributes(path)
        return FileStatus(
            mode=found.st_mode,
            size=found.st_size,
            modified_ns=found.st_mtime_ns,
            changed_ns=found.st_ctime_ns,
            disk=found.st_dev,
            inode=found.st_ino,
            names=found.st_nlink,
            blocks=found.st_blocks,
            rights=IS_OWN if is_link else self._find_rights(path, found) | _summarize_attributes(attributes),
            target=target,
            accessed_ns=found.st_atime_ns,
            default_mode=read_default_mode(path) if DEFAULT_ACL in attributes else None,
        )

    def _find_rights(self, path: bytes, found: os.stat_result) -> int:
        """Return what the caller may do with a file. A view cannot tell, since it shows all files as the caller's."""
        mode = found.st_mode
        possible = MAY_READ | MAY_WRITE | (MAY_ENTER if mode & 0o111 or stat.S_ISDIR(mode) else 0)
        if self._user == 0:
            return IS_OWN | possible
        is_own = found.st_uid == self._user
        if is_own and mode & 0o700:  # some drives answer every `access` with yes, even for a write-protected file
            return IS_OWN | mode >> 6 & 7
        # The access lists of NFSv4 and SMB can grant what no bit of the mode shows.
        granted = IS_OWN if is_own else mode & mode >> 3 & 7
        unclear = (right for right in (MAY_READ, MAY_WRITE, MAY_ENTER) if right & possible & ~granted)
        return granted | sum(right for right in unclear if os.access(path, right))

    def names(self, path: bytes, *, is_fresh: bool = False) -> FolderNames:
        """See `FileSource`."""
        # The time is read first, so that a change during the scan makes the listing look outdated, not current.
        changed_ns = read_current_status(path).st_ctime_ns
        is_recent = _time_to_settle(changed_ns) > 0
        with os.scandir(path) as found:
            entries = [entry for entry in found if not is_internal_name(entry.name)]
        names = b"/".join([entry.name for entry in entries])
        return FolderNames(names, bytes(map(_find_type, entries)), 0 if is_recent else changed_ns)

    def read(self, path: bytes, status: FileStatus, offset: int, size: int) -> bytes:
        """See `FileSource`."""
        if (wait_s := _time_to_settle(status.changed_ns)) > 0:  # so that any later change gives another version
            time.sleep(wait_s)
        try:
            # The name may stand for a link or a pipe by now, and opening a pipe would block.
            descriptor = open_descriptor(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
        except FileNotFoundError, NotADirectoryError:
            raise describe_change(path) from None
        try:
            data = os.pread(descriptor, size, offset) if stat.S_ISREG(status.mode) else b""
            # Only a check after the read also notices a write during it.
            now = os.fstat(descriptor)
        finally:
            os.close(descriptor)
        if (now.st_mode, now.st_size, now.st_mtime_ns, now.st_ctime_ns, now.st_ino) != status.version:
            raise describe_change(path)
        return data


def describe_change(path: bytes) -> ViewFaultError:
    """The error for a file that has changed under an attempt."""
    return ViewFaultError(ViewFaultKind.CHANGED, f"used {display_path(path)}, which changed meanwhile", path)


def _list_attributes(path: bytes) -> list[str]:
    with contextlib.suppress(OSError):
        return os.listxattr(path)
    return []


def _summarize_attributes(names: list[str]) -> int:
    bits = HAS_CAPABILITIES if "security.capability" in names else 0
    return bits | (HAS_ATTRIBUTES if any(name.startswith("user.") for name in names) else 0)


def _time_to_settle(changed_ns: int) -> float:
    """Return the seconds during which a further change could leave a file with the same times."""
    # A round time suggests a disk that stores no finer ones, such as FAT.
    tick_ns = TICK_NS if changed_ns % 10**7 else _COARSE_TICK_NS
    age_ns = time.time_ns() - changed_ns
    return (tick_ns - age_ns) / 10**9 if -tick_ns < age_ns < tick_ns else 0.0


def _find_type(entry: os.DirEntry[bytes]) -> int:
    if entry.is_file(follow_symlinks=False):
        return stat.S_IFREG >> 12
    if entry.is_dir(follow_symlinks=False):
        return stat.S_IFDIR >> 12
    return stat.S_IFLNK >> 12 if entry.is_symlink() else 0
