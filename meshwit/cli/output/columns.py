"""Lay out rows of strings in columns that fit the terminal."""

import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING

from meshwit.lazy import lazy_module

if TYPE_CHECKING:
    from rich import cells, console, table, text
else:
    cells, console, table, text = (lazy_module(f"rich.{name}") for name in ("cells", "console", "table", "text"))

GAP = "  "
LAST_CELLS_MIN = 20
"""The last column is cut down to this many cells before another column is dropped."""


def format_fields(fields: Sequence[tuple[str, str]]) -> list[str]:
    """One line per label and value, with the values aligned. Empty values are left out."""
    width = max(len(label) for label, _ in fields)
    return [f"{label:<{width}}{GAP}{value}" for label, value in fields if value]


def format_table(
    headers: Sequence[str],
    rows: Sequence[Sequence[str]],
    *,
    right: Sequence[str] = (),
    width: int | None = None,
    droppable: Sequence[str] = (),
) -> list[str]:
    """The lines of a table: headers first, then one line per row.

    Args:
        headers: headers of the columns; a column without any text in its rows is left out.
        rows: a text per column.
        right: columns aligned to the right: numbers.
        width: cells available; None for as many as needed.
        droppable: columns that are left out, in this order, if there is too little room.
    """
    lines = [list(headers), *(list(row) for row in rows)]
    shown = [at for at in range(len(headers)) if any(row[at] for row in rows) or not rows]
    widths = [max(cells.cell_len(line[at]) for line in lines) for at in range(len(headers))]
    for name in droppable:
        if width is None or _needed_width(shown, widths, len(headers) - 1) <= width:
            break
        shown = [at for at in shown if headers[at] != name]
    grid = table.Table.grid(padding=(0, len(GAP)))
    for at in shown:
        grid.add_column(justify="right" if headers[at] in right else "left", width=widths[at], no_wrap=True)
    for line in lines:
        grid.add_row(*(text.Text(line[at]) for at in shown))  # a plain string would be read as markup
    # Lines are cut at their end afterwards. Given the width, rich would shorten all columns, including identifiers.
    rendered = console.Console(width=sys.maxsize, height=1, legacy_windows=False).render_lines(grid, pad=False)
    return [_truncate("".join(segment.text for segment in line).rstrip(), width) for line in rendered]


def _needed_width(shown: Sequence[int], widths: Sequence[int], last: int) -> int:
    needed = (min(widths[at], LAST_CELLS_MIN) if at == last else widths[at] for at in shown)
    return sum(needed) + len(GAP) * (len(shown) - 1)


def _truncate(line: str, width: int | None) -> str:
    shortened = text.Text(line)
    if width is not None:
        shortened.truncate(width, overflow="ellipsis")
    return shortened.plain
