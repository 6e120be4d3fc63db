"""Lets the periodic checks of a peer share their wake-ups, which are most of what an idle peer costs."""

from __future__ import annotations

import asyncio
import math
from typing import Final
from weakref import WeakKeyDictionary, WeakValueDictionary

_EARLY_SHARE: Final = 0.1
"""Timers may fire early by the resolution of the clock, which must not repeat a tick."""


class _Tick(list[asyncio.Future[None]]):
    """The waiters for one moment. Only its timer keeps it alive."""

    def wake(self) -> None:
        for waiter in self:
            if not waiter.done():
                waiter.set_result(None)


_SCHEDULES: Final = WeakKeyDictionary[asyncio.AbstractEventLoop, tuple[float, WeakValueDictionary[float, _Tick]]]()


def next_tick(period_s: float) -> asyncio.Future[None]:
    """Completes at the next multiple of a period, counted from the first call on this loop."""
    loop = asyncio.get_running_loop()
    origin, ticks = _SCHEDULES.get(loop) or _SCHEDULES.setdefault(loop, (loop.time(), WeakValueDictionary()))
    due = origin + (math.floor((loop.time() - origin) / period_s + _EARLY_SHARE) + 1) * period_s
    if (tick := ticks.get(due)) is None:
        tick = ticks[due] = _Tick()
        loop.call_at(due, tick.wake)
    tick.append(loop.create_future())
    return tick[-1]
