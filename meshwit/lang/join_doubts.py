"""Doubts about `Table.Join`: rows that it misses, doubles or loses, and values that it replaces."""

from __future__ import annotations

import datetime
import decimal
import unicodedata
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any, Final, TypeAlias

from meshwit.lang.map_names import known_name
from meshwit.lang.value_doubts import Doubt, date_as_text, number_in, shown, span_in, with_and_without_offset
from meshwit.lang.value_text import text_of

_Columns: TypeAlias = str | Sequence[str]
"""The column by which tables are joined, or several."""


def _without_columns(joined: Any, left: Any, right: Any, *_: Any) -> Doubt:
    """Why `Table.Join` has added no column."""
    if not (left and not right and joined):
        return None
    return "the right table has no rows, so the result has none of its columns", 'read them by `Map.Get(row, "…", 0)`'


def _missed(_: Any, left: Any, right: Any, columns: _Columns, *__: Any) -> Doubt:
    """Why rows that belong together are not joined: the number 1 in one table is the text "01" in the other."""
    for name in _names(columns):
        one, other = _cells(left, name), _cells(right, name)
        doubt = _unjoined(one, other, name) or _unjoined(other, one, name) or with_and_without_offset(one + other)
        if doubt := doubt or _spelled_otherwise(one, other):
            return doubt
    return None


def _multiplied(_: Any, left: Any, right: Any, columns: _Columns, *__: Any) -> Doubt:
    """Why sums grow: a key stands several times in both tables, or few keys do in the right one."""
    keys = _keys(right, columns)
    ones, others = Counter(_keys(left, columns)), Counter(keys)
    repeated = [key for key, count in others.items() if key is not None and count > 1 and key in ones]
    cells = ", ".join(f'row["{name}"]' for name in _names(columns))
    distinct = f"`Transform.Distinct(row in …) => {f'Tuple({cells})' if len(_names(columns)) > 1 else cells}`"
    if (key := next((each for each in repeated if ones[each] > 1), None)) is not None:
        message = f"{ones[key]:,} left and {others[key]:,} right rows have {key}: each is joined with each"
        return message, f'join by several columns, `["…", "…"]`, or keep one of each first: {distinct}'
    first: dict[str | None, int] = {}
    for at, key in enumerate(keys) if repeated else ():
        if key is not None and key in ones and first.setdefault(key, at) != at and right[first[key]] == right[at]:
            message = f"the right table has the row of {key} twice, so its partner comes twice"
            return message, f"keep one of each first: {distinct}"
    if not repeated or 2 * sum(count > 1 for count in others.values()) > len(ones | others):
        return None
    message = f"the right table has {others[repeated[0]]:,} rows for {repeated[0]}, so its partner comes as often"
    return message, f"that is right for orders of a customer; of a price list keep one of each first: {distinct}"


def without_partner(joined: Any, left: Any, _: Any, columns: _Columns, *options: Any) -> Doubt:
    """The rows that `Table.Join` has left out without being told to."""
    if options or not left:
        return None
    kept, keys = set(_keys(joined, columns)), _keys(left, columns)
    lost = [row for row, key in zip(left, keys, strict=True) if key not in kept]
    if not lost or len(kept) >= len(set(keys)):
        return None
    first = " and ".join(f"{shown(_cells(lost[:1], name)[0])} as {name}" for name in _names(columns))
    counts = f"{len(left) - len(lost):,} of {len(left):,} remain"
    message = f"rows without a partner are left out: {counts}; the first has {first}"
    return message, "`all: true` keeps them, `all: false` says that it is meant"


def _replaced(_: Any, left: Any, right: Any, columns: _Columns, *__: Any) -> Doubt:
    """Why a price is gone: the right table has that column too, with another value."""
    if not (left and right):
        return None
    joining = {known_name(left[0], name) for name in _names(columns)}
    shared = [name for name in left[0] if name not in joining and name in right[0]]
    partners = dict(zip(_keys(right, columns), right, strict=True)) if shared else {}
    keys = _keys(left, columns) if shared else ()
    pairs = [(row, partners[key]) for row, key in zip(left, keys, strict=False) if key is not None and key in partners]
    for name in shared:
        for row, partner in pairs:
            if (own := row.get(name)) is not None and (other := partner.get(name)) != own:
                message = f'both tables have "{name}": {shown(other)} of the right one replaces {shown(own)}'
                return message, "give one another name, or leave it out by `Table.Select`"
    return None


def _names(columns: _Columns) -> Sequence[str]:
    return [columns] if isinstance(columns, str) else columns


def _cells(rows: Any, name: str) -> list[Any]:
    """The values of a column, also where a table spells its name otherwise."""
    known = known_name(rows[0], name) if rows else name
    return [row.get(known) if known in row else row.get(known_name(row, name)) for row in rows]


def _keys(rows: Any, columns: _Columns) -> list[str | None]:
    """For each row a text that rows share which are joined; None for one with an empty cell."""
    texts = [[None if cell is None else _key_text(cell) for cell in _cells(rows, name)] for name in _names(columns)]
    if len(texts) == 1:
        return texts[0]
    return [None if None in parts else f"({', '.join(parts)})" for parts in zip(*texts, strict=True)]


def _key_text(value: Any) -> str:
    """The same text for a number with or without a fraction, and for its text."""
    if type(value) is float or type(value) is decimal.Decimal:
        return format(decimal.Decimal(str(value)).normalize(), "f")
    return unicodedata.normalize("NFC", value) if type(value) is str else text_of(value)


def _spelled_otherwise(left: Sequence[Any], right: Sequence[Any]) -> Doubt:
    """A left key without a partner that has one but for capitals and blanks, or for the way of writing a time."""
    ours, theirs = (
        [_key_text(each) for each in dict.fromkeys(cell for cell in cells if type(cell) in (str, datetime.timedelta))]
        for cells in (left, right)
    )
    known = set(theirs)
    alone = [each for each in ours if each not in known]
    alike = {_meaning(each): each for each in theirs} if alone else {}
    for text in alone:
        if other := alike.get(_meaning(text)):
            how = "`Text.Upper(…)` and `Text.Replace(…)`" if span_in(text) is None else "`TimeSpan(…)`"
            return f"{shown(text)} is not joined with {shown(other)}", f"write both alike first, as by {how}"
    return None


def _meaning(text: str) -> object:
    span = span_in(text)
    return "".join(text.casefold().split()) if span is None else span


def _unjoined(values: Sequence[Any], texts: Sequence[Any], column: str) -> Doubt:
    known = {str(each): each for each in values if isinstance(each, int | float)}
    numbers = set(known.values())
    for text in texts if known else ():
        if isinstance(text, str) and text not in known and (number := number_in(text)) in numbers:
            help = f'read both as texts, `Table.Read(…, texts: ["{column}"])`, or make numbers of both by `Int(…)`'
            return f"the text {shown(text)} is not joined with the number {number:g}", help
    return date_as_text(values, texts)


OF_JOINS: Final[tuple[Callable[..., Doubt], ...]] = _without_columns, _missed, _multiplied, _replaced, without_partner
