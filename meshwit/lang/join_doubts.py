"""Doubts about `Table.Join`: rows that it misses, doubles or loses, and values that it replaces."""

from __future__ import annotations

import decimal
import unicodedata
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any, Final

from meshwit.lang.map_names import known_name
from meshwit.lang.value_doubts import Doubt, date_as_text, number_in, shown, with_and_without_offset
from meshwit.lang.value_text import text_of


def _without_columns(joined: Any, left: Any, right: Any, *_: Any) -> Doubt:
    """Why `Table.Join` has added no column."""
    if not (left and not right and joined):
        return None
    return "the right table has no rows, so the result has none of its columns", 'read them by `Map.Get(row, "…", 0)`'


def _of_join_keys(_: Any, left: Any, right: Any, column: str, *__: Any) -> Doubt:
    """What `Table.Join` missed or doubled: the number 1 in one table is the text "01" in the other."""
    one, other = ([row.get(column) for row in rows] for rows in (left, right))
    doubt = _unjoined(one, other, column) or _unjoined(other, one, column) or with_and_without_offset(one + other)
    one, other = list(map(_join_key, one)), list(map(_join_key, other))
    return doubt or _doubled(one, other, column) or _listed_twice(one, other, right, column)


def without_partner(joined: Any, left: Any, _: Any, column: str, *options: Any) -> Doubt:
    """The rows that `Table.Join` has left out without being told to."""
    if options or not left:
        return None
    own, found = (known_name(rows[0], column) if rows else column for rows in (left, joined))
    kept = {_join_key(row.get(found)) for row in joined}
    lost = [key for row in left if _join_key(key := row.get(own)) not in kept]
    if not lost or len(kept) >= len({_join_key(row.get(own)) for row in left}):
        return None
    first = f"the first has {shown(lost[0])} as {column}"
    message = f"rows without a partner are left out: {len(left) - len(lost):,} of {len(left):,} remain; {first}"
    return message, "`all: true` keeps them, `all: false` says that it is meant"


def _join_key(value: Any) -> Any:
    """The same text for values that are joined: a number with or without a fraction, and its text."""
    if type(value) is float or type(value) is decimal.Decimal:
        return format(decimal.Decimal(str(value)).normalize(), "f")
    return None if value is None else unicodedata.normalize("NFC", value) if type(value) is str else text_of(value)


def _doubled(left: Sequence[Any], right: Sequence[Any], column: str) -> Doubt:
    """Why sums grow: a value stands several times in both tables."""
    ones, others = Counter(left), Counter(right)
    key = next((key for key, count in others.items() if key is not None and count > 1 and ones[key] > 1), None)
    if key is None:
        return None
    message = f"{ones[key]:,} left and {others[key]:,} right rows have {key}: each is joined with each"
    return message, f'keep one of each first: `Transform.Distinct(row in …) => row["{column}"]`'


def _listed_twice(left: Sequence[Any], right: Sequence[Any], rows: Any, column: str) -> Doubt:
    """Why somebody is paid twice: the right table has a row twice."""
    wanted = set(left) - {None}
    first: dict[Any, int] = {}
    for at, key in enumerate(right):
        if key in wanted and first.setdefault(key, at) != at and rows[first[key]] == rows[at]:
            help = f'keep one of each first: `Transform.Distinct(row in …) => row["{column}"]`'
            return f"the right table has the row of {key} twice, so its partner comes twice", help
    return None


def _replaced(_: Any, left: Any, right: Any, column: str, *__: Any) -> Doubt:
    """Why a price is gone: the right table has that column too, with another value."""
    for name in [name for name in left[0] if name != column and name in right[0]] if left and right else ():
        theirs = {_join_key(row.get(column)): row.get(name) for row in right if row.get(column) is not None}
        for row in left:
            if (own := row.get(name)) is not None and (other := theirs.get(_join_key(row.get(column)), own)) != own:
                message = f'both tables have "{name}": {shown(other)} of the right one replaces {shown(own)}'
                return message, "give one another name, or leave it out by `Table.Select`"
    return None


def _unjoined(values: Sequence[Any], texts: Sequence[Any], column: str) -> Doubt:
    known = {str(each): each for each in values if isinstance(each, int | float)}
    numbers = set(known.values())
    for text in texts if known else ():
        if isinstance(text, str) and text not in known and (number := number_in(text)) in numbers:
            help = f'read both as texts, `Table.Read(…, texts: ["{column}"])`, or make numbers of both by `Int(…)`'
            return f"the text {shown(text)} is not joined with the number {number:g}", help
    return date_as_text(values, texts)


OF_JOINS: Final[tuple[Callable[..., Doubt], ...]] = _without_columns, _of_join_keys, _replaced, without_partner
