"""The controller Table: reads and writes tables as collections of maps, one for each row."""

from __future__ import annotations

import io
import json
import math
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

from meshwit.blob import size_text
from meshwit.lang.map_names import known_name
from meshwit.lang.offer import Gives
from meshwit.lang.types import describe
from meshwit.lazy import lazy_module
from meshwit.plugins.annotations import Bool, Int, Script, String, StringCollection
from meshwit.plugins.context import Context
from meshwit.plugins.controller import Controller, activity
from meshwit.plugins.owned_files import existing_file, inside, save
from meshwit.plugins.tables.joining import joined_rows
from meshwit.plugins.tables.writing import cells_of, columns_of, json_cell, named_alike, table_text, without_nan
from meshwit.plugins.text import TEXT_BYTES_MAX, decode_text

if TYPE_CHECKING:
    from meshwit.plugins.tables import cells, sheets
    from meshwit.plugins.tables import texts as text_tables
else:  # every command that reads a script loads this controller; few need the patterns of the readers
    cells = lazy_module("meshwit.plugins.tables.cells")
    sheets, text_tables = lazy_module("meshwit.plugins.tables.sheets"), lazy_module("meshwit.plugins.tables.texts")

Rows = Annotated[list[dict[str, Any]], Script("MapCollection")]
_LINES = (".jsonl", ".ndjson")
_CONSTANTS = {"Infinity": math.inf, "-Infinity": -math.inf, "NaN": None}
"""Python writes these into JSON."""
_SEPARATORS = {".csv": ",", ".tsv": "\t", ".tab": "\t", ".txt": "\t"}


class Tables(Controller):
    """Tables: collections with a Map for each row, by the names of the columns.

    `Transform` filters, sorts and groups them as any other collection.
    """

    prefix = "Table"

    @activity(local=True, volatile=True)
    def Read(
        self,
        context: Context,
        path: String,
        sheet: String = "",
        header: Bool = True,
        decimal: String = "",
        dates: String = "",
        encoding: String = "utf-8, windows-1252",
        texts: StringCollection | None = None,
        skip: Int = 0,
    ) -> Rows:
        """The rows of a table in a file: `.csv`, `.tsv`, `.txt`, `.jsonl`, `.json`, `.xlsx`, `.xls` or `.ods`.

        Separator or aligned columns, decimal point and order of dates are found out; where that is not possible, the
        error says which option settles it: `decimal: ","`, `dates: "d/m/y"`. Empty rows, titles above the names of the
        columns and units in brackets below them are left out. `texts: ["Version"]` names columns that stay as they are
        written; a number that a spreadsheet only shows as `0042` is 42. Without names (`header: false`) columns are
        called `Column1` and so on. Years of two digits are those from 1970 to 2069. `5%` is 0.05, and `€10` is 10:
        `texts` keeps the sign in a text file, to tell currencies apart. Hidden rows and rows of totals count as any
        other, and texts of a spreadsheet that look like numbers are numbers. A column with words among its numbers is
        one of texts, as are times such as `37:30` in a text file, and dates in JSON. Among numbers or dates, `-`, `--`,
        `n/a`, `NA`, `NaN`, `null` and `none` are empty cells. Numbers with a fraction are Doubles: `Decimal(row.Net)`
        is exact. `skip: 3` leaves out the first three lines, where a title is not found out. Dates are written as
        `2025-12-31`, `31.12.2025`, `12/31/2025`, `31 Dec 2025` or `Dec 31, 2025`, with a time or without.
        Quotation marks around a cell are removed, with any separator. A second column `Rating` is `Rating 2`.
        """
        file = existing_file(context, path)
        kind = file.suffix.lower()
        if skip < 0 or (skip and kind in (*_LINES, ".json")):
            raise ValueError(f"{path}: `skip` is a number of lines above the column names, not {skip}")
        spelling = cells.spelling_of(decimal, dates, texts or ())
        if kind in sheets.KINDS:
            return sheets.read_sheet(file, sheet, path, spelling, header=header, skip=skip)
        if file.stat().st_size > TEXT_BYTES_MAX:
            raise ValueError(
                f"{path} has {size_text(file.stat().st_size)}: at most {size_text(TEXT_BYTES_MAX)} are read"
            )
        text = decode_text(file.read_bytes(), encoding, path)
        if kind in _LINES:
            lines = io.StringIO(text, newline=None)  # `splitlines` would split at U+2028 in a text too
            return [_object(line, f"{path}, line {at}") for at, line in enumerate(lines, 1) if line.strip()]
        if kind == ".json":
            return _objects(text, path)
        return text_tables.read_text(text, path, spelling, header=header, skip=skip)

    @activity
    def Parse(
        self,
        text: String,
        header: Bool = True,
        decimal: String = "",
        dates: String = "",
        texts: StringCollection | None = None,
    ) -> Rows:
        """The rows of a table in a text with separators, see `Table.Read`."""
        return text_tables.read_text(text, "the text", cells.spelling_of(decimal, dates, texts or ()), header=header)

    @activity(local=True, effect=True)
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
        """Writes a table to a `.csv`, `.tsv`, `.jsonl`, `.json` or `.xlsx` file and returns its path.

        Texts stay texts in spreadsheets, also those that look like formulas: in a `.csv` file an apostrophe stands
        before them (`'+49 171`). With `plain: true` it does not, as databases need it. Where a comma stands before
        fractions, write `separator: ";", decimal: ","`. A workbook with several sheets is not replaced; one
        that another program has saved gets the name `NAME.own1.xlsx` first. A workbook has one sheet, which keeps
        its name unless `sheet` gives another. NaN is written as an empty cell.
        """
        kind = Path(path).suffix.lower()
        given = columns_of(rows)
        rows = without_nan(rows if kind in (*_LINES, ".json") else named_alike(rows))
        names = columns_of(rows)
        for name in sorted({*given} - {*names}):
            print(f'"{path}": the column "{name}" is written as part of "{known_name(dict.fromkeys(names), name)}"')
        if not rows:
            print(f'"{path}" is empty: a table without rows has no columns either')
        if kind == ".xlsx":
            book = io.BytesIO()
            sheets.write_sheet(book, names, cells_of(names, rows), sheet, inside(context, path))
            return save(context, path, book.getvalue(), lambda file, _: sheets.spare_workbook(file, path, sheet))
        if kind in _LINES:
            return save(context, path, "".join(f"{_json(row)}\n" for row in rows).encode())
        if kind == ".json":
            return save(context, path, f"{_json(rows, indent=2)}\n".encode())
        if kind not in _SEPARATORS:
            raise ValueError(f'"{path}": a table is written as .csv, .tsv, .jsonl, .json or .xlsx')
        if separator and (len(separator) > 1 or separator in '"\r\n'):
            raise ValueError(f"{describe(separator)} cannot separate the values of a table: write one character")
        cells.spelling_of(decimal, "")
        if decimal == (separator or _SEPARATORS[kind]):
            raise ValueError('a comma cannot be both the decimal point and the separator: add `separator: ";"`')
        text = table_text(names, cells_of(names, rows), separator or _SEPARATORS[kind], decimal, plain=plain)
        return save(context, path, text.encode("utf-8" if plain else "utf-8-sig"))  # spreadsheets need the mark

    @activity(inline=True, gives=Gives.COLLECTION)
    def Select(self, rows: Rows, columns: StringCollection) -> Rows:
        """The rows with these columns only, in this order."""
        rows = named_alike(rows, columns)
        missing = next((name for name in columns if rows and all(name not in row for row in rows)), None)
        if missing is not None:
            raise ValueError(f'the table has no column "{missing}": it has {", ".join(columns_of(rows))}')
        return [{name: row.get(name) for name in columns} for row in rows]

    @activity(inline=True)
    def Join(self, left: Rows, right: Rows, column: String, all: Bool = False) -> Rows:
        """The rows of both tables that have the same value in a column, or in several, with the columns of both.

        Keys stay as the left table has them. Where both have another column of one name, the value of the right one
        counts. A row with several partners comes once for each. With `all: true`, rows of the left table stay without a
        partner too; a warning tells of their loss, unless `all: false` is written out.
        An empty cell has no partner.
        """
        return joined_rows(left, right, [column], keeps_all=all)

    @activity(name="Table.Join", inline=True)
    def join_by_several(self, left: Rows, right: Rows, columns: StringCollection, all: Bool = False) -> Rows:
        """The same for rows that have the same values in several columns: `["Branch", "Date"]`."""
        return joined_rows(left, right, columns, keeps_all=all)


def _object(text: str, what: str) -> dict[str, Any]:
    try:
        value = json.loads(text, parse_constant=_CONSTANTS.get)
    except json.JSONDecodeError as reason:
        raise ValueError(f"{what} is not valid JSON: {reason.msg}, column {reason.colno}") from None
    if not isinstance(value, dict):
        raise ValueError(f"{what} is not an object with names and values: {describe(value)}")
    return value


def _objects(text: str, what: str) -> list[dict[str, Any]]:
    try:
        value = json.loads(text, parse_constant=_CONSTANTS.get)
    except json.JSONDecodeError as reason:
        raise ValueError(
            f"{what} is not valid JSON: {reason.msg}, line {reason.lineno} column {reason.colno}"
        ) from None
    if not isinstance(value, list) or not all(isinstance(row, dict) for row in value):
        raise ValueError(f"{what} is not a table: an array of objects is needed; `Json.Parse` reads any JSON")
    return value


def _json(value: Any, indent: int | None = None) -> str:
    return json.dumps(value, ensure_ascii=False, indent=indent, default=json_cell)
