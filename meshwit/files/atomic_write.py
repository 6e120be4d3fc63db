"""Atomic file writes: partial content is never visible, however the process exits."""

import os
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Final

from meshwit.system import SYSTEM
from meshwit.system.disks.descriptors import open_descriptor
from meshwit.system.file_copies import copy_mode
from meshwit.system.file_replacement import await_release, replace_file

_PIECE_BYTES: Final = 1 << 20


@contextmanager
def open_atomically(
    target: Path, *, durable: bool = False, rename: Callable[[Path, Path], object] = replace_file
) -> Iterator[BinaryIO]:
    """Yield a new file that replaces `target`, keeping its permissions, if the block succeeds.

    Until then it is unnamed on Linux, where supported, so it vanishes if the process is killed. Elsewhere it is a
    hidden sibling of the target. `durable` syncs it to disk; `rename` moves it into place.

    Raises:
        OSError: the write failed; the target is unchanged.
    """
    part = target.with_name(f".{os.urandom(16).hex()}.part")
    nameless = SYSTEM.open_unnamed(target.parent)
    try:
        with part.open("xb") if nameless is None else os.fdopen(nameless, "wb") as file:
            yield file
            file.flush()
            if durable:
                os.fsync(file.fileno())
            if nameless is not None and not SYSTEM.name_file(nameless, part):
                _copy(nameless, part)
        copy_mode(target, part)
        rename(part, target)
    finally:
        part.unlink(missing_ok=True)


def write_whole(path: Path, chunks: Iterable[bytes]) -> None:
    """Replace a file, or the target of a symbolic link. Raises OSError, and then leaves it unchanged."""
    with open_atomically(path.resolve()) as file:
        file.writelines(chunks)


def write_cache(path: Path, content: bytes) -> bool:
    """Replace a file whose loss does no harm, and create its folder. Returns False on failure."""
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        write_whole(path, [content])
    except OSError:
        return False
    return True


def write_private(
    path: Path,
    content: bytes,
    *,
    durable: bool = False,
    create_folder: bool = True,
    rename: Callable[[Path, Path], object] = replace_file,
) -> None:
    """Write a file that only its owner can read, even while it is written. See `open_atomically`. Raises OSError."""
    if create_folder:
        path.parent.mkdir(parents=True, exist_ok=True)
    part = path.with_name(f".{path.name}.{os.urandom(6).hex()}")
    try:
        with open(part, "xb", opener=open_descriptor) as file:
            file.write(content)
            file.flush()
            if durable:
                os.fsync(file.fileno())
        rename(part, path)
    except OSError as error:
        error.filename = error.filename or str(path)
        raise
    finally:
        with suppress(OSError):
            part.unlink()


def rename_to_new(file: Path, target: Path) -> None:
    """Rename a file without overwriting. Raises FileExistsError, or OSError (e.g. across disks)."""
    if await_release(lambda: SYSTEM.rename_exclusive(file, target), file):
        return
    target.touch(exist_ok=False)  # no hard links, as on a memory card: the target is briefly an empty file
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
