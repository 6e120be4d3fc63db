"""Identify calls of `light` activities that take microseconds and so need no step.

A step costs 2 ms however short its task. Light activities are pure, so their results need not be recorded.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from meshwit.lang.offer import Activity

VALUES_MAX: Final = 1024
"""Values in all arguments of a quick call. Higher, and a product of two matrices holds up the leader."""
CHARACTERS_PER_VALUE: Final = 64


def may_be_quick(activity: Activity) -> bool:
    """True if calls of an activity are quick wherever they get few values."""
    return activity.light and not activity.requires and not activity.missing


def are_few(values: Sequence[Any]) -> bool:
    """True if the arguments hold only a few numbers, strings, collections and dense arrays."""
    total = 0
    pending = [*values]
    while pending and total <= VALUES_MAX:
        value = pending.pop()
        if isinstance(value, list | tuple | dict):
            total += len(value)
            if total <= VALUES_MAX:
                pending += value.values() if isinstance(value, dict) else value
            continue
        size = 1 if value is None or isinstance(value, int | float) else getattr(value, "size", None)
        size = 1 + len(value) // CHARACTERS_PER_VALUE if isinstance(value, str) else size
        total += size if isinstance(size, int) else VALUES_MAX + 1
    return total <= VALUES_MAX
