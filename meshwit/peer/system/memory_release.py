"""Returns memory that jobs have freed to the system. Adapter.

glibc gives each of the first threads its own arena, and returns only the free memory at its end: a peer that sometimes
encodes results in threads would keep tens of megabytes for good. With one arena, trimmed from time to time, it keeps
only the memory in use. This does not affect Python's own allocator for small objects.
"""

from __future__ import annotations

import asyncio
import gc
import time
from collections.abc import Callable
from typing import Final

import psutil

from meshwit.peer.system.cycle_search import CYCLES
from meshwit.system import SYSTEM

TRIM_S: Final = 5.0
TRIMS: Final = 6
"""Free memory is given back every `TRIM_S` while jobs begin, and so often after the last has ended: what jobs took is
freed a while after their ends, on a busy device a long while. Each time takes some milliseconds."""
GROWN_BYTES: Final = 32 * 1024 * 1024
TRIMMED_WHILE_BUSY_BYTES: Final = 256 * 1024 * 1024
"""A larger process waits until it is idle: all its threads would stand still for up to 60 ms."""
JOBS_WHILE_BUSY: Final = 16
"""Jobs between two searches of a peer that is never idle. Lower: a search goes through the values of large jobs."""
PAUSE_S: Final = 0.02
"""If a search for cycles takes longer, the next ones wait until nothing runs."""


def collect() -> float:
    """Searches for unreachable cycles; returns the seconds that it took.

    Python itself runs a full search only once in some thousand small jobs, since each leaves little garbage.
    """
    began = time.perf_counter()
    gc.collect()
    return time.perf_counter() - began


class MemoryTrimmer:
    """Gives memory back while jobs begin, and for half a minute after the last one. Searches for cycles when nothing
    runs, or when many jobs have ended meanwhile: a few long ones leave little to find.

    Args:
        is_busy: tells whether this peer leads a job, works for one, or sends its outcome.
    """

    def __init__(self, is_busy: Callable[[], bool]) -> None:
        self._is_busy = is_busy
        self._timer: asyncio.TimerHandle | None = None
        self._collecting_s = 0.0
        self._left = 0
        self._begun: set[str] = set()
        self._was_busy = False

    def job_began(self, job: str = "") -> None:
        """Begin, or go on for longer."""
        self._left = TRIMS
        if len(self._begun) < JOBS_WHILE_BUSY:
            self._begun.add(job)
        self._was_busy = True  # also if it ends before the next look
        if self._timer is None:
            CYCLES.shorten()
            self._soon()

    def close(self) -> None:
        """Stop."""
        CYCLES.restore()
        if self._timer is not None:
            self._timer.cancel()

    async def watch_growth(self) -> None:
        """Search and give back once whenever an idle peer has grown: calls of Python programs begin no job here."""
        process = psutil.Process()
        before = process.memory_info().rss
        while True:
            await asyncio.sleep(TRIM_S)
            if self._timer is None and not self._is_busy():
                if process.memory_info().rss > before + GROWN_BYTES:
                    collect()
                    await asyncio.to_thread(SYSTEM.trim_heap)
                    before = process.memory_info().rss
                before = min(before, process.memory_info().rss)

    def _soon(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(TRIM_S, self._trim)

    def _trim(self) -> None:
        self._timer = None
        was_busy, self._was_busy = self._was_busy, self._is_busy()
        is_busy = was_busy or self._was_busy  # values of a job are held for some seconds after its end
        are_many = len(self._begun) >= JOBS_WHILE_BUSY
        if is_busy and CYCLES.is_overdue(after_many_jobs=are_many):
            self._begun.clear()
            CYCLES.search_all()
            SYSTEM.trim_heap()
        elif not is_busy or (are_many and self._collecting_s < PAUSE_S):
            self._collecting_s = collect()
            self._begun.clear()
        if self._left > 0 and not (is_busy and CYCLES.size() > TRIMMED_WHILE_BUSY_BYTES):
            asyncio.get_running_loop().run_in_executor(None, SYSTEM.trim_heap)
            self._left -= 1
        if was_busy and not self._was_busy:  # a long job has used up its trims before it frees anything
            self._left = TRIMS
        if self._left > 0 or is_busy:
            self._soon()
        else:
            CYCLES.restore()
            CYCLES.search_excluded()  # all others were searched just now
