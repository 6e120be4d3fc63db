"""The number of cores that this process may use, after affinity, container quota and ``PYTHON_CPU_COUNT``."""

import contextlib
import math
import os
from typing import Final

from meshwit.system import SYSTEM

ALL_CORES: Final = 1 << 20
"""Requesting this many cores takes all that a device offers."""


def usable_cores() -> int:
    """The number of cores that this process can keep busy, at least 1.

    The least of ``PYTHON_CPU_COUNT`` (as Python reads it), the scheduler's affinity mask, and the CPU quota of
    every enclosing control group. A quota is rounded up: with the time of 1.5 cores, two workers finish sooner than
    one.
    """
    counts = [len(SYSTEM.allowed_cores() or ()) or os.cpu_count() or 1, *map(math.ceil, SYSTEM.core_quotas())]
    with contextlib.suppress(KeyError, ValueError):
        counts.append(int(os.environ["PYTHON_CPU_COUNT"]))
    return max(1, min(counts))
