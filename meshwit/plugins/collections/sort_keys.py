"""Sort keys and equality keys for collection items."""

import math
from collections import defaultdict
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import chain, groupby
from operator import attrgetter, itemgetter, ne
from typing import Any, Final

from meshwit.lang.equality import values_equal
from meshwit.lang.types import describe
from meshwit.lang.value_text import NESTING_MAX
from meshwit.plugins.collections.natural_order import Key, key_for

_OWN_KEYS: Final = frozenset((type(None), int, float, str, datetime, timedelta))
_PARTS_MAX: Final = 1_000_000
"""Parts of one value that are compared. An array can effectively contain itself, and so be endless."""


def sort_keys(values: Sequence[Any]) -> list[Any]:
    """Natural sort keys: numbers in strings compare by value, including inside tuples."""
    key = key_for(value for value in values if isinstance(value, str))
    keys = [key(value) if isinstance(value, str) else value for value in values]
    if places := _keys_by_place(values):
        for row, value in enumerate(values):
            if type(value) is tuple:
                keys[row] = tuple(places[at][part] if type(part) is str else part for at, part in enumerate(value))
    return keys


def _keys_by_place(values: Sequence[Any]) -> dict[int, dict[str, Key]]:
    """The key of each string in tuples."""
    texts: defaultdict[int, set[str]] = defaultdict(set)
    for value in (each for each in values if type(each) is tuple):
        for at, part in enumerate(value):
            if type(part) is str:
                texts[at].add(part)
    return {at: dict(zip(each, map(key_for(each), each), strict=True)) for at, each in texts.items()}


def sort_by_keys(items: Sequence[Any], keys: Sequence[Any], *, descending: bool = False) -> list[Any]:
    """Stably sort items by their keys. NULL and NaN come last in either direction. Raises ValueError if keys are not
    comparable."""
    if (plain := _scalar_keys(keys)) is not None:
        return list(map(items.__getitem__, sorted(range(len(plain)), key=plain.__getitem__, reverse=descending)))
    given: list[int] = []
    missing: list[int] = []
    for at, key in enumerate(keys):
        (missing if key is None or (isinstance(key, float) and math.isnan(key)) else given).append(at)
    if missing:
        present = sort_by_keys([items[at] for at in given], [keys[at] for at in given], descending=descending)
        return present + [items[at] for at in missing]
    try:
        made = [_with_missing_last(key, descending) if type(key) is tuple else key for key in sort_keys(keys)]
        # Tuples skip the ordering of equal keys, which maps and records do not support.
        places = sorted(given, key=lambda at: (made[at],), reverse=descending)
    except TypeError:
        message = "only values of one kind can be sorted, such as numbers, dates or strings"
        raise ValueError(message + describe_mixed_types([keys[at] for at in given])) from None
    return [items[at] for at in places]


def _with_missing_last(key: tuple[Any, ...], descending: bool) -> tuple[Any, ...]:
    """A key of several parts in which NULL can be compared."""
    if not any(part is None for part in key):
        return key
    return tuple(_NullPart(is_greatest=not descending) if part is None else part for part in key)


@dataclass(frozen=True)
class _NullPart:
    """NULL as a part of a key."""

    is_greatest: bool

    def __lt__(self, other: object) -> bool:
        return not self.is_greatest

    def __gt__(self, other: object) -> bool:
        return self.is_greatest


def identity(value: Any) -> Hashable:
    """A key shared only by equal values. Raises ValueError for values without one, such as images."""
    return _key(value, 0, [_PARTS_MAX])


def identities(values: Sequence[Any]) -> Sequence[Hashable]:
    """Keys shared only by equal ones of these values; the same sequence if they are their own keys."""
    kinds = set(map(type, values))
    if kinds <= _OWN_KEYS:
        return values
    if kinds in ({tuple}, {list}) and _OWN_KEYS.issuperset(map(type, chain.from_iterable(values))):
        return list(map(tuple, values))
    return list(map(identity, values))


def _scalar_keys(values: Sequence[Any]) -> Sequence[Any] | None:
    """Sort keys for numbers, dates without an offset, or strings; None if any is missing or of another type."""
    kinds = set(map(type, values))
    if kinds == {str}:
        texts = set(values)
        key = key_for(texts)
        ordered = groupby(sorted((key(text), text) for text in texts), itemgetter(0))
        ranks = {text: rank for rank, (_, equal) in enumerate(ordered) for _, text in equal}
        return list(map(ranks.__getitem__, values))
    if kinds == {datetime}:
        return None if any(map(attrgetter("tzinfo"), values)) else values
    return values if kinds <= {int, float} and not any(map(ne, values, values)) else None


def _key(part: Any, depth: int, left: list[int]) -> Hashable:
    """Not nested: a recursive closure would leave a reference cycle per value for the garbage collector."""
    left[0] -= 1
    if left[0] < 0 or depth > NESTING_MAX:
        raise ValueError("a value is nested too deeply, or has too many parts, to be compared")
    if isinstance(part, (list, tuple)):
        return type(part), tuple(_key(each, depth + 1, left) for each in part)
    if isinstance(part, dict):
        return dict, frozenset((name, _key(each, depth + 1, left)) for name, each in part.items())
    try:
        hash(part)
    except TypeError:
        raise ValueError(f"{describe(part)} cannot be compared with others") from None
    return (bool, part) if isinstance(part, bool) else part  # True == 1 in Python


def are_equal(one: Any, other: Any) -> bool:
    """True if two values are equal; booleans never equal numbers."""
    return isinstance(one, bool) is isinstance(other, bool) and values_equal(one, other)


def has_nan(values: Sequence[Any]) -> bool:
    """True if a value is NaN, which has no place in any order."""
    return any(isinstance(value, float) and math.isnan(value) for value in values)


def extreme(values: Sequence[Any], choose: Callable[..., Any], name: str) -> Any:
    """The smallest or largest value, ignoring NULL; NaN if any is NaN. Raises ValueError."""
    given = [value for value in values if value is not None]
    if not given:
        raise ValueError(f"{name} is undefined: the collection has no values")
    if (plain := _scalar_keys(given)) is not None:
        return given[plain.index(choose(plain))]
    if has_nan(given):
        return math.nan
    keys = [_with_missing_last(key, choose is max) if type(key) is tuple else key for key in sort_keys(given)]
    try:
        return given[choose(range(len(given)), key=lambda at: (keys[at],))]
    except TypeError:
        message = f"{name} needs values of one kind, such as numbers, dates or strings"
        raise ValueError(message + describe_mixed_types(given)) from None


def describe_mixed_types(values: Sequence[Any]) -> str:
    """A message suffix naming two values of different types; empty if all have the same type."""
    kinds: dict[type, Any] = {}
    for value in values:
        kinds.setdefault(float if type(value) is int else type(value), value)
    return f"; here are {' and '.join(map(describe, list(kinds.values())[:2]))}" if len(kinds) > 1 else ""
