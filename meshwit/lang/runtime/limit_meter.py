"""Counts the steps of a running job against its limits.

A statement is one step. An operation on large values counts as more, in proportion to their size and so to its time.
Only the size counts, so that a replay counts the same.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final

from meshwit.lang.limits import JobLimits
from meshwit.lang.runtime.commands import LimitExceeded
from meshwit.lang.syntax.tree import Span
from meshwit.lang.value_sizes import ValueSize, shallow_bytes, shallow_items, size_of
from meshwit.model.lazy_values import LazyValue, materialize

FOR_MANY: Final = "for many items use `Grid.ForEach(x in xs) => …`, or `Transform.Sum(x in xs) => …` and the like"
CHARACTERS_PER_STEP: Final = 8192
ITEMS_PER_STEP: Final = 64
NEW_ITEMS_PER_STEP: Final = 16
"""Creating an item is slower than reading it. Counts only toward the turn."""


class Meter:
    """Counts one job's steps. At `yield_at` steps it yields to other jobs."""

    __slots__ = ("held", "limits", "steps", "steps_max", "weighed", "yield_at")

    def __init__(self, limits: JobLimits) -> None:
        self.limits = limits
        self.steps = 0
        self.steps_max = limits.steps
        self.yield_at = limits.steps_per_turn
        self.weighed = 0
        """Steps that were counted for the size of values."""
        self.held = HeldValues(limits)

    def start_again(self) -> None:
        """Counts from 0, for another run of the same code."""
        self.steps = self.weighed = 0
        self.yield_at = self.limits.steps_per_turn
        self.held = HeldValues(self.limits)

    def must_exceed(self, rounds: int, statements: int) -> bool:
        """True if a loop with so many statements must reach the limit, which would take a minute."""
        return self.steps + rounds * (1 + statements) > self.steps_max and statements > 0

    def too_many_rounds(self, rounds: int, span: Span) -> LimitExceeded:
        """The failure of such a loop before it begins."""
        message = f"{rounds:,} loop iterations are more than the {self.limits.steps:,} steps of a job at the leader"
        return LimitExceeded(f"{message}: {FOR_MANY}", span)

    def step(self, span: Span) -> None:
        """Counts a statement or operation; raises Exceeded."""
        self.steps += 1
        if self.steps > self.steps_max:
            reason = f"is there an infinite loop? {FOR_MANY}"
            if self.weighed > self.steps_max // 2:
                reason = (
                    f"most of them for long values, which count one step for {CHARACTERS_PER_STEP:,} characters or "
                    f"{ITEMS_PER_STEP} items each time that they are used"
                )
            raise LimitExceeded(f"the job took more than {self.limits.steps:,} steps at the leader: {reason}", span)

    def weigh(self, value: Any, span: Span) -> None:
        """Counts the work of going through a value once; raises Exceeded."""
        kind = type(value)
        if kind is str or kind is bytes:
            weight = len(value) // CHARACTERS_PER_STEP
        elif kind is list or kind is tuple or kind is dict or isinstance(value, LazyValue):
            weight = len(value) // ITEMS_PER_STEP
        else:
            return
        if weight:
            self.weighed += weight
            self.steps += weight - 1
            self.step(span)

    def made(self, value: Any, span: Span, *, parts: bool = False) -> None:
        """Counts a new value against the limit of what a job holds, see `HeldValues.made`, and against the turn."""
        self.yield_at -= self.held.made(value, self.steps - self.weighed, span, parts=parts) // NEW_ITEMS_PER_STEP

    def receive(self, value: Any, span: Span) -> Any:
        """Counts and returns the result of a command. Near the limit, a lazy one is built to be counted exactly."""
        if not (isinstance(value, LazyValue) and self.held.reserve(value.items_max)):
            self.made(value := materialize(value), span, parts=True)
        return value


class HeldValues:
    """The values of one job.

    The sum of all new values is an upper bound on what the job holds. Live values are counted only when that bound
    exceeds the limit. The cost thus scales with the values created, and a job may create any number in sequence.
    """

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

    def reserve(self, items: int) -> bool:
        """Counts so many new items if they certainly fit."""
        fits = self._bound + items <= self._limits.items_held
        self._bound += items if fits else 0
        return fits

    def made(self, value: Any, statement: int, span: Span, *, parts: bool = False) -> int:
        """Counts a new value, and returns its size; raises Exceeded if the job holds too much. With `parts`, what it
        contains is new too."""
        size, array_bytes = size_of([value], sampled=True) if parts else (shallow_items(value), shallow_bytes(value))
        self._fresh = self._fresh + size if statement == self._statement else size
        self._statement = statement
        self._bound += size
        self._bytes_bound += array_bytes
        if self._bound > self._limits.items_held or self._bytes_bound > self._limits.array_bytes:
            self._count_all(value, array_bytes, span)
        return size

    def _count_all(self, value: Any, fresh_bytes: int, span: Span) -> None:
        array = value if shallow_bytes(value) else None  # may already be stored: conversions do not copy it
        held = size_of([*self._places.values(), array]).plus(ValueSize(self._fresh, fresh_bytes - shallow_bytes(array)))
        if refusal := held.refusal(self._limits):
            raise LimitExceeded(refusal, span)
        self._bound = min(held.items, self._limits.items_held * 9 // 10)
        self._bytes_bound = min(held.array_bytes, self._limits.array_bytes * 9 // 10)
