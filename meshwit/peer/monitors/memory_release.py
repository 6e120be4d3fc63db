"""Returns memory that an idle peer has freed to the system. Adapter.

Python runs a full collection only once in thousands of small jobs, and glibc keeps freed memory until it is trimmed.
"""

import asyncio
import gc
from collections.abc import Callable
from typing import Final

import psutil

from meshwit.lang.garbage_watch import GarbageWatch
from meshwit.peer.timers.ticks import next_tick
from meshwit.system import SYSTEM

CHECK_S: Final = 5.0
GROWN_BYTES: Final = 8 * 1024 * 1024
TRIMS: Final = 6
"""Rounds after each growth: records and buffers are freed some time after their job ends."""


async def release_memory(is_busy: Callable[[], bool]) -> None:
    """Collect cycles and trim the heap whenever the peer has grown and is idle. Runs until cancelled."""
    process, garbage = psutil.Process(), GarbageWatch()
    SYSTEM.trim_heap()  # otherwise garbage could fill free pages that are still resident, and never show as growth
    lowest, left = process.memory_info().rss, 0
    while True:
        await next_tick(CHECK_S)
        if is_busy():
            continue
        resident = process.memory_info().rss
        lowest = min(lowest, resident)
        if resident > lowest + GROWN_BYTES:
            left = TRIMS
        if left:
            left -= 1
            gc.collect()
            await asyncio.to_thread(SYSTEM.trim_heap)
            lowest = process.memory_info().rss
        elif garbage.collect_if_grown():
            await asyncio.to_thread(SYSTEM.trim_heap)
