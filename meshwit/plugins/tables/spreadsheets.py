"""Reads and writes spreadsheets."""

import datetime
import decimal
import re
import zipfile
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, Final

from meshwit.codec import ColumnTable
from meshwit.extras import install_command
from meshwit.lazy import is_installed, lazy_module
from meshwit.model.activity_warnings import warn
from meshwit.plugins.context import Context
from meshwit.plugins.file_access.paths import move_aside
from meshwit.plugins.tables.column import ValueFormat
from meshwit.plugins.tables.header_detection import Row, parse_rows
from meshwit.plugins.tables.sheet_warnings import refuse_sparse_sheet, warn_unread_cells
from meshwit.plugins.tables.writing import columns_with_time, format_cell

if TYPE_CHECKING:
    import python_calamine as calamine
    import xlsxwriter
else:
    calamine, xlsxwriter = lazy_module("python_calamine"), lazy_module("xlsxwriter")

_ROWS_MAX: Final = 1_048_576
_COLUMNS_MAX: Final = 16_384
_CHARACTERS_MAX: Final = 32_767
_DIGITS_MAX = 15
"""Precision of spreadsheet numbers."""
_EXACT_MAX: Final = 2**53
_NUMBER_MAX: Final = 1e308
"""Excel accepts only smaller numbers."""
_EXPONENT_FROM: Final = 10**11
"""Spreadsheets show such numbers as `4E+12`, unless they have a format."""
_AUTHOR: Final = "meshwit"
_AS_WRITTEN: Final = re.compile(rb"meshwit</cp:lastModifiedBy><[^>]*>([^<]*)</dcterms:created><[^>]*>\1<")
"""Properties of a workbook that nobody has saved since it was written here."""
_TITLE: Final = re.compile(r"(?!')[^\[\]:*?/\\\0-\x1f]{1,31}(?<!')")
_LOCK_BYTES_MAX: Final = 1024
_MEASURED_ROWS: Final = 1000
_WIDTHS: Final = (8, 60)


def _require_module(module: str) -> None:
    if not is_installed(module):
        raise ValueError(f"spreadsheets need a library that is not installed here: {install_command('tables')}")


def read_sheet(file: Path, sheet: str, what: str, spelling: ValueFormat, *, header: bool, skip: int = 0) -> ColumnTable:
    """A sheet's table. Defaults to the first visible sheet with values.

    Raises:
        ValueError: there is no such sheet, or the file is not a spreadsheet.
    """
    _require_module("python_calamine")
    if file.name.startswith("~$") and file.stat().st_size < _LOCK_BYTES_MAX:
        raise ValueError(
            f"{what} is the lock file of an open workbook: close it, or list the files with `[!~]*{file.suffix}`"
        )
    try:
        book = calamine.load_workbook(file)
        visible = [one.name for one in book.sheets_metadata if one.visible is calamine.SheetVisibleEnum.Visible]
        if sheet and sheet not in book.sheet_names:
            raise ValueError(f'{what} has no sheet "{sheet}": it has {", ".join(book.sheet_names)}')
        found: list[Row] = []
        height = 0
        for name in [sheet] if sheet else visible or book.sheet_names:
            refuse_sparse_sheet(file, book.sheet_names.index(name), what)
            read, merged = _load_sheet(book, name)
            found = _filled_rows(read)
            height = 0 if read.end is None else read.end[0] + 1
            if found:
                if not sheet and len(visible) > 1:
                    warn(
                        "content-skipped",
                        f'{what} has {len(visible)} sheets, and "{name}" is read: `sheet: "…"` names another',
                    )
                break
    except calamine.PasswordError:
        raise ValueError(f"{what} is protected by a password: save it without one") from None
    except calamine.CalamineError as reason:
        raise ValueError(f"{what} cannot be read as a spreadsheet: {reason}") from None
    if height:
        tall = [first for first, last in merged if last[0] > first[0]]
        has_gaps = len(found) < height or any(None in row.cells for row in found)
        warn_unread_cells(file, book.sheet_names.index(name), what, tall, has_gaps=has_gaps)
    return parse_rows([row for row in found if row.line > skip], what, spelling._replace(typed=True), header=header)


def _load_sheet(book: Any, name: str) -> tuple[calamine.CalamineSheet, list[tuple[tuple[int, int], tuple[int, int]]]]:
    """A sheet and its merged ranges, which the library cannot read from `.ods`."""
    if (unsupported := getattr(calamine, "MergedCellsNotSupported", None)) is None:  # before python-calamine 0.12
        sheet = book.get_sheet_by_name(name)
    else:
        try:
            sheet = book.get_sheet_by_name(name, load_merged_cells=True)
        except unsupported:
            return book.get_sheet_by_name(name, load_merged_cells=False), []
    return sheet, sheet.merged_cell_ranges or []


def _filled_rows(sheet: calamine.CalamineSheet) -> list[Row]:
    """The rows that have a value. One stray cell can put a million empty rows below a table."""
    if sheet.end is None:
        return []
    width, rows = sheet.end[1] + 1, []
    for line, values in enumerate(sheet.iter_rows(), 1):
        if values.count("") < len(values):
            cells = [None] * (width - len(values)) + [_cell(each) for each in values]  # leading columns are omitted
            if cells.count(None) < len(cells):
                rows.append(Row(line, cells))
    return rows


def _cell(value: Any) -> Any:
    """Convert a cell to a script value; whole numbers become integers."""
    match value:
        case str():
            return value.strip() or None
        case float() if value.is_integer() and abs(value) < _EXACT_MAX:
            return int(value)
        case datetime.datetime():
            return value
        case datetime.date():
            return datetime.datetime(value.year, value.month, value.day)
        case datetime.time():
            return datetime.timedelta(
                hours=value.hour, minutes=value.minute, seconds=value.second, microseconds=value.microsecond
            )
    return value


def preserve_workbook(context: Context, file: Path, what: str, title: str) -> bool:
    """Rename a workbook saved by another program, since a table cannot keep its titles, formulas or comments.

    Warns that its sheet is lost if the new one has a different `title`.

    Returns:
        True if it was renamed.

    Raises:
        ValueError: it has several sheets.
        OSError: it cannot be renamed.
    """
    if len(names := _sheet_names(file)) > 1:
        raise ValueError(f"{what} has the sheets {', '.join(names)}, which would be lost: write another file")
    if title and names not in ([], [title]):
        warn(
            "file-replaced",
            f'"{what}" had the sheet "{names[0]}", which "{title}" replaces: write a file for each sheet',
        )
    with suppress(zipfile.BadZipFile, KeyError), zipfile.ZipFile(file) as parts:
        if _AS_WRITTEN.search(parts.read("docProps/core.xml")):
            return False
    kept = f'it is kept as "{move_aside(context, file)}"'
    warn(
        "file-kept",
        f'"{what}" was saved by another program: {kept}; the new one has no formulas, links, comments or formats',
    )
    return True


def _sheet_names(file: Path) -> list[str]:
    if file.is_file() and is_installed("python_calamine"):
        with suppress(calamine.CalamineError, OSError), calamine.load_workbook(file) as book:
            return book.sheet_names
    return []


def _shown_length(value: Any, *, clock: bool) -> int:
    """The characters that a cell needs: a date in a narrower column is shown as `####`."""
    if value is None:
        return 0
    return len(f"{value:.10g}" if isinstance(value, float) else format_cell(value, clock=clock))


def write_sheet(file: BinaryIO, names: Sequence[str], rows: Sequence[Sequence[Any]], title: str, old: Path) -> None:
    """Write a spreadsheet with a header row. Strings stay text. Raises ValueError.

    Args:
        title: the sheet name; empty keeps the `old` workbook's, which other workbooks may refer to.
    """
    _require_module("xlsxwriter")
    if len(rows) >= _ROWS_MAX or len(names) > _COLUMNS_MAX:
        raise ValueError(f"a spreadsheet holds {_ROWS_MAX - 1:,} rows and {_COLUMNS_MAX:,} columns: write a .csv file")
    if title and not _TITLE.fullmatch(title):
        raise ValueError(f'"{title}" cannot name a sheet: 31 characters at most, none of []:*?/\\, no \' at its ends')
    book = xlsxwriter.Workbook(file, {"constant_memory": True})
    book.set_properties({"author": _AUTHOR})
    sheet = book.add_worksheet(title or next(filter(_TITLE.fullmatch, _sheet_names(old)), None))
    bold = book.add_format({"bold": True})
    moment = book.add_format({"num_format": "yyyy-mm-dd hh:mm:ss"})
    day = book.add_format({"num_format": "yyyy-mm-dd"})
    span = book.add_format({"num_format": "[h]:mm:ss"})
    stopped = book.add_format({"num_format": "[h]:mm:ss.000"})
    digits = book.add_format({"num_format": "0"})
    sheet.freeze_panes(1, 0)
    clocks = columns_with_time(rows)
    spans = ((at, each) for row in rows for at, each in enumerate(row) if type(each) is datetime.timedelta)
    fractions = {at for at, each in spans if each.microseconds}
    measured = rows[:: len(rows) // _MEASURED_ROWS + 1]
    for column, name in enumerate(names):
        sheet.write_string(0, column, name, bold)
        lengths = (_shown_length(row[column], clock=clocks[column]) for row in measured)
        sheet.set_column(column, column, min(_WIDTHS[1], max(_WIDTHS[0], len(name), *lengths) + 2))
    for line, row in enumerate(rows, 1):
        for column, value in enumerate(row):
            match value:
                case None:
                    pass
                case bool():
                    sheet.write_boolean(line, column, value)
                case int() if abs(value) < 10**_DIGITS_MAX:
                    sheet.write_number(line, column, value, digits if abs(value) >= _EXPONENT_FROM else None)
                case float() if abs(value) < _NUMBER_MAX:
                    sheet.write_number(line, column, value)
                case decimal.Decimal() if value.is_finite() and len(value.as_tuple().digits) <= _DIGITS_MAX:
                    sheet.write_number(line, column, value)
                case datetime.datetime() if value.tzinfo is None and value.year >= 1900:
                    sheet.write_datetime(line, column, value, moment if clocks[column] else day)
                case datetime.timedelta() if value >= datetime.timedelta():
                    sheet.write_datetime(line, column, value, stopped if column in fractions else span)
                case _:
                    text = value if isinstance(value, str) else format_cell(value)
                    if len(text) > _CHARACTERS_MAX:
                        raise ValueError(
                            f'row {line}, column "{names[column]}": a cell holds {_CHARACTERS_MAX:,} characters, '
                            f"this text has {len(text):,}: write a .csv file"
                        )
                    sheet.write_string(line, column, text)
    book.close()
    if any(type(value) is datetime.timedelta and value.days < 0 for row in rows for value in row):
        warn(
            "type-changed",
            "spreadsheets have no negative time spans: these are strings, which their sums skip; write `.TotalHours`",
        )
    if any(type(each) is datetime.datetime and (each.tzinfo or each.year < 1900) for row in rows for each in row):
        warn(
            "type-changed",
            "times with an offset or before 1900 are strings in a spreadsheet; `.DateTime` leaves the offset out",
        )
