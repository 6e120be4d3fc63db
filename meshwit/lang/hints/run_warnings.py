"""Warns of what only the values of a run can tell: a fraction that `/` cuts off, a text that is compared with a number.

The checker knows no types within tables and JSON. Each place of a script is warned of once, when it happens. The
operations that are watched are those whose types are open, so calculations with declared types stay as fast.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

from meshwit.lang import program as ir
from meshwit.lang.diagnostics import Diagnostic, Severity
from meshwit.lang.hints.join_doubts import OF_JOINS, TableJoin
from meshwit.lang.hints.order_doubts import ORDERING, TextOrder, by_letters, by_utc, out_of_order
from meshwit.lang.hints.value_doubts import (
    OF_CALLS,
    OF_RESULTS,
    Doubt,
    EmptyKeys,
    SameDraws,
    cut_by_a_trace,
    joined_amounts,
    joined_cells,
    not_empty,
    other_letter,
    past_midnight,
    shown,
    unlike,
)
from meshwit.lang.types import describe

Tell = Callable[[Diagnostic], object]
_QUOTED_MAX: Final = 80
_DRAWS: Final = ("Random.Number", "Random.Integer", "Random.Choice")
_MOMENTS: Final = ("Object", "DateTime", "DateTimeOffset")
_WHOLE: Final = frozenset(("Byte", "SByte", "Short", "UShort", "Int", "UInt", "Long", "ULong"))
_NUMBERS: Final = _WHOLE | {"Float", "Double", "Decimal"}
_DOUBTS: Final[dict[str, tuple[Callable[..., Doubt], ...]]] = {
    **OF_CALLS,
    **dict.fromkeys(ORDERING, (out_of_order,)),
    **dict.fromkeys(_WHOLE, (cut_by_a_trace,)),
}


class RunWarnings:
    """Watches the operations of one program."""

    def __init__(self, text: str, tell: Tell) -> None:
        """`text` is the script, for corrections; empty where it is unknown."""
        self._text = text
        self._has_tables = "Table." in text
        self._notify = tell
        self._whole: set[int] = set()
        self._empty_keys: dict[int, EmptyKeys] = {}

    def meant_whole(self, node: ir.Expression) -> None:
        """Notes quotients that are whole on purpose, before they are compiled: `Int(a / b)`, `a / 60 % 60`."""
        match node:
            case ir.Convert(type=type, operand=operand) if type in _WHOLE:
                self._whole.add(id(operand))
            case ir.Invoke(activity=activity, arguments=arguments) if activity.name in _WHOLE:
                self._whole.update(map(id, arguments))
            case ir.Operate(symbol="%", left=left):
                self._whole.add(id(left))

    def operation(self, node: ir.Operate, function: Callable[[Any, Any], Any]) -> Callable[[Any, Any], Any]:
        """The function of an operator whose types are open."""
        if node.symbol == "/" and not self._is_split(node):
            return self._watched(
                function, lambda whole, left, right: self._fraction(node, whole, left, right), "WIT905", node
            )
        if node.symbol in ("==", "!="):
            differ = node.symbol == "!="

            def compared(result: Any, left: Any, right: Any) -> Doubt:
                found = unlike(left, right) if result is differ else None
                return (found[0], self._alike(node, left) or found[1]) if found else None

            return self._watched(function, compared, "WIT906", node)
        if node.symbol in ("<", "<=", ">", ">="):
            return self._watched(function, by_letters, "WIT906", node)
        return function

    def any_operation(self, node: ir.Operate, function: Callable[[Any, Any], Any]) -> Callable[[Any, Any], Any]:
        """The function of any operator; it is watched if it puts a cell into a text, or compares with a date."""
        sides = (node.left, node.right)
        if node.symbol in ("<", "<=", ">", ">=", "==") and any(map(_is_cell, sides)) and any(map(_is_date_text, sides)):
            function = self._watched(function, by_utc, "WIT906", node)
        are_texts = all(each is not None and each.type == "String" for each in sides)
        if self._has_tables and are_texts and node.apply is not None and node.symbol in ("<", "<=", ">", ">="):
            return self._watched(function, by_letters, "WIT906", node)
        if self._asks_for_empty(node):
            return self._watched(function, not_empty, "WIT906", node)
        moment, day = (node.right, node.left) if node.symbol == ">=" else (node.left, node.right)
        if moment is not None and day is not None and moment.type in _MOMENTS and _may_be_day(day, moment, node.symbol):
            order = -1 if node.symbol == ">=" else 1
            return self._watched(function, lambda _, *values: past_midnight(*values[::order]), "WIT906", node)
        cells = _is_cell(node.left) + _is_cell(node.right) if node.symbol == "+" else 0
        if not cells:
            return function
        adds = cells == 2 or any(each is not None and each.type in _NUMBERS for each in (node.left, node.right))
        return self._watched(function, joined_amounts if adds else joined_cells, "WIT906", node)

    def changed_map(self, node: ir.Operate, function: Callable[[Any, Any], Any]) -> Callable[[Any, Any], Any]:
        """The function of `map + Map(Name: value)`."""
        return self._watched(function, other_letter, "WIT906", node)

    def call(self, node: ir.Invoke, function: Callable[..., Any]) -> Callable[..., Any]:
        """The function of an activity that compares values."""
        name = node.activity.name
        if name == "Table.Join":
            return self._join(node, function)
        if name in _DRAWS and not isinstance(node.arguments[-1], ir.CallSeed):
            return self._watched(function, SameDraws(), "WIT906", node)
        remarks = _DOUBTS.get(name)
        is_open = _is_open_sum if name in _WHOLE else _ONLY_IF.get(name)
        if remarks is None or (is_open is not None and not is_open(node.arguments)):
            return function
        for remark in remarks:
            function = self._watched(function, remark, "WIT906", node)
        return function

    def _join(self, node: ir.Invoke, function: Callable[..., Any]) -> Callable[..., Any]:
        """The function of `Table.Join`. Its doubts share one `TableJoin`, which has the keys of the rows."""

        def unwatched(*values: Any) -> TableJoin:
            return TableJoin(function(*values), *values)

        join: Callable[..., TableJoin] = unwatched
        for remark, times in OF_JOINS.items():
            join = self._watched(join, remark, "WIT906", node, times)
        return lambda *values: join(*values).result()

    def keys(self, node: ir.InvokeControl) -> Callable[[Any], Any] | None:
        """The function through which each value behind `=>` passes; None if they are not watched."""
        if node.arrow is not None and node.activity.name == "Transform.Distinct" and node.arrow.call.type == "Object":
            counter = self._empty_keys[id(node)] = EmptyKeys()
            return self._watched(lambda value: value, counter, "WIT906", node)
        key = node.arrow.call if node.arrow is not None and node.activity.name in ORDERING else None
        if key is None or key.type not in ("Object", "String", "Tuple"):
            return None
        if isinstance(key, ir.Invoke) and key.activity.name == "String":
            return None  # it says what is meant
        return self._watched(lambda value: value, TextOrder(), "WIT906", node)

    def result(self, node: ir.InvokeControl) -> Callable[[Any], Any] | None:
        """The function through which the result of a transform passes; None if it is not watched. After `keys`."""
        remark, counter = OF_RESULTS.get(node.activity.name), self._empty_keys.pop(id(node), None)
        passing = counter.end if counter is not None else lambda result: result
        return None if remark is None else self._watched(passing, remark, "WIT906", node)

    def _watched(
        self,
        function: Callable[..., Any],
        remark: Callable[..., Doubt],
        code: str,
        node: ir.Operate | ir.Invoke | ir.InvokeControl,
        times: int = 1,
    ) -> Callable[..., Any]:
        """The function, which warns so many `times`: when `remark` finds a doubt in a result and its values."""
        told: set[str] = set()

        def watched(*values: Any) -> Any:
            result = function(*values)
            if len(told) >= times:
                return result
            try:
                found = remark(result, *values)
            except (ValueError, TypeError, ArithmeticError):  # values that cannot be compared are no fault here
                return result
            if found and found[0] not in told:
                told.add(found[0])
                self._notify(Diagnostic(code, found[0], node.span, help=found[1], severity=Severity.WARNING))
            return result

        return watched

    def _asks_for_empty(self, node: ir.Operate) -> bool:
        """True for `text != ""` in a script with tables, unless NULL follows. The checker warns of `row.Text != ""`."""
        text = node.right.value if isinstance(node.right, ir.Constant) else None
        if not (self._has_tables and node.symbol in ("==", "!=") and isinstance(text, str) and not text):
            return False
        behind = self._text[node.span[1] : node.span[1] + _QUOTED_MAX].partition(";")[0]
        return self._quoted(node).partition(node.symbol)[0].strip().isidentifier() and "NULL" not in behind

    def _is_split(self, node: ir.Operate) -> bool:
        """True for a quotient whose remainder counts too, or that is whole on purpose: `s / 60` beside `s % 60`."""
        if id(node) in self._whole or (isinstance(node.left, ir.Operate) and node.left.symbol == "%"):
            return True
        quotient = self._quoted(node)
        return "/" in quotient and quotient.replace("/", "%") in self._text

    def _quoted(self, node: ir.Expression | None) -> str:
        """What the script has for an expression; empty if that is long or unknown."""
        start, end = getattr(node, "span", (0, 0))
        return self._text[start:end] if end - start <= _QUOTED_MAX and self._text[start:end].isprintable() else ""

    def _alike(self, node: ir.Operate, left: Any) -> str:
        """`r.id == "2"` with the literal as the cell has it: `r.id == 2`; empty if no literal is compared."""
        cell = self._quoted(node.left)
        literal = node.right.value if isinstance(node.right, ir.Constant) else None
        is_plain = isinstance(literal, str | int | float) and isinstance(left, str | int | float)
        return f"write `{cell} {node.symbol} {shown(left)}`" if cell and is_plain else ""

    def _fraction(self, node: ir.Operate, whole: Any, left: Any, right: Any) -> Doubt:
        if type(left) is not int or type(right) is not int or not left % right:
            return None
        message = f"`/` of whole numbers cuts the fraction: {describe(left)} / {describe(right)} is {describe(whole)}"
        quotient, first = self._quoted(node), self._quoted(node.left)
        if not first or not quotient.startswith((first, f"({first}")):
            return message, "write `Double(…) / …`, or `Int(… / …)` if that is meant"
        rest = quotient.removeprefix(f"({first})").removeprefix(first)
        return message, f"write `Double({first}){rest}`, or `Int({quotient})` if that is meant"


def _is_cell(node: ir.Expression | None) -> bool:
    return isinstance(node, ir.MemberOf) and node.type == "Object"


def _is_date_text(node: ir.Expression | None) -> bool:
    return isinstance(node, ir.Constant) and isinstance(node.value, str) and node.value[:4].isdecimal()


def _may_be_day(day: ir.Expression, moment: ir.Expression, symbol: str) -> bool:
    """True for a date that is written out, or that ends the time of a cell: others are moments, also at midnight."""
    if symbol not in ("<=", ">=", "=="):
        return False
    if isinstance(day, ir.Constant) and isinstance(day.value, str):
        return _is_date_text(day)
    parts = day.arguments if isinstance(day, ir.Invoke) and day.activity.name == "DateTime" else [day]
    is_written = all(isinstance(each, ir.Constant) for each in parts)
    return day.type in _MOMENTS[1:] and (is_written or (symbol == "<=" and _is_cell(moment)))


def _is_cut(node: ir.Expression) -> bool:
    """True for a collection whose length the script has chosen."""
    while isinstance(node, ir.Convert):
        node = node.operand
    return isinstance(node, ir.Invoke) and node.activity.name in ("Transform.Skip", "Transform.Take")


def _is_open_sum(arguments: Sequence[ir.Expression]) -> bool:
    """True for a calculation with cells, or one that makes cents or per cent of a number."""
    if len(arguments) != 1 or not isinstance(sum := arguments[0], ir.Operate):
        return False
    return sum.type == "Object" or (sum.symbol == "*" and (_is_hundred(sum.left) or _is_hundred(sum.right)))


def _is_hundred(node: ir.Expression | None) -> bool:
    while isinstance(node, ir.Convert):
        node = node.operand
    return isinstance(node, ir.Constant) and node.value in (100, 1000)


def _has_written_name(arguments: Sequence[ir.Expression]) -> bool:
    """A computed name may well differ from another by its case alone."""
    return isinstance(arguments[1], ir.Constant)


_ONLY_IF: Final[dict[str, Callable[[Sequence[ir.Expression]], bool]]] = {
    "Map.Get": _has_written_name,
    "Map.Contains": _has_written_name,
    "Text.Format": lambda arguments: any(map(_is_cell, arguments)),
    "Zip": lambda arguments: not any(map(_is_cut, arguments)),  # `Zip(xs, Transform.Skip(xs, 1))` pairs neighbours
}
"""Activities that are watched only with such arguments."""
