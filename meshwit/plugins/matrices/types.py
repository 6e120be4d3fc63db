"""Script types for matrices and vectors: literals, members, items, formatting and encoding.

Dense values are numpy arrays, which the codec supports natively. Sparse and dense convert losslessly, so each
accepts the other when the type is known only at run time; with declared types, scripts use `Matrix.ToDense`.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

from meshwit.codec import WireType
from meshwit.lang.offer import Operator
from meshwit.lang.types import Member, ScriptType
from meshwit.lang.value_conversion import detach_array, is_instance, is_pandas, list_items
from meshwit.lang.value_text import format_float
from meshwit.plugins.matrices import arithmetic, convert
from meshwit.plugins.matrices.sparse import SparseMatrix, SparseVector

_NUMBERS = ("Byte", "SByte", "Short", "UShort", "Int", "UInt", "Long", "ULong", "Float", "Double")
_SHOWN = 6


class _Numeric(ScriptType):
    """The common part of the four types; `convert_from` accepts all values that can be converted."""

    convert_from: Callable[[Any], object]

    def coerce(self, value: object) -> object:
        return value if self.holds(value) else type(self).convert_from(value)

    def adopt(self, value: object, blobs: Any) -> object:
        if is_pandas(value):
            value = value.to_numpy()  # type: ignore[attr-defined]
        if is_instance(value, "numpy.ma.MaskedArray") or not is_instance(value, "numpy.ndarray"):
            items = None if convert.is_scipy(value) else list_items(value)
            return self.coerce(value if items is None else items)
        return self.coerce(detach_array(value))

    def equals(self, left: Any, right: Any) -> bool:
        return arithmetic.equal(left, right)

    def text(self, value: Any) -> str:
        return str(value)


def _counts(**given: Callable[[Any], int]) -> Mapping[str, Member]:
    return {name: Member("Int", get) for name, get in given.items()}


def _check_index(index: int, count: int, what: str) -> int:
    if not 0 <= index < count:
        raise IndexError(f"there is no {what} {index}: there are {count}, counted from 0")
    return index


class _VectorType(_Numeric):
    """Numbers in a row."""

    name = "Vector"
    element = "Double"
    literal_forms = "an array of numbers, [1, 2.5, -3]"
    widens_from = frozenset(
        {"Array", "ObjectCollection", *(f"{name}Collection" for name in _NUMBERS if name not in ("Long", "ULong"))}
    )
    members = _counts(Length=len, Count=len)
    convert_from = staticmethod(convert.as_vector)

    def holds(self, value: object) -> bool:
        return convert.is_floats(value, 1)

    def item(self, value: Any, index: int) -> object:
        return float(value[_check_index(index, len(value), "item")])

    def items(self, value: Any) -> Iterable[object]:
        return value.tolist()  # type: ignore[no-any-return]

    def text(self, value: Any) -> str:
        return f"Vector of {len(value)}: {_row_text(value)}"


class _MatrixType(_Numeric):
    """Rows of numbers, all of the same length."""

    name = "Matrix"
    element = "Vector"
    literal_forms = "an array of rows, [[1, 2], [3, 4]]"
    widens_from = frozenset({"Array", "VectorCollection"})
    members = _counts(Rows=lambda value: value.shape[0], Columns=lambda value: value.shape[1])
    convert_from = staticmethod(convert.as_matrix)

    def holds(self, value: object) -> bool:
        return convert.is_floats(value, 2)

    def item(self, value: Any, index: int) -> object:
        return self.borrowed_item(value, index).copy()  # a view would keep the whole matrix

    def borrowed_item(self, value: Any, index: int) -> Any:
        return value[_check_index(index, len(value), "row")]

    def items(self, value: Any) -> Iterable[object]:
        return list(value)

    def text(self, value: Any) -> str:
        rows = [_row_text(row) for row in value[:_SHOWN]] + ["…"] * (len(value) > _SHOWN)
        return f"Matrix of {value.shape[0]} x {value.shape[1]}: [{', '.join(rows)}]"


class _VectorSparseType(_Numeric):
    """A vector of which only the nonzeros are stored."""

    name = "VectorSparse"
    element = "Double"
    literal_forms = "an array of numbers, [0, 2.5, 0]"
    members = _counts(
        Length=lambda value: value.length,
        Count=lambda value: value.length,
        NonZeros=lambda value: len(value.values),
    )
    convert_from = staticmethod(convert.as_sparse_vector)
    # Checked on arrival as a matrix of one row, so that one check is enough.
    wire = WireType(
        "VectorSparse",
        SparseVector,
        lambda value: [value.length, value.indices, value.values],
        lambda data: _vector_from_wire(*data),
    )

    def holds(self, value: object) -> bool:
        return isinstance(value, SparseVector)

    def item(self, value: Any, index: int) -> object:
        return value.item(_check_index(index, value.length, "item"))

    def items(self, value: Any) -> Iterable[object]:
        return value.toarray().tolist()  # type: ignore[no-any-return]


class _MatrixSparseType(_Numeric):
    """A matrix of which only the nonzeros are stored, row by row."""

    name = "MatrixSparse"
    element = "VectorSparse"
    literal_forms = "an array of rows, [[0, 2], [3, 0]]"
    members = _counts(
        Rows=lambda value: value.rows,
        Columns=lambda value: value.columns,
        NonZeros=lambda value: len(value.data),
    )
    convert_from = staticmethod(convert.as_sparse_matrix)
    wire = WireType(
        "MatrixSparse",
        SparseMatrix,
        lambda value: [value.rows, value.columns, value.data, value.indices, value.indptr],
        lambda data: SparseMatrix.from_parts(*data),
    )

    def holds(self, value: object) -> bool:
        return isinstance(value, SparseMatrix)

    def item(self, value: Any, index: int) -> object:
        return value.row(_check_index(index, value.rows, "row"))

    def items(self, value: Any) -> Iterable[object]:
        return list(value.each_row())


TYPES = (_VectorType(), _MatrixType(), _VectorSparseType(), _MatrixSparseType())


def scalar_operators() -> Iterator[Operator]:
    """`2 * m`, `m * 2`, `m / 2` and `-m`, computed at the leader: sending `m` to a worker would take as long."""
    for kind in TYPES:
        yield Operator("-", "", kind.name, kind.name, lambda _, right: arithmetic.scale(right, -1.0))
        for number in _NUMBERS:
            yield Operator("*", kind.name, number, kind.name, arithmetic.scale)
            yield Operator("*", number, kind.name, kind.name, lambda left, right: arithmetic.scale(right, left))
            yield Operator("/", kind.name, number, kind.name, arithmetic.divide)


def _row_text(row: Any) -> str:
    shown = [format_float(value) for value in row[:_SHOWN].tolist()]
    return f"[{', '.join(shown)}{', …' if len(row) > _SHOWN else ''}]"


def _vector_from_wire(length: int, indices: Any, values: Any) -> SparseVector:
    row = SparseMatrix.from_parts(1, length, values, indices, _ends(indices))
    return SparseVector(length, row.indices, row.data)


def _ends(indices: Any) -> Any:
    ends = indices[:0].copy()
    ends.resize(2)
    ends[1] = len(indices)
    return ends
