"""Copies that share their blocks with the original, and the attributes that plain copying loses."""

import contextlib
import errno
import os
import stat
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO, Final

from meshwit.lazy import lazy_module
from meshwit.system.disks.file_attributes import read_extended, read_flags
from meshwit.system.disks.file_times import read_status

_ctypes, _fcntl = lazy_module("ctypes"), lazy_module("fcntl")
_FICLONE: Final = 0x40049409
_FSCTL_SET_SPARSE: Final = 0x900C4
_REFUSALS: Final = errno.EPERM, errno.EACCES, errno.EOPNOTSUPP, errno.ENOTSUP, errno.ENOSYS, errno.EINVAL


def clone_file(original: int, copy: Path) -> bool:
    """Copy an open file at no cost, as APFS, Btrfs and XFS can. Returns False, and creates nothing, if not."""
    if sys.platform == "darwin":
        at_working_directory = -2
        return bool(_ctypes.CDLL(None).fclonefileat(original, at_working_directory, os.fsencode(copy), 0) == 0)
    if sys.platform == "linux":
        with copy.open("xb") as file, contextlib.suppress(OSError):
            _fcntl.ioctl(file.fileno(), _FICLONE, original)
            return True
        copy.unlink()
    return False


def extend_sparsely(file: BinaryIO, size: int) -> None:
    """Fill an empty file with nulls, which take no space if the disk allows that. Raises OSError."""
    if sys.platform != "win32":
        file.truncate(size)
    elif size:  # there, `truncate` writes every byte
        handle, returned = _ctypes.c_void_p(lazy_module("msvcrt").get_osfhandle(file.fileno())), _ctypes.c_uint32()
        control = _ctypes.windll.kernel32.DeviceIoControl
        control(handle, _FSCTL_SET_SPARSE, None, 0, None, 0, _ctypes.byref(returned), None)
        file.seek(size - 1)
        file.write(b"\0")


@contextlib.contextmanager
def ignore_refusal() -> Iterator[None]:
    """Let a file keep the mode or time that its disk has given it, if the disk refuses the one that the block sets.

    Some disks have no modes. Where a mount fixes the owner, as SMB can, even a new file belongs to another user.
    """
    try:
        yield
    except OSError as reason:
        if reason.errno not in _REFUSALS:
            raise


def copy_mode(original: Path, copy: Path) -> None:
    """Give a file the mode of the one that it will replace, if there is one and the disk allows it. Raises OSError."""
    with ignore_refusal(), contextlib.suppress(FileNotFoundError):
        copy.chmod(stat.S_IMODE(original.stat().st_mode))


def copy_ownership(original: Path, copy: Path | int) -> None:
    """Give a file the owner, group and extended attributes of another, as far as this user may."""
    if sys.platform != "win32":
        with contextlib.suppress(OSError):
            status = original.stat()
            os.chown(copy, status.st_uid if os.getuid() == 0 else -1, status.st_gid)
    if sys.platform == "linux":
        with contextlib.suppress(OSError):
            for name in os.listxattr(original):
                with contextlib.suppress(OSError):
                    os.setxattr(copy, name, os.getxattr(original, name))


def read_ownership(file: Path | int) -> tuple[object, ...]:
    """The owner, special bits, flags and extended attributes, for comparison. Raises OSError."""
    status = os.stat(file) if isinstance(file, int) else read_status(file)
    return status.st_uid, status.st_gid, status.st_mode & 0o7000, read_flags(status), read_extended(file)


def link_to(original: Path, name: Path, *, is_folder: bool) -> None:
    """Make a symbolic link; on Windows, where that needs a privilege, a junction for a folder. Raises OSError."""
    if sys.platform == "win32" and is_folder:
        try:
            lazy_module("_winapi").CreateJunction(str(original), str(name))
        except FileExistsError:
            raise
        except OSError:
            with contextlib.suppress(OSError):
                name.rmdir()  # a disk without junctions keeps the empty folder
            raise
    else:
        name.symlink_to(original)
        name.lstat()  # Wine reports success, and creates nothing
