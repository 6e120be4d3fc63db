"""The eviction policy of every store in the cache.

A store lists its entries, and this module decides which to remove:

1. A protected entry stays, whatever the limit.
2. An expired entry is removed.
3. While the store exceeds its limit, the least recently used entry is removed.

`cache_budget` sets the limit. Times are seconds since 1970.
"""

import contextlib
import math
import os
import stat
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from meshwit.system import SYSTEM

DAY_S: Final = 86_400
RECENT_S: Final = 3600.0
"""How long a use protects an entry. If shorter, tasks lose their inputs; if longer, a busy store outgrows its limit."""
IN_USE: Final = math.inf
"""A value for `protected_until`."""


class CacheEntry(NamedTuple):
    """A file or folder that is evicted as a whole.

    Attributes:
        remove: receives `path`. Raises OSError if the entry stays, for example because it has just come into use.
    """

    path: str
    size: int
    used_at: float
    protected_until: float = 0.0
    expires_at: float = math.inf
    remove: Callable[[str], object] = os.unlink


def evict(entries: Sequence[CacheEntry], bytes_max: float = math.inf, *, dry_run: bool = False) -> list[CacheEntry]:
    """Apply the policy to the entries of one store, and return the removed ones."""
    now, size, removed = time.time(), sum_sizes(entries), []
    candidates = [entry for entry in entries if entry.protected_until <= now]
    for entry in sorted(candidates, key=lambda entry: (entry.expires_at > now, entry.used_at)):
        if entry.expires_at > now and size <= bytes_max:
            break
        try:
            if not dry_run:
                entry.remove(entry.path)
            removed.append(entry)
        except FileNotFoundError:  # another process was faster
            pass
        except OSError:
            continue
        size -= entry.size
    return removed


def sum_sizes(entries: Sequence[CacheEntry]) -> int:
    """Return the total in bytes."""
    return sum(entry.size for entry in entries)


def scan_files(folder: Path) -> Iterator[tuple[str, os.stat_result]]:
    """Yield all files below a folder. Links in it are not followed, and unreadable parts are skipped."""
    pending = [str(folder)]
    while pending:
        with contextlib.suppress(OSError), os.scandir(pending.pop()) as children:
            for child in children:
                with contextlib.suppress(OSError):
                    status = os.lstat(child.path)  # on Windows, the times in a listing can be outdated
                    if stat.S_ISDIR(status.st_mode) and not getattr(status, "st_reparse_tag", 0):
                        pending.append(child.path)
                    else:
                        yield child.path, status


def is_locked(path: Path) -> bool:
    """Whether a process holds this lock file. Raises OSError."""
    try:
        with path.open("r+b") as file:
            return not SYSTEM.try_lock(file.fileno())
    except FileNotFoundError:
        return False
