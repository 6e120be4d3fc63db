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
from meshwit.model.activity_warnings import warn
from meshwit.plugins.tables.column import Column, ValueFormat
from meshwit.plugins.tables.column_dates import ORDERS, YEAR_FIRST, dates_of, orders_of
from meshwit.plugins.tables.column_numbers import numbers_of
from meshwit.plugins.tables.column_warnings import warn_error_cells, warn_lost_characters, warn_mixed_column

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
    orders = {given.dates} - {""} or {order for column in columns for order in orders_of(column)}
    return [_read(column, given, points, orders) for column in columns]


def _read(column: Column, given: ValueFormat, points: set[str], orders: set[str]) -> Sequence[object]:
    if (spans := _as_spans(column)) is not None:
        return spans
    if {datetime.datetime, datetime.timedelta} <= column.kinds and (zero := datetime.timedelta()) in column.cells:
        warn("characters-lost", "a date before 1900 is read as 00:00:00: save it as text", column.place(zero))
    if not column.texts or column.name in given.texts:
        return column.cells
    if column.kinds:
        return _parse_mixed_column(column, given, points, orders)
    if {text.casefold() for text in column.texts} <= {"true", "false"}:
        return [None if text is None else text.casefold() == "true" for text in column.cells]
    numbers = numbers_of(column, given, points)
    if numbers:
        warn_lost_characters(column, numbers, typed=given.typed)
    read = numbers or dates_of(column, orders, is_given=bool(given.dates))
    if read:
        warn_error_cells(column)
        return [read.get(text) for text in column.cells]
    warn_mixed_column(column, given)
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
        warn_error_cells(column)
        return [None if isinstance(cell, str) else cell for cell in column.cells]
    read: dict[str, Any] | None = None
    with suppress(ValueError):  # ambiguous
        if column.kinds <= {int, float}:
            read = numbers_of(column, given, points)
        elif column.kinds == {datetime.datetime}:
            read = dates_of(column, orders, is_given=bool(given.dates))
    text = min(column.written)
    if read:
        warn_lost_characters(column, read, typed=True)
        return [read.get(cell) if isinstance(cell, str) else cell for cell in column.cells]
    if column.points or not column.kinds <= {int, float} or _has_few_texts(column):
        warn("mixed-column", f'"{text}" stays a string among the other values of its column', column.place(text))
    return column.cells
