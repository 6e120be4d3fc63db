"""Long lists are freed in parts, and never while somebody uses them."""

import asyncio

from meshwit.long_lists import PART_ITEMS
from meshwit.peer.system.gradual_release import long_lists, release

COUNT = 3 * PART_ITEMS


def test_a_list_is_freed_in_parts_once_it_is_of_no_use():
    freed = [0]

    class Row:
        def __del__(self):
            freed[-1] += 1

    async def main():
        used = [Row() for _ in range(COUNT)]
        task = asyncio.gather(release(long_lists([used, [[Row() for _ in range(COUNT)], used], used, 7])))
        for total in (COUNT, 2 * COUNT):
            while sum(freed) < total:
                freed.append(0)
                await asyncio.sleep(0)
            assert used is None or len(used) == COUNT
            used = None
        await task

    asyncio.run(asyncio.wait_for(main(), 60))
    assert max(freed) <= PART_ITEMS
