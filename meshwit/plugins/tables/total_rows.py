"""Detect total rows, which would double a sum."""

import math
import re
from array import array
from collections.abc import Sequence
from contextlib import suppress
from itertools import accumulate, islice
from typing import Final

from meshwit.codec import ColumnValues
from meshwit.lazy import lazy_module
from meshwit.model.activity_warnings import warn
from meshwit.plugins.tables.column import Column

_WORD: Final = r"(?:(?:grand |sub-? ?)?totals?|sum|(?:gesamt|zwischen)?summe|gesamt|totale|totaal)"
_TOTAL: Final = re.compile(rf"{_WORD}:?", re.IGNORECASE)
_WITH_TOTAL: Final = re.compile(rf"\b{_WORD}\b|^(?:alle?|overall|insgesamt)\b", re.IGNORECASE)
_ROWS_MAX: Final = 1000
"""Number of trailing rows searched for labels."""
_LABELS_MAX: Final = 5
"""Maximum number of labelled rows compared with the sums above them."""
_CHANCE_BELOW: Final = 100
_ADDED_MIN: Final = 4
_NUMPY_ROWS_MIN: Final = 500_000
"""Fewer rows are added in less time than NumPy takes to import."""
_numpy = lazy_module("numpy")


def warn_total_rows(columns: Sequence[Column], values: Sequence[ColumnValues]) -> None:
    """Warn about rows that look like totals: the last by its label alone, others if they sum the rows above.

    Args:
        values: the parsed values of each column.
    """
    if not columns:
        return
    what, lines, first = columns[0].what, columns[0].lines, columns[0].cells
    last = len(lines) - 1
    labelled = (at for at in range(last, max(last - _ROWS_MAX, 0), -1) if _WITH_TOTAL.search(_label(columns, at)))
    totals = (at for at in islice(labelled, _LABELS_MAX) if _adds_up(values, at))
    if (at := last if _TOTAL.fullmatch(_label(columns, last)) else next(totals, None)) is not None:
        warn(
            "total-row",
            f'the row "{_label(columns, at)}" is read as data, so sums include it unless it is filtered out',
            f"{what}, line {lines[at]}",
        )
    elif _adds_up(values, last) if first[last] is None and first.count(None) == 1 else _adds_all(values):
        warn("total-row", f"{what}, line {lines[last]} has the sum of the rows above, and is read as data")


def _label(columns: Sequence[Column], at: int) -> str:
    cell = next((each.cells[at] for each in columns if each.cells[at] is not None), "")
    return cell if isinstance(cell, str) else ""


def _adds_up(values: Sequence[ColumnValues], at: int) -> bool:
    """True if a row's last number, or most of its numbers, are sums; a single one, such as a key, may match by
    chance."""
    totals = [(each, *each.cells(at, at + 1)) for each in values]
    sums = [_is_sum(total, [*each.cells(0, at)]) for each, total in totals if isinstance(total, int | float) and total]
    return any(sums[-1:]) or 2 * sum(sums) > len(sums)


def _adds_all(values: Sequence[ColumnValues]) -> bool:
    """True if the last row sums all others, over enough numbers to rule out coincidence."""
    count = 0
    for column in values:
        (total,) = column.cells(-1)
        if isinstance(total, int | float) and total >= _CHANCE_BELOW and _may_add_up(column, total):
            with suppress(TypeError):  # a spreadsheet's column may mix types
                if not math.isclose(sum(filter(None, column.cells(0, -1))), total, rel_tol=1e-9):
                    continue
            numbers = [cell for cell in column.cells(0, -1) if isinstance(cell, int | float) and cell]
            count += len(numbers) if len(numbers) > 1 and math.isclose(sum(numbers), total, rel_tol=1e-9) else 0
    return count >= _ADDED_MIN


def _may_add_up(column: ColumnValues, total: float) -> bool:
    """False for a large array whose sum is further from the total than rounding can explain."""
    if not isinstance(column.values, array) or column.length < _NUMPY_ROWS_MIN:
        return True
    above = _numpy.asarray(column.values)[:-1]
    with _numpy.errstate(all="ignore"):
        largest_sum = len(above) * max(float(above.max()), -float(above.min()))
        return not abs(above.sum(dtype=float) - total) > 1e-8 * (largest_sum + total)


def _is_sum(total: float, above: Sequence[object]) -> bool:
    """True if two or more numbers right above add up to it."""
    sums = accumulate(cell for cell in reversed(above) if isinstance(cell, int | float) and cell)
    return any(math.isclose(each, total, rel_tol=1e-6) for each in islice(sums, 1, None))
