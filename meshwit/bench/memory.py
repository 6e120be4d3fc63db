"""The memory that this process may use: that of the machine, or less under a control group."""

from __future__ import annotations

import contextlib
import sys
from functools import cache

import psutil

from meshwit.bench.cgroups import own_groups


def usable_memory_bytes() -> int:
    """The physical memory of the machine or, on Linux, the least limit of the enclosing control groups, in bytes."""
    sizes = [int(psutil.virtual_memory().total)]
    if sys.platform == "linux":
        for folder in own_groups("memory"):
            for name in ("memory.max", "memory.limit_in_bytes"):
                with contextlib.suppress(OSError, ValueError):  # "max" is not a number
                    sizes.append(int((folder / name).read_text()))
    return min(size for size in sizes if size > 0)


@cache
def job_memory_bytes() -> int:
    """The most memory that a peer gives to the values of one job: the rest is for workers and the system."""
    return usable_memory_bytes() * 3 // 4
