"""Writes files whole or not at all: nothing else is ever seen under their names, whatever ends the program."""

from __future__ import annotations

import os
import stat
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO, Final

from meshwit.system import SYSTEM
from meshwit.system.shared_files import replace_file

_PIECE_BYTES: Final = 1 << 20


@contextmanager
def whole_file(
    target: Path, *, durable: bool = False, rename: Callable[[Path, Path], object] = replace_file
) -> Iterator[BinaryIO]:
    """A new file that takes the place of `target`, with its permissions, once the block has ended without an error.

    Until then it has no name on Linux, where the disk can do that: the system removes it if the program is killed.
    Elsewhere it is a hidden file beside the target. `durable` waits until the disk has it; `rename` gives it its name.

    Raises:
        OSError: the disk refuses it; what was there stays.
    """
    part = target.with_name(f".{uuid.uuid4().hex}.part")
    nameless = SYSTEM.open_unnamed(target.parent)
    try:
        with part.open("xb") if nameless is None else os.fdopen(nameless, "wb") as file:
            yield file
            file.flush()
            if durable:
                os.fsync(file.fileno())
            if nameless is not None and not SYSTEM.name_file(nameless, part):
                _copy(nameless, part)
        if target.exists():
            part.chmod(stat.S_IMODE(target.stat().st_mode))
        rename(part, target)
    finally:
        part.unlink(missing_ok=True)


def rename_to_new(file: Path, target: Path) -> None:
    """Give a file a name that no other has. Raises FileExistsError, and OSError as for a target on another disk."""
    if SYSTEM.rename_exclusive(file, target):
        return
    target.touch(exist_ok=False)  # a disk without links, as a memory card: for a moment the name is an empty file
    try:
        file.replace(target)
    except OSError:
        target.unlink()
        raise


def _copy(descriptor: int, path: Path) -> None:
    os.lseek(descriptor, 0, os.SEEK_SET)
    with path.open("xb") as named:
        while piece := os.read(descriptor, _PIECE_BYTES):
            named.write(piece)
        named.flush()
        os.fsync(named.fileno())
