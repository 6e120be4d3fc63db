"""Writes files whole or not at all: nothing else is ever seen under their names, whatever ends the program."""

from __future__ import annotations

import errno
import os
import stat
import sys
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final

_NAMELESS: Final = getattr(os, "O_TMPFILE", 0)
_PIECE_BYTES: Final = 1 << 20


@contextmanager
def whole_file(
    target: Path, *, durable: bool = False, rename: Callable[[Path, Path], object] = Path.replace
) -> Iterator[BinaryIO]:
    """A new file that takes the place of `target`, with its permissions, once the block has ended without an error.

    Until then it has no name on Linux, where the disk can do that: the system removes it if the program is killed.
    Elsewhere it is a hidden file beside the target. `durable` waits until the disk has it; `rename` gives it its name.

    Raises:
        OSError: the disk refuses it; what was there stays.
    """
    part = target.with_name(f".{uuid.uuid4().hex}.part")
    nameless = _nameless(target.parent)
    try:
        with part.open("xb") if nameless is None else os.fdopen(nameless, "wb") as file:
            yield file
            file.flush()
            if durable:
                os.fsync(file.fileno())
            if nameless is not None:
                _name(nameless, part)
        if target.exists():
            part.chmod(stat.S_IMODE(target.stat().st_mode))
        rename(part, target)
    finally:
        part.unlink(missing_ok=True)


def rename_to_new(file: Path, target: Path) -> None:
    """Give a file a name that no other has. Raises FileExistsError, and OSError as for a target on another disk."""
    if sys.platform == "win32":  # replaces nothing there
        file.rename(target)
        return
    try:
        os.link(file, target)
    except OSError as reason:
        if reason.errno in (errno.EEXIST, errno.EXDEV):
            raise
        target.touch(exist_ok=False)  # a disk without links, as a memory card: for a moment the name is an empty file
        finish: Callable[[], object] = partial(file.replace, target)
    else:
        finish = file.unlink
    try:
        finish()
    except OSError:
        target.unlink()
        raise


def _nameless(folder: Path) -> int | None:
    """A file without a name in a folder; None if this system or disk has none."""
    if _NAMELESS and os.path.isdir("/proc/self/fd"):
        with suppress(OSError):
            return os.open(folder, _NAMELESS | os.O_RDWR, 0o666)
    return None


def _name(descriptor: int, path: Path) -> None:
    folder = os.open(path.parent, os.O_RDONLY)
    try:
        os.link(f"/proc/self/fd/{descriptor}", path.name, dst_dir_fd=folder)  # follows the link only with a folder
    except OSError:  # some disks make such files, and cannot name them
        os.lseek(descriptor, 0, os.SEEK_SET)
        with path.open("xb") as named:
            while piece := os.read(descriptor, _PIECE_BYTES):
                named.write(piece)
            named.flush()
            os.fsync(named.fileno())
    finally:
        os.close(folder)
