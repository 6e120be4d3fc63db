"""Parse table columns as numbers, dates and booleans.

Each column is parsed as a whole, so that a number means the same in every row. Ambiguities are resolved by the
column's other cells, then the table's. If one remains, the error names the cell and the option that resolves it.
"""

import datetime
import re
from collections.abc import Iterable, Sequence
from contextlib import suppress
from itertools import filterfalse, islice
from typing import Any

from meshwit.codec import ColumnValues
from meshwit.lang.time_parsing import parse_span
from meshwit.model.activity_warnings import collect_warnings, warn
from meshwit.plugins.tables.column import NEVER_NUMBER, NOTHING, Column, ValueFormat
from meshwit.plugins.tables.column_dates import ORDERS, YEAR_FIRST, looks_like_date, orders_of, parse_dates
from meshwit.plugins.tables.column_numbers import convert_column, parse_numbers, parse_scientific
from meshwit.plugins.tables.column_warnings import warn_error_cells, warn_lost_characters, warn_mixed_column
from meshwit.plugins.tables.splitting import QUOTES
from meshwit.plugins.tables.stored_cells import CodedCells, NumberCells

_DAY_ZERO, _LEAP_DAY = datetime.datetime(1899, 12, 31), datetime.datetime(1900, 2, 28)
"""Spreadsheets count days from the first, and one too many after the second."""
_R_LOGICALS: dict[Any, bool | None] = {"TRUE": True, "FALSE": False, "NA": None}
_NOT_NUMBERS = {"nan", "NaN", "NAN"}
"""Missing even in a column without numbers, unlike `NA`, `none` and `Nan`, which are also words."""
_NEGATIVE_SPAN = re.compile(r"-(\d{1,5}\.)?([01]\d|2[0-3]):[0-5]\d:[0-5]\d")


def spelling_of(
    decimal: str, dates: str, texts: Iterable[str] = (), missing: Iterable[str] = (), quotes: str = "double"
) -> ValueFormat:
    """The number and date format given by an activity's arguments. Raises ValueError."""
    if decimal not in ("", ".", ","):
        raise ValueError(f'a decimal point is "." or ",", not "{decimal}"')
    if dates and dates not in (*ORDERS, YEAR_FIRST):
        raise ValueError(f'the order of dates is "{ORDERS[0]}", "{ORDERS[1]}" or "{YEAR_FIRST}", not "{dates}"')
    if quotes not in QUOTES:
        raise ValueError(f'`quotes` is "double", "backslash" or "none", not "{quotes}"')
    return ValueFormat(decimal, dates, texts=frozenset(texts), missing=frozenset(missing), quotes=quotes)


def read_columns(columns: Sequence[Column], given: ValueFormat) -> list[ColumnValues]:
    """Parse all columns. Raises ValueError if a format is ambiguous."""
    columns = [_without_missing(each, given.missing) if each.name not in given.texts else each for each in columns]
    columns = [each if each.points else _with_all_strings(each) for each in columns]
    points = {given.decimal} - {""} or {column.points[0] for column in columns if len(column.points) == 1}
    orders = {given.dates} - {""} or {order for column in columns for order in orders_of(column)}
    return [_values(column, given, points, orders) for column in columns]


def _with_all_strings(column: Column) -> Column:
    """The column with every distinct string among its examples."""
    cells = column.cells
    return Column(column.name, cells.coded(), column.lines, column.what) if isinstance(cells, NumberCells) else column


def _without_missing(column: Column, missing: frozenset[str]) -> Column:
    if not missing:
        return column
    cells = [None if str(cell) in missing else cell for cell in column.cells]
    return Column(column.name, cells, column.lines, column.what)


def _values(column: Column, given: ValueFormat, points: set[str], orders: set[str]) -> ColumnValues:
    if isinstance(column.cells, NumberCells):
        with collect_warnings() as warnings:
            numbers = convert_column(column.cells, _read(column, given, points, orders))
        if numbers is not None:
            for warning in warnings:
                warn(warning.code, warning.message, warning.location)
            return ColumnValues(numbers)
        column = _with_all_strings(column)
    values = _read(column, given, points, orders)
    return column.cells.with_values(values) if isinstance(column.cells, CodedCells) else ColumnValues(values)


def _is_prose(column: Column) -> bool:
    """True if most strings are plainly neither numbers nor dates, so that there is nothing to parse or to warn of."""
    words = filterfalse(looks_like_date, filterfalse(NOTHING.fullmatch, filter(NEVER_NUMBER.search, column.texts)))
    return any(islice(words, len(column.texts) // 2 + 1, None))


def _read(column: Column, given: ValueFormat, points: set[str], orders: set[str]) -> Sequence[object]:
    """The values of the column's examples."""
    if (spans := _as_spans(column)) is not None:
        return spans
    if {datetime.datetime, datetime.timedelta} <= column.kinds and (zero := datetime.timedelta()) in column.cells:
        warn("characters-lost", "a date before 1900 is read as 00:00:00: save it as text", column.place(zero))
    if not column.texts or column.name in given.texts:
        return column.examples
    if column.kinds:
        return _parse_mixed_column(column, given, points, orders)
    if all(text.casefold() in ("true", "false") for text in column.texts):
        return [None if text is None else text.casefold() == "true" for text in column.examples]
    if column.texts == _R_LOGICALS.keys():
        return list(map(_R_LOGICALS.get, column.examples))
    if column.texts <= _NOT_NUMBERS:
        return [None] * len(column.examples)
    numbers = parse_numbers(column, given, points)
    if numbers:
        warn_lost_characters(column, numbers, typed=given.typed)
    dates = None if numbers or given.for_command else parse_dates(column, orders, is_given=bool(given.dates))
    read = numbers or dates or parse_scientific(column, given, points)
    if read:
        warn_error_cells(column)
        return list(map(read.get, column.examples))
    if not _is_prose(column):
        warn_mixed_column(column, given)
    return column.examples


def _has_few_strings(column: Column) -> bool:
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
            read = parse_numbers(column, given, points)
        elif column.kinds == {datetime.datetime}:
            read = parse_dates(column, orders, is_given=bool(given.dates))
    text = min(column.written)
    if read:
        warn_lost_characters(column, read, typed=True)
        return [read.get(cell) if isinstance(cell, str) else cell for cell in column.cells]
    if column.points or not column.kinds <= {int, float} or _has_few_strings(column):
        warn("mixed-column", f'"{text}" stays a string among the other values of its column', column.place(text))
    return column.cells
