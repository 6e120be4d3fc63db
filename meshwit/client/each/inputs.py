"""Input sources, and how they combine into the values of runs. The first source is read while runs start."""

import codecs
import itertools
import math
import os
import re
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import Final, NamedTuple

from meshwit.files.text_encodings import decode_text, find_mark
from meshwit.named_paths.shell_syntax import quote
from meshwit.system import SYSTEM

SEPARATORS: Final = (":::", ":::+", "::::", "::::+")
COMMAND_BYTES_MAX: Final = 120_000
"""Linux allows 128 KiB for one argument, and the shell gets a command as one."""
FILLED_BYTES_MAX: Final = 30_000
"""`-X` fills a command up to this size. Any device may get the command, and Windows allows 32,767 characters with the
program's path."""
_BLANKS: Final = " \t\n\r\f\v"
type Record = Sequence[str]


class InputSource(NamedTuple):
    """Records of values.

    Attributes:
        records: a list if their number is known.
        names: of the columns; may be empty.
        linked: it is paired with the source before it, instead of multiplied.
    """

    records: Iterable[Record]
    names: Sequence[str] = ()
    linked: bool = False


class InputFormat(NamedTuple):
    """How text is split into records and columns.

    Attributes:
        trim: has `l` and `r` for the sides of a value that lose their white space. If empty, only columns are trimmed.
        continues_lines: a line that ends with white space continues on the next one.
    """

    delimiter: bytes = b"\n"
    column_separator: re.Pattern[str] | None = None
    header: bool = False
    skip_empty: bool = False
    trim: str = ""
    continues_lines: bool = False

    def source(self, lines: Iterable[str], *, linked: bool = False) -> InputSource:
        """The source with these lines."""
        rest = _join_continued(lines) if self.continues_lines else lines
        records = (self._split_columns(line) for line in rest if line.strip() or not self.skip_empty)
        names = next(records, []) if self.header else []
        return InputSource(list(records) if isinstance(lines, list) else records, names, linked)

    def lines(self, path: str) -> Iterable[str]:
        """The lines of a file, or of stdin for `-`. Raises OSError and ValueError."""
        if path == "-":
            return self._split(read_chunks(0))
        with open(path, "rb") as file:
            data = file.read()
        # Other files hold arguments as bytes, such as file names, which must arrive unchanged.
        if find_mark(data)[1] not in ("", "utf-8"):
            data = decode_text(data, "utf-8", path).encode()
        return list(self._split([data]))

    def _split_columns(self, line: str) -> list[str]:
        separator = self.column_separator or (re.compile("\t") if self.header else None)
        values = [value for value in separator.split(line) if value is not None] if separator else [line]
        if not self.trim:
            return [value.strip() for value in values] if separator else values
        left, right = (_BLANKS if side in self.trim else "" for side in "lr")
        return [value.lstrip(left).rstrip(right) for value in values]

    def _split(self, chunks: Iterable[bytes]) -> Iterator[str]:
        for number, line in enumerate(_read_records(chunks, self.delimiter, COMMAND_BYTES_MAX)):
            line = line.removesuffix(self.delimiter).removeprefix(b"" if number else codecs.BOM_UTF8)
            yield os.fsdecode(line.removesuffix(b"\r") if self.delimiter == b"\n" else line)


def _join_continued(lines: Iterable[str]) -> Iterator[str]:
    joined = ""
    for line in lines:
        joined += line
        if len(joined) > COMMAND_BYTES_MAX:
            raise ValueError(f"a continued input line is longer than {COMMAND_BYTES_MAX:,} bytes")
        if not joined or joined[-1] not in _BLANKS:
            yield joined
            joined = ""
    if joined:
        yield joined


def read_chunks(descriptor: int) -> Iterator[bytes]:
    """Bytes as they arrive. Unlike `sys.stdin`, this holds no lock that would block the exit."""
    return iter(partial(os.read, descriptor, 1 << 20), b"")


def _read_records(chunks: Iterable[bytes], delimiter: bytes, bytes_max: int) -> Iterator[bytes]:
    rest = bytearray()
    for chunk in chunks:
        rest += chunk
        if rest.find(delimiter, max(0, len(rest) - len(chunk) - len(delimiter))) >= 0:
            *records, rest = rest.split(delimiter)
            yield from (bytes(each + delimiter) for each in records)
        if len(rest) > bytes_max:
            raise ValueError(f"an input line is longer than {bytes_max:,} bytes")
    if rest:
        yield bytes(rest)


def parse_sources(arguments: Sequence[str], format: InputFormat) -> tuple[list[str], list[InputSource]]:
    """Split arguments into the command and the sources after `:::` and `::::`. Raises OSError and ValueError."""
    marks = [*(at for at, each in enumerate(arguments) if each in SEPARATORS), len(arguments)]
    sources = []
    for start, stop in itertools.pairwise(marks):
        mark, given = arguments[start], SYSTEM.expand_patterns(arguments[start + 1 : stop])
        for lines in map(format.lines, given) if mark.startswith("::::") else [given]:
            sources.append(format.source(lines, linked=mark.endswith("+")))
    return list(arguments[: marks[0]]), sources


def combine(sources: Sequence[InputSource], *, link: bool = False) -> tuple[Iterator[Record], list[str], int | None]:
    """Every combination, or with `link` one record of each, repeating shorter sources. Also the names and count."""
    if len(sources) == 1:
        records = sources[0].records
        return iter(records), list(sources[0].names), len(records) if isinstance(records, list) else None
    tables = [list(each.records) for each in sources]
    if not any(tables):
        return iter(()), [], 0
    tables = [each or [[""]] for each in tables]
    names = [name for each, table in zip(sources, tables, strict=True) for name in each.names or [""] * len(table[0])]
    if link:
        count = max(map(len, tables))
        return (_join(each[at % len(each)] for each in tables) for at in range(count)), names, count
    factors: list[list[Record]] = []
    for source, table in zip(sources, tables, strict=True):
        factors.append([*map(_join, zip(factors.pop(), table, strict=False))] if source.linked and factors else table)
    return map(_join, itertools.product(*factors)), names, math.prod(map(len, factors))


def _join(records: Iterable[Record]) -> Record:
    return [value for record in records for value in record]


def group_records(records: Iterator[Record], size: int) -> Iterator[Record]:
    """Join `size` records for each run. With 0, each record makes a run without values."""
    while group := list(itertools.islice(records, max(1, size))):
        yield _join(group) if size else []


def spread_records(records: Iterable[Record], slots: int, command: str) -> Iterator[Record]:
    """Fill command lines, and divide the last one evenly among the slots."""
    words = [each for each in command.split() if "{" in each] or [""]
    uses, around = max(1, command.count("{")), sum(len(os.fsencode(each)) + 3 for each in words)
    group: list[Record] = []
    room = full = FILLED_BYTES_MAX - len(os.fsencode(command))
    for record in records:
        needed = sum(uses * len(os.fsencode(quote(each))) + around for each in record)
        if group and needed > room:
            yield _join(group)
            group, room = [], full
        group.append(record)
        room -= needed
    yield from group_records(iter(group), max(1, math.ceil(len(group) / slots)))
