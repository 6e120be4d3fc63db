"""Decides when a long-lived process should collect reference cycles between its jobs.

An ended job is full of cycles, and by then in the oldest generation. Python alone searches that too rarely: the garbage
spreads over ever more pages, which a late collection can no longer return to the system.
"""

import gc
import sys
from typing import Final

GROWN_BLOCKS: Final = 10_000
"""About a megabyte of small objects. With fewer, most small jobs would be followed by a full collection."""


class GarbageWatch:
    """Compares the number of allocated objects with the lowest one since the last collection."""

    def __init__(self) -> None:
        self._blocks = sys.getallocatedblocks()

    def collect_if_grown(self) -> bool:
        """Run a full collection if many objects have been added, and return whether it did."""
        blocks = sys.getallocatedblocks()
        if blocks < self._blocks + GROWN_BLOCKS:
            self._blocks = min(self._blocks, blocks)
            return False
        gc.collect()
        self._blocks = sys.getallocatedblocks()
        return True
