"""A peer notices that it did not run, whether its process or the whole device was stopped."""

import asyncio

from meshwit.peer.timers.sleep_detection import OVERSLEPT_S, SleepDetector
from simulations.virtual_loop import run_virtually


def test_suspend_is_detected_with_stopped_loop_clock():
    async def main() -> None:
        loop = asyncio.get_running_loop()
        slept = 0.0
        sleeps = SleepDetector(lambda: 1e9 + loop.time() + slept)
        await asyncio.sleep(100.0)
        assert not sleeps.suspended(), "both clocks went on"
        slept = 3600.0
        assert sleeps.suspended()
        assert not sleeps.suspended(), "it is told once"
        slept -= 1800.0
        assert not sleeps.suspended(), "a clock that is set back is no sleep"

    run_virtually(main())


def test_late_timer_counts_as_sleep():
    async def main() -> None:
        loop = asyncio.get_running_loop()
        sleeps = SleepDetector(loop.time)
        due = loop.time() + 1.0
        await asyncio.sleep(1.0)
        assert not sleeps.overslept(due)
        await asyncio.sleep(2 * OVERSLEPT_S)
        assert sleeps.overslept(due)
        assert not sleeps.suspended()

    run_virtually(main())
