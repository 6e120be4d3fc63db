"""Parse table columns as numbers, dates and booleans.

Each column is parsed as a whole, so that a number means the same in every row. Ambiguities are resolved by the
column's other cells, then the table's. If one remains, the error names the cell and the option that resolves it.
"""

from __future__ import annotations

import datetime
import re
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Any

from meshwit.lang.time_parsing import parse_span
from meshwit.plugins.tables.column import Column, ValueFormat
from meshwit.plugins.tables.column_dates import ORDERS, YEAR_FIRST, dates_of, orders_of, warn_inferred_order
from meshwit.plugins.tables.column_notes import (
    tell_of_codes,
    tell_of_currency,
    tell_of_early_dates,
    tell_of_errors,
    tell_of_keys,
    tell_of_late_years,
    tell_of_minutes,
    tell_of_nulls,
    tell_of_numbers_among_dates,
    tell_of_strays,
    tell_of_typed_texts,
)
from meshwit.plugins.tables.column_numbers import numbers_of

_DAY_ZERO, _LEAP_DAY = datetime.datetime(1899, 12, 31), datetime.datetime(1900, 2, 28)
"""Spreadsheets count days from the first, and one too many after the second."""
_NEGATIVE_SPAN = re.compile(r"-(\d{1,5}\.)?([01]\d|2[0-3]):[0-5]\d:[0-5]\d")


def spelling_of(decimal: str, dates: str, texts: Iterable[str] = ()) -> ValueFormat:
    """The number and date format given by an activity's arguments. Raises ValueError."""
    if decimal not in ("", ".", ","):
        raise ValueError(f'a decimal point is "." or ",", not "{decimal}"')
    if dates and dates not in (*ORDERS, YEAR_FIRST):
        raise ValueError(f'the order of dates is "{ORDERS[0]}", "{ORDERS[1]}" or "{YEAR_FIRST}", not "{dates}"')
    return ValueFormat(decimal, dates, texts=frozenset(texts))


def read_columns(columns: Sequence[Column], given: ValueFormat) -> list[Sequence[object]]:
    """Parse all columns. Raises ValueError if a format is ambiguous."""
    points = {given.decimal} - {""} or {column.points[0] for column in columns if len(column.points) == 1}
    shown = {} if given.dates else {order: text for each in columns for order, text in orders_of(each).items()}
    read = [_read(column, given, points, set(shown) or {given.dates} - {""}) for column in columns]
    warn_inferred_order(columns, read, shown.values())
    converted = (column for column, cells in zip(columns, read, strict=True) if cells is not column.cells)
    for sign in sorted({sign for column in converted for sign in column.currencies}):
        tell_of_currency(sign)
    return read


def _read(column: Column, given: ValueFormat, points: set[str], orders: set[str]) -> Sequence[object]:
    if (spans := _as_spans(column)) is not None:
        return spans
    tell_of_early_dates(column)
    tell_of_numbers_among_dates(column)
    if not column.texts or column.name in given.texts:
        return column.cells
    if column.kinds:
        return _parse_mixed_column(column, given, points, orders)
    if {text.casefold() for text in column.texts} <= {"true", "false"}:
        return [None if text is None else text.casefold() == "true" for text in column.cells]
    numbers = numbers_of(column, given, points)
    if numbers and given.typed:
        tell_of_typed_texts(column, numbers)
    elif numbers:
        tell_of_keys(column, numbers, given, points)
    read = numbers or dates_of(column, orders, is_told=bool(given.dates))
    if read and not numbers:
        tell_of_codes(column, read, given)
        tell_of_late_years(column, read)
    if read:
        tell_of_errors(column)
        return [read.get(text) for text in column.cells]
    tell_of_strays(column, given)
    tell_of_minutes(column)
    tell_of_nulls(column)
    return column.cells


def _has_few_texts(column: Column) -> bool:
    texts = sum(cell in column.written for cell in column.cells)
    return 2 * texts < sum(cell is not None for cell in column.cells)


def _as_spans(column: Column) -> list[object] | None:
    """Parse a spreadsheet duration column, where values from 24:00 look like its earliest dates and negative ones
    are strings; None for other columns."""
    if datetime.timedelta not in column.kinds or not (datetime.datetime in column.kinds or column.texts):
        return None
    cells: list[object] = []
    for cell in column.cells:
        if isinstance(cell, datetime.datetime) and cell < _LEAP_DAY:
            cells.append(cell - _DAY_ZERO)
        elif isinstance(cell, str) and _NEGATIVE_SPAN.fullmatch(cell):
            cells.append(-parse_span(cell[1:]))
        elif cell is None or isinstance(cell, datetime.timedelta):
            cells.append(cell)
        else:
            return None
    return cells


def _parse_mixed_column(column: Column, given: ValueFormat, points: set[str], orders: set[str]) -> Sequence[object]:
    """Parse a spreadsheet column of numbers or dates with some entered as text, and report how those were read."""
    if not column.written:
        if not column.kinds <= {int, float, datetime.datetime, datetime.timedelta}:
            return column.cells
        tell_of_errors(column)
        return [None if isinstance(cell, str) else cell for cell in column.cells]
    read: dict[str, Any] | None = None
    with suppress(ValueError):  # ambiguous
        if column.kinds <= {int, float}:
            read = numbers_of(column, given, points)
        elif column.kinds == {datetime.datetime}:
            read = dates_of(column, orders, is_told=bool(given.dates))
    text = min(column.written)
    if read:
        print(f'{column.place(text)}: the text "{text}" is read as {read[text]}, like the rest of its column')
        return [read.get(cell) if isinstance(cell, str) else cell for cell in column.cells]
    if column.kinds == {datetime.datetime}:
        print(f'{column.place(text)}: strings such as "{text}" stay strings among the dates of their column')
    elif column.kinds == {datetime.timedelta}:
        print(f'{column.place(text)}: "{text}" is a string among the times of its column: write `TimeSpan(String(…))`')
    elif column.kinds <= {int, float} and column.points:
        print(
            f'{column.place(text)}: strings such as "{text}" stay strings among numbers: `decimal` says how to '
            "read them"
        )
    elif column.kinds <= {int, float} and _has_few_texts(column):
        print(f'{column.place(text)}: "{text}" is a string among the numbers of its column')
    return column.cells
