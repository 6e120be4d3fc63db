"""Frees the values of a job that has ended, without holding up the loop. Shell."""

from __future__ import annotations

import asyncio

from meshwit.long_lists import PART_ITEMS, free_in_parts
from meshwit.long_messages import weight
from meshwit.peer.leader import gradual_release
from meshwit.peer.leader.job_leader import JobLeader
from meshwit.peer.leader.long_values import is_long


async def release_values(leader: JobLeader) -> None:
    """Have a leader drop its values; a long script has thousands, and a long list takes long to be freed."""
    held = [*leader.variables().values(), *leader.returned, *leader.take_spent(), *leader.journal.values()]
    leader.release()
    if is_long([held]):
        await gradual_release.release(await asyncio.to_thread(_long_ones, held))


def _long_ones(values: list[object]) -> list[object]:
    """The long values of a list, which is emptied."""
    found = [each for each in values if weight(each, PART_ITEMS) > PART_ITEMS]
    free_in_parts(values)
    return found
