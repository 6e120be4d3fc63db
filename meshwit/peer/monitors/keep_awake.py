"""Keeps a device on mains power from sleeping while it has work. To a system, computing does not count as use."""

import asyncio
import contextlib
import os
import threading
from collections.abc import AsyncIterator, Callable
from typing import Final

from meshwit.peer.timers.ticks import next_tick
from meshwit.system import SYSTEM

VARIABLE: Final = "MESHWIT_STAY_AWAKE"
LOOK_EVERY_S: Final = 2.0
QUIET_LOOKS_MAX: Final = 30
"""Looks without work before the device may sleep. With fewer, it could fall asleep between two steps of a job."""


@contextlib.asynccontextmanager
async def stay_awake_while(has_work: Callable[[], bool], every_s: float = LOOK_EVERY_S) -> AsyncIterator[None]:
    """Within the block, poll `has_work` on the event loop and prevent idle sleep accordingly."""
    task = asyncio.create_task(_watch(has_work, every_s))
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait([task])


async def _watch(has_work: Callable[[], bool], every_s: float) -> None:
    quiet_looks, release = QUIET_LOOKS_MAX, threading.Event()
    release.set()
    try:
        while os.environ.get(VARIABLE) != "off":
            await next_tick(every_s)
            quiet_looks = 0 if has_work() else quiet_looks + 1
            if quiet_looks >= QUIET_LOOKS_MAX or (await asyncio.to_thread(SYSTEM.power)).plugged_in is False:
                release.set()
            elif release.is_set():
                release = threading.Event()
                threading.Thread(target=_hold, args=(release,), name="meshwit-awake", daemon=True).start()
    finally:
        release.set()


def _hold(release: threading.Event) -> None:
    with SYSTEM.stay_awake():
        release.wait()
