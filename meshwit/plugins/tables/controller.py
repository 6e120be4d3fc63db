"""The Table controller: reads and writes tables as collections of maps, one per row."""

import io
import json
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, cast

from meshwit.blob import Blob, size_text
from meshwit.codec import ColumnTable
from meshwit.lang.hints.controller_hints import Hints
from meshwit.lang.map_key_matching import known_name
from meshwit.lang.offer import Gives
from meshwit.lang.types import COLLECTION_ITEMS_MAX, describe
from meshwit.lazy import lazy_module
from meshwit.model.activity_warnings import warn
from meshwit.plugins.annotations import Bool, Int, Script, String, StringCollection
from meshwit.plugins.context import Context
from meshwit.plugins.controller import Controller, activity
from meshwit.plugins.file_access.paths import existing_file, resolve_inside, save
from meshwit.plugins.tables.joining import join_rows
from meshwit.plugins.tables.writing import (
    cells_of,
    columns_of,
    format_table,
    json_cell,
    unify_column_names,
    without_nan,
)
from meshwit.plugins.text import TEXT_BYTES_MAX, decode_text

if TYPE_CHECKING:
    from meshwit.plugins.sql import binary_tables
    from meshwit.plugins.tables import cells, csv_parsing, format_detection, json_tables, spreadsheets
    from meshwit.plugins.tables.column import ValueFormat
else:  # every command that reads a script loads this controller; few need the patterns of the readers
    binary_tables = lazy_module("meshwit.plugins.sql.binary_tables")
    format_detection = lazy_module("meshwit.plugins.tables.format_detection")
    json_tables = lazy_module("meshwit.plugins.tables.json_tables")
    cells = lazy_module("meshwit.plugins.tables.cells")
    spreadsheets, csv_parsing = (
        lazy_module("meshwit.plugins.tables.spreadsheets"),
        lazy_module("meshwit.plugins.tables.csv_parsing"),
    )

Rows = Annotated[list[dict[str, Any]], Script("MapCollection")]
_LINES = (".jsonl", ".ndjson")
_SEPARATORS = {".csv": ",", ".tsv": "\t", ".tab": "\t", ".txt": "\t"}


_HINTS = Hints(
    synonyms={
        "Table.Join": "vlookup xlookup hlookup lookup merge",
        "Table.Read": "readcsv loadcsv csv readexcel readtable",
    }
)


def _is_workbook(path: str) -> bool:
    return Path(path).suffix.lower() == ".xlsx"


def _normalize_rows(path: str, rows: Rows) -> tuple[list[str], Rows]:
    """Return the columns and the rows as they are written to this file."""
    kind = Path(path).suffix.lower()
    given = columns_of(rows)
    rows = without_nan(rows if kind in (*_LINES, ".json") else unify_column_names(rows))
    names = columns_of(rows)
    for name in sorted({*given} - {*names}):
        warn(
            "column-replaced",
            f'"{path}": the column "{name}" is written as part of "{known_name(dict.fromkeys(names), name)}"',
        )
    if not rows:
        warn("table-empty", f'"{path}" is empty: a table without rows has no columns either')
    return names, rows


def _encode_table(path: str, rows: Rows, separator: str, decimal: str, plain: bool) -> bytes:
    kind = Path(path).suffix.lower()
    names, rows = _normalize_rows(path, rows)
    if kind == ".parquet":
        return binary_tables.parquet_bytes(binary_tables.arrow_table(rows, path))
    if kind in _LINES:
        return "".join(f"{_json(row)}\n" for row in rows).encode()
    if kind == ".json":
        return f"{_json(rows, indent=2)}\n".encode()
    if kind not in _SEPARATORS:
        raise ValueError(f'"{path}": a table is written as .csv, .tsv, .jsonl, .json, .parquet or .xlsx')
    if separator and (len(separator) > 1 or separator in '"\r\n'):
        raise ValueError(f"{describe(separator)} cannot separate the values of a table: write one character")
    cells.spelling_of(decimal, "")
    if decimal == (separator or _SEPARATORS[kind]):
        raise ValueError('a comma cannot be both the decimal point and the separator: add `separator: ";"`')
    text = format_table(names, cells_of(names, rows), separator or _SEPARATORS[kind], decimal, plain=plain)
    return text.encode("utf-8" if plain else "utf-8-sig")  # spreadsheets need the BOM


def _prepare_write(
    context: Context,
    path: str,
    rows: Rows,
    separator: str = "",
    decimal: str = ".",
    plain: bool = False,
    sheet: str = "",
) -> list[Any]:
    if _is_workbook(path):  # it takes the name of its sheet from the file that it replaces
        return [path, rows, separator, decimal, plain, sheet]
    return [path, context.blobs.put(_encode_table(path, rows, separator, decimal, plain))]


class Tables(Controller):
    """Tables: collections with one Map per row, keyed by column name.

    `Transform` filters, sorts and groups them like any other collection.
    """

    prefix = "Table"
    script_hints = _HINTS

    @activity(local=True, volatile=True, reads="path", computes=True)
    def Read(
        self,
        context: Context,
        path: String,
        sheet: String = "",
        header: Bool | None = None,
        decimal: String = "",
        dates: String = "",
        encoding: String = "auto",
        texts: StringCollection | None = None,
        skip: Int = 0,
        missing: StringCollection | None = None,
        quotes: String = "double",
    ) -> Rows:
        """The rows of a table file: `.csv`, `.tsv`, `.txt`, `.jsonl`, `.json`, `.xlsx`, `.xls` or `.ods`.

        Also reads SQLite, where `sheet` names the table, and with the `data` extra Parquet and Arrow.

        The separator or column alignment, decimal point and date order are detected; if ambiguous, the error names
        the option to set: `decimal: ","`, `dates: "d/m/y"`. Empty rows, titles above the header and bracketed units
        below it are skipped. `texts: ["Version"]` keeps columns verbatim; a number that a spreadsheet only displays
        as `0042` is 42. With `header: false`, columns are named `Column1` and so on. Two-digit years mean 1970 to
        2069. `5%` is 0.05 and `€10` is 10; in a text file, `texts` keeps the symbol, to tell currencies apart.
        Hidden rows and total rows are read like any other, and spreadsheet text that looks like a number becomes
        one. Columns that mix words and numbers are read as strings, as are times such as `37:30` in a text file, and
        dates in JSON. Among numbers or dates, `-`, `--`, `n/a`, `NA`, `NaN`, `null` and `none` are empty cells.
        Fractional numbers are Doubles; `Decimal(row.Net)` is exact. `skip: 3` skips the first three lines, for a
        title that is not detected. Dates may be written as `2025-12-31`, `31.12.2025`, `12/31/2025`, `31 Dec 2025`
        or `Dec 31, 2025`, with an optional time. Quotes around a cell are removed, whatever the separator. A second
        `Rating` column becomes `Rating 2`.

        `missing: ["?", "-999"]` reads further cells as empty. `quotes: "none"` keeps quotation marks as text, and
        `quotes: "backslash"` reads those that a backslash escapes. Column names that are all numbers need
        `header: true`. R's row names become `Column1`. Among numbers, `inf`, `1.` and `1.0D+03` are Doubles. In JSON,
        a missing key is an empty cell, and values may be nested 99 levels deep, counting the row.

        The format is detected from the content. A file may be compressed with gzip, zstd, bzip2, xz or zip, and
        unpack to at most 2 GB. Text and JSON may have at most 256 MB. `encoding` works as in `Files.ReadText`.
        """
        spelling = cells.spelling_of(decimal, dates, texts or (), missing or (), quotes)
        spelling, header = spelling._replace(numeric_names=header is True), header is not False
        return read_file(context, path, spelling, sheet=sheet, header=header, encoding=encoding, skip=skip)

    @activity
    def Parse(
        self,
        text: String,
        header: Bool = True,
        decimal: String = "",
        dates: String = "",
        texts: StringCollection | None = None,
        missing: StringCollection | None = None,
        quotes: String = "double",
    ) -> Rows:
        """The rows of a table in a delimited string; see `Table.Read`."""
        spelling = cells.spelling_of(decimal, dates, texts or (), missing or (), quotes)
        return csv_parsing.read_text(text, "the text", spelling, header=header).rows()

    @activity(local=True, effect=True, writes="path", deferrable=True, prepare=_prepare_write)
    def Write(
        self,
        context: Context,
        path: String,
        rows: Rows,
        separator: String = "",
        decimal: String = ".",
        plain: Bool = False,
        sheet: String = "",
    ) -> String:
        """Writes a table to a `.csv`, `.tsv`, `.jsonl`, `.json`, `.parquet` or `.xlsx` file and returns its path.

        Strings stay text in spreadsheets even if they look like formulas: a `.csv` file prefixes those with an
        apostrophe (`'+49 171`). `plain: true` omits it, as databases require. For decimal commas, use `separator:
        ";", decimal: ","`. A workbook with several sheets is never replaced; one saved by another program is first
        renamed to `NAME.own1.xlsx`. The workbook has one sheet, which keeps its name unless `sheet` is given. NaN is
        written as an empty cell.
        """
        given: Rows | Blob = rows
        if isinstance(given, Blob):  # a task has encoded the rows
            return save(context, path, given)
        if not _is_workbook(path):
            return save(context, path, _encode_table(path, rows, separator, decimal, plain))
        names, rows = _normalize_rows(path, rows)
        book = io.BytesIO()
        spreadsheets.write_sheet(book, names, cells_of(names, rows), sheet, resolve_inside(context, path))
        return save(
            context, path, book.getvalue(), lambda file, _: spreadsheets.preserve_workbook(context, file, path, sheet)
        )

    @activity(inline=True, gives=Gives.COLLECTION)
    def Select(self, rows: Rows, columns: StringCollection) -> Rows:
        """The rows with these columns only, in this order."""
        rows = unify_column_names(rows, columns)
        missing = next((name for name in columns if rows and all(name not in row for row in rows)), None)
        if missing is not None:
            raise ValueError(f'the table has no column "{missing}": it has {", ".join(columns_of(rows))}')
        return [{name: row.get(name) for name in columns} for row in rows]

    @activity(inline=True)
    def Join(
        self, context: Context, left: Rows, right: Rows, column: String, all: Bool | None = None, to: String = ""
    ) -> Rows:
        """Joins two tables on equal values in one or more columns, keeping the columns of both.

        Keys come from the left table. For other columns with the same name, the right table wins. A row with several
        matches appears once per match. `all: true` also keeps unmatched left rows; otherwise they are dropped with a
        warning, unless you pass `all: false` explicitly.
        Empty cells never match. If the right table's key has another name, pass it as `to`:
        `Table.Join(orders, customers, "Customer", to: "Id")`. The result has only the left key.
        """
        return join_rows(context, left, right, [column], keeps_all=all, right_columns=[to] if to else None)

    @activity(name="Table.Join", inline=True)
    def join_by_several(
        self,
        context: Context,
        left: Rows,
        right: Rows,
        columns: StringCollection,
        all: Bool | None = None,
        to: StringCollection | None = None,
    ) -> Rows:
        """The same for rows that have the same values in several columns: `["Branch", "Date"]`."""
        return join_rows(context, left, right, columns, keeps_all=all, right_columns=to)


def _result(context: Context, table: ColumnTable) -> Rows:
    """A table as an activity's result: by column if the receiver builds the rows."""
    if any(each.length > COLLECTION_ITEMS_MAX for each in table.columns.values()):
        raise ValueError(f"a table holds at most {COLLECTION_ITEMS_MAX:,} rows")
    return cast("Rows", table) if context.takes_columns else table.rows()


def _json(value: Any, indent: int | None = None) -> str:
    return json.dumps(value, ensure_ascii=False, indent=indent, default=json_cell)


def read_file(
    context: Context,
    path: str,
    spelling: ValueFormat,
    *,
    sheet: str = "",
    header: bool = True,
    encoding: str = "auto",
    skip: int = 0,
) -> Rows:
    """Implement `Table.Read`. Raises ValueError and OSError."""
    kinds = format_detection.TableFormat
    with format_detection.open_table(existing_file(context, path), path, encoding) as (file, kind):
        if skip < 0 or (skip and kind not in (kinds.TEXT, kinds.SPREADSHEET)):
            raise ValueError(f"{path}: `skip` is a number of lines above the column names, not {skip}")
        if kind is kinds.SPREADSHEET:
            return _result(context, spreadsheets.read_sheet(file, sheet, path, spelling, header=header, skip=skip))
        if kind not in (kinds.TEXT, kinds.JSON, kinds.JSON_LINES):
            return binary_tables.read_rows(context, file, kind, path, sheet)
        if (size := file.stat().st_size) > TEXT_BYTES_MAX:
            raise ValueError(f"{path} has {size_text(size)}: at most {size_text(TEXT_BYTES_MAX)} are read")
        text = decode_text(file.read_bytes(), encoding, path)
    if kind is kinds.JSON_LINES:
        return json_tables.read_json_lines(text, path)
    if kind is kinds.JSON:
        return json_tables.read_json(text, path)
    return _result(context, csv_parsing.read_text(text, path, spelling, header=header, skip=skip))
