"""Notes on cells that a spreadsheet shows otherwise than they are read: formulas, merged and hidden cells, formats."""

from __future__ import annotations

import html
import re
import zipfile
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

from meshwit.plugins.tables.column_notes import tell_of_currency

_FORMATS_MAX: Final = 5
_STYLES: Final = "xl/styles.xml"
_SHEET: Final = re.compile(rb'<(?:\w+:)?sheet [^>]*\bid="([^"]*)"')
_LINK: Final = re.compile(rb'<Relationship (?=[^>]*\bId="([^"]*)")[^>]*\bTarget="(?:/xl/)?([^"]*)"')
_FORMULA: Final = re.compile(rb'<c r="([A-Z]+\d+)"[^>]*><f[^>]*(?:/>|>[^<]*</f>)(?:<v>([^<]*)</v>|(?:<v ?/>)?</c>)')
"""Its place and its result; programs that do not compute write none."""
_TO_BE_COMPUTED: Final = b'fullCalcOnLoad="1"'
"""In a workbook whose results may be placeholders."""
_SAVE: Final = "open the file in a spreadsheet program and save it there"
_ERROR: Final = re.compile(rb'<c r="([A-Z]+\d+)"[^>]* t="e"[^>]*>(?:<f[^>]*(?:/>|>[^<]*</f>))?<v>([^<]{1,20})</v>')
_BUILT_IN: Final = {b"9": "0%", b"10": "0.00%"}
_OWN_FORMAT: Final = re.compile(rb'<numFmt (?=[^>]*numFmtId="(\d+)")[^>]*formatCode="([^"]*)"')
_CELL_STYLES: Final = re.compile(rb"<cellXfs.*?</cellXfs>", re.DOTALL)
_STYLE: Final = re.compile(rb'<xf\b(?:[^>]*numFmtId="(\d+)")?')
_NUMBER: Final = re.compile(rb'<c r="([A-Z]+)(\d+)"(?: s="(\d+)")?(?: t="n")?><v>([^<]*)')
_HIDDEN_ROW: Final = re.compile(rb'<row (?=[^>]* hidden="(?:1|true)")[^>]*?\br="(\d+)"[^>]*(?<!/)>(?:<c [^>]*/>)*+<c ')
"""One with a value: cells that have only a format are passed over."""
_SHOWN: Final = re.compile(r'^(0{2,})$|^[^"\\]*(%)|\[\$([^-\]]+)|(?<!\[)([$€£¥])|"\s?([A-Z]{3})\s?"')
"""Zeros that fill a width, a percent sign, or a currency."""


class _Cell(NamedTuple):
    place: str
    number: str


def tell_of_sheet(file: Path, sheet: int, what: str, merged: Sequence[tuple[int, int]], *, has_gaps: bool) -> None:
    """Prints the notes on a sheet; most of them need an .xlsx file.

    Args:
        sheet: its place in the workbook, from 0.
        merged: line and column, from 0, of each cell that spans several rows.
        has_gaps: a cell is read as empty.
    """
    book, cells, styles = _parts(file, sheet)
    is_due = _TO_BE_COMPUTED in book
    formulas = _FORMULA.findall(cells) if is_due or has_gaps else []
    if is_due and {result for _, result in formulas if result} == {b"0"}:
        _tell_of_formulas(what, [place for place, result in formulas if result], "is not computed yet and counts as 0")
    if has_gaps and (empty := [place for place, result in formulas if not result]):
        _tell_of_formulas(what, empty, "has no stored result and counts as empty")
    if has_gaps and (errors := _ERROR.findall(cells)):
        place, error = (each.decode(errors="replace") for each in errors[0])
        print(f"{what}: {error} in {place} counts as empty{_more(errors)}")
    if has_gaps and merged:
        line, column = (each + 1 for each in min(merged))
        print(f"{what}, line {line}, column {column}: a merged cell counts for its first row only{_more(merged)}")
    if hidden := _HIDDEN_ROW.findall(cells):
        print(f"{what}: line {hidden[0].decode()} is hidden or filtered out, and counts as any other{_more(hidden)}")
    _tell_of_formats(what, cells, _marks(styles))


def _tell_of_formulas(what: str, places: Sequence[bytes], state: str) -> None:
    print(f"{what}: the formula in {places[0].decode()} {state}{_more(places)}: {_SAVE}")


def _parts(file: Path, sheet: int) -> tuple[bytes, bytes, bytes]:
    """The XML of the workbook, of a sheet, and of the styles; empty for a file of another format."""
    try:
        with zipfile.ZipFile(file) as parts:
            links = dict(_LINK.findall(parts.read("xl/_rels/workbook.xml.rels")))
            book = parts.read("xl/workbook.xml")
            name = links[_SHEET.findall(book)[sheet]].decode(errors="replace")
            return book, parts.read(f"xl/{name}"), parts.read(_STYLES) if _STYLES in parts.namelist() else b""
    except (zipfile.BadZipFile, LookupError):
        return b"", b"", b""


def _more(cells: Sequence[object]) -> str:
    return f", as do {len(cells) - 1:,} more" if len(cells) > 1 else ""


def _tell_of_formats(what: str, cells: bytes, marks: dict[bytes, str]) -> None:
    """Prints notes on `4.1%` among 4.0, `£10` among `€10`, and `01067`."""
    counts: defaultdict[bytes, Counter[str]] = defaultdict(Counter)
    firsts: defaultdict[bytes, dict[str, _Cell]] = defaultdict(dict)
    for column, line, style, number in (found.groups() for found in _NUMBER.finditer(cells if marks else b"")):
        mark = marks.get(style, "")
        counts[column][mark] += 1
        if mark and mark not in firsts[column] and (mark[0] != "0" or len(number) < len(mark)):
            firsts[column][mark] = _Cell((column + line).decode(), number.decode(errors="replace"))
    notes = (note for column, first in firsts.items() for note in _of_column(first, counts[column]))
    for note in islice(notes, _FORMATS_MAX):
        print(f"{what}: {note}")
    for sign in sorted({mark for first in firsts.values() for mark in first if mark[0] not in "%0"})[:_FORMATS_MAX]:
        tell_of_currency(sign)


def _of_column(first: dict[str, _Cell], counts: Counter[str]) -> Iterator[str]:
    if "%" in first and 2 * counts["%"] < counts.total():
        yield f"{first['%'].place} is a percentage among plain numbers, so it counts a hundredth of what it shows"
    currencies = [f"{cell.place} shows {mark}" for mark, cell in first.items() if mark[0] not in "%0"]
    if len(currencies) > 1:
        yield f"{currencies[0]} and {currencies[1]}, but their numbers count alike"
    for mark, (place, number) in first.items():
        if mark[0] == "0" and number.isdecimal():
            how = f'`Text.Format("{{0:0{len(mark)}}}", …)` gives its zeros'
            yield f"{place} shows {number.zfill(len(mark))}, and is the number {number}: {how}"


def _marks(styles: bytes) -> dict[bytes, str]:
    """For each style that shows more than a number, what `_SHOWN` finds."""
    own = {number: html.unescape(code.decode(errors="replace")) for number, code in _OWN_FORMAT.findall(styles)}
    formats = _BUILT_IN | own
    used = _STYLE.findall(found[0]) if (found := _CELL_STYLES.search(styles)) else []
    shown = {str(number).encode(): _SHOWN.search(formats.get(format, "")) for number, format in enumerate(used)}
    return {number: found[found.lastindex or 0] for number, found in shown.items() if found}
