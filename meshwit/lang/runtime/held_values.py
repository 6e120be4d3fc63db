"""Limit the values a job holds, so no script exhausts the leader's memory.

The sum of all new values is an upper bound on what the job holds. Live values are counted only when that bound
exceeds the limit. The cost thus scales with the values created, and a job may create any number in sequence.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from meshwit.lang.limits import JobLimits
from meshwit.lang.runtime.wishes import LimitExceeded
from meshwit.lang.syntax.tree import Span
from meshwit.lang.value_sizes import ValueSize, own_bytes, own_items, size_of


class HeldValues:
    """The values of one job."""

    __slots__ = ("_bound", "_bytes_bound", "_fresh", "_limits", "_places", "_statement")

    def __init__(self, limits: JobLimits) -> None:
        self._limits = limits
        self._places: dict[int, Sequence[Any]] = {}
        self._bound = self._bytes_bound = 0
        self._statement = -1
        self._fresh = 0
        """Size of the current statement's new values, which may not be stored anywhere yet."""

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

    def made(self, value: Any, statement: int, span: Span, *, parts: bool = False) -> int:
        """Counts a new value, and returns its size; raises Exceeded if the job holds too much. With `parts`, what it
        contains is new too."""
        size, array_bytes = size_of([value]) if parts else (own_items(value), own_bytes(value))
        self._fresh = self._fresh + size if statement == self._statement else size
        self._statement = statement
        self._bound += size
        self._bytes_bound += array_bytes
        if self._bound > self._limits.items_held or self._bytes_bound > self._limits.array_bytes:
            self._count_all(value, array_bytes, span)
        return size

    def _count_all(self, value: Any, fresh_bytes: int, span: Span) -> None:
        array = value if own_bytes(value) else None  # may already be stored: conversions do not copy it
        held = size_of([*self._places.values(), array]).plus(ValueSize(self._fresh, fresh_bytes - own_bytes(array)))
        if refusal := held.refusal(self._limits):
            raise LimitExceeded(refusal, span)
        self._bound = min(held.items, self._limits.items_held * 9 // 10)
        self._bytes_bound = min(held.array_bytes, self._limits.array_bytes * 9 // 10)
