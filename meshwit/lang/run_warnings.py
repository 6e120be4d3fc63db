"""Warns of what only the values of a run can tell: a fraction that `/` cuts off, a text that is compared with a number.

The checker knows no types within tables and JSON. Each place of a script is warned of once, when it happens. The
operations that are watched are those whose types are open, so calculations with declared types stay as fast.
"""

from __future__ import annotations

import datetime
import decimal
import re
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any, Final

from meshwit.lang import program as ir
from meshwit.lang.diagnostics import Diagnostic, Severity
from meshwit.lang.map_names import known_name
from meshwit.lang.types import describe

Tell = Callable[[Diagnostic], object]
_QUOTED_MAX: Final = 80
_NUMBER: Final = re.compile(r"-?\d{1,15}([.,]\d{1,15})?")
_AMOUNT: Final = re.compile(r"\d{1,15}(:\d\d){0,2}(\.\d{1,15})?")
_WHOLE: Final = frozenset(("Byte", "SByte", "Short", "UShort", "Int", "UInt", "Long", "ULong"))


class RunWarnings:
    """Watches the operations of one program."""

    def __init__(self, text: str, tell: Tell) -> None:
        """`text` is the script, for corrections; empty where it is unknown."""
        self._text = text
        self._tell = tell
        self._whole: set[int] = set()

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

            def compared(result: Any, left: Any, right: Any) -> tuple[str, str] | None:
                found = _unlike(left, right) if result is differ else None
                return (found[0], self._alike(node, left) or found[1]) if found else None

            return self._watched(function, compared, "WIT906", node)
        if node.symbol in ("<", "<=", ">", ">="):
            return self._watched(function, _by_letters, "WIT906", node)
        return function

    def joining(self, node: ir.Operate, function: Callable[[Any, Any], Any]) -> Callable[[Any, Any], Any]:
        """The function of any operator; it is watched if it puts a cell of a row into a text."""
        has_cell = any(isinstance(each, ir.MemberOf) and each.type == "Object" for each in (node.left, node.right))
        return self._watched(function, _null_as_text, "WIT906", node) if has_cell and node.symbol == "+" else function

    def call(self, node: ir.Invoke, function: Callable[..., Any]) -> Callable[..., Any]:
        """The function of an activity that compares values."""
        remark = _SEARCHES.get(node.activity.name)
        if remark is _named and not isinstance(node.arguments[1], ir.Constant):
            return function  # a computed name may well differ from another by its case alone
        return function if remark is None else self._watched(function, remark, "WIT906", node)

    def result(self, node: ir.InvokeControl) -> Callable[[Any], Any] | None:
        """The function through which the result of a transform passes; None if it is not watched."""
        remark = _RESULTS.get(node.activity.name)
        return None if remark is None else self._watched(lambda result: result, remark, "WIT906", node)

    def _watched(
        self,
        function: Callable[..., Any],
        remark: Callable[..., tuple[str, str] | None],
        code: str,
        node: ir.Operate | ir.Invoke | ir.InvokeControl,
    ) -> Callable[..., Any]:
        """The function, which warns once: when `remark` finds a message and its help for a result and its values."""
        told = False

        def watched(*values: Any) -> Any:
            nonlocal told
            result = function(*values)
            if told:
                return result
            try:
                found = remark(result, *values)
            except (ValueError, TypeError, ArithmeticError):  # values that cannot be compared are no fault here
                return result
            if found:
                told = True
                self._tell(Diagnostic(code, found[0], node.span, help=found[1], severity=Severity.WARNING))
            return result

        return watched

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
        is_plain = isinstance(node.right, ir.Constant) and isinstance(left, str | int | float)
        return f"write `{cell} {node.symbol} {_shown(left)}`" if cell and is_plain else ""

    def _fraction(self, node: ir.Operate, whole: Any, left: Any, right: Any) -> tuple[str, str] | None:
        if type(left) is not int or type(right) is not int or not left % right:
            return None
        message = f"`/` of whole numbers cuts the fraction: {describe(left)} / {describe(right)} is {describe(whole)}"
        quotient, first = self._quoted(node), self._quoted(node.left)
        if not first or not quotient.startswith((first, f"({first}")):
            return message, "write `Double(…) / …`, or `Int(… / …)` if that is meant"
        rest = quotient.removeprefix(f"({first})").removeprefix(first)
        return message, f"write `Double({first}){rest}`, or `Int({quotient})` if that is meant"


def _unlike(one: Any, other: Any) -> tuple[str, str] | None:
    """Why two values that look equal are not: one of them is a text, or only one is exact."""
    if {type(one), type(other)} == {float, decimal.Decimal} and str(one) == str(other):
        return f"the Decimal {one} never equals the Double {one}", "`Decimal(…)` makes a Decimal of the Double"
    if type(one) is type(other) or not (isinstance(one, str) or isinstance(other, str)):
        return None
    text, value = (one, other) if isinstance(one, str) else (other, one)
    if isinstance(value, datetime.date | datetime.timedelta):
        help = 'write the date as `"2026/07/18"`, or read the text: `DateTime.Parse(text, "dd.MM.yyyy")`'
        return (f"a date never equals the text {_shown(text)}", help) if any(map(str.isdecimal, text)) else None
    if isinstance(value, bool):
        is_same = text.strip().casefold() == str(value).casefold()
        return (f"true and false never equal the text {_shown(text)}", "leave the quotes out") if is_same else None
    if not isinstance(value, int | float | decimal.Decimal) or _number(text) != float(value):
        return None
    help = "`String(…)` makes a text of a number, `Int(…)` a number of a text"
    return f"the number {describe(value)} never equals the text {_shown(text)}", help


def _by_letters(_: Any, left: Any, right: Any) -> tuple[str, str] | None:
    """Why `"10:30" < "9:00"`: both are texts."""
    if type(left) is not str or type(right) is not str or not (_AMOUNT.fullmatch(left) and _AMOUNT.fullmatch(right)):
        return None
    one, other = ([float(part) for part in each.split(":")] for each in (left, right))
    if one == other or (one < other) == (left < right):
        return None
    message = f"texts are compared letter by letter: {_shown(min(left, right))} is less than {_shown(max(left, right))}"
    return message, f"compare them as `{'TimeSpan' if ':' in left else 'Double'}(…)`"


def _null_as_text(result: Any, left: Any, right: Any) -> tuple[str, str] | None:
    """Why a label reads `Bowl NULL`: its cell is empty."""
    if type(result) is not str or (left is not None and right is not None):
        return None
    return "an empty cell is written as `NULL` into a text", "ask for it first: `If(… != NULL)`"


def _date_as_text(dates: Sequence[Any], texts: Sequence[Any]) -> tuple[str, str] | None:
    """Why a date of a table has no partner: JSON has it as a text."""
    days = {each.date().isoformat() for each in dates if isinstance(each, datetime.datetime)}
    text = next((each for each in texts if isinstance(each, str) and each[:10] in days), None) if days else None
    return (
        None if text is None else (f"a date never equals the text {_shown(text)}", "`DateTime(…)` makes a date of it")
    )


def _number(text: str) -> float | None:
    return float(text.replace(",", ".")) if _NUMBER.fullmatch(text) else None


def _shown(value: object) -> str:
    return describe(value).removeprefix("the string ")


def _search(found: Any, items: Sequence[Any], value: Any) -> tuple[str, str] | None:
    """What a search missed: `Transform.Contains([1, 2], "2")`."""
    if found not in (False, -1) or not items or type(items[0]) is type(value):
        return None
    other = items[0]
    if isinstance(value, str) and isinstance(other, int | float | decimal.Decimal):
        number = _number(value)
        other = items[items.index(number)] if number in items else other
    elif isinstance(other, str) and str(value) in items:
        other = str(value)
    return _unlike(other, value)


def _named(_: Any, map: Any, name: str, *__: Any) -> tuple[str, str] | None:
    """What `Map.Get(row, "Score", 0)` missed: the map has `score`."""
    known = known_name(map, name)
    return (f'the map has no "{name}", but "{known}"', f'write "{known}"') if known not in ("", name) else None


def _join(joined: Any, left: Any, right: Any, column: str, *_: Any) -> tuple[str, str] | None:
    """What `Table.Join` missed: the number 1 in one table is the text "01" in the other."""
    if left and not right and joined:
        return (
            "the right table has no rows, so the result has none of its columns",
            'read them by `Map.Get(row, "…", 0)`',
        )
    one, other = ([row.get(column) for row in rows] for rows in (left, right))
    return _unjoined(one, other, column) or _unjoined(other, one, column)


def _unjoined(values: Sequence[Any], texts: Sequence[Any], column: str) -> tuple[str, str] | None:
    known = {str(each): each for each in values if isinstance(each, int | float)}
    numbers = set(known.values())
    for text in texts if known else ():
        if isinstance(text, str) and text not in known and (number := _number(text)) in numbers:
            help = f'read both as texts: `Table.Read(…, texts: ["{column}"])`'
            return f"the text {_shown(text)} is not joined with the number {number:g}", help
    return _date_as_text(values, texts)


def _lacking(_: Any, rows: Any, columns: Sequence[str]) -> tuple[str, str] | None:
    """What `Table.Select` filled with NULL: one of the tables that were put together names a column otherwise."""
    headers = Counter(tuple(row) for row in rows)
    for name in columns:
        without = {header: count for header, count in headers.items() if not known_name(dict.fromkeys(header), name)}
        if without:
            message = f'{sum(without.values()):,} of {len(rows):,} rows have no column "{name}", and get NULL'
            return message, f"the first of them has {', '.join(next(iter(without)))}"
    return None


def _twice(keys: Sequence[Any], *_: Any) -> tuple[str, str] | None:
    """What counts as two keys: the number 8010 of one table, and the text "8010" of another; also in rows."""
    if keys and all(type(key) is dict for key in keys):
        return next(filter(None, (_twice([row.get(name) for row in keys]) for name in keys[0])), None)
    exact = {str(key): key for key in keys if type(key) is decimal.Decimal}
    for key in keys if exact else ():
        if type(key) is float and exact.get(str(key), key) != key:
            return _unlike(exact[str(key)], key)
    numbers = {str(key): key for key in keys if type(key) is int}
    text = next((key for key in keys if isinstance(key, str) and key in numbers), None)
    return _date_as_text(keys, keys) if text is None else _unlike(numbers[text], text)


_RESULTS: Final[dict[str, Callable[..., tuple[str, str] | None]]] = {
    "Transform.GroupBy": lambda groups, _: _twice([key for key, _ in groups]),
    "Transform.Distinct": _twice,
}
_SEARCHES: Final[dict[str, Callable[..., tuple[str, str] | None]]] = {
    "Transform.Contains": _search,
    "Transform.IndexOf": _search,
    "Transform.Distinct": _twice,
    "Table.Join": _join,
    "Table.Select": _lacking,
    "Map.Get": _named,
    "Map.Contains": _named,
}
