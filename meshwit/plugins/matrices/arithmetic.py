"""Products, sums and comparisons of matrices and vectors, dense or sparse in any combination.

Values are never changed in place, because all of them are shared, and those from other processes are read-only. Numbers
follow IEEE 754, as in other matrix libraries: overflow gives infinity and raises nothing.
"""

import math
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, cast

from meshwit.lazy import lazy_module
from meshwit.model.activity_warnings import warn
from meshwit.plugins.matrices.convert import describe_value
from meshwit.plugins.matrices.sparse import SparseMatrix, SparseVector

if TYPE_CHECKING:
    import numpy as np
    from numpy.typing import NDArray

    type Floats = NDArray[np.float64]
else:
    np = lazy_module("numpy")

type Value = "Floats | SparseMatrix | SparseVector"
type AnyMatrix = "Floats | SparseMatrix"
type AnyVector = "Floats | SparseVector"
_PROBES = 3
_ERROR_MAX = 1e-3
"""Relative error at which a solution triggers a warning."""


def shape_of(value: Value) -> tuple[int, ...]:
    """The rows and columns of a matrix, or the length of a vector."""
    return (value.length,) if isinstance(value, SparseVector) else value.shape


def to_dense(value: Value) -> Floats:
    """The value as a numpy array."""
    return value.toarray() if isinstance(value, (SparseMatrix, SparseVector)) else value


def product(left: AnyMatrix, right: Value) -> Value:
    """Matrix times matrix or column vector; sparse if both are. Raises ValueError if the shapes do not match."""
    if shape_of(left)[1] != shape_of(right)[0]:
        rows = "rows" if len(shape_of(right)) == 2 else "values"
        hint = "; `Matrix.MultiplyValues(a, b)` multiplies element-wise" if shape_of(left) == shape_of(right) else ""
        raise ValueError(
            f"{describe_value(left)} times {describe_value(right)} is not defined: "
            f"{shape_of(left)[1]} columns on the left need as many {rows} on the right{hint}"
        )
    result: Any
    with np.errstate(all="ignore"):
        if isinstance(right, SparseVector):
            if isinstance(left, SparseMatrix):
                return SparseMatrix.from_scipy(left.csr @ right.as_column()).column(0)
            result = left[:, right.indices] @ right.values
        elif isinstance(left, SparseMatrix):
            if isinstance(right, SparseMatrix):
                return SparseMatrix.from_scipy(left.csr @ right.csr)
            result = left.csr @ right
        else:
            result = left @ (right.csr if isinstance(right, SparseMatrix) else right)
    return cast("Value", result)


def combine_rows(row: AnyVector, matrix: AnyMatrix) -> AnyVector:
    """The rows of `matrix`, each times the value of `row` at its place, summed. One row of Gustavson's product.

    Sparse if the matrix is. Source: Gustavson, "Two fast algorithms for sparse matrices", TOMS 4 (1978).
    """
    if shape_of(row)[0] != matrix.shape[0]:
        raise ValueError(
            f"{describe_value(row)} cannot choose rows of {describe_value(matrix)}: it must have one value for each of "
            f"{matrix.shape[0]} rows"
        )
    chosen = row if isinstance(row, SparseVector) else SparseVector.from_dense(row)
    with np.errstate(all="ignore"):
        if isinstance(matrix, SparseMatrix):
            return SparseMatrix.from_scipy(chosen.as_row() @ matrix.csr).row(0)
        combined: AnyVector = chosen.values @ matrix[chosen.indices]
    return combined


def _sum(left: Value, right: Value, sign: int) -> Value:
    if shape_of(left) != shape_of(right):
        word = "plus" if sign > 0 else "minus"
        raise ValueError(
            f"{describe_value(left)} {word} {describe_value(right)} is not defined: both must have the same shape"
        )
    with np.errstate(all="ignore"):
        if isinstance(left, SparseMatrix) and isinstance(right, SparseMatrix):
            return SparseMatrix.from_scipy(left.csr + right.csr if sign > 0 else left.csr - right.csr)
        if isinstance(left, SparseVector) and isinstance(right, SparseVector):
            one, other = left.as_row(), right.as_row()
            return SparseMatrix.from_scipy(one + other if sign > 0 else one - other).row(0)
        return to_dense(left) + to_dense(right) if sign > 0 else to_dense(left) - to_dense(right)


def add(left: Value, right: Value) -> Value:
    """The elementwise sum; sparse if both are. Raises ValueError if the shapes differ."""
    return _sum(left, right, 1)


def subtract(left: Value, right: Value) -> Value:
    """The elementwise difference; sparse if both are. Raises ValueError if the shapes differ."""
    return _sum(left, right, -1)


def _on_values(value: Value, compute: Callable[[Floats], Floats]) -> Value:
    """The value with `compute` applied to its numbers; new zeros in a sparse one are dropped."""
    with np.errstate(all="ignore"):
        if isinstance(value, SparseVector):
            return SparseVector.from_pairs(value.length, value.indices, compute(value.values))
        if isinstance(value, SparseMatrix):
            data = compute(value.data)
            made = SparseMatrix(value.rows, value.columns, data, value.indices, value.indptr)
            return made if data.all() else SparseMatrix.from_scipy(made.csr)
        return compute(value)


def scale(value: Value, factor: float) -> Value:
    """Every number times the factor; the zeros of a sparse value stay zero."""
    return _on_values(value, lambda numbers: numbers * float(factor))


def divide(value: Value, divisor: float) -> Value:
    """Every number divided. Raises ValueError for a divisor of zero."""
    if divisor == 0:
        raise ValueError(f"{describe_value(value)} divided by zero")
    return _on_values(value, lambda numbers: numbers / float(divisor))


def multiply_elementwise(left: Floats, right: Floats) -> Floats:
    """The elementwise product. Raises ValueError if the shapes differ."""
    if left.shape != right.shape:
        raise ValueError(
            f"{describe_value(left)} and {describe_value(right)} have no element-wise product: their shapes differ"
        )
    with np.errstate(all="ignore"):
        return left * right


def inverse(matrix: Floats) -> Floats:
    """The inverse of a matrix. Raises ValueError if it has none."""
    return solve(matrix, np.identity(len(matrix)))


def solve(matrix: Floats, right: Floats) -> Floats:
    """The `x` of `matrix * x == right`. Raises ValueError unless there is exactly one."""
    if matrix.shape[0] != matrix.shape[1]:
        raise ValueError(f"{describe_value(matrix)} has no inverse: it needs as many rows as columns")
    _check_equations(matrix, right)
    # Equations with known solutions show how many digits are lost, at a small part of the cost of a condition number.
    known = np.random.default_rng(0).uniform(1, 2, (len(matrix), _PROBES)) / _column_scales(matrix)[:, None]
    try:
        with np.errstate(all="ignore"):
            found = np.linalg.solve(matrix, np.column_stack([matrix @ known, right]))
            if np.any(np.abs(found[:, :_PROBES] / known - 1) > _ERROR_MAX):
                warn(
                    "ill-conditioned",
                    f"{describe_value(matrix)} is nearly singular, so the result may be far off: see `Matrix.Fit`",
                )
    except np.linalg.LinAlgError:
        raise ValueError(
            f"{describe_value(matrix)} has no inverse: one of its rows depends linearly on the others"
        ) from None
    return np.ascontiguousarray(found[:, _PROBES:], np.float64).reshape(right.shape)


def fit(matrix: Floats, right: Floats) -> Floats:
    """The `x` for which `matrix * x` is nearest to `right`, by least squares. Raises ValueError."""
    _check_equations(matrix, right)
    if not (np.isfinite(matrix).all() and np.isfinite(right).all()):
        raise ValueError("NaN and infinite numbers cannot be fitted: leave out their rows")
    units = _column_scales(matrix)
    found, _, rank, _ = np.linalg.lstsq(matrix / units, right, rcond=None)
    if rank < len(units):
        warn(
            "ill-conditioned",
            f"a column of {describe_value(matrix)} depends linearly on the others, "
            "so other coefficients fit as well as these",
        )
    return np.asarray(found / units, np.float64)


def _column_scales(matrix: Floats) -> Floats:
    """The largest magnitude in each column, or 1, so that columns in euros and in millions weigh the same."""
    largest = np.abs(matrix).max(axis=0, initial=0)
    return np.where(largest > np.finfo(float).tiny, largest, 1.0)


def _check_equations(matrix: Floats, right: Floats) -> None:
    if len(right) != len(matrix):
        raise ValueError(
            f"{describe_value(matrix)} and {describe_value(right)} do not form a system of equations: "
            "both need the same number of rows"
        )


def inverse_work(matrix: Any, *_: Any) -> float:
    """The approximate number of multiplications for an inverse."""
    return float(len(matrix)) ** 3


def dot(left: AnyVector, right: AnyVector) -> float:
    """The dot product. Raises ValueError if the lengths differ."""
    if shape_of(left) != shape_of(right):
        raise ValueError(
            f"{describe_value(left)} and {describe_value(right)} have no dot product: both must have the same length"
        )
    with np.errstate(all="ignore"):
        if isinstance(left, SparseVector) and isinstance(right, SparseVector):
            _, here, there = np.intersect1d(left.indices, right.indices, assume_unique=True, return_indices=True)
            return float(left.values[here] @ right.values[there])
        if isinstance(left, SparseVector):
            return float(left.values @ to_dense(right)[left.indices])
        if isinstance(right, SparseVector):
            return float(left[right.indices] @ right.values)
        return float(left @ right)


def numbers_of(value: Value) -> Floats:
    """All potentially nonzero values."""
    if isinstance(value, SparseVector):
        return value.values
    return value.data if isinstance(value, SparseMatrix) else value


def equal(left: Value, right: Value, tolerance: float = 0.0) -> bool:
    """True if the shapes are equal and no two numbers differ by more than the tolerance. NaN equals nothing."""
    if not tolerance >= 0 or math.isinf(tolerance):
        raise ValueError(f"the tolerance is {tolerance}: it must be at least 0")
    if shape_of(left) != shape_of(right):
        return False
    sparse = isinstance(left, (SparseMatrix, SparseVector))
    if sparse and type(left) is type(right):
        if not tolerance or left == right:
            return bool(left == right)
        return bool(np.all(np.abs(numbers_of(subtract(left, right))) <= tolerance))
    one, other = to_dense(left), to_dense(right)
    if not tolerance:
        return bool(np.array_equal(one, other))
    with np.errstate(all="ignore"):
        return bool(np.all((one == other) | (np.abs(one - other) <= tolerance)))


def product_work(left: Any, right: Any) -> float:
    """The approximate number of multiplications for a product."""
    if isinstance(left, SparseMatrix):
        return float(len(left.data)) * max(1.0, numbers_of(right).size / max(1, shape_of(right)[0]))
    return float(left.size) * max(1.0, numbers_of(right).size / max(1, shape_of(right)[0]))


def combination_work(row_index: int, row: Any, matrix: Any) -> float:
    """The approximate number of multiplications for a row of Gustavson's product."""
    chosen = len(row.values) if isinstance(row, SparseVector) else int(np.count_nonzero(row))
    return float(chosen * max(1.0, numbers_of(matrix).size / max(1, matrix.shape[0])))
