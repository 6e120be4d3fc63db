"""Finds a cell of an .xlsx file that shows `4.1%`, and so holds 0.041, among plain numbers such as 4.0."""

from __future__ import annotations

import re
import zipfile
from collections import Counter
from pathlib import Path
from typing import Final

_STYLES: Final = "xl/styles.xml"
_BUILT_IN: Final = (b"9", b"10")
_OWN_FORMAT: Final = re.compile(rb'<numFmt (?=[^>]*numFmtId="(\d+)")[^>]*formatCode="[^"&\\]*%')
_CELL_STYLES: Final = re.compile(rb"<cellXfs.*?</cellXfs>", re.DOTALL)
_STYLE: Final = re.compile(rb'<xf\b(?:[^>]*numFmtId="(\d+)")?')
_NUMBER: Final = re.compile(rb'<c r="([A-Z]+)(\d+)"(?: s="(\d+)")?(?: t="n")?><v>')


def lone_percentage(file: Path, sheet: int) -> str:
    """A typed percentage in a column in which most typed numbers are none, such as `B3`; empty if there is none.

    Args:
        sheet: its place in the workbook, from 0; programs number the files of the sheets in that order.
    """
    try:
        with zipfile.ZipFile(file) as parts:
            styles = _percent_styles(parts.read(_STYLES))
            return _lone_in(parts.read(f"xl/worksheets/sheet{sheet + 1}.xml"), styles) if styles else ""
    except (zipfile.BadZipFile, KeyError):  # another format
        return ""


def _percent_styles(styles: bytes) -> set[bytes]:
    formats = {*_BUILT_IN, *_OWN_FORMAT.findall(styles)}
    used = _STYLE.findall(found[0]) if (found := _CELL_STYLES.search(styles)) else []
    return {str(number).encode() for number, format in enumerate(used) if format in formats}


def _lone_in(sheet: bytes, styles: set[bytes]) -> str:
    first: dict[bytes, bytes] = {}
    majority: Counter[bytes] = Counter()
    for column, line, style in (found.groups() for found in _NUMBER.finditer(sheet)):
        majority[column] += 1 if style in styles else -1
        if style in styles:
            first.setdefault(column, line)
    return next(((column + line).decode() for column, line in first.items() if majority[column] < 0), "")
