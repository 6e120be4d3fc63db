"""Split large delimited text into `StoredCells` with pyarrow, on several threads. It never detects a format."""

from __future__ import annotations

import io
from array import array
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import cached_property
from itertools import count, repeat
from typing import Any, Final

from meshwit.lazy import is_installed, lazy_module
from meshwit.plugins.tables.stored_cells import SHAPES, CodedCells, NumberCells, StoredCells

_arrow, _compute, _csv, _numpy = map(lazy_module, ("pyarrow", "pyarrow.compute", "pyarrow.csv", "numpy"))

CHARS_MIN: Final = 20_000_000
"""For less text, importing pyarrow takes longer than it saves."""
_BLOCK_ROWS: Final = 8192
_BYTE_SHAPES: Final = bytes(SHAPES.get(byte, byte) for byte in range(256))


def split_natively(text: str, start: int, separator: str, stored: list[StoredCells]) -> bool:
    """Fill empty columns from the text after `start`. Returns False, and leaves them empty, unless pyarrow is installed
    and the text is large, has no quotation marks, and has one row of that width in each line."""
    if len(text) < CHARS_MIN or text.find('"', start) >= 0 or text[start] == "\ufeff" or not is_installed("pyarrow"):
        return False
    names = list(map(str, range(len(stored))))
    try:
        data = memoryview(text.encode())[len(text[:start].encode()) :]
        table = _csv.read_csv(
            _arrow.BufferReader(data),
            _csv.ReadOptions(column_names=names),
            _csv.ParseOptions(delimiter=separator, quote_char=False, ignore_empty_lines=False),
            _csv.ConvertOptions(column_types=dict.fromkeys(names, _arrow.string()), check_utf8=False),
        )
    except (ImportError, ValueError):
        return False
    blank = _compute.binary_length(table.column(0))
    for column in table.columns[1:] if not _compute.min(blank).as_py() else ():
        blank = _compute.add(blank, _compute.binary_length(column))
    if not _compute.min(blank).as_py():
        return False
    with ThreadPoolExecutor(_arrow.cpu_count()) as threads:
        stored[:] = threads.map(_filled, stored, table.columns, repeat(separator))
    return True


def _filled(cells: StoredCells, column: Any, separator: str) -> StoredCells:
    if not isinstance(cells, CodedCells):
        return _ArrowNumberCells(cells.clean, column, separator)
    chunks = column.dictionary_encode().chunks
    cells.known.update(zip(chunks[-1].dictionary.to_pylist(), count()))
    cells.codes = array("H" if len(cells.known) <= 1 << 16 else "I")
    for chunk in chunks:
        cells.codes.frombytes(_view(chunk.indices, "i").astype(cells.codes.typecode).view("B"))
    return cells


class _ArrowNumberCells(NumberCells):
    """Leaves the strings in their Arrow column, and makes `blocks` only if they are needed."""

    def __init__(self, clean: Callable[[str], str | None], column: Any, separator: str) -> None:
        super().__init__(clean)
        self._column, self._separator = column, separator
        chunks = list(filter(len, column.chunks))
        shapes = _arrow.chunked_array(list(map(_shapes, chunks))).dictionary_encode()
        for strings, coded in zip(chunks, shapes.chunks, strict=True):
            codes = _view(coded.indices, "i")  # numbered in order of first appearance
            if new := range(len(self.raw_examples), codes.max() + 1):
                firsts = _numpy.maximum.accumulate(codes).searchsorted(new)
                self.raw_examples += [strings[first].as_py() for first in firsts.tolist()]

    @cached_property
    def blocks(self) -> list[str]:
        blocks = []
        options = _csv.WriteOptions(include_header=False, delimiter=self._separator, quoting_style="none")
        for batch in filter(len, _arrow.Table.from_arrays([self._column], ["cells"]).to_batches(_BLOCK_ROWS)):
            _csv.write_csv(batch, lines := io.BytesIO(), options)
            blocks.append(lines.getvalue()[:-1].decode())
        return blocks

    def parse_natively(self, code: str) -> Sequence[Any] | None:
        numbers, kind = array(code), _arrow.int64() if code == "q" else _arrow.float64()
        with ThreadPoolExecutor(_arrow.cpu_count()) as threads:
            for part in threads.map(lambda chunk: chunk.cast(kind), filter(len, self._column.chunks)):
                numbers.frombytes(_view(part, code).view("B"))
        return numbers

    def __len__(self) -> int:
        return len(self._column)

    def __getitem__(self, at: Any) -> Any:
        return self.clean(self._column[at].as_py())


def _view(numbers: Any, code: str) -> Any:
    """An Arrow array as a NumPy array. Its own `to_numpy` would import pandas."""
    return _numpy.frombuffer(numbers.buffers()[1], code, numbers.offset + len(numbers))[numbers.offset :]


def _shapes(strings: Any) -> Any:
    _, offsets, data = strings.buffers()
    shaped = _arrow.py_buffer(data.to_pybytes().translate(_BYTE_SHAPES))
    return _arrow.StringArray.from_buffers(len(strings), offsets, shaped, offset=strings.offset)
