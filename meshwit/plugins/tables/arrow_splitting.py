"""Split large delimited text into `StoredCells` with pyarrow, on several threads. It never interprets a value."""

from __future__ import annotations

import io
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import count, repeat
from typing import Any, Final

from meshwit.lazy import is_installed, lazy_module
from meshwit.plugins.tables.stored_cells import SHAPES, CodedCells, NumberCells, StoredCells

_arrow, _compute, _csv = map(lazy_module, ("pyarrow", "pyarrow.compute", "pyarrow.csv"))

CHARS_MIN: Final = 20_000_000
"""For less text, importing pyarrow takes longer than it saves."""
_BLOCK_ROWS: Final = 8192
_BYTE_SHAPES: Final = bytes(SHAPES.get(byte, byte) for byte in range(256))


def split_natively(text: str, start: int, separator: str, stored: Sequence[StoredCells]) -> bool:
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
        list(threads.map(_fill, stored, table.columns, repeat(separator)))
    return True


def _fill(cells: StoredCells, column: Any, separator: str) -> None:
    if isinstance(cells, CodedCells):
        chunks = column.dictionary_encode().chunks
        cells.known.update(zip(chunks[-1].dictionary.to_pylist(), count()))
        for codes in (chunk.indices for chunk in chunks):
            cells.codes.frombytes(codes.buffers()[1][4 * codes.offset : 4 * (codes.offset + len(codes))])
        return
    assert isinstance(cells, NumberCells)
    shapes = _arrow.chunked_array(list(map(_shapes, column.chunks)))
    cells.raw_examples += column.take(_compute.index_in(shapes.unique(), value_set=shapes)).to_pylist()
    options = _csv.WriteOptions(include_header=False, delimiter=separator, quoting_style="none")
    for batch in _arrow.Table.from_arrays([column], ["cells"]).to_batches(_BLOCK_ROWS):
        if len(batch):
            _csv.write_csv(batch, lines := io.BytesIO(), options)
            cells.add_lines(lines.getvalue()[:-1].decode(), len(batch))


def _shapes(strings: Any) -> Any:
    _, offsets, data = strings.buffers()
    shaped = _arrow.py_buffer(data.to_pybytes().translate(_BYTE_SHAPES))
    return _arrow.StringArray.from_buffers(len(strings), offsets, shaped, offset=strings.offset)
