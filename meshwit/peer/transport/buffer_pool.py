"""A pool of large receive buffers, reused once unreferenced. Adapter.

The system takes longer to supply fresh pages than TLS takes to fill them.
"""

import asyncio
import ctypes
import mmap
import weakref
from typing import Final

from meshwit.bench.memory import usable_memory_bytes
from meshwit.system import SYSTEM

MAPPED_BYTES_MIN: Final = 1024 * 1024
"""The C library keeps smaller blocks for the next use by itself."""
SPARE_BYTES_MAX: Final = 1024 * 1024 * 1024
SPARE_SHARE_MAX: Final = 1 / 16
"""Fraction of device memory. A caller that maps repeatedly reuses the pages of its previous results."""
SPARE_S: Final = 5.0
"""Spare memory is released after this long without a large buffer."""


class SpareMemory:
    """A pool of reusable buffers. Create it on the running loop."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._spare: list[mmap.mmap] = []
        self._spare_bytes_max = min(SPARE_BYTES_MAX, SPARE_SHARE_MAX * usable_memory_bytes())

    def room_for(self, size: int) -> memoryview:
        """Allocate `size` bytes, which may hold stale data and must all be overwritten. Raises MemoryError."""
        if size < MAPPED_BYTES_MIN:
            return memoryview(bytearray(size))
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._loop.call_later(SPARE_S, self.drop)
        fitting = [at for at, block in enumerate(self._spare) if size <= len(block) <= size + size // 4]
        block = self._spare.pop(fitting[-1]) if fitting else _allocate(size)
        exporter = (ctypes.c_char * len(block)).from_buffer(block)
        weakref.finalize(exporter, self._recycle, block).atexit = False
        return memoryview(exporter).cast("B")[:size]

    def drop(self) -> None:
        """Release unused memory now, and the rest as its buffers are freed."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer, self._spare = None, []

    def _recycle(self, block: mmap.mmap) -> None:
        """Called by the garbage collector, in any thread and at any moment: a lock could block."""
        spare = self._spare
        if self._timer is not None and len(block) + sum(map(len, spare)) <= self._spare_bytes_max:
            spare.append(block)


def _allocate(size: int) -> mmap.mmap:
    size += -size % (64 * 1024)  # ctypes makes a type for each length
    try:
        return SYSTEM.map_memory(size)
    except OSError as reason:
        raise MemoryError(f"no room for {size} bytes: {reason}") from None
