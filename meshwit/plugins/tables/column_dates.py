"""Parse a column's strings as dates."""

import datetime
import re
from collections import Counter
from contextlib import suppress
from functools import partial
from itertools import filterfalse
from typing import Any, Final

from meshwit.lang.time_parsing import MONTH_NAMES
from meshwit.model.activity_warnings import warn
from meshwit.plugins.tables.column import NOTHING, Column
from meshwit.plugins.variables.times import parse_date

_TIME = r"(?:[ T]+(\d{1,2}:\d{2}(?::\d{2}(?:\.\d+)?)?)(?:\s?([APap])\.?[Mm]\.?)?)?"
_YEAR_FIRST = re.compile(r"\d{4}[-/.]\d{1,2}[-/.]\d{1,2}(?:[ T].*)?")
_ISO = re.compile(r"\d{4}-\d\d-\d\d(?:[ T](?!24)\d\d:\d\d(?::\d\d(?:\.\d{1,6})?)?)?", re.ASCII)
_YEAR_LAST = re.compile(rf"(\d{{1,2}})([-/.])(\d{{1,2}})\2(\d{{4}}|\d{{2}}){_TIME}")
_MONTHS: Final = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
_MONTH: Final = f"(?=({'|'.join(_MONTHS)}))(?:{MONTH_NAMES})"
_MONTH_NAME = re.compile(
    rf"(?:(?:mon|tue|wed|thu|fri|sat|sun)[a-z]{{0,6}},? )?(?:(\d\d?)(?:st|nd|rd|th)?[ -]{_MONTH}\.?[ -]"
    rf"|{_MONTH}\.? (\d\d?)(?:st|nd|rd|th)?,? (?=\d{{4}}))"
    rf"(\d{{4}}|\d\d)(?:(?:,| at)(?= ))?{_TIME}",
    re.IGNORECASE,
)
"""`31-Dec-25`, or `Wednesday, December 31, 2025 at 1:00 PM`."""
_END_OF_DAY = re.compile(r"(?<![^ T])24:00(?::00)?(?![:.\d])")
"""Meters write it for the beginning of the next day."""
_NANOSECONDS = re.compile(r":\d\d[.,]\d{6}\d*[1-9]")
_CENTURY: Final = 70
"""Two-digit years below this are in the current century."""
ORDERS: Final = ("d/m/y", "m/d/y")
YEAR_FIRST: Final = "y/m/d"
"""Dates with two-digit years are read in this order only if the user specifies it."""


def looks_like_date(text: str) -> bool:
    """True if a string has the form of a date, even an invalid one."""
    return bool(_YEAR_FIRST.fullmatch(text) or _YEAR_LAST.fullmatch(text) or _MONTH_NAME.fullmatch(text))


def orders_of(column: Column) -> dict[str, str]:
    """The day/month orders that some date in the column requires, each with that date."""
    orders = {}
    for text in column.texts:
        found = _YEAR_LAST.fullmatch(text)
        if found is None:
            continue
        if found[2] == "." or int(found[1]) > 12:
            orders[ORDERS[0]] = text
        elif int(found[3]) > 12:
            orders[ORDERS[1]] = text
    return orders


def parse_dates(column: Column, orders: set[str], *, is_given: bool) -> dict[str, Any] | None:
    """Parse the strings as dates; None if any is not a date."""
    first = next(filterfalse(NOTHING.fullmatch, column.texts), "")
    if not looks_like_date(first):
        return None
    texts = set(filterfalse(NOTHING.fullmatch, column.texts))
    if all(map(_ISO.fullmatch, texts)):
        with suppress(ValueError):
            return dict(zip(texts, map(datetime.datetime.fromisoformat, texts), strict=True))
    if all(_YEAR_FIRST.fullmatch(text) or _MONTH_NAME.fullmatch(text) for text in texts):
        try:
            found = {text: _parse_datetime(text) for text in texts}
        except ValueError:
            return None
        zones = Counter(moment.tzinfo is None for moment in found.values())
        if len(zones) == 1 and (fine := min(filter(_NANOSECONDS.search, texts), default="")):
            warn("characters-lost", f'"{fine}" and its column are cut to microseconds', column.place(fine))
        return dict(found) if len(zones) == 1 else None
    parts = {text: _YEAR_LAST.fullmatch(text) for text in texts}
    if None in parts.values():
        return None
    is_short = all(found is not None and len(found[4]) == 2 for found in parts.values())
    own = orders if YEAR_FIRST in orders and is_short else set(orders_of(column))
    if len(own) == len(ORDERS):
        return None
    if len(own or orders) != 1:
        text = min(texts)
        raise ValueError(
            f'{column.place(text)}: "{text}" may begin with the day or with the month: '
            'say which, `dates: "d/m/y"` or `dates: "m/d/y"`'
        )
    written = [found for found in parts.values() if found is not None]
    for order in (*(own or orders), *(orders if is_given else ())):
        try:
            dates = {found[0]: _parse_year_last(found, order) for found in written}
        except ValueError:
            continue
        if is_given and order not in orders:
            _check_order(column, order, *orders)
        return dates
    return None


def _check_order(column: Column, own: str, given: str) -> None:
    """Raise ValueError if a date contradicts the specified day/month order; dotted dates may use either."""
    text = orders_of(column)[own]
    if "." in text[:3] or given == YEAR_FIRST:
        warn(
            "format-assumed",
            f'"{text}" and its column are read as {own}, although `dates` is "{given}"',
            column.place(text),
        )
    else:
        raise ValueError(
            f'{column.place(text)}: "{text}" is not a date in the order "{given}": correct it, or keep the '
            f'column as it is by `texts: ["{column.name}"]`'
        )


def stray_date(column: Column) -> tuple[str, str] | None:
    """A string that prevents parsing the column as dates, and why; None if most strings are not dates."""
    texts = sorted(text for text in column.texts if not NOTHING.fullmatch(text))
    first = [text for text in texts if _YEAR_FIRST.fullmatch(text) or _MONTH_NAME.fullmatch(text)]
    last = [text for text in texts if _YEAR_LAST.fullmatch(text)]
    others = sorted({*texts} - {*first, *last})
    if len(first) + len(last) < 2 or len(others) > max(len(texts) // 4, len(texts) > 2):
        return None
    wrong = next((text for text in sorted(first + last) if not _is_date(text)), None)
    by_order = orders_of(column)
    if not others and wrong is None and len(by_order) > 1:
        return by_order[ORDERS[1]], f'"{by_order[ORDERS[1]]}" has the month first, "{by_order[ORDERS[0]]}" the day'
    if others or wrong is not None:
        stray = others[0] if others else str(wrong)
        return stray, f'"{stray}" is not a date'
    if zoned := [text for text in first if not last and _parse_datetime(text).tzinfo is not None]:
        return zoned[0], f'"{zoned[0]}" has an offset from UTC, "{min({*first} - {*zoned})}" has none'
    fewer, more = sorted((first, last), key=len)
    return (fewer[0], f'the date "{fewer[0]}" is written differently from "{more[0]}"') if fewer else None


def _is_date(text: str) -> bool:
    found = _YEAR_LAST.fullmatch(text)
    ways = (
        [partial(_parse_datetime, text)]
        if found is None
        else [partial(_parse_year_last, found, order) for order in ORDERS]
    )
    for way in ways:
        with suppress(ValueError):
            way()
            return True
    return False


def _parse_datetime(text: str) -> datetime.datetime:
    named = _MONTH_NAME.fullmatch(text)
    if named is not None:
        month = _MONTHS.index((named[2] or named[3]).casefold()) + 1
        return _combine(datetime.date(_year(named[5]), month, int(named[1] or named[4])), named[6], named[7])
    text, days = _END_OF_DAY.subn("00:00", text)
    try:
        return _later(parse_date(text, offset=False), days)
    except ValueError:
        return _later(parse_date(text, offset=True), days)


def _later(moment: datetime.datetime, days: int) -> datetime.datetime:
    """Raises ValueError beyond the year 9999."""
    return moment.combine(datetime.date.fromordinal(moment.toordinal() + days), moment.timetz()) if days else moment


def _year(digits: str) -> int:
    year = int(digits)
    return year if year > 99 else year + (2000 if year < _CENTURY else 1900)


def _parse_year_last(found: re.Match[str], order: str) -> datetime.datetime:
    parts = dict(zip(order.split("/"), (found[1], found[3], found[4]), strict=True))
    return _combine(datetime.date(_year(parts["y"]), int(parts["m"]), int(parts["d"])), *found.group(5, 6))


def _combine(day: datetime.date, clock: str | None, half: str | None) -> datetime.datetime:
    """Combine a day and a time; `half` is the first letter of AM or PM. Raises ValueError."""
    clock, days = _END_OF_DAY.subn("00:00", clock or "00:00")
    time = datetime.time.fromisoformat(clock if clock[2] == ":" else f"0{clock}")
    moment = _later(datetime.datetime.combine(day, time), days)
    if half and not 1 <= moment.hour <= 12:
        raise ValueError("not a valid hour on a 12-hour clock")
    return moment.replace(hour=moment.hour % 12 + 12 * (half in "Pp")) if half else moment
