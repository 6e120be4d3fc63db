"""What a file has besides its content, mode and times: extended attributes, flags and a creation date."""

import contextlib
import os
import stat
import sys
from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import Any, Final

from meshwit.lazy import lazy_module

_ctypes = lazy_module("ctypes")
_OF_MACOS: Final = frozenset({b"com.apple.provenance", b"com.apple.macl", b"com.apple.lastuseddate#PS"})
"""macOS sets these when a program merely writes or opens a file."""
_WINDOWS_FLAGS: Final = stat.FILE_ATTRIBUTE_HIDDEN | stat.FILE_ATTRIBUTE_SYSTEM
_BSD_FLAGS: Final = stat.UF_HIDDEN | stat.UF_NODUMP | stat.UF_IMMUTABLE | stat.UF_APPEND


def read_flags(status: os.stat_result) -> int:
    """The flags that people set with `attrib` on Windows, and with `chflags` on macOS."""
    return int(getattr(status, "st_file_attributes", 0) & _WINDOWS_FLAGS | getattr(status, "st_flags", 0) & _BSD_FLAGS)


def read_creation_time(status: os.stat_result) -> float:
    """In seconds; 0 where programs cannot set it."""
    if sys.platform == "win32" and not hasattr(status, "st_birthtime"):
        return status.st_ctime
    return float(getattr(status, "st_birthtime", 0))


def read_extended(file: Path | int) -> dict[bytes, bytes]:
    """The extended attributes; none if they cannot be read."""
    with contextlib.suppress(OSError):
        if (libc := load_macos_library()) and isinstance(file, Path):
            return _read_on_macos(libc, os.fsencode(file))
        if sys.platform == "linux":
            return {os.fsencode(name): os.getxattr(file, name) for name in os.listxattr(file)}
    return {}


def has_marks(file: Path) -> bool:
    """Whether a file has flags or extended attributes that a person may have set."""
    try:
        return bool(read_flags(file.stat()) or _read_marks(file))
    except OSError, ValueError:
        return False


def copy_marks(original: Path, copy: Path) -> None:
    """Give a copy those flags and attributes, as far as its disk allows. Flags that forbid changes are left out."""
    with contextlib.suppress(OSError):
        for name, value in _read_marks(original).items():
            if libc := load_macos_library():
                libc.setxattr(os.fsencode(copy), name, value, _ctypes.c_size_t(len(value)), 0, 0)
            elif sys.platform == "linux":
                os.setxattr(copy, name, value)
        if sys.platform == "win32" and (flags := read_flags(original.stat())):
            _ctypes.windll.kernel32.SetFileAttributesW(str(copy), copy.stat().st_file_attributes | flags)
        if sys.platform == "darwin" and (flags := read_flags(original.stat()) & (stat.UF_HIDDEN | stat.UF_NODUMP)):
            os.chflags(copy, copy.stat().st_flags | flags)


@cache
def load_macos_library() -> Any:
    """The C library of macOS, for whose extended attributes Python has no functions; None on other systems."""
    if sys.platform != "darwin":
        return None
    libc = _ctypes.CDLL(None)
    libc.listxattr.restype = libc.getxattr.restype = _ctypes.c_ssize_t
    return libc


def _read_marks(file: Path) -> dict[bytes, bytes]:
    """Linux also keeps access control lists and security labels as attributes."""
    of_system = (b"system.", b"security.", b"trusted.")
    return {name: value for name, value in read_extended(file).items() if not name.startswith(of_system)}


def _read_on_macos(libc: Any, path: bytes) -> dict[bytes, bytes]:
    def read_value(name: bytes) -> bytes:
        return _read_sized(lambda buffer, size: libc.getxattr(path, name, buffer, size, 0, 0))

    names = _read_sized(lambda buffer, size: libc.listxattr(path, buffer, size, 0)).split(b"\0")
    return {name: read_value(name) for name in names if name and name not in _OF_MACOS}


def _read_sized(call: Callable[[Any, Any], int]) -> bytes:
    """Without a buffer, these functions return the size that they need."""
    if (size := call(None, _ctypes.c_size_t(0))) <= 0:
        return b""
    buffer = _ctypes.create_string_buffer(size)
    size = call(buffer, _ctypes.c_size_t(size))
    return bytes(buffer.raw[: max(0, size)])
