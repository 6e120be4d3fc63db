"""Says which disk is full, and what can be removed from it."""

import errno
import os
from pathlib import Path
from typing import Final, NamedTuple

from meshwit.system import SYSTEM

FULL: Final = {errno.ENOSPC, errno.EDQUOT}
"""Error codes of a disk or a quota that is used up."""
_FILES_MAX: Final = 50_000
_WORTH_BYTES: Final = 50_000_000


def is_full(error: OSError) -> bool:
    """True if the error says that there is no space left."""
    return error.errno in FULL or getattr(error, "winerror", 0) == 112


class FullDisk(NamedTuple):
    """A readable description of a full disk: which one, the consequences, and the fix."""

    what: str
    why: str
    do: str


def full_disk(path: Path) -> FullDisk:
    """The disk of a file or folder that could not be written."""
    folder = next((each for each in (path, *path.parents) if each.is_dir()), path)
    mount = next((each for each in (folder, *folder.parents) if os.path.ismount(each)), folder)
    what, why = f"disk: {mount} is full", f"nothing can be written to {folder}"
    cache = SYSTEM.cache_folder()
    try:
        beside = cache.stat().st_dev == folder.stat().st_dev
    except OSError:
        beside = False
    size = _size(cache) if beside else 0
    if size < _WORTH_BYTES:
        return FullDisk(what, why, "remove files that you do not need from it")
    return FullDisk(
        what,
        why,
        (f"remove files that you do not need from it; {cache} holds {size / 1000000000.0:.1f} GB: see `meshwit cache`"),
    )


def _size(folder: Path) -> int:
    """Bytes of the first files below a folder."""
    size = count = 0
    for place, _, names in os.walk(folder):
        for name in names:
            try:
                size += os.lstat(os.path.join(place, name)).st_size
            except OSError:
                continue
            count += 1
            if count >= _FILES_MAX:
                return size
    return size
