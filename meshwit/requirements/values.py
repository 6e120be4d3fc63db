"""Values in requirement expressions, and their comparison with capabilities.

Values of different types never match. Versions compare at the requested precision: 3.11.7 is `== 3.11` and `<=
3.11`, not `> 3.11`. Strings match exactly, and are ordered only as versions.

Capabilities come from other devices, so nothing here raises on them.
"""

import re
from typing import Any, Final

import msgspec

from meshwit.model.sizes import exact_size, parse_size, rough_size

_VERSION: Final = re.compile(r"v?([0-9]{1,18}(?:\.[0-9]{1,18}){0,15})(?:[-+.~_]?[A-Za-z][\w.+~-]*|[-+~_][\w.+~-]*)?")


class Number(msgspec.Struct, frozen=True):
    """A number or version as written: 3.10 is not 3.1."""

    digits: str

    def __str__(self) -> str:
        return self.digits


class Size(msgspec.Struct, frozen=True):
    """A size in bytes."""

    size: int

    def __str__(self) -> str:
        return exact_size(self.size)


class Text(msgspec.Struct, frozen=True):
    """A string. Contains at most one kind of quote, since there are no escapes."""

    text: str

    def __str__(self) -> str:
        quote = '"' if "'" in self.text else "'"
        return f"{quote}{self.text}{quote}"


class Truth(msgspec.Struct, frozen=True):
    """`true` or `false`."""

    value: bool

    def __str__(self) -> str:
        return "true" if self.value else "false"


type Value = Number | Size | Text | Truth


def is_true(value: object) -> bool:
    """True unless the capability is unknown, false, zero, empty or "no"."""
    match value:
        case bool():
            return value
        case int() | float():
            return value != 0
        case str():
            return value.strip().lower() not in ("", "0", "false", "no")
        case list() | tuple() | dict():
            return len(value) > 0
    return False


def comparable(given: object, wanted: Value, *, ordered: bool) -> tuple[Any, Any] | None:
    """The capability and the wanted value as a pair that Python compares; None if they are of different kinds."""
    if isinstance(given, (int, float)) and not isinstance(given, bool):  # the common case; patterns are slow
        if isinstance(wanted, Number):
            return (given, _number(wanted.digits)) if wanted.digits.count(".") <= 1 else None
        return (given, wanted.size) if isinstance(wanted, Size) else None
    match wanted, given:
        case Truth(value=value), bool():
            return None if ordered else (given, value)
        case Truth(), str():
            is_truth = given.strip().lower() in ("true", "false") and not ordered
            return (given.strip().lower(), str(wanted)) if is_truth else None
        case _, bool():
            return None
        case Text(text=text), str():
            return _versions(given, text) if ordered else (given, text)
        case Number(digits=digits), str():
            return _versions(given, digits)
        case Size(size=size), str():
            try:
                return parse_size(given), size
            except ValueError:
                return None
    return None


def _number(digits: str) -> int | float:
    return float(digits) if "." in digits else int(digits)


def _versions(given: str, wanted: str) -> tuple[tuple[int, ...], tuple[int, ...]] | None:
    """Both versions as numbers, at the precision of `wanted`; None if either is not a version."""
    found, asked = _VERSION.fullmatch(given.strip()), _VERSION.fullmatch(wanted.strip())
    if found is None or asked is None:
        return None
    wanted_parts = tuple(int(part) for part in asked[1].split("."))
    given_parts = tuple(int(part) for part in found[1].split("."))
    return (*given_parts, *(0,) * len(wanted_parts))[: len(wanted_parts)], wanted_parts


def described(given: object, wanted: Value) -> str:
    """The capability in words, for messages that also name the wanted value."""
    match given:
        case None:
            return "none"
        case bool():
            return str(Truth(given))
        case int() | float():
            if isinstance(wanted, Size) and 0 <= given < 2**63:
                return _distinct_size(given, wanted.size)
            return f"{given}" if isinstance(given, float) or abs(given) < 2**63 else "a number beyond 64 bits"
        case str():
            shown = "".join(one if one.isprintable() else "?" for one in given[:60])
            return f"'{shown}'" if len(given) <= 60 else f"'{shown}…'"
    return "something else"


def _distinct_size(given: float, wanted: int) -> str:
    """The size in words, precise enough to differ from the wanted one: 7.98 GiB, not 8.0."""
    for digits in (1, 2, 3):
        if given == wanted or rough_size(given, digits) != rough_size(wanted, digits):
            return rough_size(given, digits)
    return f"{given} B"
