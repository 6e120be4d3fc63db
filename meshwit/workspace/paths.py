"""Paths as devices exchange them.

A path is relative to the job's folder, or **outside** it, and then begins with `/`. On Windows, the first name of an
outside path is its drive or share, as in `/C:/data/a.txt`.
"""

import contextlib
import itertools
import os
import posixpath
import re
import stat
import unicodedata
from collections.abc import Iterator
from functools import lru_cache
from pathlib import Path, PurePath
from typing import BinaryIO, Final

from meshwit.files.file_names import is_valid_name
from meshwit.files.python_sources import BYTECODE_FOLDER

_CHUNK_BYTES: Final = 1 << 20


def locate(folder: Path, path: bytes | str) -> Path:
    """Return the file of this device that a path names."""
    name = os.fsdecode(path)
    if os.sep == "\\" and name.startswith("/"):
        drive, _, rest = name[1:].partition("/")
        return Path(f"{drive}/", rest)
    return folder / name


def locate_quickly(folder: bytes, path: bytes) -> bytes:
    """The same as `locate` for many paths, since a `Path` costs more than most system calls."""
    return os.path.join(folder, path) if os.sep == "/" else os.fsencode(locate(Path(os.fsdecode(folder)), path))


def name_outside(file: PurePath) -> str:
    """Return the outside path for an absolute one. This reverses `locate`."""
    drive = file.drive.upper() if file.drive.endswith(":") else file.drive
    return "/" + "/".join(filter(None, (drive, *file.parts[1:])))


def join_inside(folder: Path, path: bytes) -> Path:
    """Join a folder and a path. Raises as `check_inside`."""
    check_inside(path)
    return folder / os.fsdecode(path)


def check_inside(path: bytes) -> None:
    """Raise ValueError if a relative path leaves its folder, or is not a valid name on this system."""
    if not all(map(is_valid_name, path.split(b"/"))):
        raise ValueError(f"{display_path(path)} is not a valid path inside the folder")


def check_outside(path: bytes) -> None:
    """Raise ValueError if an outside path is not valid on this system."""
    drive, _, rest = path[1:].partition(b"/")
    check_inside(rest if os.sep == "\\" and os.path.splitdrive(drive) == (drive, b"") and drive else path[1:])


def parents(path: bytes) -> Iterator[bytes]:
    """The folders above a path, outermost first, without the root."""
    return iter(_list_down_to(path.rpartition(b"/")[0]))


def list_upwards(path: bytes) -> list[bytes]:
    """The folders above a path, innermost first, and with the root: `/` for an outside path, and otherwise `.`."""
    return [*reversed(list(parents(path))), b"/" if path.startswith(b"/") else b"."]


@lru_cache(1024)  # a commit asks about each of its files many times, and they share a few folders
def _list_down_to(folder: bytes) -> tuple[bytes, ...]:
    ends = (end for end, byte in enumerate(folder + b"/") if end and byte == ord("/"))
    return tuple(folder[:end] for end in ends)


def is_within(path: bytes, *folders: bytes) -> bool:
    """Whether a path is one of the folders, or below one. Links are not followed."""
    return any((path + b"/").startswith(folder.removesuffix(b"/") + b"/") for folder in folders)


def is_bytecode(path: bytes) -> bool:
    """True for Python's cache folders and their contents, of which any version will do."""
    return BYTECODE_FOLDER.encode() in path.split(b"/")


def is_code(path: bytes) -> bool:
    """True for Python's modules and for shared libraries."""
    return path.endswith((b".py", b".pyc")) or is_shared_library(path)


def is_shared_library(path: bytes) -> bool:
    """True for names such as `libz.so` and `libz.so.1`."""
    return path.endswith(b".so") or b".so." in path


def status_of(path: Path | bytes) -> os.stat_result | None:
    """The result of `lstat`; None if nothing has that name. Raises OSError."""
    try:
        return os.lstat(path)
    except FileNotFoundError, NotADirectoryError:
        return None


def listed_spelling(folder: Path, path: bytes) -> bytes:
    """An existing path as its folders list it, on a disk that ignores case or Unicode normalization."""
    if path.startswith(b"/"):
        file = locate(folder, path)
        if not (rest := "/".join(file.parts[1:])):
            return path
        return path.removesuffix(os.fsencode(rest)) + listed_spelling(Path(file.anchor), os.fsencode(rest))
    parts: list[str] = []
    for name in os.fsdecode(path).split("/"):
        parent = os.path.join(folder, *parts)
        others = {name.swapcase(), unicodedata.normalize("NFC", name), unicodedata.normalize("NFD", name)} - {name}
        has_others = any(os.path.lexists(os.path.join(parent, other)) for other in others)
        if has_others and name not in (listed := os.listdir(parent)):
            name = next((other for other in listed if fold_name(other) == fold_name(name)), name)
        parts.append(name)
    return os.fsencode("/".join(parts))


def ignores_case(folder: Path) -> bool:
    """Whether a folder finds its entries under other spellings. If none has a letter, its own name is tried."""
    with contextlib.suppress(OSError), os.scandir(folder) as entries:
        for path in itertools.chain(map(Path, entries), (folder, *folder.parents)):
            if path.name.isascii() and (other := path.name.swapcase()) != path.name:
                # Some disks give each spelling its own inode, so only a listing tells one file from two.
                return os.path.lexists(path.with_name(other)) and not {path.name, other} <= {*os.listdir(path.parent)}
    return False


def fold_name(name: str) -> str:
    """Equal for spellings that some disks take for one name."""
    return unicodedata.normalize("NFD", name).casefold()


def link_destination(path: bytes, target: bytes) -> bytes | None:
    """Where a symbolic link points; None if that may be outside the folder, as with `other-link/..`."""
    destination = posixpath.normpath(posixpath.join(posixpath.dirname(path), target))
    descent = re.sub(rb"^(\.\.?(/+|$))*", b"", target)
    if b".." in descent.split(b"/") or re.search(rb"[\\:\0]", target) or destination.split(b"/")[0] in (b"", b".."):
        return None
    return destination


def display_path(path: bytes) -> str:
    """A path for messages."""
    return path.decode(errors="backslashreplace")


def have_same_start(file: BinaryIO, other: BinaryIO, size: int) -> bool:
    """True if both files have at least `size` bytes, and these are equal."""
    while size and (chunk := other.read(min(size, _CHUNK_BYTES))) and file.read(len(chunk)) == chunk:
        size -= len(chunk)
    return not size


def remove_tree(path: Path) -> None:
    """Delete a file or folder as far as possible, even if it is read-only. Does not follow links."""
    with contextlib.suppress(OSError, RecursionError):
        status = path.lstat()
        if stat.S_ISDIR(status.st_mode) and not getattr(status, "st_reparse_tag", 0):
            path.chmod(0o700)
            for child in list(path.iterdir()):
                remove_tree(child)
            path.rmdir()
            return
        try:
            path.unlink()
        except PermissionError:
            path.chmod(0o600)
            path.unlink()
