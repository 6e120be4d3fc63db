"""Warnings about spreadsheet cells whose value is not read: formulas without a result, errors and merged cells."""

import re
import zipfile
from collections.abc import Sequence
from functools import reduce
from pathlib import Path
from typing import Final

from meshwit.model.activity_warnings import warn

_SHEET: Final = re.compile(rb'<(?:\w+:)?sheet [^>]*\bid="([^"]*)"')
_LINK: Final = re.compile(rb'<Relationship (?=[^>]*\bId="([^"]*)")[^>]*\bTarget="(?:/xl/)?([^"]*)"')
_FORMULA: Final = re.compile(rb'<c r="([A-Z]+\d+)"[^>]*><f[^>]*(?:/>|>[^<]*</f>)(?:<v>([^<]*)</v>|(?:<v ?/>)?</c>)')
"""Its place and its result; programs that do not compute write none."""
_TO_BE_COMPUTED: Final = b'fullCalcOnLoad="1"'
"""In a workbook whose results may be placeholders."""
_DIMENSION: Final = re.compile(rb'<dimension ref="\w+:([A-Z]{1,3})(\d{1,7})"')
_FILLED: Final = re.compile(rb'<c r="([A-Z]{1,3})(\d{1,7})"[^>/]*><[vfi]')
_SPARSE_CELLS_MAX: Final = 20_000_000
_SAVE: Final = "open the file in a spreadsheet program and save it there"
_ERROR: Final = re.compile(rb'<c r="([A-Z]+\d+)"[^>]* t="e"[^>]*>(?:<f[^>]*(?:/>|>[^<]*</f>))?<v>([^<]{1,20})</v>')


def warn_unread_cells(file: Path, sheet: int, what: str, merged: Sequence[tuple[int, int]], *, has_gaps: bool) -> None:
    """Warn about the cells of a sheet; formulas and errors are found only in an .xlsx file.

    Args:
        sheet: its place in the workbook, from 0.
        merged: line and column, from 0, of each cell that spans several rows.
        has_gaps: a cell is read as empty.
    """
    book, cells = _parts(file, sheet)
    is_due = _TO_BE_COMPUTED in book
    formulas = _FORMULA.findall(cells) if is_due or has_gaps else []
    if is_due and {result for _, result in formulas if result} == {b"0"}:
        _warn_formulas(what, [place for place, result in formulas if result], "is not computed yet and counts as 0")
    if has_gaps and (empty := [place for place, result in formulas if not result]):
        _warn_formulas(what, empty, "has no stored result and counts as empty")
    if has_gaps and (errors := _ERROR.findall(cells)):
        place, error = (each.decode(errors="replace") for each in errors[0])
        warn("cells-empty", f"{error} in {place} counts as empty{_more(errors)}", what)
    if has_gaps and merged:
        line, column = (each + 1 for each in min(merged))
        warn(
            "cells-empty",
            f"a merged cell counts for its first row only{_more(merged)}",
            f"{what}, line {line}, column {column}",
        )


def refuse_sparse_sheet(file: Path, sheet: int, what: str) -> None:
    """Raise ValueError if a few cells of an .xlsx sheet span a huge range: the reader allocates all of it."""
    _, xml = _parts(file, sheet)
    limit = max(_SPARSE_CELLS_MAX, len(xml))
    stated = _DIMENSION.search(xml, 0, 4096)
    if stated and _column_number(stated[1]) * int(stated[2]) <= limit:
        return
    cells = [(_column_number(letters), int(line), letters + line) for letters, line in _FILLED.findall(xml)]
    if cells:
        columns, lines, _ = zip(*cells, strict=True)
        if (area := (max(columns) - min(columns) + 1) * (max(lines) - min(lines) + 1)) > limit:
            far = max(cells, key=lambda each: each[0] * each[1])[2].decode()
            raise ValueError(
                f"{what} has {len(cells):,} values in a range of {area:,} cells, as far out as {far}: "
                "delete the cells outside the table"
            )


def _column_number(letters: bytes) -> int:
    return reduce(lambda number, letter: 26 * number + letter - ord("A") + 1, letters, 0)


def _warn_formulas(what: str, places: Sequence[bytes], state: str) -> None:
    warn("cells-empty", f"the formula in {places[0].decode()} {state}{_more(places)}: {_SAVE}", what)


def _parts(file: Path, sheet: int) -> tuple[bytes, bytes]:
    """The XML of the workbook and of a sheet; empty for a file of another format."""
    try:
        with zipfile.ZipFile(file) as parts:
            links = dict(_LINK.findall(parts.read("xl/_rels/workbook.xml.rels")))
            book = parts.read("xl/workbook.xml")
            name = links[_SHEET.findall(book)[sheet]].decode(errors="replace")
            return book, parts.read(f"xl/{name}")
    except zipfile.BadZipFile, LookupError:
        return b"", b""


def _more(cells: Sequence[object]) -> str:
    return f", as do {len(cells) - 1:,} more" if len(cells) > 1 else ""
