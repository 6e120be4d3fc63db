"""Keeps spreadsheets from running the strings of a CSV file as formulas."""

import re
from typing import Final

_FORMULA: Final = re.compile(r"'*[=+\-@\t\r]")
_NEGATIVE: Final = re.compile(r"-[0-9]+(?:[.,][0-9]+)?")


def escape_formula(text: str) -> str:
    """Put a quote before a string that starts like a formula. Dashes and negative numbers need none."""
    return f"'{text}" if _FORMULA.match(text) and text.strip("- ") and not _NEGATIVE.fullmatch(text) else text
