"""Format and parse dates with patterns such as `dd.MM.yyyy`. Day and month names are English."""

import datetime
import re
from collections.abc import Callable
from functools import cache
from typing import Final, NamedTuple

_MONTHS: Final = (
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
)
_DAYS: Final = ("Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday")


class _Part(NamedTuple):
    """A pattern field: how it is formatted and which characters it matches."""

    text: Callable[[datetime.datetime], str]
    characters: str
    field: str = ""


_PARTS: Final = {
    "yyyy": _Part(lambda at: f"{at.year:04}", r"\d{4}", "year"),
    "yy": _Part(lambda at: f"{at.year % 100:02}", r"\d{2}", "short year"),
    "MMMM": _Part(lambda at: _MONTHS[at.month - 1], "|".join(_MONTHS), "month name"),
    "MMM": _Part(lambda at: _MONTHS[at.month - 1][:3], "|".join(each[:3] for each in _MONTHS), "month name"),
    "MM": _Part(lambda at: f"{at.month:02}", r"\d{2}", "month"),
    "M": _Part(lambda at: str(at.month), r"\d{1,2}", "month"),
    "dddd": _Part(lambda at: _DAYS[at.weekday()], "|".join(_DAYS)),
    "ddd": _Part(lambda at: _DAYS[at.weekday()][:3], "|".join(each[:3] for each in _DAYS)),
    "dd": _Part(lambda at: f"{at.day:02}", r"\d{2}", "day"),
    "d": _Part(lambda at: str(at.day), r"\d{1,2}", "day"),
    "HH": _Part(lambda at: f"{at.hour:02}", r"\d{2}", "hour"),
    "H": _Part(lambda at: str(at.hour), r"\d{1,2}", "hour"),
    "hh": _Part(lambda at: f"{at.hour % 12 or 12:02}", r"\d{2}", "clock hour"),
    "h": _Part(lambda at: str(at.hour % 12 or 12), r"\d{1,2}", "clock hour"),
    "mm": _Part(lambda at: f"{at.minute:02}", r"\d{2}", "minute"),
    "ss": _Part(lambda at: f"{at.second:02}", r"\d{2}", "second"),
    "fff": _Part(lambda at: f"{at.microsecond // 1000:03}", r"\d{3}", "millisecond"),
    "tt": _Part(lambda at: "PM" if at.hour >= 12 else "AM", "AM|PM", "half"),
}
_DATES: Final = {"year", "short year", "day"}
_LETTERS = re.compile(r"([A-Za-z])\1*|'([^']*)'")

_OTHER = re.compile(r"%-?([A-Za-z])")
_MEANT: Final = {
    "Y": "yyyy",
    "y": "yy",
    "m": "MM",
    "d": "dd",
    "H": "HH",
    "I": "hh",
    "M": "mm",
    "S": "ss",
    "p": "tt",
    "B": "MMMM",
    "b": "MMM",
    "A": "dddd",
    "a": "ddd",
}
"""Pattern equivalents of `strftime` directives."""


def format_with_pattern(moment: datetime.datetime, pattern: str) -> str:
    """Format a date with a pattern. Raises ValueError."""
    return "".join(part if isinstance(part, str) else part.text(moment) for part in _read(pattern))


def parse_with_pattern(text: str, pattern: str) -> datetime.datetime:
    """Parse a date with a pattern. Raises ValueError."""
    parts = _read(pattern)
    form = "".join(_separator_pattern(part) if isinstance(part, str) else f"({part.characters})" for part in parts)
    found = re.fullmatch(form, text.strip(), re.IGNORECASE)
    if found is None:
        raise ValueError(f'"{text}" does not have the form "{pattern}"')
    fields = [part.field for part in parts if not isinstance(part, str)]
    given = dict(zip(fields, found.groups(), strict=True))
    numbers = {name: int(value) for name, value in given.items() if value.isdecimal()}
    year = numbers.get("year", numbers.get("short year", 0) + (2000 if numbers.get("short year", 0) < 70 else 1900))
    named = given.get("month name", "")
    month = next((at for at, name in enumerate(_MONTHS, 1) if named and name.lower().startswith(named.lower())), 1)
    hour = numbers.get("hour", numbers.get("clock hour", 0))
    if "half" in given and "hour" not in given:
        hour = hour % 12 + 12 * (given["half"].upper() == "PM")
    try:
        return datetime.datetime(
            year,
            numbers.get("month", month),
            numbers.get("day", 1),
            hour,
            numbers.get("minute", 0),
            numbers.get("second", 0),
            1000 * numbers.get("millisecond", 0),
        )
    except ValueError as reason:
        raise ValueError(f'"{text}" is not a date: {reason}') from None


def _separator_pattern(text: str) -> str:
    """A regular expression for the text between two parts. Logs pad with spaces: `Dec  6`."""
    return " +".join(map(re.escape, re.split(" +", text)))


def _lowercase_fields(pattern: str) -> str:
    """Lowercase the day and year fields, unless it is a `strftime` pattern."""
    return pattern if "%" in pattern else pattern.replace("D", "d").replace("Y", "y")


@cache
def _read(pattern: str) -> tuple[str | _Part, ...]:
    """Split a pattern into fields and literals."""
    parts: list[str | _Part] = []
    end = 0
    for found in _LETTERS.finditer(pattern):
        parts.append(pattern[end : found.start()])
        end = found.end()
        if found[2] is not None:
            parts.append(found[2] or "'")
        elif found[0] in _PARTS:
            parts.append(_PARTS[found[0]])
        elif (meant := _OTHER.sub(lambda each: _MEANT.get(each[1], each[0]), _lowercase_fields(pattern))) != pattern:
            raise ValueError(f'"{pattern}" is written "{_fix_month_minute(meant)}" here')
        else:
            raise ValueError(
                f'"{found[0]}" in "{pattern}" is not a format code: choose from {", ".join(_PARTS)}; other '
                "letters go between '…'"
            )
    named = {part.field for part in parts if not isinstance(part, str)}
    if "minute" in named and not named & {"hour", "clock hour"}:
        raise ValueError(f'"mm" in "{pattern}" stands for minutes: a month is "MM"')
    if (meant := _fix_month_minute(pattern)) != pattern:
        raise ValueError(f'"{pattern}" is written "{meant}" here: "MM" is the month, "mm" the minute')
    return (*parts, pattern[end:])


def _fix_month_minute(pattern: str) -> str:
    """Correct the easily confused month and minute fields: months go next to days and years, minutes after hours."""
    found = [each for each in _LETTERS.finditer(pattern) if each[0] in _PARTS]
    fields = [_PARTS[each[0]].field for each in found]
    for match, before, after in zip(found, ["", *fields], [*fields[1:], ""], strict=False):
        behind_hour, start = before in ("hour", "clock hour"), match.start()
        if match[0] == "mm" and not behind_hour and after != "second" and {before, after} & _DATES:
            pattern = f"{pattern[:start]}MM{pattern[start + 2 :]}"
        elif match[0] == "MM" and behind_hour and (after not in _DATES or pattern[start - 1] == ":"):
            pattern = f"{pattern[:start]}mm{pattern[start + 2 :]}"
    return pattern
