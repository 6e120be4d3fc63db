"""Frees long lists in parts: Python frees one in a single go, which takes a second for a million rows. Shell."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Iterable
from typing import Any, Final

from meshwit.long_lists import PART_ITEMS
from meshwit.long_messages import PART_WEIGHT, weight

_LEVELS: Final = 3
LOOK_S: Final = 0.5
LOOKS: Final = 120
"""A list that others still use after so many looks is left to them."""


def long_lists(values: Iterable[object]) -> list[list[Any]]:
    """The lists among values that are long or have long items, each once."""
    return list(
        {id(each): each for each in values if type(each) is list and weight(each, _LEVELS) > PART_ITEMS}.values()
    )


async def release(lists: list[list[Any]]) -> None:
    """Empty each of these lists as soon as nothing else refers to it, so that nobody can see that."""
    lists.insert(0, [])  # shows how many references Python counts for such a one
    for _ in range(LOOKS):
        alone, *counts = (sys.getrefcount(lists[at]) for at in range(len(lists)))
        for at in [at for at, count in enumerate(counts, 1) if count == alone]:
            lists += await _empty(lists[at])
        lists[1:] = long_lists(lists)
        if not any(lists):
            return
        await asyncio.sleep(LOOK_S)


async def _empty(values: list[Any]) -> list[list[Any]]:
    """Returns the long lists that were in it."""
    inner: list[list[Any]] = []
    while values:
        count = PART_ITEMS
        while count > 1 and weight(values[-count:], _LEVELS) > PART_WEIGHT:
            count //= 2
        if count == 1 or len(values) < PART_ITEMS:
            inner += long_lists(values[-count:])
        del values[-count:]
        await asyncio.sleep(0)
    return inner
