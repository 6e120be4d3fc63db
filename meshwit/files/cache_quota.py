"""Learn the room for the cache from a refused write, where a quota cannot be read, as on NFS.

The size of the cache at that moment is kept in the name of an empty file, which needs no disk space.
"""

import contextlib
import errno
import math
import time
from pathlib import Path
from typing import Final, NamedTuple

from meshwit.files.eviction import scan_files
from meshwit.system import SYSTEM

RECOVERY_BYTES_PER_S: Final = 10**9 / 86_400
"""The user may have freed space since. Lower keeps the cache needlessly small; higher reaches the quota sooner."""
SAME_REFUSAL_S: Final = 60.0
"""Parallel writes fail together, and one scan of the cache serves them all."""
_PREFIX: Final = "quota-"


class QuotaRefusal(NamedTuple):
    """The time at which a quota refused a write, and the size of the cache then."""

    at: float
    size: int


def record_write_error(error: BaseException, folder: Path) -> bool:
    """Return whether a quota refused a write to this folder of the cache, and if so, remember it. Never raises.

    Call it before deleting the partial file, whose bytes did fit.
    """
    cache = SYSTEM.cache_folder()
    if not (isinstance(error, OSError) and error.errno == errno.EDQUOT and folder.is_relative_to(cache)):
        return False
    last = read_refusal()
    if last is None or abs(time.time() - last.at) > SAME_REFUSAL_S:
        # A blob that is being fetched has its full length from the start, and takes only the blocks that have arrived.
        size = sum(min(each.st_size, getattr(each, "st_blocks", each.st_size) * 512) for _, each in scan_files(cache))
        with contextlib.suppress(OSError):
            forget_refusal()
            (cache / f"{_PREFIX}{size}").touch()
    return True


def read_refusal() -> QuotaRefusal | None:
    """Return the last refusal, if there was one."""
    with contextlib.suppress(OSError, ValueError):
        files = SYSTEM.cache_folder().glob(f"{_PREFIX}*")
        return max(QuotaRefusal(file.stat().st_mtime, int(file.name.removeprefix(_PREFIX))) for file in files)
    return None


def forget_refusal() -> None:
    """Let the cache grow again. Raises OSError."""
    for file in SYSTEM.cache_folder().glob(f"{_PREFIX}*"):
        file.unlink(missing_ok=True)


def estimate_room() -> float:
    """Return the size at which the cache would reach the quota. It is infinite if no write was ever refused."""
    last = read_refusal()
    return math.inf if last is None else last.size + max(0.0, time.time() - last.at) * RECOVERY_BYTES_PER_S
