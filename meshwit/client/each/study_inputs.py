"""The input sources of a parameter study: grids and tables."""

from __future__ import annotations

import re
import tempfile
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from meshwit.client.each.inputs import InputSource
from meshwit.lazy import lazy_module
from meshwit.model.activity_warnings import collect_warnings
from meshwit.peer.blobs.store import BlobStore, user_folder
from meshwit.programs.studies import grid_values

_tables, _context = lazy_module("meshwit.plugins.tables.controller"), lazy_module("meshwit.plugins.context")
_writing = lazy_module("meshwit.plugins.tables.writing")


def named_values(assignments: Iterable[str], option: str) -> dict[str, str]:
    """Split each `NAME=VALUE`. Raises ValueError."""
    found: dict[str, str] = {}
    for each in assignments:
        name, _, value = each.partition("=")
        if not (re.fullmatch(r"[^\W\d][\w-]*", name) and value) or name in found:
            raise ValueError(f"{option} takes NAME=VALUE, with each name once: {each}")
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
    return InputSource([["" if row.get(name) is None else str(row[name]) for name in names] for row in rows], names)


def table_source(file: Path, warn: Callable[[str], None]) -> InputSource:
    """The rows of any file that `Table.Read` reads. Raises OSError and ValueError.

    Cells stay as they were typed, except that numbers get a decimal point.
    """
    real = file.resolve(strict=True)
    context = _context.Context(BlobStore(user_folder()), [real.parent], Path(tempfile.gettempdir()))
    with collect_warnings():
        parsed = _tables.Tables().Read(context, real.name, dates="d/m/y")
    if not parsed:
        raise ValueError(f"{file} has no rows below its header")
    with collect_warnings() as warnings:
        verbatim = _tables.Tables().Read(context, real.name, texts=list(parsed[0]))
    for each in warnings:
        warn(str(each))
    pairs = zip(parsed, verbatim, strict=True)
    return row_source([{name: _cell(row.get(name), cell) for name, cell in cells.items()} for row, cells in pairs])


def _cell(parsed: object, verbatim: object) -> str:
    if (
        isinstance(verbatim, str)
        and isinstance(parsed, float)
        and re.fullmatch(r"[-+]?[\d.]*,\d+([eE][-+]?\d+)?", verbatim)
    ):
        pointed = verbatim.replace(".", "").replace(",", ".")
        return pointed if float(pointed) == parsed else verbatim
    return "" if verbatim is None else str(_writing.cell_text(verbatim))
