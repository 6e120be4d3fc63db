"""Works through long lists in parts, so that other threads run in between.

A function in C holds Python's global lock until it returns: one call on a million items stops the loop of a peer, on
whichever thread it is made.
"""

from __future__ import annotations

import heapq
import sys
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final, TypeVar

import msgspec

T = TypeVar("T")

PART_ITEMS: Final = 2_500
"""Items of one part: rows of a table take up to 5 ms to be encoded or sorted."""
_TABLE_KEYS: Final = 250_000
_FREED_KEYS: Final = 1000
"""Keys that are freed at once. They lie far apart in memory, and one turn of the loop may wait for ten such parts."""
_TABLES: Final = 101
"""A prime, so that round numbers spread too."""
SMALL_TYPES: Final = frozenset({type(None), bool, int, float})
PLAIN_TYPES: Final = SMALL_TYPES | {str}


def parts_of(values: Sequence[T], count: int = PART_ITEMS) -> Iterator[Sequence[T]]:
    """The values in parts."""
    return (values[first : first + count] for first in range(0, len(values), count))


def one_by_one(values: Iterable[T]) -> Iterator[T]:
    """The values for a function in C, such as `list` or `sum`: Python can switch threads after each."""
    return (value for value in values)


def chained(*lists: Sequence[T]) -> list[T]:
    """The items of all lists, as by `+`."""
    found: list[T] = []
    for values in lists:
        for part in parts_of(values) if len(values) > PART_ITEMS else (values,):
            found += part
    return found


def picked(values: list[T], places: Sequence[int]) -> list[T]:
    """The values at these places."""
    if type(places) is range and places.step == 1:
        found = values[places.start : min(places.start + PART_ITEMS, places.stop)]
        for first in places[PART_ITEMS::PART_ITEMS]:
            found += values[first : min(first + PART_ITEMS, places.stop)]
        return found
    return [values[place] for place in places]


def types_in(values: Sequence[Any]) -> set[type]:
    """The types of the values."""
    if len(values) <= PART_ITEMS:
        return set(map(type, values))
    return {kind for part in parts_of(values) for kind in set(map(type, part))}


def listed(array: Any) -> list[Any]:
    """As `tolist` of numpy."""
    rows = max(1, PART_ITEMS * len(array) // max(1, array.size))
    found: list[Any] = []
    for first in range(0, len(array), rows):
        found += array[first : first + rows].tolist()
    return found


@contextmanager
def hash_tables(keys_max: int) -> Iterator[Callable[[Hashable], dict[Any, Any]]]:
    """A block with a function that gives the dict for a key. A single one would move millions in one go as it grows."""
    tables: list[dict[Any, Any]] = [{} for _ in range(1 if keys_max <= _TABLE_KEYS else _TABLES)]
    yield (lambda _: tables[0]) if len(tables) == 1 else (lambda key: tables[hash(key) % _TABLES])
    while tables:
        table = tables.pop()
        for _ in range(len(table) - _FREED_KEYS):
            table.popitem()


def take_unused(values: list[Any]) -> list[Any]:
    """Take the values out of a list to which nothing else refers."""
    unused: list[Any] = []
    used: list[Any] = []
    while values:
        (unused if _references(values) == _ALONE else used).append(values.pop())
    values += used
    return unused


def free_in_parts(values: list[Any]) -> None:
    """As `clear`. Python would free all that only this list refers to in one go: a second for a million rows."""
    pending = [values]
    while pending:
        part = pending[-1][-PART_ITEMS:]
        del pending[-1][-PART_ITEMS:]
        if not pending[-1]:
            pending.pop()
        if SMALL_TYPES.issuperset(map(type, part)):
            continue
        while part:
            if type(part[-1]) in PLAIN_TYPES or _references(part) > _ALONE:
                part.pop()
            elif len(inner := _contents(part.pop())) > PART_ITEMS:
                pending.append(inner)
            else:
                part += inner
                inner.clear()


def _contents(value: Any) -> list[Any]:
    """The values within one that nobody sees any more; it may be emptied."""
    if type(value) is list:
        return value
    if type(value) is dict:
        if len(value) <= PART_ITEMS:
            return [*value.values()]
        return [each for _ in range(len(value)) for each in value.popitem()]
    if isinstance(value, msgspec.Struct):
        value = msgspec.structs.astuple(value)
    return [*value] if type(value) is tuple else []


def _references(values: list[Any]) -> int:
    return sys.getrefcount(values[-1])


_ALONE: Final = _references([[]])


def empty_in_parts(values: list[Any]) -> None:
    """As `free_in_parts`, and faster, for items that are small or stay in use."""
    while values:
        del values[-PART_ITEMS:]


@contextmanager
def emptied(*lists: list[Any]) -> Iterator[None]:
    """A block after which these lists are of no use: the end of a function would free them all at once."""
    yield
    for each in lists:
        empty_in_parts(each)


def sorted_in_parts(values: Sequence[T], key: Callable[[T], Any], *, reverse: bool = False) -> list[T]:
    """As `sorted`."""
    runs = [sorted(part, key=key, reverse=reverse) for part in parts_of(values)]
    if len(runs) == 1:
        return runs[0]
    with emptied(*runs):
        return list(heapq.merge(*runs, key=key, reverse=reverse))
