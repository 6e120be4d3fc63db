"""The input sources of a parameter study: grids and tables."""

import os
import re
import tempfile
import unicodedata
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from meshwit.client.each.inputs import InputSource
from meshwit.files.blob_store import BlobStore, user_folder
from meshwit.lazy import lazy_module
from meshwit.model.activity_warnings import collect_warnings
from meshwit.programs.studies import grid_values

_tables, _context = lazy_module("meshwit.plugins.tables.controller"), lazy_module("meshwit.plugins.context")
_writing, _column = lazy_module("meshwit.plugins.tables.writing"), lazy_module("meshwit.plugins.tables.column")


def parse_named_values(assignments: Iterable[str], option: str) -> dict[str, str]:
    """Split each `NAME=VALUE`. Raises ValueError."""
    found: dict[str, str] = {}
    for assignment in assignments:
        name, _, value = assignment.partition("=")
        if not (re.fullmatch(r"[^\W\d][\w-]*", name) and value) or name in found:
            raise ValueError(f"{option} takes NAME=VALUE, with each name once: {assignment}")
        found[name] = value
    return found


def grid_sources(grid: Mapping[str, str | Iterable[object]]) -> list[InputSource]:
    """One source per parameter. Raises ValueError."""
    sources = []
    for name, values in grid.items():
        if not (records := [[str(each)] for each in (grid_values(values) if isinstance(values, str) else values)]):
            raise ValueError(f"the parameter {name} has no values")
        sources.append(InputSource(records, [name]))
    return sources


def row_source(rows: Sequence[Mapping[str, Any]]) -> InputSource:
    """The source with these rows."""
    names = list(dict.fromkeys(name for row in rows for name in row))
    records = [["" if row.get(name) is None else _to_argument(str(row[name])) for name in names] for row in rows]
    return InputSource(records, list(map(_to_argument, names)))


def _to_argument(text: str) -> str:
    """A string that can be part of a command: in UTF-8, if the locale's encoding lacks one of its characters."""
    try:
        os.fsencode(text)
    except UnicodeEncodeError:
        return os.fsdecode(text.encode(errors="replace"))
    return text


def table_source(file: Path, warn: Callable[[str], None]) -> InputSource:
    """The rows of any file that `Table.Read` reads. Raises OSError and ValueError.

    Cells stay as they were typed, except that numbers get a decimal point and lose separators between thousands,
    unless those could separate several values.
    """
    real = file.resolve(strict=True)
    context = _context.Context(BlobStore(user_folder()), [real.parent], Path(tempfile.gettempdir()))
    spelling = _column.ValueFormat(for_command=True)
    try:
        with collect_warnings() as assumptions:
            parsed = _tables.read_file(context, real.name, spelling)
    except ValueError as reason:
        if re.search(r"`\w+: [^`]+`", str(reason)):
            raise ValueError(f"{reason}. These options exist only in scripts; for --table, change the file") from None
        raise
    if not parsed:
        raise ValueError(f"{file} has no rows below its header")
    with collect_warnings() as warnings:
        typed = _tables.read_file(context, real.name, spelling._replace(texts=frozenset(parsed[0])))
    rows = [
        {name: "" if cell is None else str(_writing.format_cell(cell)) for name, cell in row.items()} for row in typed
    ]
    changed = set()
    for name in parsed[0]:
        numbers = [_plain_number(cells.get(name), row.get(name)) for cells, row in zip(typed, parsed, strict=True)]
        lists = [] if any("." in number for number in numbers) else _find_lists(rows, numbers, name)
        if lists:
            warn(
                f"{file.name}: the column {name} has cells such as {lists[0]!r}, which are passed with their separators"
            )
        for row, number in () if lists else zip(rows, numbers, strict=True):
            if number and number != row[name]:
                changed.add(row[name])
                row[name] = number
    warnings += [warning for warning in assumptions if "".join(warning.message.split('"')[1:2]) in changed]
    for warning in warnings:
        warn(str(warning))
    return row_source(rows)


def _find_lists(rows: Sequence[Mapping[str, str]], numbers: Sequence[str], name: str) -> list[str]:
    """The whole numbers of a column that may as well be several values, as `255,128,100` and `640 480` may."""
    return [
        row[name] for row, number in zip(rows, numbers, strict=True) if number and re.search(r"\d[,. ]\d", row[name])
    ]


def _plain_number(cell: object, value: object) -> str:
    """A number as programs read it, with its digits as typed; empty for another cell."""
    if isinstance(cell, str) and isinstance(value, int | float):
        text = re.sub(f"[{_column.GROUPS}]", "", unicodedata.normalize("NFKC", cell)).replace("\u2212", "-")
        for candidate in (text, text.replace(",", ""), text.replace(".", "").replace(",", ".")):
            with suppress(ValueError):
                if float(candidate) == float(value):
                    return candidate
    return ""
