"""Frees the values of a job that has ended, without holding up the loop. Shell."""

from __future__ import annotations

import asyncio

from meshwit.long_lists import PART_ITEMS
from meshwit.peer.leader.job_leader import JobLeader
from meshwit.peer.system import gradual_release


async def release_values(leader: JobLeader) -> None:
    """Have a leader drop its values; a long script has thousands, and a long list takes long to be freed."""
    held = [*leader.variables().values(), *leader.returned, *(each.items for each in leader.explanations.values())]
    leader.release()
    lists: list[list[object]] = []
    while held:
        lists += gradual_release.long_lists(held[-PART_ITEMS:])
        del held[-PART_ITEMS:]
        await asyncio.sleep(0)
    if lists := gradual_release.long_lists(lists):
        await gradual_release.release(lists)
