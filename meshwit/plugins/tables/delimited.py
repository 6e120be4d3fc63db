"""Parse delimited text with a header row."""

from __future__ import annotations

import csv
import io
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import islice, pairwise
from typing import Any, Final

from meshwit.lang.gc_pause import without_collecting
from meshwit.lang.types import STRING_CHARS_MAX
from meshwit.model.activity_warnings import warn
from meshwit.plugins.tables.aligned import is_aligned, with_tabs
from meshwit.plugins.tables.column import ValueFormat
from meshwit.plugins.tables.drawn import barred_rows, without_count
from meshwit.plugins.tables.headings import EXAMINED_ROWS, TITLE_ROWS_MAX, Row, has_values, heads_values, named_rows

SEPARATORS: Final = ",;\t|"
_HINT = re.compile(r"sep=(.)\s*", re.IGNORECASE)
"""The first line that spreadsheets use to declare the separator."""
_COMMA_OF_TEXTS = re.compile(r"(?<!\d),|,(?!\d)")
_PADDING = re.compile(r"(?<!\0)\0{1,64}(?=[,;\t|\"\r\n])")
"""Padding in fixed-width exports."""
_COMMENTS = re.compile(r"# .*\n(?:#.*\n|\r?\n)*")
_GUARDED = re.compile(r"'+[=+\-@\t\r]")
"""A formula-like string escaped with a leading quote; see `writing`."""


def read_text(
    text: str, what: str, spelling: ValueFormat, *, header: bool = True, skip: int = 0
) -> list[dict[str, Any]]:
    """Parse delimited text into rows keyed by column name.

    Args:
        what: the file name, for errors.
        spelling: number and date formats; unspecified ones are detected.
        header: the first row holds the column names; otherwise they are `Column1` and so on.
        skip: number of leading lines to skip.

    Raises:
        ValueError: names the line and the cause.
    """
    text = text.removeprefix("\ufeff").removesuffix("\x1a")  # DOS end-of-file marker
    if skip:
        below = io.StringIO(text, newline="")
        text = "".join("\n" for _ in islice(below, skip)) + below.read()
    text = without_count(text)
    if (drawn := barred_rows(text)) is not None:
        return named_rows(drawn, what, spelling, header=header)
    text = _without_comments(_strip_nuls(text, what), what) if header else _strip_nuls(text, what)
    lines, hinted = text, _HINT.match(text)
    skipped = 0
    if hinted is not None and hinted.end() == len(text.split("\n", 1)[0]) + 1:
        lines, skipped = text[hinted.end() :], 1
    if skipped and hinted is not None:
        separator = hinted[1]
    elif is_aligned(lines) or not any(each in lines for each in SEPARATORS):
        lines, separator = with_tabs(lines, what), "\t"
    elif header and _are_phrases(lines):
        warn("format-assumed", "the first line has no comma, so each line counts as one text", what)
        separator = "\t"
    else:
        separator = _detect_separator(lines, spelling.decimal, header=header)
    with without_collecting():  # a large table would take twice as long
        rows = list(_rows(lines, separator, what, skipped))
        _warn_uneven_rows(rows, what, is_open=not lines.endswith(("\n", "\r")))
        gaps = _written_gaps(rows, lines, skipped)
        return named_rows(rows, what, spelling._replace(plain=separator in ",\t"), header=header, gaps=gaps)


def _written_gaps(rows: Sequence[Row], text: str, skipped: int) -> list[int]:
    """Lines with `""` in a one-column table, which CSV writers use to distinguish a missing value from an empty
    line."""
    if '""' not in text or any(len(row.cells) > 1 for row in rows):
        return []
    lines = io.StringIO(text, newline="").readlines()
    return [row.line for row in rows if lines[row.line - skipped - 1].strip() == '""']


def _strip_nuls(text: str, what: str) -> str:
    """Remove the NULs that a power cut leaves in a log, and the partial lines before them; report their location."""
    text = _PADDING.sub("", text) if "\0" in text else text
    if (at := text.find("\0")) < 0:
        return text
    line = text.count("\n", 0, at) + 1
    warn("rows-skipped", "NUL characters are skipped, with the text before them in their line", f"{what}, line {line}")
    return "\n".join(each.rpartition("\0")[2] for each in text.split("\n"))


def _without_comments(text: str, what: str) -> str:
    """Blank out leading lines that start with `# `, unless the last one holds the column names."""
    comments = _COMMENTS.match(text)
    if comments is None:
        return text
    lines = [comments[0].strip().rpartition("\n")[2], *islice(io.StringIO(text[comments.end() :]), TITLE_ROWS_MAX)]
    last, *rows = (Row(0, [*map(_cell, re.split(r"[,;\t|]", line.strip()))]) for line in lines if line.strip())
    if not rows or has_values(rows[0].cells) or (len(last.cells) == len(rows[0].cells) and not heads_values(rows)):
        return text
    count = comments[0].count("\n")
    warn("rows-skipped", f"the lines with `#` above line {count + 1} are treated as comments, and left out", what)
    return "\n" * count + text[comments.end() :]


def _are_phrases(text: str) -> bool:
    """True for a single column of phrases such as `Graz, Austria`: a space follows each comma, and no number stands
    alone."""
    name, *lines = (line.strip() for line in islice(io.StringIO(text, newline=None), EXAMINED_ROWS)) if text else [""]
    below = "\n".join(lines)
    if not name or "," in name or not lines or not lines[0] or re.search(r"[;\t|\"]|,(?! )", f"{name}\n{below}"):
        return False
    return ", " in below and not any(has_values(line.split(", ")) for line in lines)


def _rows(text: str, separator: str, what: str, skipped: int = 0) -> Iterator[Row]:
    limit = csv.field_size_limit(STRING_CHARS_MAX)
    reader = csv.reader(io.StringIO(text, newline=""), delimiter=separator, skipinitialspace=True, strict=True)
    line = skipped + 1
    try:
        for cells in reader:
            yield Row(line, [_cell(each) for each in cells])
            line = reader.line_num + skipped + 1
    except csv.Error as reason:
        error = "a quotation mark is not closed" if "end of data" in str(reason) else str(reason)
        if "expected after" in error:
            error = 'a value continues after its closing quotation mark: write `"Best" seller` as `"""Best"" seller"`'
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


def _detect_separator(text: str, decimal: str, *, header: bool) -> str:
    """The character that splits the most rows into equal cell counts. A comma found only in numbers is a decimal
    separator if another character splits the rows or none splits the header."""

    def evenness(separator: str) -> tuple[float, int]:
        widths: list[int] = []
        with suppress(ValueError):  # the rows before a faulty one count; the reader names it
            widths += (len(row.cells) for row in islice(_rows(text, separator, ""), EXAMINED_ROWS) if any(row.cells))
            return share(widths, len(widths))
        return share(widths, EXAMINED_ROWS + 1)

    def share(widths: list[int], rows: int) -> tuple[float, int]:
        (width, count), *_ = Counter(widths).most_common(1) or [(1, 0)]
        return (count / rows if width > 1 else 0), width

    sample = "\n".join(islice(io.StringIO(text), EXAMINED_ROWS))
    others = [each for each in SEPARATORS if each != "," and evenness(each)[1] > 1]
    is_decimal = bool(others) or decimal == "," or (header and "," not in sample.strip().split("\n")[0])
    if header and any(evenness(each)[0] == 1 for each in others):
        sample = sample.strip().partition("\n")[2]  # a name may have a comma: `Amount, EUR`
    if is_decimal and "," in sample and not _COMMA_OF_TEXTS.search(sample):
        return max(others or ";", key=evenness)
    return max(SEPARATORS, key=evenness)
