"""Copy-on-write mappings of files that their owner overwrites once the mapping is gone. Only Linux 5.14 and later.

An unmodified page of such a mapping still shows the file. A forked child could outlive the parent's mapping, and would
then see the next content. So all pages are copied before a fork.
"""

import mmap
import os
import sys
import threading
import weakref
from functools import cache
from pathlib import Path
from typing import Final

from meshwit.system import SYSTEM

_MADV_POPULATE_WRITE: Final = 23
"""Copies pages as a write would, but cannot undo the write of another thread."""


class PrivateMapping(mmap.mmap):
    """A mapping that keeps its `lease` alive, the object that stops the file's `owner` from overwriting it."""

    owner: str
    lease: object


_lock: Final = threading.RLock()
_mappings: Final[weakref.WeakSet[PrivateMapping]] = weakref.WeakSet()


def map_file(path: Path, *, owner: str, lease: object) -> PrivateMapping | None:
    """Map a whole file; None if that is not possible."""
    with _lock:
        if not is_supported():
            return None
        try:
            with path.open("rb", buffering=0) as file:
                mapping = PrivateMapping(file.fileno(), 0, access=mmap.ACCESS_COPY, **SYSTEM.file_mapping_options)
        except OSError, ValueError:
            return None
        mapping.owner, mapping.lease = owner, lease
        _mappings.add(mapping)
        return mapping


def list_mappings() -> list[PrivateMapping]:
    """Return the mappings that this process still uses."""
    with _lock:
        return list(_mappings)


@cache
def is_supported() -> bool:
    """Whether this system can copy the pages of a mapping on request."""
    try:
        with mmap.mmap(-1, mmap.PAGESIZE) as page:
            _copy_pages(page)
    except OSError:
        return False
    return True


def _copy_pages(mapping: mmap.mmap) -> None:
    if sys.platform == "linux":
        mapping.madvise(_MADV_POPULATE_WRITE)
    else:
        raise OSError("pages cannot be copied on request")


def _prepare_fork() -> None:
    _lock.acquire()
    for mapping in list(_mappings):
        _copy_pages(mapping)


if sys.platform == "linux":
    os.register_at_fork(before=_prepare_fork, after_in_parent=_lock.release, after_in_child=_lock.release)
