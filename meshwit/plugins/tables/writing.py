"""Write tables as text that spreadsheets display unchanged."""

import csv
import datetime
import decimal
import io
import json
import math
from collections import Counter
from collections.abc import Sequence
from itertools import chain
from typing import Any

from meshwit.blob import Blob
from meshwit.files.csv_formula_guard import escape_formula
from meshwit.lang.array_formatting import is_dense_or_sparse, to_json_data
from meshwit.lang.map_key_matching import bare_name
from meshwit.lang.value_text import text_of


def columns_of(rows: Sequence[dict[str, Any] | None]) -> list[str]:
    """All column names, in order of first appearance."""
    return list(dict.fromkeys(chain.from_iterable(filter(None, rows))))


def unify_column_names(rows: list[Any], wanted: Sequence[str] = ()) -> list[Any]:
    """Unify column spellings that `row.Name` treats as equal, such as `SKU` and `Sku` in concatenated tables. Uses
    the wanted spelling, or else the first. Names in the same row stay distinct."""
    names = columns_of(rows)
    usual = {bare_name(name): name for name in reversed([*wanted, *names])}
    renamed = {name: usual[bare_name(name)] for name in names if usual[bare_name(name)] != name}
    if not renamed:
        return rows
    headers = {tuple(row or ()) for row in rows}
    apart = {bare for header in headers for bare, count in Counter(map(bare_name, header)).items() if count > 1}
    renamed = {name: new for name, new in renamed.items() if bare_name(name) not in apart}
    return [row and {renamed.get(name, name): value for name, value in row.items()} for row in rows]


def without_nan(rows: list[Any]) -> list[Any]:
    """Replace NaN with NULL, as `Table.Read` does: JSON and spreadsheets have no NaN."""
    return [
        {name: None if _is_nan(value) else value for name, value in row.items()}
        if row and any(map(_is_nan, row.values()))
        else row
        for row in rows
    ]


def json_cell(value: object) -> object:
    """A `default` for `json.dumps`; NaN in arrays becomes NULL too."""

    def replace_nan(part: object) -> object:
        return [*map(replace_nan, part)] if type(part) is list else None if _is_nan(part) else part

    return replace_nan(to_json_data(value))


def _is_nan(value: object) -> bool:
    return type(value) is float and math.isnan(value)


def cells_of(names: Sequence[str], rows: Sequence[dict[str, Any] | None]) -> list[list[Any]]:
    """The values of each row in the order of the names; NULL where it has none."""
    return [[(row or {}).get(name) for name in names] for row in rows]


def is_day(value: Any) -> bool:
    """True for a date without a time of day."""
    return isinstance(value, datetime.datetime) and value.time() == datetime.time() and value.tzinfo is None


def columns_with_time(rows: Sequence[Sequence[Any]]) -> list[bool]:
    """Return for each column whether any of its dates has a time of day.

    If so, all are written with one, even midnight.
    """
    return [
        any(isinstance(value, datetime.datetime) and not is_day(value) for value in column)
        for column in zip(*rows, strict=True)
    ]


def format_cell(value: Any, *, clock: bool = False) -> str:
    """Format a cell; midnight is written only with `clock`. Raises ValueError for a file."""
    if isinstance(value, Blob):
        raise ValueError("a file cannot be stored in a table: write its path, its hash or its text")
    if isinstance(value, list | tuple | dict) or is_dense_or_sparse(value):
        return json.dumps(value, ensure_ascii=False, default=to_json_data)
    if is_day(value) and not clock:
        return str(value.date().isoformat())
    return text_of(value)


def format_table(
    names: Sequence[str], rows: Sequence[Sequence[Any]], separator: str, point: str, *, plain: bool = False
) -> str:
    """Format a delimited table with `point` as decimal separator. Formula-like strings are escaped unless `plain`."""
    guarded = str if plain else escape_formula
    text = io.StringIO()
    writer = csv.writer(text, delimiter=separator)
    writer.writerow(map(guarded, names))
    clocks = columns_with_time(rows)
    for row in rows:
        writer.writerow(
            [
                guarded(value) if isinstance(value, str) else _cell(value, point, clock=clock)
                for value, clock in zip(row, clocks, strict=True)
            ]
        )
    return text.getvalue()


def _cell(value: Any, point: str, *, clock: bool) -> str:
    match value:
        case None:
            return ""
        case float() | decimal.Decimal():
            return format_cell(value).replace(".", point)
        case datetime.timedelta():
            return _format_hours(value)
    return format_cell(value, clock=clock)


def _format_hours(span: datetime.timedelta) -> str:
    """Format as `37:30:00`: spreadsheet durations have no days."""
    hours, rest = divmod(abs(span), datetime.timedelta(hours=1))
    return f"{'-' if span.days < 0 else ''}{hours:02}{text_of(rest)[2:]}"
