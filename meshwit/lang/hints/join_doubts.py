"""Doubts about `Table.Join`: rows that it misses, doubles or loses, and values that it replaces."""

from __future__ import annotations

import datetime
import decimal
import unicodedata
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import cached_property
from typing import Any, Final, TypeAlias

from meshwit.lang.hints.value_doubts import Doubt, date_as_text, number_in, shown, with_and_without_offset
from meshwit.lang.map_names import bare_name, known_name
from meshwit.lang.time_parsing import try_parse_span
from meshwit.lang.value_text import text_of

_Rows: TypeAlias = Sequence[dict[str, Any]]


class TableJoin:
    """One call of `Table.Join`.

    Attributes:
        rows: its result.
        names: of the columns by which the tables are joined.
        has_choice: the script says what becomes of rows without a partner.
    """

    def __init__(self, rows: _Rows, left: _Rows, right: _Rows, columns: str | Sequence[str], *options: object) -> None:
        self.rows, self.left, self.right = rows, left, right
        self.names = [columns] if isinstance(columns, str) else columns
        self.has_choice = bool(options)

    def result(self) -> _Rows:
        """The rows, after the last doubt."""
        return self.rows

    @cached_property
    def left_keys(self) -> list[str | None]:
        """One for each row; see `_keys`."""
        return _keys(self.left, self.names)

    @cached_property
    def right_keys(self) -> list[str | None]:
        """One for each row; see `_keys`."""
        return _keys(self.right, self.names)


class _Counts:
    """As a `Counter`, in `_table`. `keys` has each once, in their order."""

    def __init__(self, keys: Sequence[Any], table: Callable[[Any], dict[Any, int]]) -> None:
        self._table = table
        self.keys = []
        for key in keys:
            counts = table(key)
            counts[key] = count = counts.get(key, 0) + 1
            if count == 1:
                self.keys.append(key)

    def __getitem__(self, key: str | None) -> int:
        return self._table(key).get(key, 0)


@contextmanager
def _counts(keys: Sequence[str | None]) -> Iterator[_Counts]:
    with _table(len(keys)) as table:
        yield _Counts(keys, table)


def _without_columns(join: TableJoin, *_: Any) -> Doubt:
    """Why `Table.Join` has added no column."""
    if not (join.left and not join.right and join.rows):
        return None
    return "the right table has no rows, so the result has none of its columns", 'read them by `Map.Get(row, "…", 0)`'


def _missed(join: TableJoin, *_: Any) -> Doubt:
    """Why rows that belong together are not joined: the number 1 in one table is the text "01" in the other."""
    for name in join.names:
        one, other = _cells(join.left, name), _cells(join.right, name)
        doubt = _unjoined(one, other, name) or _unjoined(other, one, name) or with_and_without_offset([*one, *other])
        if doubt := doubt or _spelled_otherwise(one, other):
            return doubt
    return None


def _multiplied(join: TableJoin, *_: Any) -> Doubt:
    """Why sums grow: a key stands several times in both tables, or few keys do in the right one."""
    with _counts(join.left_keys) as ones, _counts(join.right_keys) as others:
        return _multiplied_by(join, ones, others)


def _multiplied_by(join: TableJoin, ones: _Counts, others: _Counts) -> Doubt:
    right, keys = join.right, join.right_keys
    repeated = [key for key in keys if key is not None and others[key] > 1 and ones[key]]
    cells = ", ".join(f'row["{name}"]' for name in join.names)
    distinct = f"`Transform.Distinct(row in …) => {f'Tuple({cells})' if len(join.names) > 1 else cells}`"
    if (key := next((each for each in repeated if ones[each] > 1), None)) is not None:
        message = f"{ones[key]:,} left and {others[key]:,} right rows have {key}: each is joined with each"
        return message, f'join by several columns, `["…", "…"]`, or keep one of each first: {distinct}'
    if not repeated:
        return None
    with _table(len(keys)) as first:
        for at, key in enumerate(keys):
            earlier = first(key).setdefault(key, at)
            if key is not None and earlier != at and ones[key] and right[earlier] == right[at]:
                message = f"the right table has the row of {key} twice, so its partner comes twice"
                return message, f"keep one of each first: {distinct}"
    in_all = len(ones.keys) + sum(not ones[key] for key in others.keys)
    if 2 * sum(others[key] > 1 for key in others.keys) > in_all:
        return None
    message = f"the right table has {others[repeated[0]]:,} rows for {repeated[0]}, so its partner comes as often"
    return message, f"that is right for orders of a customer; of a price list keep one of each first: {distinct}"


def _without_partner(join: TableJoin, *_: Any) -> Doubt:
    """The rows that `Table.Join` has left out without being told to."""
    if join.has_choice or not join.left:
        return None
    keys = join.left_keys
    with _counts(_keys(join.rows, join.names)) as kept:
        lost = [row for row, key in zip(join.left, keys, strict=True) if not kept[key]]
        with _counts(keys if lost else ()) as given:
            if len(kept.keys) >= len(given.keys):
                return None
    first = " and ".join(f"{shown(_cells(lost[:1], name)[0])} as {name}" for name in join.names)
    counts = f"{len(keys) - len(lost):,} of {len(keys):,} remain"
    message = f"rows without a partner are left out: {counts}; the first has {first}"
    return message, "`all: true` keeps them, `all: false` says that it is meant"


def _replaced(join: TableJoin, *_: Any) -> Doubt:
    """Why a price is gone: the right table has that column too, with another value."""
    left, right = join.left, join.right
    joining = {known_name(left[0], name) for name in join.names} if left else set()
    shared = [name for name in left[0] if name not in joining and name in right[0]] if left and right else []
    if not shared:
        return None
    with _table(len(right)) as rows:
        for key, row in zip(join.right_keys, right, strict=True):
            rows(key)[key] = row
        partners = [None if key is None else rows(key).get(key) for key in join.left_keys]
    changes = {name: change for name in shared if (change := _first_change(left, partners, name))}
    if not changes:
        return None
    (name, change), *others = changes.items()
    also = f"; so it is with {', '.join(shown(each) for each, _ in others)}" if others else ""
    return f'both tables have "{name}": {change}{also}', "give one another name, or leave it out by `Table.Select`"


def _named_alike(join: TableJoin, *_: Any) -> Doubt:
    """Why a price is the old one: the right table spells its column otherwise, so both stay."""
    names: dict[str, str] = {}
    for name in join.rows[0] if join.rows else ():
        if (first := names.setdefault(bare_name(name), name)) in join.left[0] and name not in join.left[0]:
            return f'the tables have "{first}" and "{name}": both columns stay', "leave one out by `Table.Select`"
    return None


def _first_change(rows: _Rows, partners: Sequence[dict[str, Any] | None], name: str) -> str:
    for row, partner in zip(rows, partners, strict=True):
        if partner and (own := row.get(name)) is not None and (other := partner.get(name)) != own:
            return f"{shown(other)} of the right one replaces {shown(own)}"
    return ""


def _cells(rows: _Rows, name: str) -> list[Any]:
    """The values of a column, also where a table spells its name otherwise."""
    known = known_name(rows[0], name) if rows else name
    return [row.get(known) if known in row else row.get(known_name(row, name)) for row in rows]


def _keys(rows: _Rows, names: Sequence[str]) -> list[str | None]:
    """For each row a text that rows share which are joined; None for one with an empty cell."""
    texts = [[None if cell is None else _key_text(cell) for cell in _cells(rows, name)] for name in names]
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
        [_key_text(cell) for cell in cells if type(cell) in (str, datetime.timedelta)] for cells in (left, right)
    )
    with _counts(theirs) as known, _table(len(theirs)) as alike:
        with _counts(ours) as own:
            alone = [each for each in own.keys if not known[each]]
        for each in known.keys if alone else ():
            meaning = _meaning(each)
            alike(meaning)[meaning] = each
        for text in alone:
            if other := alike(meaning := _meaning(text)).get(meaning):
                how = "`Text.Upper(…)` and `Text.Replace(…)`" if try_parse_span(text) is None else "`TimeSpan(…)`"
                return f"{shown(text)} is not joined with {shown(other)}", f"write both alike first, as by {how}"
    return None


def _meaning(text: str) -> object:
    span = try_parse_span(text)
    return "".join(text.casefold().split()) if span is None else span


def _unjoined(values: Sequence[Any], texts: Sequence[Any], column: str) -> Doubt:
    has_texts = any(isinstance(each, str) for each in texts)
    known = {str(each): each for each in values if isinstance(each, int | float)} if has_texts else {}
    numbers = set(known.values())
    for text in texts if known else ():
        if isinstance(text, str) and text not in known and (number := number_in(text)) in numbers:
            help = f'read both as texts, `Table.Read(…, texts: ["{column}"])`, or make numbers of both by `Int(…)`'
            return f"the text {shown(text)} is not joined with the number {number:g}", help
    return date_as_text(values, texts)


OF_JOINS: Final[dict[Callable[..., Doubt], int]] = {
    _without_columns: 1,
    _missed: 1,
    _multiplied: 1,
    _replaced: 1,
    _named_alike: 1,
    _without_partner: 12,
}
"""With how often one place tells each: a loop over the files of a year loses other rows in each."""


@contextmanager
def _table(_: int) -> Iterator[Callable[[Any], dict[Any, Any]]]:
    table: dict[Any, Any] = {}
    yield lambda _: table
