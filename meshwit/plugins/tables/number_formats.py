"""Finds where an .xlsx file shows other than it holds: `4.1%` among 4.0, `£10` among `€10`, `01067`, hidden rows."""

from __future__ import annotations

import html
import re
import zipfile
from collections import Counter, defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

_STYLES: Final = "xl/styles.xml"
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


def notes_on_formats(file: Path, sheet: int) -> Iterator[str]:
    """For people, where a sheet is read otherwise than it is shown.

    Args:
        sheet: its place in the workbook, from 0; programs number the files of the sheets in that order.
    """
    try:
        with zipfile.ZipFile(file) as parts:
            marks = _marks(parts.read(_STYLES))
            cells = parts.read(f"xl/worksheets/sheet{sheet + 1}.xml")
    except (zipfile.BadZipFile, KeyError):  # another format
        return
    if hidden := _HIDDEN_ROW.findall(cells):
        more = f", as do {len(hidden) - 1:,} more" if len(hidden) > 1 else ""
        yield f"line {hidden[0].decode()} is hidden or filtered out, and counts as any other{more}"
    counts: defaultdict[bytes, Counter[str]] = defaultdict(Counter)
    firsts: defaultdict[bytes, dict[str, _Cell]] = defaultdict(dict)
    for column, line, style, number in (found.groups() for found in _NUMBER.finditer(cells if marks else b"")):
        mark = marks.get(style, "")
        counts[column][mark] += 1
        if mark and mark not in firsts[column] and (mark[0] != "0" or len(number) < len(mark)):
            firsts[column][mark] = _Cell((column + line).decode(), number.decode(errors="replace"))
    for column, first in firsts.items():
        yield from _of_column(first, counts[column])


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
