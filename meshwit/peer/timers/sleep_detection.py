"""Detect that this process stalled or its device slept, so that other peers' silence is disregarded. Shell."""

import asyncio
import time
from collections.abc import Callable
from typing import Final

OVERSLEPT_S: Final = 0.5
"""A timer this late means that the event loop did not run."""


class SleepDetector:
    """Compares the clock of the event loop with the wall clock.

    The clock of the loop stops while a device is suspended (on Linux and macOS; on Windows it continues), and the wall
    clock does not. A wall clock that is set forward looks the same, and only makes the peer more patient for a while.

    Args:
        wall: returns seconds since 1970.
    """

    def __init__(self, wall: Callable[[], float] = time.time) -> None:
        self._loop = asyncio.get_running_loop()
        self._wall = wall
        self._ahead = wall() - self._loop.time()

    def overslept(self, due: float) -> bool:
        """True if a timer fires much later than `due`, in seconds of the loop."""
        return self._loop.time() - due > OVERSLEPT_S

    def suspended(self) -> bool:
        """True if the device was suspended since the last call."""
        before, self._ahead = self._ahead, self._wall() - self._loop.time()
        return self._ahead - before > OVERSLEPT_S
