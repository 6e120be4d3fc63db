"""Memory for long buffers that arrive over links, used again once nothing refers to them. Adapter.

The system takes longer to provide fresh pages than TLS takes to fill them.
"""

from __future__ import annotations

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
"""Of the memory of the device. A program that maps again and again gets its results into the pages of the last ones."""
SPARE_S: Final = 5.0
"""Spare memory goes back to the system once no long buffer has come for so long."""


class SpareMemory:
    """See the module. To be made on the running loop."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._spare: list[mmap.mmap] = []
        self._spare_bytes_max = min(SPARE_BYTES_MAX, SPARE_SHARE_MAX * usable_memory_bytes())

    def room_for(self, size: int) -> memoryview:
        """So many bytes, all to be overwritten: they may be those of an earlier buffer. Raises MemoryError."""
        if size < MAPPED_BYTES_MIN:
            return memoryview(bytearray(size))
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._loop.call_later(SPARE_S, self.drop)
        fitting = [at for at, block in enumerate(self._spare) if size <= len(block) <= size + size // 4]
        block = self._spare.pop(fitting[-1]) if fitting else _fresh(size)
        exporter = (ctypes.c_char * len(block)).from_buffer(block)
        weakref.finalize(exporter, self._keep, block).atexit = False
        return memoryview(exporter).cast("B")[:size]

    def drop(self) -> None:
        """Return the memory that no buffer uses to the system, and that of the others when they end."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer, self._spare = None, []

    def _keep(self, block: mmap.mmap) -> None:
        """Called by the garbage collector, in any thread and at any moment: a lock could block."""
        spare = self._spare
        if self._timer is not None and len(block) + sum(map(len, spare)) <= self._spare_bytes_max:
            spare.append(block)


def _fresh(size: int) -> mmap.mmap:
    size += -size % (64 * 1024)  # ctypes makes a type for each length
    try:
        return SYSTEM.map_memory(size)
    except OSError as reason:
        raise MemoryError(f"no room for {size} bytes: {reason}") from None
