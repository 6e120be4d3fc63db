"""Convert lists, numeric numpy arrays and scipy matrices of any format to the four matrix and vector types.

Nothing is guessed: ragged rows, strings, booleans and complex numbers are rejected, with their position.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from meshwit.lang.types import describe
from meshwit.lang.value_conversion import convert_scalar
from meshwit.lazy import lazy_module
from meshwit.plugins.matrices.sparse import SparseMatrix, SparseVector

if TYPE_CHECKING:
    import numpy as np
    from numpy.typing import NDArray

    type Floats = NDArray[np.float64]
else:
    np = lazy_module("numpy")

_EXACT_MAX = 2**53


def is_array(value: object) -> bool:
    """True if `value` is a numpy array. Every value is tested with it, so it does not import numpy."""
    kind = type(value)
    return kind.__module__ == "numpy" and hasattr(value, "dtype") and getattr(value, "ndim", 0) > 0


def is_floats(value: Any, dimensions: int) -> bool:
    """True if `value` is a native-byte-order float64 array with the given number of dimensions."""
    return (
        type(value).__name__ == "ndarray"
        and is_array(value)
        and value.ndim == dimensions
        and value.dtype.char == "d"
        and value.dtype.isnative
    )


def is_scipy(value: object) -> bool:
    """True if `value` is a sparse matrix or array of scipy."""
    return type(value).__module__.startswith("scipy.sparse") and hasattr(value, "tocsr")


def _is_scipy_row(value: Any) -> bool:
    return is_scipy(value) and (value.ndim == 1 or value.shape[0] == 1)


def describe_value(value: object) -> str:
    """The matrix or vector in an error message, with its shape."""
    if isinstance(value, SparseMatrix):
        return f"a MatrixSparse of {value.rows} x {value.columns}"
    if isinstance(value, SparseVector):
        return f"a VectorSparse of length {value.length}"
    if is_floats(value, 2):
        return f"a Matrix of {value.shape[0]} x {value.shape[1]}"  # type: ignore[attr-defined]
    if is_floats(value, 1):
        return f"a Vector of length {len(value)}"  # type: ignore[arg-type]
    if is_array(value) or is_scipy(value):
        return f"an array of {value.dtype} with shape {value.shape}"  # type: ignore[attr-defined]
    return describe(value)


def floats_of(array: Any) -> Floats:
    """A numpy array of numbers as float64. Raises ValueError if it has no numbers, or would lose digits."""
    if array.dtype.kind == "O":
        return floats_of(np.array([_number(item, at) for at, item in enumerate(array.ravel())])).reshape(array.shape)
    if array.dtype.kind not in "iuf":
        raise ValueError(f"{describe_value(array)} holds no real numbers")
    result: Floats = np.asarray(array, np.float64)
    if array.dtype.kind in "iu" and array.dtype.itemsize == 8 and array.size:
        large = max(int(array.max()), -int(array.min()))
        if large > _EXACT_MAX and not all(float(item) == item for item in array.ravel().tolist()):
            raise ValueError(f"{describe_value(array)} holds integers beyond 2^53, which lose digits as Double")
    return result


def _number(item: object, at: int) -> float:
    plain = convert_scalar(item)
    if isinstance(plain, (int, float)) and not isinstance(plain, bool):
        try:
            return float(plain)
        except OverflowError:
            raise ValueError(f"item {at}: {describe(plain)} does not fit Double") from None
    raise ValueError(f"item {at}: {describe(plain)} is not a number")


def _numbers(values: Sequence[object]) -> Floats:
    if set(map(type, values)) == {float}:
        return doubles_of(values)
    return doubles_of([_number(item, at) for at, item in enumerate(values)])


def doubles_of(values: Sequence[Any]) -> Floats:
    """Numbers as an array."""
    return np.array(values, np.float64)


def as_vector(value: Any) -> Floats:
    """The value as one-dimensional float64. Raises ValueError with the reason."""
    if is_floats(value, 1):
        return value  # type: ignore[no-any-return]
    if isinstance(value, SparseVector):
        return value.toarray()
    if isinstance(value, (list, tuple)):
        return _numbers(value)
    if is_array(value) and value.ndim == 1:
        return floats_of(value)
    if _is_scipy_row(value):
        return as_sparse_vector(value).toarray()
    raise ValueError(f"{describe_value(value)} is not a Vector: an array of numbers is needed")


def as_matrix(value: Any) -> Floats:
    """The value as two-dimensional float64. Raises ValueError with the reason."""
    if is_floats(value, 2):
        return value  # type: ignore[no-any-return]
    if isinstance(value, SparseMatrix):
        return value.toarray()
    if isinstance(value, (list, tuple)):
        return _stack(value)
    if is_array(value) and value.ndim == 2:
        return floats_of(value)
    if is_scipy(value) and value.ndim == 2:
        return as_sparse_matrix(value).toarray()
    raise ValueError(f"{describe_value(value)} is not a Matrix: an array of rows is needed, [[1, 2], [3, 4]]")


def _stack(rows: Sequence[Any]) -> Floats:
    made: list[Floats] = []
    for position, row in enumerate(rows):
        try:
            made.append(as_vector(row))
        except ValueError as reason:
            raise ValueError(f"row {position} of a Matrix: {reason}") from None
        if len(made[-1]) != len(made[0]):
            raise ValueError(
                f"row {position} of a Matrix has {len(made[-1])} values, row 0 has {len(made[0])}: "
                "all rows must be equally long"
            )
    return np.array(made, np.float64) if made else np.zeros((0, 0))


def as_sparse_vector(value: Any) -> SparseVector:
    """The value as a sparse vector. Raises ValueError with the reason."""
    if isinstance(value, SparseVector):
        return value
    if _is_scipy_row(value):
        return as_sparse_matrix(value.reshape(1, value.shape[-1])).row(0)
    if isinstance(value, (list, tuple)) or (is_array(value) and value.ndim == 1):
        return SparseVector.from_dense(as_vector(value))
    raise ValueError(f"{describe_value(value)} is not a VectorSparse: an array of numbers is needed")


def as_sparse_matrix(value: Any) -> SparseMatrix:
    """The value as a sparse matrix. Raises ValueError with the reason."""
    if isinstance(value, SparseMatrix):
        return value
    if is_scipy(value) and value.ndim == 2:
        csr = value.tocsr()
        floats_of(csr.data)
        return SparseMatrix.from_scipy(csr)
    if isinstance(value, (list, tuple)) or (is_array(value) and value.ndim == 2):
        return SparseMatrix.from_dense(as_matrix(value))
    raise ValueError(f"{describe_value(value)} is not a MatrixSparse: a matrix is needed")
