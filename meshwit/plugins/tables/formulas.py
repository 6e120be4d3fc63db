"""Finds formulas of a spreadsheet that failed, or have no stored result, as programs write them that do not compute."""

from __future__ import annotations

import re
import zipfile
from pathlib import Path
from typing import Any

_SHEET = re.compile(r"xl/worksheets/[^/]+\.xml")
_FORMULA = re.compile(rb'<c r="([A-Z]+\d+)"[^>]*><f[^>]*(?:/>|>[^<]*</f>)(?:<v ?/>|<v></v>)?</c>')
_ERROR = re.compile(rb'<c r="([A-Z]+\d+)"[^>]* t="e"[^>]*>(?:<f[^>]*(?:/>|>[^<]*</f>))?<v>([^<]{1,20})</v>')


def without_results(file: Path) -> list[str]:
    """The cells of an .xlsx file whose formulas nobody has computed yet."""
    return [cell.decode() for cell in _found(file, _FORMULA)]


def with_errors(file: Path) -> list[tuple[str, str]]:
    """The cells of an .xlsx file whose formulas failed, each with its error: `#DIV/0!`."""
    return [(cell.decode(), error.decode(errors="replace")) for cell, error in _found(file, _ERROR)]


def _found(file: Path, pattern: re.Pattern[bytes]) -> list[Any]:
    if not zipfile.is_zipfile(file):
        return []
    with zipfile.ZipFile(file) as parts:
        sheets = [name for name in parts.namelist() if _SHEET.fullmatch(name)]
        return [each for name in sheets for each in pattern.findall(parts.read(name))]
