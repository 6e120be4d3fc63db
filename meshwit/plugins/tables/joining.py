"""Joins the rows of two tables by the values in some of their columns."""

import math
import unicodedata
from collections.abc import Iterable, Sequence
from datetime import datetime
from decimal import Decimal
from typing import Any

from meshwit.lang.types import describe
from meshwit.lang.value_text import text_of
from meshwit.plugins.collections.sort_keys import identity
from meshwit.plugins.context import Context
from meshwit.plugins.tables.writing import columns_of, unify_column_names

type _Rows = list[dict[str, Any]]


def join_rows(
    context: Context,
    left: _Rows,
    right: _Rows,
    columns: Sequence[str],
    *,
    keeps_all: bool | None,
    right_columns: Sequence[str] | None = None,
) -> _Rows:
    """Implement `Table.Join`. Empty cells never match. Unmatched rows are reported if `keeps_all` is None.

    Raises ValueError.
    """
    if not columns:
        raise ValueError("tables are joined on at least one column")
    others = columns if right_columns is None else right_columns
    if len(others) != len(columns):
        raise ValueError(f"`to` must name as many columns as the left key has: {len(columns)}, not {len(others)}")
    left, right = unify_column_names(left, columns), unify_column_names(right, others)
    for side, rows, wanted in (("left", left, columns), ("right", right, others)):
        for column in wanted if rows else ():
            if not any(column in row for row in rows):
                advice = "; `to` names the right table's key" if side == "right" and right_columns is None else ""
                raise ValueError(
                    f'the {side} table has no column "{column}": it has {", ".join(columns_of(rows))}{advice}'
                )
    by_column = [
        _keys([row.get(one) for row in left] + [row.get(other) for row in right])
        for one, other in zip(columns, others, strict=True)
    ]
    keys = list(zip(*by_column, strict=True))
    names = [name for name in columns_of(right) if name not in others]
    if clash := next((name for name in names if name in columns), None):
        context.warn("column-replaced", f"the left table's key replaces the right one's {clash}")
    dropped = {*columns, *others}
    partners: dict[object, _Rows] = {}
    for at, row in enumerate(right, len(left)):
        if None not in (key := keys[at]):
            partners.setdefault(key, []).append({name: cell for name, cell in row.items() if name not in dropped})
    joined, unmatched, multiplied = [], [], []
    shared = [name for name in columns_of(left) if name in names and name not in columns]
    filled = [name for name in columns_of(right) if name in names or name in columns]
    replaced: set[str] = set()
    for row, key in zip(left, keys, strict=False):
        found = partners.get(key, ())
        if not found:
            unmatched.append(row)
            if keeps_all:
                joined.append(row | _null_fields(filled, row))
        elif len(found) > 1:
            multiplied.append(row)
        for match in found:
            joined.append(row | match)
            if shared:
                replaced.update(name for name in shared if name in row and name in match and row[name] != match[name])
    for code, rows, fact in (
        ("rows-unmatched", unmatched if keeps_all is None else [], "no match and are dropped (`all: true` keeps them)"),
        ("rows-multiplied", multiplied, "several matches and are repeated"),
    ):
        if rows:
            first = ", ".join(f"{column} is {describe(rows[0].get(column))}" for column in columns)
            if right and not joined:
                first += "; in the first right row, " + ", ".join(
                    f"{name} is {describe(right[0].get(name))}" for name in others
                )
            context.warn(code, f"{len(rows):,} of {len(left):,} left rows have {fact}; in the first, {first}")
    if replaced:
        context.warn(
            "column-replaced", f"both tables have {', '.join(sorted(replaced))}; the right table's values are kept"
        )
    return joined


def _null_fields(names: Iterable[str], row: dict[str, Any]) -> dict[str, None]:
    """NULL for each name that the row does not have."""
    return {name: None for name in names if name not in row}


def _keys(cells: Sequence[Any]) -> list[object]:
    """Join keys for a column of both tables. "8010" is a string alongside "0101", but a number in another table."""
    kinds = set(map(type, cells)) - {type(None)}
    if kinds <= {int, datetime} or (kinds == {str} and all(map(str.isascii, filter(None, cells)))):
        return list(cells)
    has_texts = any(isinstance(cell, str) for cell in cells)
    others = (cell for cell in cells if cell is not None and not isinstance(cell, str))
    of_texts = {text_of(cell): cell for cell in others} if has_texts else {}
    return [None if cell is None else _key(cell, of_texts) for cell in cells]


def _key(value: object, of_texts: dict[str, object]) -> object:
    """A key that is equal for equivalent values, including composed and decomposed umlauts.

    Args:
        of_texts: both tables' non-string values, by their string form.
    """
    if isinstance(value, str) and value not in of_texts:
        return unicodedata.normalize("NFC", value)
    value = of_texts[value] if isinstance(value, str) else value
    is_fraction = isinstance(value, float) and math.isfinite(value) and not value.is_integer()
    return Decimal(repr(value)) if is_fraction else identity(value)  # 1.1 as written, as a Decimal has it
