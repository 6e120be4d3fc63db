"""Evaluates the expression after `=>` for all rows of a table at once.

Arithmetic and comparisons of numbers run in NumPy. Any other operation runs the interpreter's own code, once for each
distinct combination of operands. The attempt has no effects: at the first error, warning or extra step it is abandoned,
and the interpreter goes through the rows, so all messages come from there.
"""

import math
import operator
from collections.abc import Callable, Generator, Sequence
from decimal import Decimal
from itertools import islice, repeat
from typing import Any, Final

from msgspec.structs import replace

from meshwit.lang import compiled_script as ir
from meshwit.lang.check.shared_variables import children
from meshwit.lang.columns.column_cells import ColumnCells
from meshwit.lang.columns.column_rows import ColumnRows
from meshwit.lang.control import Failed
from meshwit.lang.map_key_matching import known_name
from meshwit.lang.runtime.commands import LimitExceeded
from meshwit.lang.runtime.expression_compiler import Code
from meshwit.lang.runtime.frames import YIELD_TURN, Frame
from meshwit.lang.runtime.limit_meter import Meter
from meshwit.lang.runtime.run_warnings import OnWarning
from meshwit.lang.value_files import SCALAR_TYPES
from meshwit.lazy import lazy_module

_numpy = lazy_module("numpy")
type CompileApart = Callable[[ir.Expression, Meter, OnWarning], Code]
"""Compiles an expression whose steps and warnings are not the job's."""
type _Evaluating = Generator[Any, Any, ColumnCells]
_CALLS_PER_TURN: Final = 4096
_OPERATION_ROWS_MIN: Final = 128
"""An operation is vectorized from this many rows on. Building fewer rows is faster than preparing it."""
_AXES_MAX: Final = 31
"""NumPy broadcasts at most 32."""
_NUMBER_TYPES: Final = frozenset(("Object", "Int", "Long", "Double"))
_ARITHMETIC: Final = {"+": operator.add, "-": operator.sub, "*": operator.mul, "/": operator.truediv}
_COMPARISONS: Final = {
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
    "==": operator.eq,
    "!=": operator.ne,
}


class _NeedsRowsError(Exception):
    """The expression must be evaluated row by row."""


class ColumnArrow:
    """One attempt. `frame` is the arrow's own, and `meter` the job's, which is only used to yield to other jobs."""

    def __init__(self, compile_apart: CompileApart, frame: Frame, meter: Meter) -> None:
        self._compile_apart = compile_apart
        self._frame = frame
        self._meter = meter

    def attempt(self, call: ir.Expression, rows: ColumnRows) -> Generator[Any, Any, ColumnCells | None]:
        """The value for each row; None if the rows are needed."""
        is_short = len(rows) < _OPERATION_ROWS_MIN and not _column_name(call, rows)
        if is_short or not _reads_row(call) or not _is_supported(call, rows):
            return None
        try:
            return (yield from self._evaluate(call, rows))
        except _NeedsRowsError, Failed, LimitExceeded:
            return None

    def _evaluate(self, node: ir.Expression, rows: ColumnRows) -> _Evaluating:
        if name := _column_name(node, rows):
            return rows.column(name)
        if not _reads_row(node):
            return ColumnCells.of((yield from self._call(node, [()])), _numpy.zeros(len(rows), "uint8"))
        if isinstance(node, ir.Logic):
            return (yield from self._evaluate_logic(node, rows))
        operands = []
        for child in filter(_reads_row, children(node)):
            operands.append((yield from self._evaluate(child, rows)))
        distinct, codes = _combinations(operands, len(rows))
        if codes is None and (cells := (yield from self._evaluate_natively(node, operands))) is not None:
            return cells
        arguments = zip(*(operand.to_list() for operand in distinct), strict=True)
        return ColumnCells.of((yield from self._call(_with_temporaries(node), arguments)), codes)

    def _evaluate_logic(self, node: ir.Logic, rows: ColumnRows) -> _Evaluating:
        truths = _to_booleans((yield from self._evaluate(node.left, rows))).copy()
        (undecided,) = (truths if node.symbol == "&&" else ~truths).nonzero()
        if len(undecided):
            truths[undecided] = _to_booleans((yield from self._evaluate(node.right, rows.select(undecided))))
        return ColumnCells(truths)

    def _evaluate_natively(
        self, node: ir.Expression, operands: list[ColumnCells]
    ) -> Generator[Any, Any, ColumnCells | None]:
        match node:
            case ir.Convert(type="Bool") if operands[0].values.dtype == bool:
                return operands[0]
            case ir.Operate(symbol="==" | "!=", right=ir.Constant(value=None), apply=None):
                is_null = _numpy.fromiter(map(operator.is_, operands[0].to_list(), repeat(None)), bool)
                return ColumnCells(is_null if node.symbol == "==" else ~is_null)
            case ir.Operate(left=left, right=right) if left is not None and {left.type, right.type} <= _NUMBER_TYPES:
                one = operands[0] if _reads_row(left) else ColumnCells.of((yield from self._call(left, [()])))
                other = operands[-1] if _reads_row(right) else ColumnCells.of((yield from self._call(right, [()])))
                return _calculate(node.symbol, one.typed(), other.typed())
        return None

    def _call(self, node: ir.Expression, arguments: Any) -> Generator[Any, Any, list[Any]]:
        """The value of an expression for each tuple of temporaries."""
        frame, meter, pending = self._frame, Meter(self._meter.limits), iter(arguments)
        warnings: list[object] = []
        code = self._compile_apart(node, meter, warnings.append)
        if code.waits:
            raise _NeedsRowsError
        values: list[Any] = []
        while batch := list(islice(pending, _CALLS_PER_TURN)):
            for frame.temporaries in batch:
                value = code.run(frame)
                if warnings or meter.steps or not _is_immutable(value):
                    raise _NeedsRowsError
                values.append(value)
            if len(batch) == _CALLS_PER_TURN:
                self._meter.yield_at = self._meter.steps
                yield YIELD_TURN
        return values


def _is_immutable(value: Any) -> bool:
    """True if rows can share the value. NaN is excluded, since it equals itself only by identity."""
    if type(value) is tuple:
        return all(type(part) is not tuple and _is_immutable(part) for part in value)
    if type(value) is Decimal:
        return not value.is_nan()
    return not math.isnan(value) if type(value) is float else type(value) in SCALAR_TYPES


def _column_name(node: ir.Expression, rows: ColumnRows) -> str:
    """The column that `row.Name` or `row["Name"]` reads; empty for anything else."""
    match node:
        case ir.MemberOf(target=ir.Load(hops=0, slot=0, type="Map" | "Object")):
            return known_name(rows.table.columns, node.name)
        case ir.ItemAt(target=ir.Load(hops=0, slot=0, type="Map" | "Object"), index=ir.Constant(value=str(name))):
            return name if name in rows.table.columns else ""
    return ""


def _reads_row(node: ir.Expression) -> bool:
    return node.hops == 0 if isinstance(node, ir.Load) else any(map(_reads_row, children(node)))


def _is_supported(node: ir.Expression, rows: ColumnRows) -> bool:
    """True if the value depends only on columns and outer variables."""
    match node:
        case ir.Load():
            return node.hops > 0
        case ir.Invoke(activity=activity) if not activity.inline or activity.volatile:
            return False
        case ir.CallSeed() | ir.Temporary() | ir.InvokeJob() | ir.InvokeControl() | ir.RunJob():
            return False
        case ir.MakeArray() if _reads_row(node):
            return False
    return bool(_column_name(node, rows)) or all(_is_supported(child, rows) for child in children(node))


def _with_temporaries(node: Any) -> Any:
    """The operation with a temporary in place of each operand that depends on the row."""
    operands = filter(_reads_row, children(node))
    temporaries = {id(child): ir.Temporary(index, child.type) for index, child in enumerate(operands)}
    if isinstance(node, ir.Invoke):
        return replace(node, arguments=tuple(temporaries.get(id(child), child) for child in node.arguments))
    fields = {name: id(getattr(node, name)) for name in node.__struct_fields__}
    return replace(node, **{name: temporaries[key] for name, key in fields.items() if key in temporaries})


def _combinations(operands: Sequence[ColumnCells], length: int) -> tuple[Sequence[ColumnCells], Any]:
    """The combinations of values that occur, and each row's index among them; without indexes if there are many."""
    sizes = [len(operand.values) for operand in operands]
    if any(operand.codes is None for operand in operands) or 2 * math.prod(sizes) > length or len(sizes) > _AXES_MAX:
        return operands, None
    codes = _numpy.ravel_multi_index([operand.codes for operand in operands], sizes)
    used = ColumnCells(_numpy.arange(math.prod(sizes)), codes).without_unused()
    indexes = _numpy.unravel_index(used.values, sizes)
    return [ColumnCells(operand.values, index) for operand, index in zip(operands, indexes, strict=True)], used.codes


def _to_booleans(cells: ColumnCells) -> Any:
    if (truths := cells.typed()) is None or truths.dtype != bool:
        raise _NeedsRowsError
    return truths


def _calculate(symbol: str, left: Any, right: Any) -> ColumnCells | None:
    """Apply an operator to typed arrays; None where the language's rules for overflow or division might apply."""
    if any(side is None or side.dtype == bool or not _numpy.isfinite(side).all() for side in (left, right)):
        return None
    if symbol in _COMPARISONS:
        return ColumnCells(_COMPARISONS[symbol](left, right))
    are_integers = left.dtype.kind == right.dtype.kind == "i"
    if symbol not in _ARITHMETIC or (are_integers and symbol == "/"):
        return None
    with _numpy.errstate(all="ignore"):
        result = _ARITHMETIC[symbol](left.astype(float, copy=False), right)
    if not (abs(result) < (2**31 if are_integers else math.inf)).all():
        return None
    return ColumnCells(result.astype("int64") if are_integers else result)
