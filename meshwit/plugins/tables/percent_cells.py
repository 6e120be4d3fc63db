"""Finds a cell of an .xlsx file that shows `4.1%`, and so holds 0.041, among plain numbers such as 4.0."""

from __future__ import annotations

import re
import zipfile
from collections import Counter
from pathlib import Path
from typing import Final

from meshwit.plugins.tables.formulas import SHEET

_STYLES: Final = "xl/styles.xml"
_BUILT_IN: Final = (b"9", b"10")
_OWN_FORMAT: Final = re.compile(rb'<numFmt (?=[^>]*numFmtId="(\d+)")[^>]*formatCode="[^"&\\]*%')
_CELL_STYLES: Final = re.compile(rb"<cellXfs.*?</cellXfs>", re.DOTALL)
_STYLE: Final = re.compile(rb'<xf\b(?:[^>]*numFmtId="(\d+)")?')
_NUMBER: Final = re.compile(rb'<c r="([A-Z]+)(\d+)"(?: s="(\d+)")?(?: t="n")?><v>')


def lone_percentage(file: Path) -> str:
    """A typed percentage in a column in which most typed numbers are none, such as `B3`; empty if there is none."""
    if not zipfile.is_zipfile(file):
        return ""
    with zipfile.ZipFile(file) as parts:
        styles = _percent_styles(parts.read(_STYLES)) if _STYLES in parts.namelist() else set()
        sheets = (parts.read(name) for name in parts.namelist() if styles and SHEET.fullmatch(name))
        return next(filter(None, (_lone_in(sheet, styles) for sheet in sheets)), "")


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
