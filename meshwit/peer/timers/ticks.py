"""Lets the periodic checks of a peer share their wake-ups, which are most of what an idle peer costs."""

import asyncio
import math
from typing import Final
from weakref import WeakKeyDictionary

_EARLY_SHARE: Final = 0.1
"""Timers may fire early by the resolution of the clock, which must not repeat a tick."""


class _Tick:
    """The waiters for one moment."""

    def __init__(self, loop: asyncio.AbstractEventLoop, due: float) -> None:
        self.waiters: list[asyncio.Future[None]] = []
        self.has_passed = False
        self.timer = loop.call_at(due, self._wake)

    def _wake(self) -> None:
        self.has_passed = True
        for waiter in self.waiters:
            if not waiter.done():
                waiter.set_result(None)


_SCHEDULES: Final = WeakKeyDictionary[asyncio.AbstractEventLoop, tuple[float, dict[float, _Tick]]]()


async def next_tick(period_s: float) -> None:
    """Sleep until the next multiple of a period, counted from the first call on this loop."""
    loop = asyncio.get_running_loop()
    origin, ticks = _SCHEDULES.get(loop) or _SCHEDULES.setdefault(loop, (loop.time(), {}))
    due = origin + (math.floor((loop.time() - origin) / period_s + _EARLY_SHARE) + 1) * period_s
    if (tick := ticks.get(due)) is None or tick.has_passed:
        tick = ticks[due] = _Tick(loop, due)
    tick.waiters.append(waiter := loop.create_future())
    try:
        await waiter
    finally:
        tick.waiters.remove(waiter)
        if not tick.waiters:
            tick.timer.cancel()
            ticks.pop(due, None)
