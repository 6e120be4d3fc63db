"""Rows of a table as positions in its columns, and groups of such rows."""

from collections import defaultdict
from collections.abc import Hashable, Sequence
from functools import cached_property
from itertools import count
from typing import Any, Final

from meshwit.codec import ColumnTable, ColumnValues
from meshwit.lang.columns.column_cells import ColumnCells
from meshwit.lang.value_files import are_plain
from meshwit.lang.value_sizes import CHARACTERS_PER_ITEM
from meshwit.lazy import lazy_module
from meshwit.model.lazy_values import LazyValue

_numpy = lazy_module("numpy")
ROWS_MIN: Final = 50_000
"""Fewer rows are built in less time than NumPy takes to import."""
GROUP_ROWS_MIN: Final = 32
"""Smaller groups, on average, are faster as rows."""
_BUILT_ROWS: Final = 65_536
"""Rows whose cells are in temporary lists at once."""


class SharedColumns:
    """The columns behind all selections from one table. Each row is built once, so selections share their rows."""

    def __init__(self, columns: dict[str, ColumnCells], length: int) -> None:
        self.columns = columns
        self.length = length

    @cached_property
    def _built(self) -> tuple[Any, Any]:
        return _numpy.empty(self.length, object), _numpy.zeros(self.length, bool)

    def new_rows(self, positions: Any) -> list[dict[str, Any]]:
        """Build rows without keeping them."""
        columns = {name: ColumnValues(cells.select(positions).to_list()) for name, cells in self.columns.items()}
        return ColumnTable(columns).rows()

    def rows(self, positions: Any) -> Any:
        """The list of rows at an array of positions."""
        rows, is_built = self._built
        missing = positions[~is_built[positions]]
        for start in range(0, len(missing), _BUILT_ROWS):
            part = missing[start : start + _BUILT_ROWS]
            rows[part] = _numpy.fromiter(self.new_rows(part), object, len(part))
            is_built[part] = True
        return rows[positions].tolist()


class ColumnRows(LazyValue):
    """A MapCollection: the rows of a table at an array of positions, or all of them."""

    types = LazyValue.types | {"MapCollection"}

    def __init__(self, table: SharedColumns, positions: Any = None) -> None:
        self.table = table
        self._positions = positions

    def __len__(self) -> int:
        return self.table.length if self._positions is None else len(self._positions)

    def _first_positions(self, count: int) -> Any:
        return _numpy.arange(min(count, len(self))) if self._positions is None else self._positions[:count]

    def head(self, count: int) -> Any:
        return self.table.rows(self._first_positions(count))

    def preview(self, count: int) -> Any:
        return self.table.new_rows(self._first_positions(count))

    def select(self, positions: Sequence[int]) -> ColumnRows:
        chosen = _numpy.asarray(positions, _numpy.intp)
        return ColumnRows(self.table, chosen if self._positions is None else self._positions.take(chosen))

    def column(self, name: str) -> ColumnCells:
        """The cells of these rows in a column. Raises KeyError."""
        cells = self.table.columns[name]
        return cells if self._positions is None else cells.select(self._positions)

    def group(self, cells: ColumnCells, keys: Sequence[Hashable]) -> RowGroups | None:
        """Group the rows by their cells, given a key for each of `cells.values`; None if the groups are small."""
        numbers: defaultdict[Hashable, int] = defaultdict(count().__next__)
        per_value = list(map(numbers.__getitem__, keys))
        if len(numbers) * GROUP_ROWS_MIN > len(self):
            return None
        codes = cells.expand(_numpy.array(per_value, _numpy.min_scalar_type(len(numbers))))  # allows a radix sort
        parts = _numpy.split(codes.argsort(kind="stable"), _numpy.bincount(codes).cumsum())
        parts = sorted(filter(len, parts), key=lambda part: part[0])
        values = cells.select([part[0] for part in parts]).to_list()
        return RowGroups(list(map(RowGroup, values, map(self.select, parts))))


class RowGroup(LazyValue):
    """A Tuple of a value and the rows that have it."""

    types = frozenset(("Object", "Tuple"))

    def __init__(self, key: Any, rows: ColumnRows) -> None:
        self.key = key
        self.rows = rows

    def __len__(self) -> int:
        return 2

    def head(self, count: int) -> Any:
        return (self.key, self.rows.value)[:count]

    def preview(self, count: int) -> Any:
        return self.key, self.rows.preview(count)

    def members(self) -> dict[str, Any]:
        return {"Item1": self.key, "Item2": self.rows}


class RowGroups(LazyValue):
    """A TupleCollection of groups."""

    types = LazyValue.types | {"TupleCollection"}

    def __init__(self, groups: list[RowGroup]) -> None:
        self._groups = groups

    def __len__(self) -> int:
        return len(self._groups)

    def head(self, count: int) -> Any:
        return [group.value for group in self._groups[:count]]

    def preview(self, count: int) -> Any:
        shown = []
        for group in self._groups:
            if count <= 0:
                break
            shown.append(group.preview(count))
            count -= len(group.rows)
        return shown

    def lazy_items(self) -> Sequence[Any]:
        return self._groups

    def select(self, positions: Sequence[int]) -> RowGroups:
        return RowGroups([self._groups[position] for position in positions])


def lazy_rows(table: ColumnTable, rows_min: int = ROWS_MIN) -> ColumnRows | None:
    """A decoded table as a lazy value; None if it is short, or is not a well-formed table of scalars."""
    lengths = {column.length for column in table.columns.values()}
    if len(lengths) != 1 or (length := lengths.pop()) < rows_min:
        return None
    columns, characters = {}, 0
    for name, (values, codes) in table.columns.items():
        if not isinstance(values, memoryview):
            if not are_plain(values):
                return None
            characters += sum(len(value) for value in values if type(value) is str)
        cells = columns[name] = ColumnCells.of(values, codes)
        if codes is not None and (cells.codes.dtype.kind != "u" or cells.codes.max() >= len(values)):
            return None
    rows = ColumnRows(SharedColumns(columns, length))
    rows.items_max = length * (1 + len(columns)) + characters // CHARACTERS_PER_ITEM
    return rows
