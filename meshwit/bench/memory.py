"""Memory available to this process: physical memory, or a lower cgroup limit."""

from functools import cache
from typing import TYPE_CHECKING

from meshwit.lazy import lazy_module
from meshwit.system import SYSTEM

if TYPE_CHECKING:
    import psutil
else:
    psutil = lazy_module("psutil")


def usable_memory_bytes() -> int:
    """The physical memory of the machine or, on Linux, the least limit of the enclosing control groups, in bytes."""
    sizes = [int(psutil.virtual_memory().total), *SYSTEM.memory_limits()]
    return min(size for size in sizes if size > 0)


@cache
def job_memory_bytes() -> int:
    """Memory limit for one job's values; the rest is for workers and the system."""
    return usable_memory_bytes() * 3 // 4
