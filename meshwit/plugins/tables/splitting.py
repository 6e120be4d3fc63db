"""Split delimited text into lines, or into columns without creating an object per row."""

import csv
import io
import re
from collections.abc import Iterator, Sequence
from itertools import accumulate, chain, compress, islice
from typing import Any, Final

_BLOCK_CHARS: Final = 1 << 15
_BLOCK_ROWS: Final = 512
_LINE_BREAK = re.compile(r"\r\n?|\n")
QUOTES: Final[dict[str, dict[str, Any]]] = {
    "double": {},
    "backslash": {"escapechar": "\\"},
    "none": {"quoting": csv.QUOTE_NONE},
}
"""Arguments of `csv.reader` for each value of the `quotes` option."""


def _blocks(text: str, start: int, size: int = _BLOCK_CHARS) -> Iterator[str]:
    return map(text.__getitem__, block_slices(text, start, size))


def block_slices(text: str, start: int, size: int) -> Iterator[slice]:
    """Divide the text after `start` into blocks of whole lines, of about `size` characters."""
    while start < len(text):
        end = text.find("\n", start + size) + 1 or len(text)
        yield slice(start, end)
        start = end


def lines_of(text: str, newline: str | None = "", start: int = 0) -> Iterator[str]:
    """Iterate over lines as `io.StringIO` does, without copying the whole text."""
    return chain.from_iterable(io.StringIO(block, newline=newline) for block in _blocks(text, start))


def csv_reader(text: str, separator: str, quotes: str, start: int = 0) -> Any:
    """A strict `csv.reader` for the text from `start` on."""
    lines = lines_of(text, start=start)
    return csv.reader(lines, delimiter=separator, skipinitialspace=True, strict=True, **QUOTES[quotes])


def column_blocks(
    text: str, separator: str, quotes: str, start: int, line: int
) -> Iterator[tuple[Sequence[int], Sequence[Sequence[str]]]]:
    """Yield blocks of rows as line numbers and raw columns, from `line` at offset `start`. Skips empty lines.

    Raises:
        ValueError: the rows of a block differ in width.
        csv.Error: a quotation mark is misplaced.
    """
    width = len(next(csv_reader(text, separator, quotes, start)))
    for block in _blocks(text, start, max(_BLOCK_CHARS, width * 1024)):
        plain = block.replace("\r\n", "\n") if "\r" in block else block
        if '"' in plain or "\r" in plain or separator == " " or quotes == "backslash" or plain[-1] != "\n":
            break
        # Line breaks become a column of their own, which shows that all rows have the same width.
        marked = plain.replace("\n", f"{separator}\n{separator}")
        count, cells = (len(marked) - len(plain)) // 2, marked.split(separator)
        cells.pop()
        if len(cells) != count * (width + 1) or cells[width :: width + 1].count("\n") != count:
            break
        yield range(line, line + count), [cells[at :: width + 1] for at in range(width)]
        start, line = start + len(block), line + count
    reader, first = csv_reader(text, separator, quotes, start), line
    while rows := list(islice(reader, _BLOCK_ROWS)):
        lines: Sequence[int] = range(line, first + reader.line_num)
        if len(lines) != len(rows) or not all(rows):
            heights = (1 + len(_LINE_BREAK.findall(" ".join(row))) for row in rows)
            lines = list(compress(accumulate(heights, initial=line), rows))
        if lines:
            yield lines, list(zip(*filter(None, rows), strict=True))
        line = first + reader.line_num
