"""Warnings of a running script: truncated division, comparisons of unlike types, and those of inline activities.

Only operators whose types the checker cannot know are watched, so typed arithmetic costs nothing extra.
"""

import datetime
import decimal
from collections.abc import Callable
from typing import Any, Final

from meshwit.lang import compiled_script as ir
from meshwit.lang.diagnostics import Diagnostic, Severity
from meshwit.lang.types import describe
from meshwit.model.activity_warnings import collect_warnings

type OnWarning = Callable[[Diagnostic], object]
type _Operator = Callable[[Any, Any], Any]
_INTEGERS: Final = frozenset(("Byte", "SByte", "Short", "UShort", "Int", "UInt", "Long", "ULong"))
_SCALARS: Final = frozenset((bool, int, float, decimal.Decimal, datetime.datetime, datetime.timedelta))
_MESSAGES_MAX: Final = 3
"""Different messages reported for one code at one call site."""


def can_warn(function: object) -> bool:
    """True for the function of an inline or light activity that takes a `Context`, or whose result is converted."""
    return getattr(function, "warns", False)


class RunWarnings:
    """Wraps the operators and inline calls of one script. `text` is its source, or empty if unknown."""

    def __init__(self, text: str, on_warning: OnWarning) -> None:
        self._text = text
        self._on_warning = on_warning
        self._explicit: set[int] = set()

    def note_truncation(self, node: ir.Expression) -> None:
        """Exempt explicitly truncated quotients before they are compiled: `Int(a / b)`, `a / 60 % 60`."""
        match node:
            case ir.Convert(type=type, operand=operand) if type in _INTEGERS:
                self._explicit.add(id(operand))
            case ir.Invoke(activity=activity, arguments=arguments) if activity.name in _INTEGERS:
                self._explicit.update(map(id, arguments))
            case ir.Operate(symbol="%", left=left):
                self._explicit.add(id(left))

    def operation(self, node: ir.Operate, function: _Operator) -> _Operator:
        """Wrap a dynamically typed operator so that it warns once."""
        if node.symbol == "/" and not self._keeps_remainder(node):
            code, check, help = (
                "WIT905",
                _truncation_warning,
                "write `Double(…) / …` to keep it, or `Int(… / …)` to drop it",
            )
        elif node.symbol in ("==", "!="):
            code, check, help = "WIT906", _mismatch_warning, "convert one side, as with `String(…)` or `Double(…)`"
        else:
            return function
        has_warned = False

        def run_and_warn(left: Any, right: Any) -> Any:
            nonlocal has_warned
            result = function(left, right)
            if not has_warned and (message := check(left, right, result)):
                has_warned = True
                self._on_warning(Diagnostic(code, message, node.span, help=help, severity=Severity.WARNING))
            return result

        return run_and_warn

    def call(self, node: ir.Invoke, function: Callable[..., Any]) -> Callable[..., Any]:
        """Wrap an inline or light activity so that its warnings are reported at the call site."""
        if not (node.activity.light or can_warn(function)):
            return function
        reported: dict[str, set[str]] = {}

        def run_and_warn(*values: Any) -> Any:
            with collect_warnings() as warnings:
                result = function(*values)
            for warning in warnings:
                messages = reported.setdefault(warning.code, set())
                if len(messages) < _MESSAGES_MAX and warning.message not in messages:
                    messages.add(warning.message)
                    self._on_warning(Diagnostic(warning.code, str(warning), node.span, severity=Severity.WARNING))
            return result

        return run_and_warn

    def _keeps_remainder(self, node: ir.Operate) -> bool:
        """True if the truncation is explicit, or the script also computes the remainder: `s / 60` and `s % 60`."""
        if id(node) in self._explicit or (isinstance(node.left, ir.Operate) and node.left.symbol == "%"):
            return True
        quotient = self._text[node.span[0] : node.span[1]]
        return "/" in quotient and quotient.replace("/", "%") in self._text


def _truncation_warning(left: Any, right: Any, result: Any) -> str:
    if type(left) is not int or type(right) is not int or not left % right:
        return ""
    return f"integer division drops the fraction: {describe(left)} / {describe(right)} is {describe(result)}"


def _mismatch_warning(left: Any, right: Any, result: Any) -> str:
    one, other = type(left), type(right)
    if one is other:
        if one is datetime.datetime and (left.tzinfo is None) != (right.tzinfo is None):
            return "a date with an offset from UTC never equals one without"
    elif (one is str and other in _SCALARS) or (other is str and one in _SCALARS):
        return f"{describe(left)} never equals {describe(right)}: their types differ"
    elif {one, other} == {float, decimal.Decimal} and str(left) == str(right) and left != right:
        return f"the Decimal {left} never equals the Double {left}"
    return ""
