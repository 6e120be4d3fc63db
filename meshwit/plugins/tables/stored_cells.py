"""Compact storage for the cells of a long column of delimited text."""

import re
import struct
import sys
from array import array
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from functools import cached_property
from itertools import chain, count
from operator import itemgetter
from typing import Any, Final

from meshwit.codec import ColumnValues

SHAPES: Final = str.maketrans("23456789", "11111111")
_NUMERIC = re.compile(r"[-+$€£¥ ]*\d[\d.,' ]*(?:[eE][-+]?\d+)?")


class StoredCells(Sequence[Any]):
    """A column's cells, added in blocks. `clean` turns a raw string into a cell when it is read."""

    def __init__(self, clean: Callable[[str], str | None]) -> None:
        self.clean = clean

    def add(self, block: Sequence[str]) -> None:
        """Append raw strings. Raises ValueError if they cannot be stored."""
        raise NotImplementedError

    @cached_property
    def examples(self) -> list[str | None]:
        """Cells that together show every format in the column."""
        raise NotImplementedError

    def index(self, value: Any, *_: int) -> int:
        return next(at for at, cell in enumerate(self) if cell == value)


class CodedCells(StoredCells):
    """Stores each distinct string once; these are its `examples`."""

    def __init__(self, clean: Callable[[str], str | None]) -> None:
        super().__init__(clean)
        self.known: defaultdict[str, int] = defaultdict(count().__next__)
        self.codes = array("I")

    def add(self, block: Sequence[str]) -> None:
        codes = itemgetter(*block)(self.known) if len(block) > 1 else [self.known[block[0]]]
        self.codes.frombytes(struct.pack(f"{len(block)}I", *codes))

    @cached_property
    def examples(self) -> list[str | None]:
        return list(map(self.clean, self.known))

    def with_values(self, values: Sequence[Any]) -> ColumnValues:
        """The column with these values in place of its `examples`."""
        if len(values) == len(self):
            return ColumnValues(values)
        if len(values) <= 1 << 16 and self.codes.typecode == "I":  # the low halves suffice
            return ColumnValues(values, array("H", self.codes.tobytes())[sys.byteorder == "big" :: 2])
        return ColumnValues(values, self.codes)

    def __len__(self) -> int:
        return len(self.codes)

    def __getitem__(self, at: Any) -> Any:
        return self.examples[self.codes[at]]

    def __iter__(self) -> Iterator[str | None]:
        return map(self.examples.__getitem__, self.codes)


class NumberCells(StoredCells):
    """Stores each block as one string with a line per cell, for numbers that rarely repeat.

    Number formats do not distinguish the digits 1 to 9, so `examples` has one cell per pattern: `12.50` stands for
    `37.10` too.
    """

    def __init__(self, clean: Callable[[str], str | None]) -> None:
        super().__init__(clean)
        self._starts = [0]
        self._shapes: set[str] = set()
        self.raw_examples: list[str] = []
        self._last_read: tuple[int, list[str]] = (-1, [])

    def add(self, block: Sequence[str]) -> None:
        text = "\n".join(block)
        shapes = text.translate(SHAPES).split("\n")
        if len(shapes) != len(block):
            raise ValueError("a cell has several lines")
        if not self._shapes.issuperset(shapes):
            for shape, cell in zip(shapes, block, strict=True):
                if shape not in self._shapes:
                    self._shapes.add(shape)
                    self.raw_examples.append(cell)
        self.blocks.append(text)
        self._starts.append(len(self) + len(block))

    @cached_property
    def blocks(self) -> list[str]:
        """The raw strings, with a line per cell."""
        return []

    def parse_natively(self, code: str) -> Sequence[Any] | None:
        """Cells that are all like `-12.5`, as an array of that type code; None if this storage has no parser."""
        return None

    @cached_property
    def examples(self) -> list[str | None]:
        return list(map(self.clean, self.raw_examples))

    def coded(self) -> CodedCells:
        """The same cells, for a column in which each string must be examined."""
        cells = CodedCells(self.clean)
        for block in self.blocks:
            cells.add(block.split("\n"))
        return cells

    def __len__(self) -> int:
        return self._starts[-1]

    def __getitem__(self, at: Any) -> Any:
        block = bisect_right(self._starts, at) - 1
        if self._last_read[0] != block:
            self._last_read = block, self.blocks[block].split("\n")
        return self.clean(self._last_read[1][at - self._starts[block]])

    def __iter__(self) -> Iterator[str | None]:
        return map(self.clean, chain.from_iterable(block.split("\n") for block in self.blocks))


def storage_for(first: Sequence[str], clean: Callable[[str], str | None]) -> StoredCells:
    """Empty storage that suits a column beginning with these strings."""
    numbers = sum(1 for _ in filter(_NUMERIC.fullmatch, set(first)))
    return NumberCells(clean) if 3 * numbers > len(first) else CodedCells(clean)
