"""Lets the periodic checks of a peer share their wake-ups, which are most of what an idle peer costs."""

from __future__ import annotations

import asyncio
import math
from typing import Final
from weakref import WeakKeyDictionary

_ORIGINS: Final[WeakKeyDictionary[asyncio.AbstractEventLoop, float]] = WeakKeyDictionary()
_EARLY_SHARE: Final = 0.1
"""Timers may fire early by the resolution of the clock, which must not repeat a tick."""


async def next_tick(period_s: float) -> None:
    """Sleep until the next multiple of a period, counted from the first call on this loop."""
    loop = asyncio.get_running_loop()
    now = loop.time()
    elapsed_s = now - _ORIGINS.setdefault(loop, now)
    await asyncio.sleep((math.floor(elapsed_s / period_s + _EARLY_SHARE) + 1) * period_s - elapsed_s)
