"""The script types DateTime, DateTimeOffset and TimeSpan.

A DateTimeOffset without a written offset is in UTC. With local time the same script would give different results on
different devices.
"""

import calendar
import datetime
import operator
import re
from collections.abc import Iterator
from typing import Any

from meshwit.lang.offer import Operator
from meshwit.lang.time_parsing import parse_span
from meshwit.lang.types import Member, ScriptType
from meshwit.lang.value_conversion import convert_scalar
from meshwit.lang.value_text import format_timespan
from meshwit.plugins.variables.numbers import comparisons

_DATE = re.compile(
    r"(\d{4})[-/.](\d{1,2})[-/.](\d{1,2})"
    r"(?:[ T](\d{1,2}):(\d{2})(?::(\d{2})(?:[.,](\d{1,12}))?)?"
    r"\s*(Z|UTC|GMT|\+0000 UTC|[+-]\d{2}(?::?\d{2})?)?)?\s*"
)


def parse_date(text: str, *, offset: bool) -> datetime.datetime:
    """A date as scripts write it: `2025/07/18`, `2025/07/18 15:43`, ISO 8601. Raises ValueError with the reason."""
    found = _DATE.fullmatch(text.strip())
    if found is None:
        raise ValueError(f'"{text}" is not a date: write "2025/07/18", "2025/07/18 15:43" or ISO 8601')
    year, month, day, hour, minute, second = (int(part or 0) for part in found.group(1, 2, 3, 4, 5, 6))
    micros = int((found[7] or "").ljust(6, "0")[:6])
    zone = found[8]
    if zone and not offset:
        raise ValueError(f'"{text}" has an offset: use DateTimeOffset')
    try:
        moment = datetime.datetime(year, month, day, hour, minute, second, micros)
        return moment.replace(tzinfo=_zone(zone)) if offset else moment
    except ValueError as reason:
        raise ValueError(f'"{text}" is not a date: {reason}') from None


def _zone(text: str | None) -> datetime.tzinfo:
    if text in (None, "Z", "UTC", "GMT", "+0000 UTC"):
        return datetime.UTC
    assert text is not None
    digits = text[1:].replace(":", "")
    delta = datetime.timedelta(hours=int(digits[:2]), minutes=int(digits[2:] or 0))
    return datetime.timezone(-delta if text[0] == "-" else delta)


def months_later(moment: datetime.datetime, months: int) -> datetime.datetime:
    """The same day of another month, or its last. Raises ValueError beyond the years 1 to 9999."""
    year, month = divmod(moment.year * 12 + moment.month - 1 + months, 12)
    if not datetime.MINYEAR <= year <= datetime.MAXYEAR:
        raise ValueError(f"{months} months from {moment:%Y-%m-%d} is the year {year}: dates go from 1 to 9999")
    return moment.replace(year=year, month=month + 1, day=min(moment.day, calendar.monthrange(year, month + 1)[1]))


_PARTS = {
    name: Member("Int", operator.attrgetter(name.lower()))
    for name in ("Year", "Month", "Day", "Hour", "Minute", "Second")
} | {"Date": Member("DateTime", lambda value: datetime.datetime(value.year, value.month, value.day))}
_WITHOUT_OFFSET = Member("DateTime", lambda value: value.replace(tzinfo=None))


class DateTimeType(ScriptType):
    """A date and time without (DateTime) or with (DateTimeOffset) its offset from UTC."""

    is_immutable = True
    fails_late = True

    def __init__(self, name: str, *, offset: bool) -> None:
        self.name = name
        self.members = _PARTS | {"DateTime": _WITHOUT_OFFSET} if offset else _PARTS
        self.offset = offset
        self.literal_forms = '"2025/07/18", "2025/07/18 15:43" or ISO 8601'

    def holds(self, value: object) -> bool:
        return isinstance(value, datetime.datetime) and (value.tzinfo is not None) == self.offset

    def coerce(self, value: object) -> object:
        if isinstance(value, datetime.datetime) and value.tzinfo is not None and not self.offset:
            raise ValueError(f"{value} has an offset from UTC, so it is not a DateTime: `.DateTime` leaves it out")
        return super().coerce(value)

    def literal(self, value: object) -> object:
        if type(value) is datetime.date:  # a bare date means midnight, as in a string
            value = value.isoformat()
        return parse_date(value, offset=self.offset) if isinstance(value, str) else self.coerce(value)

    def adopt(self, value: object, blobs: Any) -> object:
        return self.coerce(convert_scalar(value))

    def text(self, value: Any) -> str:
        return str(value.isoformat(sep=" "))


class TimeSpanType(ScriptType):
    """A length of time, to the microsecond."""

    name = "TimeSpan"
    is_immutable = True
    fails_late = True
    literal_forms = '"6:12:14" or "1.06:12:14"'
    members = {
        "TotalDays": Member("Double", lambda value: value.total_seconds() / 86400),
        "TotalHours": Member("Double", lambda value: value.total_seconds() / 3600),
        "TotalMinutes": Member("Double", lambda value: value.total_seconds() / 60),
        "TotalSeconds": Member("Double", lambda value: value.total_seconds()),
        "TotalMilliseconds": Member("Double", lambda value: value.total_seconds() * 1000),
    }

    def holds(self, value: object) -> bool:
        return isinstance(value, datetime.timedelta)

    def literal(self, value: object) -> object:
        return parse_span(value) if isinstance(value, str) else self.coerce(value)

    def adopt(self, value: object, blobs: Any) -> object:
        return self.coerce(convert_scalar(value))

    def text(self, value: Any) -> str:
        return format_timespan(value)


DATE_TIME = DateTimeType("DateTime", offset=False)
DATE_TIME_OFFSET = DateTimeType("DateTimeOffset", offset=True)
TIME_SPAN = TimeSpanType()


def _with_range_check(compute: Any) -> Any:
    def apply(left: Any, right: Any) -> Any:
        try:
            return compute(left, right)
        except OverflowError:
            raise ValueError("the result is beyond the years 1 to 9999") from None

    return apply


def time_operators() -> Iterator[Operator]:
    """Order of dates and spans; date - date, date ± span, span ± span, -span, span * number."""
    for name in ("DateTime", "DateTimeOffset", "TimeSpan"):
        yield from comparisons(name)
    for name in ("DateTime", "DateTimeOffset"):
        yield Operator("-", name, name, "TimeSpan", _with_range_check(lambda left, right: left - right))
    for name in ("DateTime", "DateTimeOffset", "TimeSpan"):
        yield Operator("+", name, "TimeSpan", name, _with_range_check(lambda left, right: left + right))
        yield Operator("-", name, "TimeSpan", name, _with_range_check(lambda left, right: left - right))
    yield Operator("-", "", "TimeSpan", "TimeSpan", lambda _, right: -right)
    for number in ("Int", "Double"):
        yield Operator("*", "TimeSpan", number, "TimeSpan", _with_range_check(lambda left, right: left * right))
        yield Operator("*", number, "TimeSpan", "TimeSpan", _with_range_check(lambda left, right: left * right))
