"""Cuts a stream or a file into the blocks that runs get as their stdin. No block ends inside a record."""

import os
import stat
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Final, NamedTuple

from meshwit.client.each.inputs import read_chunks

BLOCK_BYTES_MAX: Final = 2**31


class RecordBoundary(NamedTuple):
    """Records meet where `end` is directly followed by `start`. If both are empty, each byte is a record."""

    end: bytes = b"\n"
    start: bytes = b""


LINE_END: Final = RecordBoundary()


class _Reader:
    """Reads only as far as a question requires. Positions count from the first byte that has not been taken."""

    def __init__(self, chunks: Iterator[bytes]) -> None:
        self._chunks, self.data = chunks, bytearray()

    def has(self, size: int) -> bool:
        while len(self.data) < size and (chunk := next(self._chunks, b"")):
            if len(self.data) > BLOCK_BYTES_MAX:
                raise ValueError(f"an input record or block is longer than {BLOCK_BYTES_MAX:,} bytes")
            self.data += chunk
        return len(self.data) >= size

    def find_next(self, boundary: RecordBoundary, since: int) -> int:
        """The first boundary whose separator begins at `since` or later; otherwise the end of the input."""
        separator = boundary.end + boundary.start
        while (found := self.data.find(separator, since)) < 0:
            since = max(since, len(self.data) - len(separator))
            if not self.has(len(self.data) + 1):
                return len(self.data)
        return found + len(boundary.end)

    def take(self, size: int) -> bytes:
        block = bytes(self.data[:size])
        del self.data[:size]
        return block


def _cut_after_records(boundary: RecordBoundary, count: int, reader: _Reader) -> int:
    cut = 0
    for _ in range(count):
        if not reader.has(cut + 1):
            break
        own_start = len(boundary.start) if reader.has(cut + len(boundary.start)) else 0
        skipped = own_start if reader.data.startswith(boundary.start, cut) else 0
        cut = reader.find_next(boundary, cut + max(skipped, 0 if boundary.end else 1))
    return cut


def _cut_before_size(boundary: RecordBoundary, size: int, reader: _Reader) -> int:
    if not reader.has(size):
        return len(reader.data)
    found = reader.data.rfind(boundary.end + boundary.start, 0 if boundary.end else 1, size)
    return found + len(boundary.end) if found >= 0 else _cut_after_records(boundary, 1, reader)


def _cut_between_line_groups(lines: int, size: int, reader: _Reader) -> int:
    reader.has(size)
    groups, excess = divmod(reader.data.count(b"\n", 0, size), lines)
    if not groups:
        return _cut_after_records(LINE_END, lines, reader)
    for _ in range(excess + 1):
        size = reader.data.rfind(b"\n", 0, size)
    return size + 1


def _split(chunks: Iterator[bytes], find_cut: Callable[[_Reader], int], *, header: bool) -> Iterator[bytes]:
    reader = _Reader(chunks)
    first = reader.take(reader.find_next(LINE_END, 0)) if header else b""
    while reader.has(1):
        yield first + reader.take(find_cut(reader))


def split_stream(
    chunks: Iterator[bytes], boundary: RecordBoundary, *, size: int, records: int, lines: int, header: bool
) -> Iterator[bytes]:
    """Blocks of at most `size` bytes, or of one longer record. Raises OSError and ValueError.

    Args:
        records: if not 0, each block has this many, whatever its size.
        lines: if not 0, a record has this many.
        header: every block begins with the first line.
    """
    if records:
        find_cut = partial(_cut_after_records, boundary, records * (lines or 1))
    elif lines:
        find_cut = partial(_cut_between_line_groups, lines, size)
    else:
        find_cut = partial(_cut_before_size, boundary, size)
    return _split(chunks, find_cut, header=header)


def split_files(paths: Sequence[str], boundary: RecordBoundary, *, size: int, header: bool) -> Iterator[bytes]:
    """Blocks of `size` bytes and the rest of the last record, each from one file. Raises OSError and ValueError."""
    for path in paths:
        with open(path, "rb") as file:
            yield from _split(
                read_chunks(file.fileno()), lambda reader: reader.find_next(boundary, size), header=header
            )


def measure_file(path: str) -> int:
    """The size of a file or block device. Raises OSError, and ValueError for anything else."""
    if path == "-" or stat.S_IFMT(os.stat(path).st_mode) not in (stat.S_IFREG, stat.S_IFBLK):
        raise ValueError(f"--pipepart needs a regular file, not {path}: use --pipe for a stream")
    with open(path, "rb") as file:
        return file.seek(0, os.SEEK_END)
