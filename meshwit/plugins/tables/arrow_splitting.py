"""Split large delimited text into `StoredCells` with pyarrow, on several threads. It never detects a format."""

import codecs
import io
from array import array
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import cached_property, partial
from itertools import count, repeat
from typing import Any, Final

from meshwit.lazy import is_installed, lazy_module
from meshwit.plugins.tables.splitting import block_slices
from meshwit.plugins.tables.stored_cells import SHAPES, CodedCells, NumberCells, StoredCells

_arrow, _csv, _numpy = map(lazy_module, ("pyarrow", "pyarrow.csv", "numpy"))

CHARS_MIN: Final = 20_000_000
"""Shorter text is split without pyarrow, whose import would take longer than it saves."""
BLOCK_CHARS: Final = 1 << 20
"""Text that a thread splits at once. Less costs more calls; more leaves the processor's cache."""
_BLOCK_ROWS: Final = 8192
_BYTE_SHAPES: Final = bytes(SHAPES.get(byte, byte) for byte in range(256))


def split_natively(text: str, start: int, separator: str, stored: list[StoredCells]) -> bool:
    """Fill empty columns from the text after `start`. Returns False, and leaves them empty, unless pyarrow is installed
    and the text is large, has no quotation marks, and has one row of that width in each line."""
    if len(text) < CHARS_MIN or not is_installed("pyarrow"):
        return False
    try:
        types = [
            _arrow.dictionary(_arrow.int32(), _arrow.string()) if isinstance(cells, CodedCells) else _arrow.string()
            for cells in stored
        ]
        with ThreadPoolExecutor(_arrow.cpu_count()) as threads:
            split = partial(_split_block, text, separator=separator, types=types)
            blocks = list(threads.map(split, block_slices(text, start, BLOCK_CHARS)))
            stored[:] = threads.map(_fill, stored, zip(*blocks, strict=True), repeat(separator))
    except ImportError, ValueError:
        return False
    return True


def _split_block(text: str, block: slice, *, separator: str, types: Sequence[Any]) -> list[Any]:
    """An Arrow array for each column. Raises ValueError."""
    data = text[block].encode()
    if b'"' in data or data.startswith(codecs.BOM_UTF8):
        raise ValueError("pyarrow would read these characters differently")
    named = {str(number): kind for number, kind in enumerate(types)}
    table = _csv.read_csv(
        _arrow.BufferReader(data),
        _csv.ReadOptions(column_names=list(named), use_threads=False, block_size=len(data) + 1),
        _csv.ParseOptions(delimiter=separator, quote_char=False, ignore_empty_lines=False),
        _csv.ConvertOptions(column_types=named, check_utf8=False),
    )
    columns = [column.chunk(0) for column in table.combine_chunks().columns]
    if _are_empty(columns[0]).any() and _numpy.logical_and.reduce(list(map(_are_empty, columns))).any():
        raise ValueError("a row is empty")
    return columns


def _are_empty(strings: Any) -> Any:
    if isinstance(strings, _arrow.DictionaryArray):
        return _are_empty(strings.dictionary).take(_view(strings.indices, "i"))
    return _numpy.diff(_numpy.frombuffer(strings.buffers()[1], "i", len(strings) + 1, 4 * strings.offset)) == 0


def _fill(empty: StoredCells, chunks: Sequence[Any], separator: str) -> StoredCells:
    if not isinstance(empty, CodedCells):
        return _ArrowNumberCells(empty.clean, chunks, separator)
    cells, chunks = CodedCells(empty.clean), _arrow.chunked_array(chunks).unify_dictionaries().chunks
    cells.known.update(zip(chunks[0].dictionary.to_pylist(), count()))
    cells.codes = array("H" if len(cells.known) <= 1 << 16 else "I")
    for chunk in chunks:
        cells.codes.frombytes(_view(chunk.indices, "i").astype(cells.codes.typecode).view("B"))
    return cells


class _ArrowNumberCells(NumberCells):
    """Leaves the strings in their Arrow column, and makes `blocks` only if they are needed."""

    def __init__(self, clean: Callable[[str], str | None], chunks: Sequence[Any], separator: str) -> None:
        super().__init__(clean)
        self._column, self._separator = _arrow.chunked_array(chunks), separator
        for strings in chunks:
            coded = _shapes(strings).dictionary_encode()  # numbers them in order of first appearance
            shapes = coded.dictionary.to_pylist()
            if new := [code for code, shape in enumerate(shapes) if shape not in self._shapes]:
                firsts = _numpy.maximum.accumulate(_view(coded.indices, "i")).searchsorted(new)
                self.raw_examples += [strings[first].as_py() for first in firsts.tolist()]
                self._shapes.update(shapes)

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
