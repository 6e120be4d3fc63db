"""Waits and clocks that keep tests independent of the load of their machine."""

import asyncio
import time
from collections.abc import Coroutine
from typing import Any, Final

PATIENCE_S: Final = 60.0
"""Limit of a wait for something that must happen. Only a failing test pays it; a lower one fails on busy machines."""
STEP_S: Final = 0.02
"""The most that a steady clock advances at once: above a tick of Windows' clock, and far below the tests' timeouts."""


def run_steadily[T](main: Coroutine[Any, Any, T]) -> T:
    """Like `asyncio.run`, but the loop's clock leaves out the time in which the process did not get to run.

    So a short timeout expires only after many turns of the loop. This does not help with waits for other processes.
    """
    now = read_at = time.monotonic()

    def read_clock() -> float:
        nonlocal now, read_at
        before, read_at = read_at, time.monotonic()
        now += min(read_at - before, STEP_S)
        return now

    def tick() -> None:
        loop.call_later(STEP_S / 2, tick)  # otherwise an idle wait would look like a stall

    with asyncio.Runner() as runner:
        loop = runner.get_loop()
        loop.time = read_clock
        tick()
        return runner.run(main)


def advance_clock(seconds: float) -> None:
    """Put the clock of the running loop forward, so that timeouts expire at a moment which the test chooses."""
    loop = asyncio.get_running_loop()
    read_clock = loop.time
    loop.time = lambda: read_clock() + seconds
