"""One value per row of a table, in NumPy arrays."""

from collections.abc import Sequence
from typing import Any, Final

from meshwit.lazy import lazy_module

_numpy = lazy_module("numpy")
_EXACT_INT_MAX: Final = 2**53
_TYPES: Final = {float: "float64", int: "int64", bool: "bool"}


class ColumnCells:
    """The cells are `values`, or with `codes`, the value at each of those indexes. Values may repeat or be unused."""

    __slots__ = ("codes", "values")

    def __init__(self, values: Any, codes: Any = None) -> None:
        self.values = values
        self.codes = codes

    @classmethod
    def of(cls, values: Sequence[Any], codes: Any = None) -> ColumnCells:
        """The cells for Python objects or a typed buffer."""
        is_buffer = isinstance(values, memoryview)
        array = _numpy.asarray(values) if is_buffer else _numpy.fromiter(values, object, len(values))
        return cls(array, None if codes is None else _numpy.asarray(codes))

    def select(self, positions: Any) -> ColumnCells:
        """The cells at an array of positions."""
        if self.codes is None:
            return ColumnCells(self.values.take(positions))
        if len(positions) < len(self.values):
            return ColumnCells(self.values.take(self.codes.take(positions)))
        return ColumnCells(self.values, self.codes.take(positions))

    def expand(self, per_value: Any) -> Any:
        """Turn an array with an entry for each value into one with an entry for each cell."""
        return per_value if self.codes is None else per_value.take(self.codes)

    def to_list(self) -> list[Any]:
        """The cells as Python objects."""
        cells: list[Any] = self.expand(self.values).tolist()
        return cells

    def without_unused(self) -> ColumnCells:
        """The same cells, with only the values that occur."""
        if self.codes is None:
            return self
        is_used = _numpy.zeros(len(self.values), bool)
        is_used[self.codes] = True
        return self if is_used.all() else ColumnCells(self.values[is_used], self.expand(is_used.cumsum() - 1))

    def typed(self) -> Any:
        """A typed array if all cells are Bools, all Doubles, or all integers that a Double holds; otherwise None."""
        used = self.without_unused()
        kinds = set(map(type, used.values if used.values.dtype == object else used.values[:1].tolist()))
        if len(kinds) != 1 or (kind := kinds.pop()) not in _TYPES:
            return None
        if kind is int and max(-int(used.values.min()), int(used.values.max())) > _EXACT_INT_MAX:
            return None
        return used.expand(used.values.astype(_TYPES[kind], copy=False))

    def true_positions(self) -> Any:
        """The positions of the cells that are true; None unless all are Bools."""
        truths = self.typed()
        return truths.nonzero()[0] if truths is not None and truths.dtype == bool else None
