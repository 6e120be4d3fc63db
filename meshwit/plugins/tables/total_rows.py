"""Finds rows of totals, which double a sum."""

from __future__ import annotations

import math
import re
from collections.abc import Sequence
from itertools import accumulate, islice
from typing import Final

from meshwit.plugins.tables.column import Column

_WORD: Final = r"(?:(?:grand |sub-? ?)?totals?|sum|(?:gesamt|zwischen)?summe|gesamt|totale|totaal)"
_TOTAL: Final = re.compile(rf"{_WORD}:?", re.IGNORECASE)
_WITH_TOTAL: Final = re.compile(rf"\b{_WORD}\b", re.IGNORECASE)
_LABEL_COLUMNS: Final = 3
_LABELS_MAX: Final = 1000
"""Of the last rows, so many are searched for labels."""


def tell_of_totals(columns: Sequence[Column], values: Sequence[Sequence[object]]) -> None:
    """Prints that a row looks like a total: the last one by its label alone, others if they add up the rows above.

    Args:
        values: those of each column, as they are read.
    """
    if not columns:
        return
    lines, first = columns[0].lines, columns[0].cells
    last = len(lines) - 1
    label = _label(columns, last)
    at = next((at for at in range(last, max(last - _LABELS_MAX, 0), -1) if _WITH_TOTAL.search(_label(columns, at))), 0)
    if _TOTAL.fullmatch(label):
        at = last
    elif first[last] is None and first.count(None) == 1 and _adds_up(values, last):
        print(f"{columns[0].what}, line {lines[last]} has the sum of the rows above, and counts as any other row")
        return
    elif not _adds_up(values, at):
        return
    print(f'{columns[0].what}, line {lines[at]}: the row "{_label(columns, at)}" counts as any other, also in sums')


def _label(columns: Sequence[Column], at: int) -> str:
    cell = next((each.cells[at] for each in columns[:_LABEL_COLUMNS] if each.cells[at] is not None), "")
    return cell if isinstance(cell, str) else ""


def _adds_up(values: Sequence[Sequence[object]], at: int) -> bool:
    """True if a number of this row is the sum of two or more right above it."""
    for cells in values:
        if isinstance(total := cells[at], int | float) and total:
            sums = accumulate(cell for cell in reversed(cells[:at]) if isinstance(cell, int | float) and cell)
            if any(math.isclose(each, total, rel_tol=1e-6) for each in islice(sums, 1, None)):
                return True
    return False
