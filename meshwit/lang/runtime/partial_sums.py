"""Adds up the results of a Grid step where they are computed, so that the leader never holds them all.

The items are split into groups, and each task returns the total of one group. Further steps add up these totals.
The grouping depends only on the number of items, so floating-point sums are the same on every mesh.
"""

import datetime
from collections.abc import Iterable
from decimal import Decimal
from operator import itemgetter
from typing import Any, Final

from msgspec.structs import replace

from meshwit.lang import compiled_script as ir
from meshwit.lang.control import Failed
from meshwit.lang.runtime.commands import Grouping, StepCommand
from meshwit.lang.runtime.frames import Waiting
from meshwit.lang.runtime.task_packing import activities_in
from meshwit.lang.types import describe

GROUPS: Final = 64
"""Fewer: slow devices delay the end. More: more totals to send and merge."""
GROUP_ITEMS_MAX: Final = 1_000
"""The files of a group are sent in one message."""
TOTALS_PER_MERGE: Final = 32
_NUMBERS: Final = (int, float, Decimal, datetime.timedelta)
_ITEM: Final = ir.Load(0, 0, 0, "Object", "total", False, (0, 0))


class Total:
    """A running sum of numbers, arrays, maps (by name) or collections of (key, number) tuples (by key)."""

    def __init__(self, values: Iterable[Any] = ()) -> None:
        self._shape: type | None = None
        self._sum: Any = None
        for value in values:
            self.add(value)

    def add(self, value: Any) -> None:
        """Add a value; NULL is ignored. Raises ValueError."""
        if value is None:
            return
        shape = type(value) if type(value) in (list, dict) else float
        try:
            if self._shape not in (None, shape):
                raise TypeError
            self._shape = shape
            if shape is list:
                if value and type(value[0]) is not tuple:
                    raise TypeError
                counts = self._sum = self._sum or {}
                get = counts.get
                for key, count in value:
                    counts[key] = get(key, 0) + count
            elif shape is dict:
                totals = self._sum = self._sum or {}
                for name, part in value.items():
                    (totals.get(name) or totals.setdefault(name, Total())).add(part)
            elif type(value) not in _NUMBERS and not hasattr(value, "shape"):
                raise TypeError
            elif self._sum is None:
                self._sum = value
            elif getattr(value, "shape", ()) != getattr(self._sum, "shape", ()):
                raise TypeError
            else:
                self._sum = self._sum + value
        except TypeError, ValueError:
            raise ValueError(
                f"{describe(value)} cannot be added to the other results: all must be numbers, vectors or matrices "
                "of one size, collections of (key, number), or maps of these"
            ) from None

    def value(self, *, ranked: bool = True) -> Any:
        """The sum. `ranked` orders tuples by falling number, and equal numbers by key where keys have an order."""
        if self._shape is dict:
            return {name: each.value(ranked=ranked) for name, each in self._sum.items()}
        if self._shape is not list:
            return self._sum
        pairs = list(self._sum.items())
        if ranked:
            if set(map(type, self._sum)) in ({str}, {int}):
                pairs.sort(key=itemgetter(0))
            pairs.sort(key=itemgetter(1), reverse=True)
        return pairs


def sum_in_groups(step: StepCommand) -> Waiting:
    """Run a step in groups, and return the sum of its results."""
    items, options, path = step.items, step.options, step.path
    size = _choose_group_size(step.task, len(items))
    if size < 2:
        return Total((yield step)).value()
    groups, grouping = _groups(items, size), Grouping(len(items), options.on_error == "Skip")
    results = yield from _run_groups(replace(step, path=(*path, 0), items=groups, grouping=grouping))
    totals, failed = [], []
    for group, result in zip(groups, results, strict=True):
        total, places = result or (None, range(len(group)))
        totals.append(total)
        failed += [group[place] for place in places]
    if failed:  # as items of an ordinary step, they are retried, reported and resumed like any other
        totals += yield replace(step, path=(*path, 1), items=failed)
    level = 1
    while True:
        level += 1
        groups = _groups(totals, TOTALS_PER_MERGE)
        merge = Grouping(is_last=len(groups) == 1)
        results = yield from _run_groups(
            StepCommand((*path, level), _ITEM, groups, [], type(options)(), step.type, step.span, grouping=merge)
        )
        totals = [total for total, _ in results]
        if merge.is_last:
            return totals[0]


def sum_as_if_grouped(task: ir.Expression, results: list[Any]) -> Any:
    """Add up results in the order of `sum_in_groups`, which rounding depends on. Raises ValueError."""
    size = _choose_group_size(task, len(results))
    while size >= 2 and len(results) > size:
        results = [Total(group).value(ranked=False) for group in _groups(results, size)]
        size = TOTALS_PER_MERGE
    return Total(results).value()


def _choose_group_size(task: ir.Expression, count: int) -> int:
    """The items per group. A task with effects is not grouped: a failure in a group makes its items run again."""
    has_effects = any(call.activity.once or call.activity.effect for call in activities_in(task))
    return 1 if has_effects else min(GROUP_ITEMS_MAX, count // GROUPS)


def _run_groups(step: StepCommand) -> Waiting:
    try:
        return (yield step)
    except Failed as reason:  # its message names the item; the group means nothing to the user
        raise Failed(replace(reason.failure, item=None, item_text="")) from None


def _groups(items: list[Any], size: int) -> list[list[Any]]:
    return [items[first : first + size] for first in range(0, len(items), size)]
