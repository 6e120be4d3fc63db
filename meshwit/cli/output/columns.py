"""Lay out rows of strings in columns that fit the terminal."""

import unicodedata
from collections.abc import Sequence

GAP = "  "
LAST_CELLS_MIN = 20
"""The last column is cut down to this many cells before another column is dropped."""


def text_width(text: str) -> int:
    """Number of terminal cells that the text takes."""
    if text.isascii():
        return len(text)
    return sum(
        0 if unicodedata.combining(one) else 2 if unicodedata.east_asian_width(one) in "WF" else 1 for one in text
    )


def truncate(text: str, width: int) -> str:
    """Truncate to `width` cells, with `…`."""
    if text_width(text) <= width:
        return text
    beginning = ""
    for one in text:
        if text_width(beginning + one) > width - 1:
            break
        beginning += one
    return f"{beginning}…" if width > 0 else ""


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
    widths = [max(text_width(line[at]) for line in lines) for at in range(len(headers))]
    for name in droppable:
        if width is None or _needed_width(shown, widths, len(headers) - 1) <= width:
            break
        shown = [at for at in shown if headers[at] != name]
    return [_format_line(line, shown, widths, {headers.index(name) for name in right}, width) for line in lines]


def _needed_width(shown: Sequence[int], widths: Sequence[int], last: int) -> int:
    cells = (min(widths[at], LAST_CELLS_MIN) if at == last else widths[at] for at in shown)
    return sum(cells) + len(GAP) * (len(shown) - 1)


def _format_line(
    texts: Sequence[str], shown: Sequence[int], widths: Sequence[int], right: set[int], width: int | None
) -> str:
    cells = []
    for at in shown:
        room = " " * (widths[at] - text_width(texts[at]))
        cells.append(room + texts[at] if at in right else texts[at] + room)
    line = GAP.join(cells).rstrip()
    return line if width is None else truncate(line, width)
