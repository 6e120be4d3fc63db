"""The numeric types and their operators.

An operator on two types works in the smallest type that holds both without loss; integers with floating point numbers
work in Double, as in C#. Overflow and division by zero are errors and never wrap or give infinity.
"""

import decimal
import math
import operator
import re
import struct
from collections.abc import Callable, Iterator
from typing import Any, Final

from meshwit.lang.exception_messages import NumberOverflowError
from meshwit.lang.offer import Operator
from meshwit.lang.types import ScriptType, article, describe
from meshwit.lang.value_conversion import convert_scalar
from meshwit.lang.value_text import format_float

DECIMAL_MAX = decimal.Decimal(2**96 - 1)
_WITH_COMMA = re.compile(r"\s*-?\d+,\d+\s*")
_DECIMAL = decimal.Context(prec=28)


def _digits(value: Any) -> Any:
    """Strip whitespace from a string; numbers pass through. Raises ValueError for `_`, which Python accepts."""
    if isinstance(value, str):
        if "_" in value:
            raise ValueError(f"{describe(value)} is not a number")
        if _WITH_COMMA.fullmatch(value):
            other = f", or no thousands separator, {value.replace(',', '')}" if value.strip()[-4:-3] == "," else ""
            raise ValueError(f"{describe(value)} has a comma: a number has a point, {value.replace(',', '.')}{other}")
        return value.strip()
    return value


class IntegerType(ScriptType):
    """Integers in an inclusive range."""

    is_immutable = True

    def __init__(self, name: str, low: int, high: int, widens_from: str = "") -> None:
        self.name = name
        self.low = low
        self.high = high
        self.widens_from = frozenset(widens_from.split())
        self.literal_forms = f"a whole number from {low} to {high}"

    def holds(self, value: object) -> bool:
        return type(value) is int and self.low <= value <= self.high

    def coerce(self, value: object) -> object:
        if type(value) is not int:
            raise ValueError(f"{describe(value)} is not {article(self.name)} {self.name}, which holds whole numbers")
        if not self.low <= value <= self.high:
            raise ValueError(f"{describe(value)} does not fit {self.name}, which holds {self.low} to {self.high}")
        return value

    def takes_unchanged(self, narrower: str) -> bool:
        return narrower in self.widens_from

    def literal(self, value: object) -> object:
        if type(value) is float:
            if not value.is_integer():
                raise ValueError(f"{value} has a fraction, {self.name} holds whole numbers")
            value = int(value)
        return self.coerce(value)

    def adopt(self, value: object, blobs: Any) -> object:
        if type(value) is int and self.low <= value <= self.high:
            return value
        return self.coerce(convert_scalar(value))

    def explicit(self, value: object) -> int:
        """The result of `Int(x)`: fractions are cut toward zero, text is parsed."""
        if isinstance(value, str):
            try:
                value = int(_digits(value))
            except ValueError:
                raise ValueError(f"{describe(value)} is not a whole number") from None
        elif isinstance(value, (float, decimal.Decimal)):
            if not math.isfinite(value):
                raise ValueError(f"{value} is not a whole number")
            value = int(value)
        elif isinstance(value, bool) or not isinstance(value, int):
            raise ValueError(f"{self.name} can be made from a number or a string, not from {describe(value)}")
        return self.coerce(value)  # type: ignore[return-value]


class FloatingType(ScriptType):
    """Binary floating point of 32 or 64 bits."""

    is_immutable = True

    def __init__(self, name: str, bits: int, widens_from: str) -> None:
        self.name = name
        self.bits = bits
        self.widens_from = frozenset(widens_from.split())
        self.literal_forms = "a number"

    def holds(self, value: object) -> bool:
        return type(value) is float

    def holds_all(self, values: list[Any]) -> bool:
        return self.bits == 64 and {float}.issuperset(map(type, values))

    def coerce(self, value: object) -> object:
        if type(value) is float:
            return self.rounded(value)
        if type(value) is not int:
            _digits(value)  # raises if a comma is the cause
            raise ValueError(f"{describe(value)} is not {article(self.name)} {self.name}, which holds numbers")
        try:
            result = self.rounded(float(value))
        except OverflowError:
            raise ValueError(f"{describe(value)} does not fit {self.name}") from None
        if result != value:
            raise ValueError(f"{value} loses digits as {self.name}: write {self.name}(...) if that is intended")
        return result

    def literal(self, value: object) -> object:
        if type(value) is int:
            try:
                return self.rounded(float(value))
            except OverflowError:
                raise ValueError(f"{describe(value)} does not fit {self.name}") from None
        return self.coerce(value)

    def adopt(self, value: object, blobs: Any) -> object:
        return self.coerce(convert_scalar(value))

    def rounded(self, value: float) -> float:
        """The nearest number of the type. Raises ValueError outside of its range."""
        if self.bits == 64:
            return value
        try:
            result: float = struct.unpack("<f", struct.pack("<f", value))[0]
        except OverflowError:
            raise ValueError(f"{value} does not fit {self.name}, whose largest number is 3.4e38") from None
        return result

    def explicit(self, value: object) -> float:
        """The result of `Double(x)`: the nearest number; text is parsed."""
        if isinstance(value, bool) or not isinstance(value, (int, float, str, decimal.Decimal)):
            raise ValueError(f"{self.name} can be made from a number or a string, not from {describe(value)}")
        digits = _digits(value)
        try:
            result = self.rounded(float(digits))
            if math.isfinite(result):
                return result
            raise ValueError(f"{describe(value)} is not a finite number")
        except OverflowError:
            raise ValueError(f"{describe(value)} does not fit {self.name}") from None
        except ValueError:
            raise ValueError(f"{describe(value)} is not a number that fits {self.name}") from None

    def text(self, value: Any) -> str:
        if self.bits == 32 and math.isfinite(value):
            for digits in range(6, 10):
                short = float(f"{value:.{digits}g}")
                if self.rounded(short) == value:
                    return format_float(short)
        return format_float(value)


class DecimalType(ScriptType):
    """Decimal numbers of 28 digits, for example for money."""

    name = "Decimal"
    is_immutable = True
    widens_from = frozenset(["Byte", "SByte", "Short", "UShort", "Int", "UInt", "Long", "ULong"])
    literal_forms = "a number"

    def holds(self, value: object) -> bool:
        return isinstance(value, decimal.Decimal)

    def coerce(self, value: object) -> object:
        if isinstance(value, bool) or not isinstance(value, (int, decimal.Decimal)):
            _digits(value)  # raises if a comma is the cause
            raise ValueError(f"{describe(value)} is not a Decimal: write Decimal(...) if that is intended")
        return self.bounded(decimal.Decimal(value))

    def literal(self, value: object) -> object:
        return self.bounded(decimal.Decimal(repr(value))) if type(value) is float else self.coerce(value)

    def adopt(self, value: object, blobs: Any) -> object:
        return self.coerce(convert_scalar(value))

    def bounded(self, value: decimal.Decimal) -> decimal.Decimal:
        """The value, if it is within range. Raises ValueError."""
        if not value.is_finite() or abs(value) > DECIMAL_MAX:
            raise ValueError(f"{describe(float(value))} is out of the range of Decimal, whose largest number is 7.9e28")
        return value

    def explicit(self, value: object) -> decimal.Decimal:
        """The result of `Decimal(x)`: the decimal number in the value's text."""
        if isinstance(value, bool) or not isinstance(value, (int, float, str, decimal.Decimal)):
            raise ValueError(f"Decimal can be made from a number or a string, not from {describe(value)}")
        try:
            return self.bounded(decimal.Decimal(repr(value) if isinstance(value, float) else _digits(value)))
        except decimal.InvalidOperation:
            raise ValueError(f"{describe(value)} is not a number") from None

    def text(self, value: Any) -> str:
        return format(value, "f")


INTEGERS = (
    IntegerType("Byte", 0, 255),
    IntegerType("SByte", -128, 127),
    IntegerType("Short", -(2**15), 2**15 - 1, "Byte SByte"),
    IntegerType("UShort", 0, 2**16 - 1, "Byte"),
    IntegerType("Int", -(2**31), 2**31 - 1, "Byte SByte Short UShort"),
    IntegerType("UInt", 0, 2**32 - 1, "Byte UShort"),
    IntegerType("Long", -(2**63), 2**63 - 1, "Byte SByte Short UShort Int UInt"),
    IntegerType("ULong", 0, 2**64 - 1, "Byte UShort UInt"),
)
FLOATS = (
    FloatingType("Float", 32, "Byte SByte Short UShort"),
    FloatingType("Double", 64, "Byte SByte Short UShort Int UInt Float"),
)
DECIMAL = DecimalType()
NUMBERS: tuple[IntegerType | FloatingType | DecimalType, ...] = (*INTEGERS, *FLOATS, DECIMAL)


def common_type(left: ScriptType, right: ScriptType) -> ScriptType | None:
    """The type in which an operator on two numbers works; None if they do not mix (Decimal and binary)."""
    floating = isinstance(left, FloatingType) or isinstance(right, FloatingType)
    for candidate in FLOATS if floating else (*INTEGERS, DECIMAL):
        if all(side is candidate or side.name in candidate.widens_from for side in (left, right)):
            return candidate
    return FLOATS[1] if floating and DECIMAL not in (left, right) else None


def _truncated_quotient(left: int, right: int) -> int:
    quotient = abs(left) // abs(right)
    return quotient if (left < 0) == (right < 0) else -quotient


def _integer_divide(left: int, right: int) -> int:
    if right == 0:
        raise ValueError(f"{left} divided by zero")
    return _truncated_quotient(left, right)


def _integer_remainder(left: int, right: int) -> int:
    if right == 0:
        raise ValueError(f"{left} divided by zero")
    return left - right * _truncated_quotient(left, right)


def _float_divide(left: float, right: float) -> float:
    if right == 0:
        raise ValueError(f"{left} divided by zero")
    return left / right


def _float_remainder(left: float, right: float) -> float:
    if right == 0:
        raise ValueError(f"{left} divided by zero")
    return math.fmod(left, right)


def _decimal_divide(left: decimal.Decimal, right: decimal.Decimal) -> decimal.Decimal:
    if right == 0:
        raise ValueError(f"{left} divided by zero")
    return _DECIMAL.divide(left, right)


def _decimal_remainder(left: decimal.Decimal, right: decimal.Decimal) -> decimal.Decimal:
    if right == 0:
        raise ValueError(f"{left} divided by zero")
    return _DECIMAL.remainder(left, right)


_COMPARISONS: dict[str, Callable[[Any, Any], bool]] = {
    "==": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}
_INTEGER: dict[str, Callable[[Any, Any], Any]] = {
    "+": operator.add,
    "-": operator.sub,
    "*": operator.mul,
    "/": _integer_divide,
    "%": _integer_remainder,
}
_FLOATING: dict[str, Callable[[Any, Any], Any]] = {**_INTEGER, "/": _float_divide, "%": _float_remainder}
_DECIMALS: dict[str, Callable[[Any, Any], Any]] = {
    "+": _DECIMAL.add,
    "-": _DECIMAL.subtract,
    "*": _DECIMAL.multiply,
    "/": _decimal_divide,
    "%": _decimal_remainder,
}


def _with_range_check(kind: IntegerType, symbol: str, compute: Callable[[Any, Any], Any]) -> Callable[[Any, Any], Any]:
    low, high, name = kind.low, kind.high, kind.name

    def apply(left: int, right: int) -> int:
        result: int = compute(left, right)
        if low <= result <= high:
            return result
        larger = "Decimal" if name.endswith("Long") else "Long"
        reason = f"{left} {symbol} {right} does not fit {name}, which holds {low} to {high}"
        raise NumberOverflowError(
            f"overflow: {reason}; declare the variable as `{larger}`, or write `{larger}(a) {symbol} b`"
        )

    return apply


def _float_operator(kind: FloatingType, symbol: str, compute: Callable[[Any, Any], Any]) -> Callable[[Any, Any], Any]:
    def apply(left: float, right: float) -> float:
        try:
            result = kind.rounded(float(compute(float(left), float(right))))
        except OverflowError:
            raise NumberOverflowError(f"overflow: {left} {symbol} {right} does not fit {kind.name}") from None
        if math.isinf(result) and not (math.isinf(left) or math.isinf(right)):
            raise NumberOverflowError(f"overflow: {left} {symbol} {right} does not fit {kind.name}")
        return result

    return apply


def _decimal_operator(symbol: str, compute: Callable[[Any, Any], Any]) -> Callable[[Any, Any], Any]:
    def apply(left: Any, right: Any) -> Any:
        try:
            return DECIMAL.bounded(compute(decimal.Decimal(left), decimal.Decimal(right)))
        except decimal.DecimalException:
            raise NumberOverflowError(f"overflow: {left} {symbol} {right} does not fit Decimal") from None

    return apply


def _arithmetic(kind: ScriptType, symbol: str) -> Callable[[Any, Any], Any]:
    if isinstance(kind, IntegerType):
        return _with_range_check(kind, symbol, _INTEGER[symbol])
    if isinstance(kind, FloatingType):
        return _float_operator(kind, symbol, _FLOATING[symbol])
    return _decimal_operator(symbol, _DECIMALS[symbol])


RANGE_PART: Final = 20_000
"""Range values generated per chunk, which takes a few milliseconds."""


def number_functions(kind: ScriptType) -> Iterator[tuple[str, str, str, Callable[[Any, Any], Any]]]:
    """Operators of a number type as activities: name, type of the result, description and function of each."""
    yield "Add", kind.name, "The sum, also written `a + b`.", _arithmetic(kind, "+")
    yield "Subtract", kind.name, "The difference, also written `a - b`.", _arithmetic(kind, "-")
    yield "Multiply", kind.name, "The product, also written `a * b`.", _arithmetic(kind, "*")
    yield "Divide", kind.name, "The quotient, also written `a / b`.", _arithmetic(kind, "/")
    yield "Compare", "Int", "-1 if `a` is less than `b`, 0 if they are equal, else 1.", lambda a, b: (a > b) - (a < b)


def _negation(kind: ScriptType) -> Callable[[Any, Any], Any]:
    minus = _arithmetic(kind, "-")
    if isinstance(kind, FloatingType):
        return lambda _, right: -right
    return lambda _, right: minus(0, right)


def numeric_operators() -> Iterator[Operator]:
    """All operators between numbers. Negation has no left side."""
    arithmetic = {(kind.name, symbol): _arithmetic(kind, symbol) for kind in NUMBERS for symbol in _INTEGER}
    for left in NUMBERS:
        yield Operator("-", "", left.name, left.name, _negation(left))
        for right in NUMBERS:
            common = common_type(left, right)
            if common is None:
                continue
            for symbol in _INTEGER:
                yield Operator(symbol, left.name, right.name, common.name, arithmetic[common.name, symbol])
            for symbol, compare in _COMPARISONS.items():
                yield Operator(symbol, left.name, right.name, "Bool", compare)


def comparisons(name: str) -> Iterator[Operator]:
    """Order and equality between two values of one type whose Python values can be compared."""
    for symbol, compare in _COMPARISONS.items():
        yield Operator(symbol, name, name, "Bool", compare)


def range_parts(kind: ScriptType, start: Any, stop: Any, step: Any, items_max: int) -> Iterator[list[Any]]:
    """The result of `<Numeric>.Range` in chunks: start, start + step, ... before stop. Raises ValueError eagerly."""
    if step == 0:
        raise ValueError("the step of a range must not be zero")
    if isinstance(kind, IntegerType):
        count = max(0, -((start - stop) // step))  # len(range(...)) is limited to 63 bits
    else:
        exact = (stop - start) / step
        if isinstance(exact, float) and not math.isfinite(exact):
            raise ValueError(f"a range from {start} to {stop} by {step} is too large: at most {items_max:,} items")
        count = max(0, math.ceil(exact))
        if isinstance(exact, float) and count > 1:  # (1.3 - 1) / 0.1 is slightly above 3
            trace = max(abs(start), abs(stop)) * 2.0 ** (-22 if kind.name == "Float" else -51)
            count -= abs(start + step * (count - 1) - stop) <= min(trace, abs(step) / 100)
    if count > items_max:
        raise ValueError(f"a range of {count:,} items is too large: at most {items_max:,} are allowed")
    places = (range(at, min(at + RANGE_PART, count)) for at in range(0, count, RANGE_PART))
    if isinstance(kind, IntegerType):
        return (list(range(start + step * part.start, start + step * part.stop, step)) for part in places)
    return ([kind.coerce(start + step * place) for place in part] for part in places)
