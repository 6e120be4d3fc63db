"""Limits the values that a job holds at its leader, so that no script exhausts the leader's memory.

Every new value is counted, and the sum is an upper bound of what the job holds. Only when that bound passes the limit
are the values in the job's spaces counted themselves. So the cost grows with the values that were made, and a job may
make any number of them one after the other.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final

from meshwit.lang.limits import JobLimits
from meshwit.lang.runtime.wishes import Exceeded
from meshwit.lang.syntax.tree import Span
from meshwit.lang.value_sizes import ValueSize, own_bytes, own_items, size_of
from meshwit.long_lists import free_in_parts, take_unused

_KEPT_ITEMS: Final = 200_000
"""Longer lists take more than a few milliseconds to be freed."""


class HeldValues:
    """The values of one job."""

    __slots__ = ("_bound", "_bytes_bound", "_fresh", "_kept", "_limits", "_places", "_statement", "largest")

    def __init__(self, limits: JobLimits) -> None:
        self._limits = limits
        self.largest = 0
        self._places: dict[int, Sequence[Any]] = {}
        self._kept: list[Any] = []
        self._bound = self._bytes_bound = 0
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
        if type(value) is list and len(value) > _KEPT_ITEMS:
            self._keep(value)

    def _keep(self, value: Any) -> None:
        if not any(each is value for each in self._kept):
            self.free_unused()
            self._kept.append(value)

    def free_unused(self, *, for_good: bool = False) -> None:
        """Frees the kept lists that are of no use any more; `for_good`: and leaves the others to their users."""
        if self._kept:
            free_in_parts(self._kept if for_good else take_unused(self._kept))

    def made(self, value: Any, statement: int, span: Span, *, parts: bool = False) -> int:
        """Counts a new value, and returns its size; raises Exceeded if the job holds too much. With `parts`, what it
        contains is new too."""
        size, array_bytes = size_of([value]) if parts else (own_items(value), own_bytes(value))
        self._fresh = self._fresh + size if statement == self._statement else size
        self._statement = statement
        self._bound += size
        self._bytes_bound += array_bytes
        if size > _KEPT_ITEMS and (type(value) is list or size > own_items(value)):
            self._keep(value)
        if size > self.largest:
            self.largest = size
        if self._bound > self._limits.items_held or self._bytes_bound > self._limits.array_bytes:
            self._count_all(value, array_bytes, span)
        return size

    def _count_all(self, value: Any, fresh_bytes: int, span: Span) -> None:
        array = value if own_bytes(value) else None  # may lie in a place already: conversions do not copy it
        held = size_of([*self._places.values(), array]).plus(ValueSize(self._fresh, fresh_bytes - own_bytes(array)))
        if refusal := held.refusal(self._limits):
            raise Exceeded(refusal, span)
        self._bound = min(held.items, self._limits.items_held * 9 // 10)
        self._bytes_bound = min(held.array_bytes, self._limits.array_bytes * 9 // 10)
