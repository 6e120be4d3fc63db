"""Warnings about a column: its conversion loses characters, or a few cells prevent the conversion."""

import re
from typing import Any

from meshwit.lang.value_text import quote_text
from meshwit.model.activity_warnings import warn
from meshwit.plugins.tables.column import NOTHING, NUMBERS, Column, ValueFormat
from meshwit.plugins.tables.column_dates import stray_date

_FRACTION = re.compile(r"[.,](\d+)$")


def warn_lost_characters(column: Column, numbers: dict[str, Any], *, typed: bool) -> None:
    """Warn if no single number format restores a column's strings: `1.10` beside `1.3`, `12E3`, or a currency.

    In a `typed` file, such as a spreadsheet, any change to a string counts.
    """
    for sign in column.currencies:
        warn("characters-lost", f"amounts in {sign} are read as numbers without a currency", column.what)
    if typed or all(map(str.isalnum, numbers)):
        changed = [text for text, number in numbers.items() if text != str(number) and not text.isdecimal()]
    else:
        changed = _with_uneven_zeros(numbers)
    if changed and not column.currencies:
        text = min(changed)
        message = f'"{text}" is read as {numbers[text]}: `texts: ["{column.name}"]` keeps it'
        warn("characters-lost", message, column.place(text))


def _with_uneven_zeros(numbers: dict[str, Any]) -> list[str]:
    """Fractions with a trailing zero that is not padding, since other fractions are shorter."""
    padded = [text for text, number in numbers.items() if text[-1] == "0" and number % 1]
    fractions = (text for text, number in numbers.items() if number % 1) if padded else ()
    lengths = {text: len(found[1]) for text in fractions if (found := _FRACTION.search(text))}
    shortest = min(lengths.values(), default=0)
    return [text for text in padded if lengths.get(text, 0) > shortest]


def warn_error_cells(column: Column) -> None:
    """Warn that a formula's error, such as `#DIV/0!`, is read as an empty cell."""
    if text := min((text for text in column.texts if text[0] == "#" and NOTHING.fullmatch(text)), default=""):
        warn("cells-empty", f'"{text}" is read as an empty cell', column.place(text))


def warn_mixed_column(column: Column, given: ValueFormat) -> None:
    """Warn if a column stays text although at least half of its distinct values are numbers, or most are dates."""
    formats = [pattern for point, pattern in NUMBERS.items() if given.decimal in ("", point)]
    strays = min(
        ({text for text, each in column.written.items() if not one.fullmatch(each)} for one in formats), key=len
    )
    advice = ""
    if not strays and len(column.currencies) > 1:
        cell, other, *_ = column.currencies.values()
        reason = f'"{cell}" and "{other}" are of two currencies'
    elif 0 < 2 * len(strays) <= len(column.written):
        cell = next(filter(strays.__contains__, column.cells))
        reason = f'"{cell}" is not a number like the others'
        if len(strays) == 1 and not re.search(r"\d", cell):
            advice = f"; `missing: [{quote_text(cell)}]` reads it as an empty cell"
    elif stray := stray_date(column):
        cell, reason = stray
    else:
        return
    warn("mixed-column", f"{reason}, so the whole column counts as text{advice}", column.place(cell))
