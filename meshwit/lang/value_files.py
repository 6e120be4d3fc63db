"""Locate the files within a value, and name them by position."""

import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from decimal import Decimal
from itertools import chain
from typing import Any, NamedTuple

import msgspec

from meshwit.blob import Blob
from meshwit.lang.value_text import NESTING_MAX

_SAMPLED_ROWS = 500


class Place(NamedTuple):
    """A blob within a value, by the positions and field names that lead to it."""

    blob: Blob
    at: tuple[int | str, ...]


def find_blobs(value: Any, items_max: int = sys.maxsize) -> Iterator[Place]:
    """All blobs in a value: in lists, tuples, dictionaries and records, at most `NESTING_MAX` levels deep. Only the
    first `items_max` items of each list are searched."""
    return _find_blobs(value, (), {}, items_max)


def _find_blobs(value: Any, at: tuple[int | str, ...], empty: dict[int, Any], items_max: int) -> Iterator[Place]:
    """`empty` holds the parts found to contain no blob, so that `a = [a, a]`, sixty times, is walked through once."""
    if isinstance(value, Blob):
        yield Place(value, at)
        return
    if len(at) >= NESTING_MAX or id(value) in empty:
        return
    found = nested = False
    for key, part in _parts(value[:items_max] if type(value) is list and len(value) > items_max else value):
        if type(part) not in SCALAR_TYPES:
            nested = True
            for place in _find_blobs(part, (*at, key), empty, items_max):
                found = True
                yield place
    if nested and not found:
        empty[id(value)] = value  # the reference keeps its id from being reused


SCALAR_TYPES = frozenset((int, float, str, bool, type(None), datetime, timedelta, Decimal))
"""Scalar types, so rows of a million numbers are skipped quickly."""


def are_plain(values: Iterable[Any]) -> bool:
    """True if their types show that none of the values is or holds a file."""
    return SCALAR_TYPES.issuperset(map(type, values))


def _is_plain_table(values: Sequence[Any]) -> bool:
    """True for scalars, or for tuples or maps of scalars."""
    kinds = set(map(type, values))
    if kinds - {type(None)} in ({tuple}, {dict}):
        rows = filter(None, values)
        return are_plain(chain.from_iterable(map(dict.values, rows) if dict in kinds else rows))
    return kinds <= SCALAR_TYPES


def sample_rows(value: Any) -> list[dict[str, Any]]:
    """Evenly spaced items of a list if they all are maps of scalars; otherwise empty."""
    rows = value[:: len(value) // _SAMPLED_ROWS + 1] if type(value) is list else []
    return rows if all(type(row) is dict and SCALAR_TYPES.issuperset(map(type, row.values())) for row in rows) else []


def _parts(value: Any) -> Iterable[tuple[int | str, Any]]:
    match value:
        case list() | tuple():
            return () if _is_plain_table(value) else enumerate(value)
        case dict() | Mapping():
            return value.items()
        case msgspec.Struct():
            return ((name, getattr(value, name)) for name in value.__struct_fields__)
    return ()


def file_of(value: Any) -> Blob | None:
    """The file that stands for a value: itself, or the first one in a record, such as a rendered frame; else None."""
    if isinstance(value, msgspec.Struct):
        return next((part for _, part in _parts(value) if isinstance(part, Blob)), None)
    return value if isinstance(value, Blob) else None


def count_digits(found: Sequence[Place]) -> int:
    """The number of digits that the highest position takes in names, at least 4."""
    highest = max((part for place in found for part in place.at if isinstance(part, int)), default=0)
    return max(4, len(str(highest)))


def file_stem(at: tuple[int | str, ...], digits: int) -> str:
    """The name for a file at that place, without its suffix: `0003`, `0003-mask`."""
    return "-".join(str(part).zfill(digits) if isinstance(part, int) else part for part in at)
