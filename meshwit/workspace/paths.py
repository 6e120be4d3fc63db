"""Relative paths that come from another device."""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO, Final

_SPECIAL_ON_WINDOWS: Final = re.compile(rb'(?i)[\x00-\x1f\\<>:"|?*]|[. ]$|^(con|prn|aux|nul|com\d|lpt\d)(\.|$)')
_CHUNK_BYTES: Final = 1 << 20


def below(folder: Path, path: bytes) -> Path:
    """Join a folder and a path. Raises ValueError if the path leaves it, or is not a valid name on this system."""
    for part in path.split(b"/"):
        if part in (b"", b".", b"..") or b"\0" in part or (os.sep == "\\" and _SPECIAL_ON_WINDOWS.search(part)):
            raise ValueError(f"{shown(path)} is not a valid path inside the folder")
    return folder / os.fsdecode(path)


def parents(path: bytes) -> Iterator[bytes]:
    """The folders above a path, outermost first."""
    return (path[: found.start()] for found in re.finditer(b"/", path))


def link_destination(path: bytes, target: bytes) -> bytes | None:
    """Where a symbolic link points; None if that may be outside the folder, as with `other-link/..`."""
    destination = posixpath.normpath(posixpath.join(posixpath.dirname(path), target))
    descent = re.sub(rb"^(\.\.?(/+|$))*", b"", target)
    if b".." in descent.split(b"/") or re.search(rb"[\\:\0]", target) or destination.split(b"/")[0] in (b"", b".."):
        return None
    return destination


def shown(path: bytes) -> str:
    """A path for messages."""
    return path.decode(errors="backslashreplace")


def have_same_start(file: BinaryIO, other: BinaryIO, size: int) -> bool:
    """True if both files have at least `size` bytes, and these are equal."""
    while size and (chunk := other.read(min(size, _CHUNK_BYTES))) and file.read(len(chunk)) == chunk:
        size -= len(chunk)
    return not size
