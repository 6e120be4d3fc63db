"""Format values for `Trace` and for string concatenation with `+`.

Nested arrays (`a = [a, a]`, sixty times) can be small in memory but huge as text, so output is built incrementally,
with a limit.
"""

import datetime
import decimal
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple, Protocol

from meshwit.blob import Blob
from meshwit.model.lazy_values import LazyValue

TEXT_CHARS_MAX = 4 * 1024 * 1024
NESTING_MAX = 100
INT_BITS_MAX = 13_000
"""Python neither writes nor reads much longer numbers."""
MISSING_TEXTS = r"[-\u2013?\s]*|#?n/?a|n\.[ad]\.|nan|null|none"
"""Case-insensitive pattern for strings that mean "missing" when sorting numbers."""


_NO_MORE = object()
_BRACKETS = {list: ("[", "]"), tuple: ("(", ")"), dict: ("{", "}")}
_WITH_PARTS = tuple(_BRACKETS)


class _Entry(NamedTuple):
    """A value of a map with its name."""

    name: object
    value: object


class FormatsValues(Protocol):
    """The part of a script type that formats and converts its values."""

    name: str

    def text(self, value: Any) -> str:
        """The text of one of its values."""
        ...

    def adopt(self, value: object, blobs: Any) -> object:
        """The result of an activity as one of its values."""
        ...


type TextOf = Callable[[Any], str]
"""Formats values whose script type cannot be inferred from their Python class."""

TYPES_OF_RECORDS: dict[type, FormatsValues] = {}
"""Script types by the Python class of their values, for messages about records of controllers."""


def _format_record(value: object) -> str:
    kind = TYPES_OF_RECORDS.get(type(value))
    return str(value) if kind is None else kind.text(value)


def text_of(value: object, other: TextOf = _format_record) -> str:
    """The text of a value whose script type is not known: by its Python class, otherwise from `other`.

    Raises:
        ValueError: it is longer than `TEXT_CHARS_MAX`, or nested deeper than `NESTING_MAX`.
    """
    if isinstance(value, (list, tuple, dict)):
        return _join_limited(value, other)
    return _format_plain(value, other)


def short_text(value: object, chars_max: int = 200) -> str:
    """The beginning of a value's text, for messages; never raises."""
    if isinstance(value, LazyValue):
        value = value.preview(chars_max)
    if isinstance(value, (list, tuple, dict)):
        shown = ""
        for piece in _pieces(value, _label, chars_max):
            shown += piece
            if len(shown) > chars_max:
                break
    else:
        shown = _format_plain(value, _label)
    return shown if len(shown) <= chars_max else shown[: chars_max - 1] + "…"


def _label(value: object) -> str:
    """The name of a file for a blob, the text of any other value."""
    return value.label if isinstance(value, Blob) else _format_record(value)


def quote_text(value: object, kind: FormatsValues | None = None) -> str:
    """The text of a value inside a collection or tuple, where strings have quotes. Raises ValueError."""
    if isinstance(value, str):
        escaped = value.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n").replace("\t", "\\t")
        return f'"{escaped}"'
    if value is None or kind is None:
        return text_of(value)
    return kind.text(value)


def format_float(value: float) -> str:
    """The shortest digits that read back as the same number: `2.0`, not `2`."""
    return repr(value)


def format_timespan(value: datetime.timedelta) -> str:
    """The time span as the language writes it: `[-][d.]hh:mm:ss[.ffffff]`."""
    sign, magnitude = ("-", -value) if value < datetime.timedelta(0) else ("", value)
    hours, rest = divmod(magnitude.seconds, 3600)
    minutes, seconds = divmod(rest, 60)
    days = f"{magnitude.days}." if magnitude.days else ""
    fraction = f".{magnitude.microseconds:06d}".rstrip("0") if magnitude.microseconds else ""
    return f"{sign}{days}{hours:02d}:{minutes:02d}:{seconds:02d}{fraction}"


def _format_plain(value: object, other: TextOf = _format_record) -> str:
    match value:
        case None:
            return "NULL"
        case bool():
            return "true" if value else "false"
        case int() if value.bit_length() > INT_BITS_MAX:
            return f"a number of about {int(value.bit_length() * 0.30103) + 1} digits"
        case float():
            return format_float(value)
        case str():
            return value
        case datetime.datetime():
            return value.isoformat(sep=" ")
        case datetime.timedelta():
            return format_timespan(value)
        case decimal.Decimal():
            return format(value, "f")
    return other(value)


def _join_limited(value: object, other: TextOf) -> str:
    pieces = []
    length = 0
    for piece in _pieces(value, other):
        pieces.append(piece)
        length += len(piece)
        if length > TEXT_CHARS_MAX:
            raise ValueError(f"the text of this value is too long: at most {TEXT_CHARS_MAX:,} characters are allowed")
    return "".join(pieces)


def _pieces(value: object, other: TextOf = _format_record, enough: int | None = None) -> Iterator[str]:
    """The text in pieces. Not recursive, since each piece would then cost as much as its depth. Deeper levels
    and longer strings than `enough` are cut."""
    around: list[tuple[Iterator[object], str]] = []
    follows = False
    while True:
        if follows:
            yield ", "
        follows = True
        if type(value) is _Entry:
            yield f"{quote_text(value.name)}: "
            value = value.value
        if not isinstance(value, _WITH_PARTS):
            yield (
                quote_text(value[: enough or TEXT_CHARS_MAX]) if isinstance(value, str) else _format_plain(value, other)
            )
        elif len(around) != enough:
            if enough is None and len(around) > NESTING_MAX:
                raise ValueError(f"this value is nested too deeply: at most {NESTING_MAX} levels are allowed")
            opening, closing = _BRACKETS[next(kind for kind in _WITH_PARTS if isinstance(value, kind))]
            yield opening
            parts: Any = value
            around.append((map(_Entry, parts, parts.values()) if isinstance(parts, dict) else iter(parts), closing))
            follows = False
        while around:
            value = next(around[-1][0], _NO_MORE)
            if value is not _NO_MORE:
                break
            yield around.pop()[1]
            follows = True
        else:
            return
