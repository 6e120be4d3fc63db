"""Parse delimited text with a header row."""

import csv
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import chain, islice, pairwise, repeat
from typing import Any, Final

from meshwit.codec import ColumnTable
from meshwit.lang.gc_pause import pause_collection
from meshwit.lang.types import STRING_CHARS_MAX
from meshwit.model.activity_warnings import collect_warnings, warn
from meshwit.plugins.tables.arrow_splitting import split_natively
from meshwit.plugins.tables.bordered_tables import barred_rows, without_count
from meshwit.plugins.tables.column import Column, ValueFormat
from meshwit.plugins.tables.fixed_width import is_aligned, with_tabs
from meshwit.plugins.tables.header_detection import (
    EXAMINED_ROWS,
    TITLE_ROWS_MAX,
    Row,
    TableLayout,
    find_layout,
    has_values,
    heads_values,
    parse_columns,
    parse_rows,
)
from meshwit.plugins.tables.splitting import column_blocks, csv_reader, lines_of
from meshwit.plugins.tables.stored_cells import NumberCells, StoredCells, storage_for

SEPARATORS: Final = ",;\t|"
_HINT = re.compile(r"sep=(.)\s*", re.IGNORECASE)
"""The first line that spreadsheets use to declare the separator."""
_HEAD_ROWS: Final = 500
_R_HEADER = re.compile(r'"[^"\n]+"(?:(?: "[^"\n]+")+\r?\n|\r?\n"[^"\n]+" \S)')
"""The start of what R's `write.table` writes by default."""
_NUMPY_HEADER = re.compile(r"((?:#.*\n)*?)# (?!of )(.+)\n( *[-+]?(?:[\d.]+(?:e[-+]\d+)?|nan|inf) *([,;\t]).*)")
"""What `numpy.savetxt` writes: comments, of which the last has the names, and numbers."""
_NUMPY_ROW = re.compile(r"(?:[-+\d.e,;\s]|nan|inf)*")
_COMMA_OF_TEXTS = re.compile(r"(?<!\d),|,(?!\d)")
_PADDING = re.compile(r"(?<!\0)\0{1,64}(?=[,;\t|\"\r\n])")
"""Padding in fixed-width exports."""
_FENCED = re.compile(r"```\w*\r?\n(.*\n)```\s*", re.DOTALL)
"""A Markdown code block, as copied from a chat."""
_COMMENTS = re.compile(r"# .*\n(?:#.*\n|\r?\n)*")
_GUARDED = re.compile(r"'+[=+\-@\t\r]")
"""A formula-like string escaped with a leading quote; see `writing`."""


def read_text(text: str, what: str, spelling: ValueFormat, *, header: bool = True, skip: int = 0) -> ColumnTable:
    """Parse delimited text into named columns.

    Args:
        what: the file name, for errors.
        spelling: number and date formats; unspecified ones are detected.
        header: the first row holds the column names; otherwise they are `Column1` and so on.
        skip: number of leading lines to skip.

    Raises:
        ValueError: names the line and the cause.
    """
    text = text.removeprefix("\ufeff").removesuffix("\x1a")  # DOS end-of-file marker
    if fenced := _FENCED.fullmatch(text):
        text = "\n" + fenced[1]
    if skip:
        above = list(islice(lines_of(text), skip))
        text = "\n" * len(above) + text[sum(map(len, above)) :]
    text = _uncomment_names(text) if header else text
    text = without_count(text)
    if (drawn := barred_rows(text)) is not None:
        return parse_rows(drawn, what, spelling, header=header)
    text = _without_comments(_strip_nuls(text, what), what) if header else _strip_nuls(text, what)
    hinted = _HINT.match(text)
    if hinted is not None and hinted.end() == text.find("\n") + 1:
        text, separator = text[hinted.end() - 1 :], hinted[1]
    elif _R_HEADER.match(text):
        separator = " "
    elif is_aligned(text) or not any(each in text for each in SEPARATORS):
        text, separator = with_tabs(text, what), "\t"
    elif header and _are_phrases(text):
        warn("format-assumed", "the first line has no separator, so each line counts as one text", what)
        separator = "\t"
    else:
        separator = _detect_separator(text, spelling, header=header)
    spelling = spelling._replace(plain=separator in ",\t" or (separator == " " and not hinted))
    if header and _has_row_names(text, separator, spelling.quotes):
        text = ("" if spelling.quotes == "none" else '""') + separator + text
    with pause_collection():  # a large table would take twice as long
        if (table := _read_by_column(text, separator, what, spelling, header=header)) is not None:
            return table
        rows = list(_rows(text, separator, what, spelling.quotes))
        _warn_uneven_rows(rows, what, is_open=not text.endswith(("\n", "\r")))
        return parse_rows(rows, what, spelling, header=header, gaps=_written_gaps(rows, text))


def _read_by_column(text: str, separator: str, what: str, spelling: ValueFormat, *, header: bool) -> ColumnTable | None:
    """Parse a large table whose first rows show its layout; None if it must be examined row by row."""
    head = list(islice(_rows(text, separator, what, spelling.quotes), _HEAD_ROWS))
    filled = [row for row in head if any(row.cells)]
    if len(head) < _HEAD_ROWS or len(filled) < EXAMINED_ROWS + 2 * TITLE_ROWS_MAX:
        return None
    first = next((at for at, row in enumerate(filled[:TITLE_ROWS_MAX]) if any(row.cells[1:])), 0)
    lines = [row.line for row in filled[first : first + 3]]
    if lines[1] - 1 > lines[0] and lines[2] - 1 == lines[1]:  # whether this is a title depends on all rows
        return None
    try:
        with collect_warnings() as warnings:
            _warn_uneven_rows(head, what, is_open=False)
            layout = find_layout(head, what, spelling, header=header)
        columns = _stored_columns(text, separator, what, layout) if layout.body else []
    except ValueError, csv.Error:
        return None
    if not columns or _has_row(columns, []):
        return None
    if len(columns) > 1 and not any(filled[0].cells[1:]):  # a title, unless most rows have only one cell
        is_wide = all(any(row.cells[1:]) for row in filled[first:]) and any(
            None not in column.examples for column in columns[1:]
        )
        if not is_wide or has_values(filled[first].cells):
            return None
    if any(_has_row(columns, row.cells) for row in filled if row.line < layout.body[0].line):  # a repeated header
        return None
    for warning in warnings:
        warn(warning.code, warning.message, warning.location)
    return parse_columns(columns, layout.spelling)


def _stored_columns(text: str, separator: str, what: str, layout: TableLayout) -> list[Column]:
    """The raw columns. Raises ValueError or csv.Error unless the rows are of equal width and fit the names."""
    stored: list[StoredCells] = []
    numbers: list[Sequence[int]] = []
    first, quotes = layout.body[0].line, layout.spelling.quotes
    start = sum(map(len, islice(lines_of(text), first - 1)))
    for block_lines, block in column_blocks(text, separator, quotes, start, first):
        if not stored:
            stored = [storage_for(each, _cell) for each in block]
            if separator in SEPARATORS and quotes != "backslash" and split_natively(text, start, separator, stored):
                numbers.append(range(first, first + len(stored[0])))
                break
        numbers.append(block_lines)
        for cells, new_cells in zip(stored, block, strict=True):
            cells.add(new_cells)
    while len(stored) > len(layout.names) and not any(stored[-1].examples):
        stored.pop()
    lines: Sequence[int] = range(numbers[0][0], numbers[-1][-1] + 1)
    if len(lines) != len(stored[0]):
        lines = list(chain.from_iterable(numbers))
    if len(stored) == 1 and '""' in text:
        raise ValueError("empty cells differ from empty lines")
    return [Column(name, cells, lines, what) for name, cells in zip(layout.names, stored, strict=True)]


def _has_row(columns: Sequence[Column], cells: Sequence[str | None]) -> bool:
    """True if a row has these cells, followed by empty ones."""
    wanted = tuple(islice(chain(cells, repeat(None)), len(columns)))
    for column, cell in zip(columns, wanted, strict=True):
        may_hide = (
            isinstance(column.cells, NumberCells)
            and re.search("[1-9]", cell or "")
            and (len(cell or "") in {len(text) for text in column.texts})
        )
        if not may_hide and cell not in column.examples:
            return False
    return wanted in zip(*(column.cells for column in columns), strict=True)


def _has_row_names(text: str, separator: str, quotes: str) -> bool:
    """True if each row starts with a unique name that the header has no cell for, as R writes tables."""
    is_quoted = text.startswith('"')
    if not is_quoted and separator != "\t":  # an unquoted comma in a value looks the same
        return False
    with suppress(ValueError):
        names, *rows = (row.cells for row in islice(_rows(text, separator, "", quotes), EXAMINED_ROWS))
        if not rows or not all(names) or (len(names) < 2 and separator != " "):
            return False
        rows = [rows[0], *filter(None, rows[1:])]
        if all(len(cells) == len(names) + 1 and cells[0] for cells in rows) and any(cells[-1] for cells in rows):
            is_unique = len({cells[0] for cells in rows}) == len(rows)
            second = next(islice(lines_of(text), 1, None))
            return (
                is_unique
                and (separator == " " or has_values(rows[0]))
                and second.startswith('"') == is_quoted
                and not _is_title(names, rows)
            )
    return False


def _is_title(cells: list[Any], below: list[list[Any]]) -> bool:
    """True for a row with values, or one above a row of years, which are column names."""
    return has_values(cells) or sum(bool(re.fullmatch(r"(19|20)\d\d", each or "")) for each in below[0]) > 1


def _written_gaps(rows: Sequence[Row], text: str) -> list[int]:
    """Lines with `""` in a one-column table, which CSV writers use to distinguish a missing value from an empty
    line."""
    if '""' not in text or any(len(row.cells) > 1 for row in rows):
        return []
    lines = list(lines_of(text))
    return [row.line for row in rows if lines[row.line - 1].strip() == '""']


def _strip_nuls(text: str, what: str) -> str:
    """Remove the NULs that a power cut leaves in a log, and the partial lines before them; report their location."""
    text = _PADDING.sub("", text) if "\0" in text else text
    if (at := text.find("\0")) < 0:
        return text
    line = text.count("\n", 0, at) + 1
    warn("rows-skipped", "NUL characters are skipped, with the text before them in their line", f"{what}, line {line}")
    return "\n".join(each.rpartition("\0")[2] for each in text.split("\n"))


def _uncomment_names(text: str) -> str:
    if (found := _NUMPY_HEADER.match(text)) is None:
        return text
    comments, names, row, separator = found.groups()
    is_numpy = names.count(separator) == row.count(separator) and _NUMPY_ROW.fullmatch(row)
    return comments + text[found.start(2) :] if is_numpy else text


def _without_comments(text: str, what: str) -> str:
    """Blank out leading lines that start with `# `, unless the last one holds the column names."""
    comments = _COMMENTS.match(text)
    if comments is None:
        return text
    lines = [comments[0].strip().rpartition("\n")[2], *islice(lines_of(text, "\n", comments.end()), TITLE_ROWS_MAX)]
    last, *rows = (Row(0, [*map(_cell, re.split(r"[,;\t|]", line.strip()))]) for line in lines if line.strip())
    if not rows or has_values(rows[0].cells) or (len(last.cells) == len(rows[0].cells) and not heads_values(rows)):
        return text
    count = comments[0].count("\n")
    warn("rows-skipped", f"the lines with `#` above line {count + 1} are treated as comments, and left out", what)
    return "\n" * count + text[comments.end() :]


def _are_phrases(text: str) -> bool:
    """True for a single column of phrases such as `Graz, Austria` or `red; blue`: a space follows each separator, and
    no number stands alone."""
    name, *lines = (line.strip() for line in islice(lines_of(text, None), EXAMINED_ROWS)) if text else [""]
    below = "\n".join(lines)
    if not (name and lines and lines[0]) or re.search(r"[,;|\t\"]", name) or re.search(r"[\t\"]|[,;|](?! )", below):
        return False
    cells = [re.split(r"[,;|] +", line) for line in lines]
    return any(len(row) > 1 for row in cells) and not any(map(has_values, cells))


def _rows(text: str, separator: str, what: str, quotes: str) -> Iterator[Row]:
    limit = csv.field_size_limit(STRING_CHARS_MAX)
    reader = csv_reader(text, separator, quotes)
    line = 1
    try:
        for cells in reader:
            yield Row(line, [_cell(each) for each in cells])
            line = reader.line_num + 1
    except csv.Error as reason:
        error = "a quotation mark is not closed" if "end of data" in str(reason) else str(reason)
        if "expected after" in str(reason):
            error = 'a value continues after its closing quotation mark: write `"Best" seller` as `"""Best"" seller"`'
        if error != str(reason) and quotes == "double":
            error += '; `quotes: "none"` keeps quotation marks as text, and `quotes: "backslash"` reads `\\"`'
        raise ValueError(f"{what}, line {line}: {error}") from None
    finally:
        csv.field_size_limit(limit)


def _warn_uneven_rows(rows: Sequence[Row], what: str, *, is_open: bool) -> None:
    """Warn if a row has fewer values than the previous row and most others. `is_open`: there is no final newline."""
    widths = Counter(len(cells) for _, cells in rows if cells)
    width = max(widths, key=lambda each: (widths[each], each), default=0)
    for above, row in pairwise(rows) if len(widths) > 1 else ():
        is_cut = is_open and row is rows[-1] and any(row.cells)
        if len(row.cells) < width == len(above.cells) and (is_cut or has_values(row.cells)) and any(above.cells):
            warn(
                "cells-empty",
                f"{len(row.cells)} values for {width} columns, so the last are empty",
                f"{what}, line {row.line}",
            )
            return


def _cell(text: str) -> str | None:
    text = text.strip()
    return (text[1:] if text[:1] == "'" and _GUARDED.match(text) else text) or None


def _detect_separator(text: str, spelling: ValueFormat, *, header: bool) -> str:
    """The character that splits the most rows into equal cell counts. A comma found only in numbers is a decimal
    separator if another character splits the rows or none splits the header."""

    def evenness(separator: str) -> tuple[float, int]:
        widths: list[int] = []
        with suppress(ValueError):  # the rows before a faulty one count; the reader names it
            widths += (
                len(row.cells)
                for row in islice(_rows(text, separator, "", spelling.quotes), EXAMINED_ROWS)
                if any(row.cells)
            )
            return share(widths, len(widths))
        return share(widths, EXAMINED_ROWS + 1)

    def share(widths: list[int], rows: int) -> tuple[float, int]:
        (width, count), *_ = Counter(widths).most_common(1) or [(1, 0)]
        return (count / rows if width > 1 else 0), width

    sample = "\n".join(islice(lines_of(text, "\n"), EXAMINED_ROWS))
    others = [each for each in SEPARATORS if each != "," and evenness(each)[1] > 1]
    is_decimal = bool(others) or spelling.decimal == "," or (header and "," not in sample.strip().split("\n")[0])
    if header and any(evenness(each)[0] == 1 for each in others):
        sample = sample.strip().partition("\n")[2]  # a name may have a comma: `Amount, EUR`
    if is_decimal and "," in sample and not _COMMA_OF_TEXTS.search(sample):
        return max(others or ";", key=evenness)
    return max(SEPARATORS, key=evenness)
