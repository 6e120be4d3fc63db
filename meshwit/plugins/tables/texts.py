"""Reads tables from texts: values between separators, with the names of the columns above them."""

from __future__ import annotations

import csv
import io
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import islice, pairwise, zip_longest
from typing import Any, Final, NamedTuple

from meshwit.lang.gc_pause import without_collecting
from meshwit.lang.map_names import known_name
from meshwit.lang.types import STRING_CHARS_MAX
from meshwit.plugins.tables.aligned import with_tabs
from meshwit.plugins.tables.cells import read_columns
from meshwit.plugins.tables.column import NOTHING, Column, Spelling
from meshwit.plugins.tables.total_rows import tell_of_totals

SEPARATORS: Final = ",;\t|"
_EXAMINED_ROWS: Final = 200
_TITLE_ROWS_MAX: Final = 12
_HINT = re.compile(r"sep=(.)\s*", re.IGNORECASE)
"""The first line by which spreadsheets tell each other the separator."""
_VALUE = re.compile(r"[-(]?[$€£¥]? ?\d")
_YEAR = re.compile(r"(19|20)\d\d")
_UNIT = re.compile(r"\[[^\]]*\]|\((?![\d.,]+\))[^)]*\)|-")
"""What stands below a name: `[s]`, `(m/s)`. A number in parentheses is negative."""
_DIGITS = re.compile(r"\d+")
_COMMA_OF_TEXTS = re.compile(r"(?<!\d),|,(?!\d)")
_PADDING = re.compile(r"(?<!\0)\0{1,64}(?=[,;\t|\"\r\n])")
"""Exports of fixed width fill up their texts with it."""
_COMMENTS = re.compile(r"# .*\n(?:#.*\n|\r?\n)*")
_FRACTION = re.compile(r"-?\d+[.,]\d+")
_GUARDED = re.compile(r"'+[=+\-@\t\r]")
"""A text that spreadsheets would compute, with the quote that keeps them from it, see `writing`."""


class Row(NamedTuple):
    """The cells of a row without empty ones at its end, and the number of its line."""

    line: int
    cells: list[Any]


def read_text(text: str, what: str, spelling: Spelling, *, header: bool = True) -> list[dict[str, Any]]:
    """The rows of a text with separators, each by the names of its columns.

    Args:
        what: name of the file, for errors.
        spelling: how numbers and dates are spelled; what it leaves open is found out.
        header: the first row has the names of the columns; else they are `Column1` and so on.

    Raises:
        ValueError: names the line and the cause.
    """
    text = text.removeprefix("\ufeff")
    text = _without_comments(_without_zeros(text, what), what) if header else _without_zeros(text, what)
    lines, hinted = text, _HINT.match(text)
    skipped = 0
    if hinted is not None and hinted.end() == len(text.split("\n", 1)[0]) + 1:
        lines, skipped = text[hinted.end() :], 1
    if skipped and hinted is not None:
        separator = hinted[1]
    elif header and _are_phrases(lines):
        print(f"{what}: the first line has no comma, so each line counts as one text")
        separator = "\t"
    elif any(each in lines for each in SEPARATORS):
        separator = _separator(lines, spelling.decimal, header=header)
    else:
        lines, separator = with_tabs(lines, what), "\t"
    with without_collecting():  # a large table would take twice as long
        rows = list(_rows(lines, separator, what, skipped))
        _tell_of_quoted_rows(rows, separator, what)
        _tell_of_short_rows(rows, what, is_open=not lines.endswith(("\n", "\r")))
        return named_rows(rows, what, spelling._replace(plain=separator in ",\t"), header=header)


def _without_zeros(text: str, what: str) -> str:
    """The text without the NUL characters that a power cut leaves in a log, and the unfinished lines before them;
    prints where they were."""
    text = _PADDING.sub("", text) if "\0" in text else text
    if (at := text.find("\0")) < 0:
        return text
    line = text.count("\n", 0, at) + 1
    print(f"{what}, line {line}: NUL characters, as a power cut leaves them: rows may be missing there")
    return "\n".join(each.rpartition("\0")[2] for each in text.split("\n"))


def _without_comments(text: str, what: str) -> str:
    """The text with empty lines for those at its top that begin with `# `, unless the last has the names of columns."""
    comments = _COMMENTS.match(text)
    if comments is None:
        return text
    lines = [comments[0].strip().rpartition("\n")[2], *islice(io.StringIO(text[comments.end() :]), _TITLE_ROWS_MAX)]
    last, *rows = (Row(0, [*map(_cell, re.split(r"[,;\t|]", line.strip()))]) for line in lines if line.strip())
    if not rows or _has_values(rows[0].cells) or (len(last.cells) == len(rows[0].cells) and not _heads_values(rows)):
        return text
    count = comments[0].count("\n")
    print(f"{what}: the lines with `#` above line {count + 1} are taken for comments, and left out")
    return "\n" * count + text[comments.end() :]


def _are_phrases(text: str) -> bool:
    """True for one name above texts such as `Graz, Austria`: each comma has a blank, and no number stands alone."""
    name, *lines = (line.strip() for line in islice(io.StringIO(text, newline=None), _EXAMINED_ROWS)) if text else [""]
    below = "\n".join(lines)
    if not name or "," in name or not lines or not lines[0] or re.search(r"[;\t|\"]|,(?! )", f"{name}\n{below}"):
        return False
    return ", " in below and not any(_has_values(line.split(", ")) for line in lines)


def _rows(text: str, separator: str, what: str, skipped: int = 0) -> Iterator[Row]:
    limit = csv.field_size_limit(STRING_CHARS_MAX)
    reader = csv.reader(io.StringIO(text, newline=""), delimiter=separator, skipinitialspace=True, strict=True)
    line = skipped + 1
    try:
        for cells in reader:
            yield Row(line, [_cell(each) for each in cells])
            line = reader.line_num + skipped + 1
    except csv.Error as reason:
        fault = "a quotation mark is not closed" if "end of data" in str(reason) else str(reason)
        if "expected after" in fault:
            fault = 'a value goes on behind its closing quotation mark: write `"Best" seller` as `"""Best"" seller"`'
        raise ValueError(f"{what}, line {line}: {fault}") from None
    finally:
        csv.field_size_limit(limit)


def _tell_of_quoted_rows(rows: Sequence[Row], separator: str, what: str) -> None:
    """Prints that a cell seems to hold rows, as between two inch marks."""
    for row, later in zip_longest(rows, rows[1:]):
        if len(row.cells) > 1 and (later is None or later.line > row.line + 1):
            lines = (cell for cell in row.cells if cell and "\n" in cell)
            if any(cell.count(separator) == cell.count("\n") * (len(row.cells) - 1) for cell in lines):
                print(f"{what}, line {row.line}: quotation marks make one cell of several lines that look like rows")
                return


def _tell_of_short_rows(rows: Sequence[Row], what: str, *, is_open: bool) -> None:
    """Prints that a row with values has fewer separators than the one above and most others: its values may have
    slipped. If the text `is_open`, without the end of its last line, it may have been cut off there."""
    widths = Counter(len(cells) for _, cells in rows if cells)
    width = max(widths, key=lambda each: (widths[each], each), default=0)
    for above, row in pairwise(rows) if len(widths) > 1 else ():
        is_cut = is_open and row is rows[-1] and any(row.cells)
        if len(row.cells) < width == len(above.cells) and (is_cut or _has_values(row.cells)) and any(above.cells):
            doubt = ": was it cut off?" if is_cut else ""
            print(f"{what}, line {row.line}: {len(row.cells)} values for {width} columns, so the last are empty{doubt}")
            return


def _cell(text: str) -> str | None:
    text = text.strip()
    return (text[1:] if text[:1] == "'" and _GUARDED.match(text) else text) or None


def _separator(text: str, decimal: str, *, header: bool) -> str:
    """The character that divides most rows into equally many cells. A comma that stands in numbers only, where another
    one divides the rows or none the names, is their decimal point."""

    def evenness(separator: str) -> tuple[float, int]:
        widths: list[int] = []
        with suppress(ValueError):  # the rows before a faulty one count; the reader names it
            widths += (len(row.cells) for row in islice(_rows(text, separator, ""), _EXAMINED_ROWS) if any(row.cells))
            return share(widths, len(widths))
        return share(widths, _EXAMINED_ROWS + 1)

    def share(widths: list[int], rows: int) -> tuple[float, int]:
        (width, count), *_ = Counter(widths).most_common(1) or [(1, 0)]
        return (count / rows if width > 1 else 0), width

    sample = "\n".join(islice(io.StringIO(text), _EXAMINED_ROWS))
    others = [each for each in SEPARATORS if each != "," and evenness(each)[1] > 1]
    is_decimal = bool(others) or decimal == "," or (header and "," not in sample.strip().split("\n")[0])
    if header and any(evenness(each)[0] == 1 for each in others):
        sample = sample.strip().partition("\n")[2]  # a name may have a comma: `Amount, EUR`
    if is_decimal and "," in sample and not _COMMA_OF_TEXTS.search(sample):
        return max(others or ";", key=evenness)
    return max(SEPARATORS, key=evenness)


def named_rows(rows: Sequence[Row], what: str, spelling: Spelling, *, header: bool) -> list[dict[str, Any]]:
    """Rows by the names of their columns. Empty rows and titles above the names are passed over. Raises ValueError."""
    filled = [Row(line, _trimmed(cells)) for line, cells in rows if any(cell is not None for cell in cells)]
    if not filled:
        print(f"{what} is empty: it has neither names of columns nor rows")
        return []
    width = Counter(len(cells) for _, cells in reversed(filled)).most_common(1)[0][0]
    first = next(at for at, row in enumerate(filled) if len(row.cells) > 1 or width == 1)
    if header:
        first = _row_of_names(filled, first, what)
    body = filled[first + 1 :] if header else filled[first:]
    if header and len(body) > 1 and _are_units(body[0].cells) and _heads_values(body[:_EXAMINED_ROWS]):
        units = ", ".join(each for each in body[0].cells if each)
        print(f"{what}, line {body[0].line}: {units} are units of the columns, no values: they are left out")
        body = body[1:]
    body = _without_repeated_names(filled[first], body, what) if header else body
    columns = max(len(cells) for _, cells in filled[first:])
    wanted = len(next(cells for line, cells in rows if line == filled[first].line))
    unnamed = [None] * (min(columns, wanted) - len(filled[first].cells))
    names = (
        _names(Row(filled[first].line, [*filled[first].cells, *unnamed]), what)
        if header
        else [f"Column{number}" for number in range(1, columns + 1)]
    )
    kept = {each: known_name(dict.fromkeys(names), each) for each in spelling.texts}
    spelling = spelling._replace(texts=frozenset(kept.values()))
    if unknown := sorted(each for each, name in kept.items() if not name):
        print(f'{what} has no column "{unknown[0]}" to keep as texts: it has {", ".join(names)}')
    if first == 1 and filled[0].line + 1 == filled[1].line and not any(_has_values(row.cells) for row in body):
        below = f"; the columns are {', '.join(names)}" if header else ""
        print(f'{what}, line {filled[0].line}: "{filled[0].cells[0]}" is taken for a title, and left out{below}')
    if header and body:
        _tell_of_odd_rows(filled[first], body, what, has_title=first > 0)
    wide = next((row for row in body if len(row.cells) > len(names)), None)
    if wide is not None:
        raise ValueError(
            f"{what}, line {wide.line}: {len(wide.cells)} values for {len(names)} columns: "
            "is a quotation mark missing, as around a number with a comma?"
        )
    lines = [line for line, _ in body]
    padded = [cells + [None] * (len(names) - len(cells)) for _, cells in body]
    read = [Column(name, cells, lines, what) for name, cells in zip(names, zip(*padded, strict=True), strict=False)]
    values = read_columns(read, spelling)
    tell_of_totals(read, values)
    return [dict(zip(names, row, strict=True)) for row in zip(*values, strict=True)]


def _without_repeated_names(names: Row, body: list[Row], what: str) -> list[Row]:
    """The rows without those that repeat the names of the columns, as tables do that were pasted together."""
    repeated = next((row for row in body if row.cells == names.cells), None) if len(names.cells) > 1 else None
    if repeated is None:
        return body
    print(f"{what}, line {repeated.line} repeats the names of the columns: such lines are left out")
    return [row for row in body if row.cells != names.cells]


def _tell_of_odd_rows(names: Row, body: Sequence[Row], what: str, *, has_title: bool) -> None:
    """Prints that the names look like values, or like a title."""
    first = names.cells[0]
    is_doubtful = has_title or _has_values([first]) or any(_FRACTION.fullmatch(str(cell)) for cell in names.cells)
    is_doubtful = is_doubtful or any(row.cells[0] == first for row in body[:_EXAMINED_ROWS] if first is not None)
    is_doubtful = is_doubtful or _is_lone_number(names, body)
    shapes = {_DIGITS.sub("0", str(row.cells[0])) for row in (names, *body[:_EXAMINED_ROWS])}
    is_one_of_them = len(shapes) == 1 and "0" in min(shapes)  # `IMG_1.jpg` above `IMG_2.jpg`
    if is_one_of_them or (is_doubtful and _has_values(names.cells[1:])):
        print(f"{what}, line {names.line}: these values are taken for names of columns: `header: false` keeps them")
    named = sum(cell is not None for cell in names.cells)
    is_usual = sum(len(row.cells) > named for row in body[:3]) > min(len(body), 3) // 2
    if 2 * named <= len(body[0].cells) > 2 and None not in body[0].cells and is_usual:
        print(f"{what}, line {names.line} names {named} of {len(body[0].cells)} columns: remove it if it is a title")


def _is_lone_number(names: Row, body: Sequence[Row]) -> bool:
    """True for one number among the names, above other numbers; weeks or sizes would be several."""
    places = [at for at, cell in enumerate(names.cells) if _has_values([cell])]
    if len(places) != 1 or not str(names.cells[places[0]]).isdecimal():
        return False
    return _are_values([cell for row in body[:_EXAMINED_ROWS] for cell in row.cells[places[0] : places[0] + 1]])


def _row_of_names(rows: Sequence[Row], first: int, what: str) -> int:
    """Which row has the names of the columns; those before `first` have one cell. Prints what is doubtful."""
    if first == 1 and _has_values(rows[1].cells) and rows[1].cells[0] is not None:  # else the corner of a grid
        first = 0  # the names, of which all but one are missing
    while _is_title(rows, first):
        if len(rows[first].cells) >= len(rows[first + 1].cells):
            print(f"{what}, line {rows[first].line} is taken for a title, since an empty line follows, and left out")
        first += 1
    later = next((at for at in range(first + 1, min(len(rows), _TITLE_ROWS_MAX)) if _are_names(rows, at)), None)
    if later is None or rows[later].cells == rows[first].cells:  # see `_without_repeated_names`
        return first
    above = rows[first:later]
    is_wider = len(rows[later].cells) > max(len(cells) for _, cells in above) and _may_be_title(above)
    is_apart = rows[later].line > above[-1].line + 1 and len(rows) - later >= len(above)
    if is_wider or is_apart:
        valued = sum(_has_values(row.cells) for row in above)
        loss = f", {valued} with values among them" if valued else ""
        loss += ": delete empty lines if these belong to the table" if valued or not is_wider else ""
        print(f"{what}: the lines above line {rows[later].line} are taken for a title, and left out{loss}")
        return later
    if later > first + 1 and (len(rows) - later < 3 or _DIGITS.search(str(rows[later].cells))):  # as `<0.5`
        return first
    print(
        f"{what}, line {rows[later].line} has only texts above numbers, and counts as values: "
        "if it has the names of the columns, put an empty line above it; if it has units, put them in brackets"
    )
    return first


def _may_be_title(rows: Sequence[Row]) -> bool:
    """False if they may be a table: below the first one stand values without a label, as `Year:` is one."""
    return all(str(cells[0]).endswith(":") or not _has_values(cells) for _, cells in rows[1:])


def _are_names(rows: Sequence[Row], at: int) -> bool:
    """True for a row of nothing but texts, of which one stands above numbers or dates only."""
    if at + 1 >= len(rows) or _has_values(rows[at].cells) or _are_units(rows[at].cells):
        return False
    return _heads_values(rows[at : at + _EXAMINED_ROWS])


def _heads_values(rows: Sequence[Row]) -> bool:
    """True if the first row has a text above numbers or dates only."""
    columns = zip_longest(*(row.cells for row in rows))
    return any(
        _are_values(below) and not _are_values([name, *below]) and not all(map(_says_nothing, below))
        for name, *below in columns
        if name is not None
    )


def _says_nothing(cell: object) -> bool:
    return cell is None or (isinstance(cell, str) and NOTHING.fullmatch(cell) is not None)


def _is_title(rows: Sequence[Row], at: int) -> bool:
    """True for a row with an empty one behind it, if the next row has the names: a text above numbers or dates only."""
    lines = [row.line for row in rows[at : at + 3]]
    if len(lines) < 3 or lines[1] == lines[0] + 1 or lines[2] > lines[1] + 1 or _are_units(rows[at + 1].cells):
        return False
    return _heads_values(rows[at + 1 :])


def _are_values(cells: Sequence[Any]) -> bool:
    """True for cells that are numbers or dates, or empty, but not all of them."""
    filled = [cell for cell in cells if cell is not None]
    return bool(filled) and all(
        not isinstance(cell, str) or _VALUE.match(cell) or NOTHING.fullmatch(cell) for cell in filled
    )


def _has_values(cells: Sequence[Any]) -> bool:
    """True for cells of which one is a number or a date, and no year: those are names of columns, too."""
    return any(_are_values([cell]) and not _YEAR.fullmatch(str(cell)) for cell in cells if cell is not None)


def _are_units(cells: Sequence[Any]) -> bool:
    return any(each not in (None, "-") for each in cells[1:]) and all(
        each is None or (isinstance(each, str) and _UNIT.fullmatch(each)) for each in cells
    )


def _trimmed(cells: list[Any]) -> list[Any]:
    while cells and cells[-1] is None:
        cells = cells[:-1]
    return cells


def _names(row: Row, what: str) -> list[str]:
    """The names of the columns: repeated ones get a number, missing ones too."""
    if all(isinstance(cell, int | float) or re.fullmatch(r"-?\d+([.,]\d+)?", str(cell)) for cell in row.cells):
        raise ValueError(
            f"{what}, line {row.line}: names of columns are needed, these are numbers: add `header: false`"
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
