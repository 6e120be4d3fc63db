"""The clock on which tests with short timeouts rely."""

import asyncio
import time

from tests.patience import STEP_S, run_steadily


def test_steady_clock_leaves_out_a_stall():
    async def measure_stall():
        loop = asyncio.get_running_loop()
        before = loop.time()
        time.sleep(5 * STEP_S)
        return loop.time() - before

    assert 0 < run_steadily(measure_stall()) < 2 * STEP_S
