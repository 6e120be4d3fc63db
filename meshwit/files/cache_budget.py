"""The disk budget of the cache, and each store's share of it.

Shares are max-min fair: small stores keep all that they have, and the large ones divide the rest equally. So one store
can use the whole budget, but streaming a large file through it cannot flush the others.
"""

import contextlib
import math
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import msgspec

from meshwit.files import cache_quota
from meshwit.files.atomic_write import open_atomically
from meshwit.model.sizes import exact_size, parse_size
from meshwit.system import SYSTEM

DEFAULT_BYTES: Final = 50 * 10**9
"""Room for two environments with a CUDA stack beside the files of a large job."""
BYTES_MIN: Final = 10**7
"""This is the smallest budget. With less, a file view loses its blocks before it has read them."""
FREE_SHARE_MAX: Final = 0.5
"""The cache takes at most this share of the disk space that would be free without it, so that tasks can still write
their outputs."""
PRUNE_EVERY_S: Final = 3600.0
PRUNE_GROWING_EVERY_S: Final = 300.0
PRUNE_EVERY_SHARE: Final = 0.02
"""Pruning scans every file. It is due early only if the free disk space has changed by this much of the budget."""
_BUDGET_FILE: Final = "budget"
_USAGE_FILE: Final = "usage.json"


class _Usage(msgspec.Struct, frozen=True):
    """The state after the last pruning."""

    at: float = 0.0
    budget: int = 0
    free_bytes: int = 0
    sizes: dict[str, int] = {}


def read_budget() -> int:
    """Return the configured budget in bytes."""
    try:
        return parse_size((SYSTEM.cache_folder() / _BUDGET_FILE).read_text(encoding="utf-8"))
    except OSError, ValueError:
        return DEFAULT_BYTES


def write_budget(size: int) -> None:
    """Set the budget for all processes that share the cache. Raises OSError."""
    SYSTEM.cache_folder().mkdir(parents=True, exist_ok=True)
    with open_atomically(SYSTEM.cache_folder() / _BUDGET_FILE) as file:
        file.write(f"{exact_size(size)}\n".encode())
    cache_quota.forget_refusal()


def fit_to_disk(limit: int, used: int, folder: Path) -> int:
    """Reduce the limit for a folder that holds `used` bytes to what its disk and the user's quota can spare."""
    if folder.is_relative_to(SYSTEM.cache_folder()):
        limit = int(min(limit, max(BYTES_MIN, cache_quota.estimate_room() * FREE_SHARE_MAX)))
    try:
        return min(limit, int((used + SYSTEM.free_bytes(folder)) * FREE_SHARE_MAX))
    except OSError:
        return limit


def divide_budget(budget: int, sizes: Iterable[float]) -> int:
    """Return the limit per store at which stores of these sizes fit into the budget together."""
    ordered, left = sorted(sizes), budget
    for index, size in enumerate(ordered):
        if size > (share := left // (len(ordered) - index)):
            return share
        left -= int(size)
    return budget


def find_share(store: str, used: int) -> int:
    """Return the size to which a store may grow, given the sizes of the others after the last pruning."""
    others = [size for name, size in _read_usage().sizes.items() if name != store]
    return divide_budget(fit_to_disk(read_budget(), used + sum(others), SYSTEM.cache_folder()), [*others, math.inf])


def is_pruning_due(*, has_grown: bool = False) -> bool:
    """Whether the cache may have outgrown its budget or hold expired entries. This does not scan it.

    For a new cache, the first call starts the clock.
    """
    if not (SYSTEM.cache_folder() / _USAGE_FILE).exists():
        record_usage(read_budget(), {})
    usage, budget = _read_usage(), read_budget()
    if (refusal := cache_quota.read_refusal()) and refusal.at > usage.at:
        return True
    try:
        change = abs(SYSTEM.free_bytes(SYSTEM.cache_folder()) - usage.free_bytes)
    except OSError:
        return False
    every_s = PRUNE_GROWING_EVERY_S if has_grown else PRUNE_EVERY_S
    return abs(time.time() - usage.at) >= every_s or change > PRUNE_EVERY_SHARE * budget or budget < usage.budget


def record_usage(budget: int, sizes: dict[str, int]) -> None:
    """Save the size of each store after a pruning to this budget."""
    folder = SYSTEM.cache_folder()
    with contextlib.suppress(OSError), open_atomically(folder / _USAGE_FILE) as file:
        file.write(msgspec.json.encode(_Usage(time.time(), budget, SYSTEM.free_bytes(folder), sizes)))


def _read_usage() -> _Usage:
    try:
        return msgspec.json.decode((SYSTEM.cache_folder() / _USAGE_FILE).read_bytes(), type=_Usage)
    except OSError, ValueError, msgspec.MsgspecError:
        return _Usage()
