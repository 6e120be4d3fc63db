"""Lets one process find out since when the others have been working on jobs.

Running jobs do not pin their intermediate blobs. Instead, a busy process holds a lock file that is named after the time
at which it was last idle, and blobs that were used since then count as in use.
"""

import contextlib
import math
import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from meshwit.files.eviction import is_locked
from meshwit.system import SYSTEM

_NEW_S: Final = 10.0
"""A younger file is not probed, since that could keep its creator from locking it."""


@contextlib.contextmanager
def hold_lease(since: float) -> Iterator[None]:
    """Announce that this process has been busy since that time. Raises OSError."""
    _lease_folder().mkdir(exist_ok=True)
    path = _lease_folder() / f"{int(since)}-{os.urandom(8).hex()}"
    try:
        with path.open("wb") as file:
            SYSTEM.try_lock(file.fileno())
            yield
    finally:
        with contextlib.suppress(OSError):
            path.unlink()


def find_busy_since() -> float:
    """Return the start of the oldest lease, or infinity. The leases of dead processes are deleted."""
    since = math.inf
    for path in _lease_folder().glob("*-*"):
        with contextlib.suppress(OSError, ValueError):
            if abs(time.time() - path.stat().st_mtime) < _NEW_S or is_locked(path):
                since = min(since, int(path.name.partition("-")[0]))
            else:
                path.unlink()
    return since


def _lease_folder() -> Path:
    return SYSTEM.cache_folder() / "leases"
