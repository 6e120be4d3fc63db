"""Long values are freed apart from the loop, and never while somebody uses them."""

import asyncio
import threading

from meshwit.long_lists import PART_ITEMS
from meshwit.peer.leader.gradual_release import release

COUNT = 3 * PART_ITEMS


def test_a_value_is_freed_once_it_is_of_no_use():
    freed = []

    class Row:
        def __del__(self):
            freed.append(threading.get_ident())

    async def main():
        used = [Row() for _ in range(COUNT)]
        task = asyncio.gather(release([used, {"rows": ([Row() for _ in range(COUNT)], used)}, used]))
        for total in (COUNT, 2 * COUNT):
            while len(freed) < total:
                await asyncio.sleep(0.01)
            assert used is None or len(used) == COUNT
            used = None
        await task

    asyncio.run(asyncio.wait_for(main(), 60))
    assert threading.get_ident() not in freed
