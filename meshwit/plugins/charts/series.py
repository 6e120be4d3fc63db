"""Extract the series of a chart from script values. All functions raise ValueError for data that cannot be drawn."""

import math
from decimal import Decimal
from typing import Any, Final, NamedTuple

from meshwit.lang.map_key_matching import known_name
from meshwit.lang.types import describe
from meshwit.model.activity_warnings import warn
from meshwit.plugins.collections.lookalike_keys import WARNING_CODE, describe_lookalikes
from meshwit.plugins.tables.writing import columns_of, format_cell

GRID_CELLS_MAX: Final = 4_000_000
SERIES_MAX: Final = 20
"""The number of distinct colours."""


class ChartData(NamedTuple):
    """The (x, y) points of each series by its name, and the axis labels. A missing y is NaN."""

    series: dict[Any, list[tuple[Any, float]]]
    x_label: str
    y_label: str


def is_number(value: object) -> bool:
    """True for any script number."""
    return isinstance(value, int | float | Decimal) and not isinstance(value, bool)


def paired_series(data: Any, x: str, y: Any, group: str, series_max: int = SERIES_MAX) -> ChartData:
    """Series of points. Without `x`, rows are numbered from 0."""
    items, names = _items(data), y if isinstance(y, list) else [y]
    if not names or not all(isinstance(name, str) for name in names):
        raise ValueError(f"`y` must name one or more columns, not {describe(y)}")
    series: dict[Any, list[tuple[Any, float]]] = {}
    if _is_table(items):
        if not x and not y and len(both := columns_of(items)) == 2:
            x, *names = both
        places = _column(items, x) if x else range(len(items))
        groups = _column(items, group) if group else [""] * len(items)
        for name in dict.fromkeys(names):
            for place, key, cell in zip(places, groups, _column(items, name), strict=True):
                if len(names) > 1:
                    key = f"{format_cell(key)}: {name}" if group else name
                series.setdefault(key, []).append((place, _number(cell, name)))
    elif group or len(names) > 1:
        raise ValueError("several series need a table: a collection of Maps")
    elif all(isinstance(each, tuple | list) and len(each) == 2 for each in items if each is not None):
        series[""] = [(place, _number(cell)) for place, cell in (each or (None, None) for each in items)]
    else:
        series[""] = list(enumerate(map(_number, items)))
    if len(series) > series_max:
        raise ValueError(f"a chart has at most {series_max:,} series, not {len(series):,}")
    if note := describe_lookalikes(series, series):
        warn(WARNING_CODE, note)
    return _without_missing(ChartData(series, x, ", ".join(names)))


def samples(data: Any, column: str, group: str) -> ChartData:
    """Series whose y values are to be counted."""
    found = paired_series(data, "", column, group)
    return ChartData(found.series, found.y_label, "Count")


def grid(data: Any, x: str, y: str, value: str) -> ChartData:
    """One series per row of a heat map."""
    items = _items(data)
    if _is_table(items):
        if not (x and y and value):
            raise ValueError(
                f"a heat map needs the columns `x`, `y` and `value`: choose from {', '.join(columns_of(items))}"
            )
        return paired_series(items, x, value, y, GRID_CELLS_MAX)._replace(y_label=y)
    rows = [_items(row) for row in items]
    if len(set(map(len, rows))) > 1:
        raise ValueError("the rows of a heat map must have the same length")
    return _without_missing(ChartData({at: list(enumerate(map(_number, row))) for at, row in enumerate(rows)}, x, y))


def _items(data: Any) -> list[Any]:
    if hasattr(data, "shape"):
        if math.prod(data.shape) > GRID_CELLS_MAX:
            raise ValueError(f"a matrix or vector in a chart has at most {GRID_CELLS_MAX:,} cells")
        data = (data.toarray() if hasattr(data, "toarray") else data).tolist()
    if not isinstance(data, list | tuple | dict):
        raise ValueError(f"a chart needs a table or a collection, not {describe(data)}")
    return list(data.items() if isinstance(data, dict) else data)


def _is_table(items: list[Any]) -> bool:
    return set(map(type, items)) - {type(None)} == {dict}


def _column(rows: list[Any], name: str) -> list[Any]:
    names = dict.fromkeys(columns_of(rows))
    if not name and len(names) == 1:
        [name] = names
    if not (key := name if name in names else known_name(names, name)):
        problem = f'the table has no column "{name}"' if name else "name the column to draw"
        raise ValueError(f"{problem}: choose from {', '.join(names)}")
    cells = (row.get(key) if row else None for row in rows)
    return [format_cell(cell) if isinstance(cell, list | dict) else cell for cell in cells]


def _number(cell: Any, column: str = "") -> float:
    if cell is not None and not is_number(cell):
        raise ValueError(f"{describe(cell)} is not a number" + (f' (column "{column}")' if column else ""))
    return math.nan if cell is None or math.isinf(cell) else float(cell)


def _without_missing(data: ChartData) -> ChartData:
    total = sum(map(len, data.series.values()))
    series = {
        name: [(x, y) for x, y in points if x is not None and (not isinstance(x, float) or math.isfinite(x))]
        for name, points in data.series.items()
    }
    drawn = sum(not math.isnan(y) for points in series.values() for _, y in points)
    if not drawn:
        raise ValueError("there are no values to draw")
    if drawn < total:
        warn("rows-skipped", f"{total - drawn:,} of {total:,} values are empty or infinite, and are not drawn")
    return data._replace(series=series)
