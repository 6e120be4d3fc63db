"""Limits the values that a job holds at its leader, so that no script exhausts the leader's memory.

Every new value is counted, and the sum is an upper bound of what the job holds. Only when that bound passes the limit
are the values in the job's spaces counted themselves. So the cost grows with the values that were made, and a job may
make any number of them one after the other.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final

from meshwit.lang.tree import Span
from meshwit.lang.wishes import Exceeded
from meshwit.long_lists import PART_ITEMS, are_numbers, free_in_parts, parts_of, take_unused

CHARACTERS_PER_ITEM: Final = 16
"""An item of a collection takes about 36 bytes, a character 1 to 4."""
_SMALL = frozenset((int, float, bool, type(None)))
_KEPT_ITEMS: Final = 200_000
"""Longer lists take more than a few milliseconds to be freed."""


class HeldValues:
    """The values of one job.

    Args:
        items_max: items of collections that the job may hold; texts count by their length.
    """

    __slots__ = ("_bound", "_fresh", "_kept", "_places", "_statement", "items_max", "largest")

    def __init__(self, items_max: int) -> None:
        self.items_max = items_max
        self.largest = 0
        self._places: dict[int, Sequence[Any]] = {}
        self._kept: list[list[Any]] = []
        self._bound = 0
        self._statement = -1
        self._fresh = 0
        """Size of what the current statement made: its values may lie in no place yet."""

    @contextmanager
    def within(self, place: Sequence[Any]) -> Iterator[None]:
        """Counts the values in `place` as held during this block."""
        self._places[id(place)] = place
        try:
            yield
        finally:
            self._places.pop(id(place), None)

    def add(self, place: Sequence[Any]) -> None:
        """Counts the values in `place` as held from now on."""
        self._places[id(place)] = place

    def keep(self, value: Any) -> None:
        """Refers to a long list, so that it is not freed in one go wherever the script lets go of it."""
        if type(value) is list and len(value) > _KEPT_ITEMS and not any(each is value for each in self._kept):
            self.free_unused()
            self._kept.append(value)

    def free_unused(self, *, for_good: bool = False) -> None:
        """Frees the kept lists that are of no use any more; `for_good`: and leaves the others to their users."""
        if self._kept:
            free_in_parts(self._kept if for_good else take_unused(self._kept))

    def made(self, value: Any, statement: int, span: Span, *, parts: bool = False) -> int:
        """Counts a new value, and returns its size; raises Exceeded if the job holds too much. With `parts`, what it
        contains is new too."""
        size = _size([value]) if parts else _own_size(value)
        self._fresh = self._fresh + size if statement == self._statement else size
        self._statement = statement
        self._bound += size
        if size > _KEPT_ITEMS:
            self.keep(value)
        if size > self.largest:
            self.largest = size
        if self._bound <= self.items_max:
            return size
        held = _size(self._places.values()) + self._fresh
        if held > self.items_max:
            raise Exceeded(
                f"the job holds more than {self.items_max:,} values at its leader: "
                "keep less in variables, or let activities put it into files",
                span,
            )
        self._bound = min(held, self.items_max * 9 // 10)
        return size


def _own_size(value: Any) -> int:
    kind = type(value)
    if kind is str:
        return len(value) // CHARACTERS_PER_ITEM
    return len(value) if kind is list or kind is tuple or kind is dict else 0


def _size(values: Any) -> int:
    """The size of all values with what they contain, each counted once."""
    total = 0
    seen: defaultdict[int, set[int]] = defaultdict(set)  # by region of memory: one set would grow and go in one go
    pending = [values]
    while pending:
        for value in pending.pop():
            size = _own_size(value)
            if not size or id(value) in (near := seen[id(value) >> 20]):
                continue
            near.add(id(value))
            total += size
            parts = value.values() if type(value) is dict else value
            if type(value) is not str and not _holds_little(parts):
                pending.append(parts)
    while seen:
        seen.popitem()
    return total


def _holds_little(values: Collection[Any]) -> bool:
    """True if a collection contains numbers, or short texts: nothing larger than itself."""
    if type(values) is list and len(values) > PART_ITEMS:
        return all(map(_holds_little, parts_of(values)))
    if are_numbers(values):
        return True
    types = set(map(type, values))
    return types <= _SMALL or (types == {str} and sum(map(len, values)) <= CHARACTERS_PER_ITEM * len(values))
