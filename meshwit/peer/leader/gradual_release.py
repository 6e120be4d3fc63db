"""Frees large values in parts, once their last user has let go of them. Shell."""

from __future__ import annotations

import asyncio
from typing import Any, Final

from meshwit.long_lists import free_in_parts, take_unused

LOOK_S: Final = 0.5
LOOKS: Final = 120
"""A value that others still use after so many looks is left to them."""


async def release(values: list[Any]) -> None:
    """Take each value out of this list as soon as nothing else refers to it."""
    values[:] = {id(each): each for each in values}.values()
    for _ in range(LOOKS):
        while unused := take_unused(values):
            await asyncio.to_thread(free_in_parts, unused)
        if not values:
            return
        await asyncio.sleep(LOOK_S)
