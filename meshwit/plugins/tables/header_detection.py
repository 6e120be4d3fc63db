"""Find a table's header row, below titles and above units, and key the values by it."""

import re
from collections import Counter
from collections.abc import Sequence
from datetime import datetime
from itertools import dropwhile, pairwise, zip_longest
from typing import Any, Final, NamedTuple

from meshwit.codec import ColumnTable
from meshwit.lang.map_key_matching import known_name
from meshwit.model.activity_warnings import warn
from meshwit.plugins.tables.cells import read_columns
from meshwit.plugins.tables.column import NOTHING, Column, ValueFormat
from meshwit.plugins.tables.total_rows import warn_total_rows

EXAMINED_ROWS: Final = 200
TITLE_ROWS_MAX: Final = 12
_VALUE = re.compile(r"[-+(]?[$€£¥]? ?\d")
_YEAR = re.compile(r"(19|20)\d\d")
_UNIT = re.compile(r"\[[^\]]*\]|\((?![\d.,]+\))[^)]*\)|-")
"""A unit below a column name: `[s]`, `(m/s)`. A number in parentheses is negative."""


class Row(NamedTuple):
    """The cells of a row without empty ones at its end, and the number of its line."""

    line: int
    cells: list[Any]


class TableLayout(NamedTuple):
    """A table's column names, its rows of values, and its format with `texts` spelled as the names are."""

    names: list[str]
    body: list[Row]
    spelling: ValueFormat


def parse_rows(
    rows: Sequence[Row], what: str, spelling: ValueFormat, *, header: bool, gaps: Sequence[int] = ()
) -> ColumnTable:
    """Parse rows into named columns; see `find_layout`. Raises ValueError."""
    names, body, spelling = find_layout(rows, what, spelling, header=header, gaps=gaps)
    lines = [line for line, _ in body]
    padded = [cells + [None] * (len(names) - len(cells)) for _, cells in body]
    read = [Column(name, cells, lines, what) for name, cells in zip(names, zip(*padded, strict=True), strict=False)]
    if header and spelling.typed:  # a sheet's left margin
        read = list(
            dropwhile(lambda each: re.fullmatch(r"Column\d+", each.name) and not (each.texts or each.kinds), read)
        )
    return parse_columns(read, spelling)


def parse_columns(columns: Sequence[Column], spelling: ValueFormat) -> ColumnTable:
    """Parse raw columns. Raises ValueError."""
    values = read_columns(columns, spelling)
    warn_total_rows(columns, values)
    return ColumnTable({column.name: each for column, each in zip(columns, values, strict=True)})


def find_layout(
    rows: Sequence[Row], what: str, spelling: ValueFormat, *, header: bool, gaps: Sequence[int] = ()
) -> TableLayout:
    """Separate names from values. Skips empty rows, except the lines in `gaps`, and titles above the header. Raises
    ValueError."""
    filled = [Row(line, _trim(cells)) for line, cells in rows if cells.count(None) < len(cells)]
    if not filled:
        warn("table-empty", f"{what} is empty: it has neither column names nor rows")
        return TableLayout([], [], spelling)
    width = Counter(len(cells) for _, cells in reversed(filled)).most_common(1)[0][0]
    first = next(at for at, row in enumerate(filled) if len(row.cells) > 1 or width == 1)
    if header:
        first = _find_header_row(filled, first, what)
    body = filled[first + 1 :] if header else filled[first:]
    if header and len(body) > 1 and _are_units(body[0].cells) and heads_values(body[:EXAMINED_ROWS]):
        units = ", ".join(each for each in body[0].cells if each)
        warn(
            "rows-skipped",
            f"{units} are units of the columns, not values: they are left out",
            f"{what}, line {body[0].line}",
        )
        body = body[1:]
    body = _without_repeated_names(filled[first], body, what) if header else body
    if not body:
        warn("table-empty", f"{what} has column names, but no rows")
    columns = max(len(cells) for _, cells in filled[first:])
    wanted = len(next(cells for line, cells in rows if line == filled[first].line))
    unnamed = [None] * (min(columns, wanted) - len(filled[first].cells))
    names = (
        _names(Row(filled[first].line, [*filled[first].cells, *unnamed]), what, spelling)
        if header
        else [f"Column{number}" for number in range(1, columns + 1)]
    )
    kept = {each: known_name(dict.fromkeys(names), each) for each in spelling.texts}
    spelling = spelling._replace(texts=frozenset(kept.values()))
    if unknown := sorted(each for each, name in kept.items() if not name):
        warn("no-match", f'{what} has no column "{unknown[0]}" to keep as texts: it has {", ".join(names)}')
    if first == 1 and filled[0].line + 1 == filled[1].line and not any(has_values(row.cells) for row in body):
        below = f"; the columns are {', '.join(names)}" if header else ""
        warn(
            "rows-skipped",
            f'"{filled[0].cells[0]}" is treated as a title, and left out{below}',
            f"{what}, line {filled[0].line}",
        )
    wide = next((row for row in body if len(row.cells) > len(names)), None)
    if wide is not None:
        is_next_table = all(len(row.cells) > len(names) for row in body[body.index(wide) :][:3]) and wide != body[-1]
        skip = f" If the table begins in this line, add `skip: {wide.line - 1}`" if is_next_table else ""
        raise ValueError(
            f"{what}, line {wide.line}: {len(wide.cells)} values for {len(names)} columns: is a quotation "
            f"mark missing, as around a string or number with a comma?{skip}"
        )
    if gaps:
        body = sorted([*body, *(Row(line, []) for line in gaps if line > filled[first].line or not header)])
    return TableLayout(names, body, spelling)


def _without_repeated_names(names: Row, body: list[Row], what: str) -> list[Row]:
    """Drop repeated header rows, as found in concatenated tables."""
    repeated = next((row for row in body if row.cells == names.cells), None) if len(names.cells) > 1 else None
    if repeated is None:
        return body
    warn("rows-skipped", f"{what}, line {repeated.line} repeats the column names: such lines are left out")
    return [row for row in body if row.cells != names.cells]


def _find_header_row(rows: Sequence[Row], first: int, what: str) -> int:
    """Find the header row; rows before `first` have one cell. Warns about skipped rows."""
    if first == 1 and has_values(rows[1].cells) and rows[1].cells[0] is not None:  # else the corner of a grid
        first = 0  # a header with only one name
    while _is_title(rows, first):
        if len(rows[first].cells) >= len(rows[first + 1].cells):
            warn(
                "rows-skipped",
                f"{what}, line {rows[first].line} is treated as a title, since an empty line follows, and left out",
            )
        first += 1
    below = range(first + 1, min(len(rows), TITLE_ROWS_MAX))
    later = next((at for at in below if _is_header(rows, at) or _are_periods(rows, at)), None)
    if later is None or rows[later].cells == rows[first].cells:  # see `_without_repeated_names`
        return first
    above = rows[first:later]
    is_wider = len(rows[later].cells) > max(len(cells) for _, cells in above) and _may_be_title(above)
    is_apart = rows[later].line > above[-1].line + 1 and len(rows) - later >= len(above)
    if is_wider or is_apart:
        valued = sum(has_values(row.cells) for row in above)
        loss = f", {valued} with values among them" if valued else ""
        loss += ": delete empty lines if these belong to the table" if valued or not is_wider else ""
        warn(
            "rows-skipped", f"the lines above line {rows[later].line} are treated as a title, and left out{loss}", what
        )
        return later
    return first


def _may_be_title(rows: Sequence[Row]) -> bool:
    """False if the rows may be a table: values below the first have no label such as `Year:`."""
    return all(str(cells[0]).endswith(":") or not has_values(cells) for _, cells in rows[1:])


def _is_header(rows: Sequence[Row], at: int) -> bool:
    """True for a row of strings, one of which has only numbers or dates below it."""
    if at + 1 >= len(rows) or has_values(rows[at].cells) or _are_units(rows[at].cells):
        return False
    return heads_values(rows[at : at + EXAMINED_ROWS])


def _are_periods(rows: Sequence[Row], at: int) -> bool:
    """True for a row with a series of years, or with dates, above other numbers; those before it have none."""
    if at + 1 >= len(rows) or any(has_values(row.cells) or len(_periods(row)) > 1 for row in rows[:at]):
        return False
    periods, below = _periods(rows[at]), rows[at + 1]
    is_series = all(isinstance(one, datetime) or abs(later - one) == 1 for one, later in pairwise(periods))
    is_wider = len(rows[at].cells) > len(rows[at - 1].cells)
    return len(periods) > 1 and is_series and is_wider and has_values(below.cells) and not _periods(below)


def _periods(row: Row) -> list[Any]:
    dates = [cell for cell in row.cells if isinstance(cell, datetime)]
    return dates or [int(cell) for cell in row.cells if _YEAR.fullmatch(str(cell))]


def heads_values(rows: Sequence[Row]) -> bool:
    """True if a string in the first row has only numbers or dates below it."""
    columns = zip_longest(*(row.cells for row in rows))
    return any(
        _are_values(below) and not _are_values([name, *below]) and not all(map(_is_placeholder, below))
        for name, *below in columns
        if name is not None
    )


def _is_placeholder(cell: object) -> bool:
    return cell is None or (isinstance(cell, str) and NOTHING.fullmatch(cell) is not None)


def _is_title(rows: Sequence[Row], at: int) -> bool:
    """True for a row followed by an empty row and a header (a string with only numbers or dates below it)."""
    lines = [row.line for row in rows[at : at + 3]]
    if len(lines) < 3 or lines[1] == lines[0] + 1 or lines[2] > lines[1] + 1 or _are_units(rows[at + 1].cells):
        return False
    return heads_values(rows[at + 1 :])


def _are_values(cells: Sequence[Any]) -> bool:
    """True if all cells are numbers, dates or empty, and at least one is not empty."""
    filled = [cell for cell in cells if cell is not None]
    return bool(filled) and all(
        not isinstance(cell, str) or _VALUE.match(cell) or NOTHING.fullmatch(cell) for cell in filled
    )


def has_values(cells: Sequence[Any]) -> bool:
    """True if any cell is a number or date, excluding years, which can be column names."""
    return any(_are_values([cell]) and not _YEAR.fullmatch(str(cell)) for cell in cells if cell is not None)


def _are_units(cells: Sequence[Any]) -> bool:
    return any(each not in (None, "-") for each in cells[1:]) and all(
        cell is None or (isinstance(cell, str) and _UNIT.fullmatch(cell)) for cell in cells
    )


def _trim(cells: list[Any]) -> list[Any]:
    while cells and cells[-1] is None:
        cells = cells[:-1]
    return cells


def _names(row: Row, what: str, spelling: ValueFormat) -> list[str]:
    """The names of the columns: repeated ones get a number, missing ones too."""
    if not spelling.numeric_names and all(
        isinstance(cell, int | float) or re.fullmatch(r"-?\d+([.,]\d+)?", str(cell)) for cell in row.cells
    ):
        raise ValueError(
            f"{what}, line {row.line}: column names are needed, these are numbers: add `header: false`, "
            "or pass `header: true` to Table.Read to use them as names"
        )
    names: list[str] = []
    for number, cell in enumerate(row.cells, 1):
        name = wanted = " ".join(str(cell).split()) if cell is not None else f"Column{number}"
        repeated = 1
        while name in names:
            repeated += 1
            name = f"{wanted} {repeated}"
        names.append(name)
    return names
