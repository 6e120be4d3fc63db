"""Finds keys that differ only in their type, such as 94103 and "94103".

Each table file has its own column types, so one cell can be a number in one file and a string in the next. Such values
are never equal in the language, and the operations that compare keys warn about them.
"""

import contextlib
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterator, Sequence
from datetime import datetime
from decimal import Decimal
from itertools import chain
from typing import Any, Final

from meshwit.lang.value_text import quote_text, short_text
from meshwit.plugins.collections.sort_keys import identities, identity

WARNING_CODE: Final = "keys-differ"
_NESTED: Final = frozenset((tuple, frozenset))
_CONTAINERS: Final = frozenset((list, tuple, dict))


def describe_lookalikes(keys: Collection[Hashable], values: Collection[Any]) -> str:
    """A warning about two values that differ only in types; empty if there are none.

    Args:
        keys: the distinct `identities` of the values, in the same order.
    """
    if not (_mixes_types(values) and (readings := _find_readings(keys))):
        return ""
    first: dict[Hashable, tuple[Hashable, Any]] = {}
    for key, value in zip(keys, values, strict=True):
        other_key, other = first.setdefault(_replace(key, readings), (key, value))
        if other_key is not key and _differ_in_types(key, other_key, readings):
            return _describe(other, value)
    return ""


def describe_missed_lookalike(items: Sequence[Any], wanted: Any) -> str:
    """A warning about an item that differs only in types from a value that no item equals; else empty."""
    values = [wanted, *items]
    if type(wanted) not in _CONTAINERS and {type(wanted), type(None)}.issuperset(map(type, items)):
        return ""
    try:
        key, *others = identities(values)
    except ValueError:  # values such as images are no keys
        return ""
    if not (_mixes_types(values) and (readings := _find_readings([key, *others]))):
        return ""
    read = _replace(key, readings)
    for item, other in zip(items, others, strict=True):
        if _replace(other, readings) == read and _differ_in_types(key, other, readings):
            return _describe(wanted, item)
    return ""


def _differ_in_types(one: Hashable, other: Hashable, readings: dict[str, Hashable]) -> bool:
    """For keys that read the same; False if they only spell a value differently, as "1" and "01" do."""
    return bool(_replace(one, readings, blank=True) != _replace(other, readings, blank=True))


def _describe(one: Any, other: Any) -> str:
    shown = (quote_text(each) if isinstance(each, str) else short_text(each) for each in (one, other))
    return (
        f"{' and '.join(shown)} count as different keys, because their types differ: convert them, as with "
        "`String(…)`, or read their column with `texts`"
    )


def _mixes_types(values: Collection[Any]) -> bool:
    """True if one value has a string where another has something else. This spares most keys the costly search."""
    kinds = set(map(type, values)) - {type(None)}
    if str in kinds and len(kinds) > 1:
        return True
    places: defaultdict[object, list[Any]] = defaultdict(list)
    for value in () if _CONTAINERS.isdisjoint(kinds) else values:
        if type(value) in _CONTAINERS:
            for place, part in value.items() if type(value) is dict else enumerate(value):
                places[place].append(part)
    return any(map(_mixes_types, places.values()))


def _find_readings(keys: Collection[Hashable]) -> dict[str, Hashable]:
    """The strings in these keys that spell another part of them, with that part."""
    level: set[Any] = set(keys)
    parts = level.copy()
    while level := set(chain.from_iterable(part for part in level if type(part) in _NESTED)):
        parts |= level
    return {text: value for text in parts if type(text) is str for value in _read(text) if value in parts}


def _read(text: str) -> Iterator[Hashable]:
    """The keys of the values that a string spells."""
    text = text.strip()
    if text.lower() in ("true", "false"):
        yield identity(text.lower() == "true")
    elif text[-1:].isdecimal() and (text[0].isdecimal() or text[0] in "+-."):
        with contextlib.suppress(ArithmeticError, ValueError):
            yield Decimal(text)
            if not text.isdecimal():  # a Double would round a long identifier
                yield float(text)
        with contextlib.suppress(ValueError):
            if not text.isdecimal():
                yield datetime.fromisoformat(text)


def _replace(key: Any, readings: dict[str, Hashable], *, blank: bool = False) -> Any:
    """The key with the reading in place of each string that has one; with `blank`, an empty string instead."""
    if type(key) in _NESTED:
        return type(key)(_replace(part, readings, blank=blank) for part in key)
    return "" if blank and key in readings else readings.get(key, key)
