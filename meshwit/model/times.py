"""Parse the dates, times, weekdays and weekly periods in options."""

import re
from datetime import date, datetime, time
from typing import Final
from zoneinfo import ZoneInfo

DAYS: Final = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
DAY_MINUTES: Final = 24 * 60
_CLOCK: Final = r"([01]?\d|2[0-4])(?::([0-5]\d))?"
_PERIOD: Final = re.compile(rf"([a-z][a-z,-]*)?\s*(?:{_CLOCK}-{_CLOCK})?", re.IGNORECASE)
_TIME: Final = re.compile(r"(?:(\d{4}-\d\d-\d\d)[ T])?(\d\d?:\d\d(?::\d\d)?)(?:\.\d+)?(?:(Z|[+-]\d\d:\d\d)|\s+(\S+))?")


def parse_date(text: str) -> date:
    """The day of `2027-03-01`. Raises ValueError."""
    try:
        return date.fromisoformat(text)
    except ValueError:
        raise ValueError(f"`{text}` is not a date, such as 2027-03-01") from None


def parse_days(text: str) -> tuple[int, ...]:
    """The weekdays of `day`, `mon-fri` or `sat,sun`. Raises ValueError."""
    if text.casefold() in ("day", "daily"):
        return tuple(range(len(DAYS)))
    numbers = {name: number for number, day in enumerate(DAYS) for name in (day, day[:3])}
    found: set[int] = set()
    for part in text.casefold().split(","):
        first, dash, last = part.strip().partition("-")
        if first not in numbers or (dash and last not in numbers):
            raise ValueError(f"`{text}` is not a set of days, such as day, mon-fri or sat,sun")
        length = (numbers[last or first] - numbers[first]) % len(DAYS) + 1
        found.update((numbers[first] + each) % len(DAYS) for each in range(length))
    return tuple(sorted(found))


def parse_time(text: str, local_zone: str) -> tuple[date | None, time, str]:
    """The day, if given, the time and the zone of `22:00` or `2027-03-01 22:00 Europe/Berlin`. Raises ValueError."""
    invalid = ValueError(f"`{text}` is not a time, such as 22:00, '2027-03-01 22:00' or '22:00 Europe/Berlin'")
    if (found := _TIME.fullmatch(text.strip())) is None:
        raise invalid
    day, clock, offset, zone = found.groups("")
    clock = f"0{clock}" if clock[1] == ":" else clock
    try:
        if offset:
            local = datetime.fromisoformat(f"{day}T{clock}{offset}").astimezone(parse_zone(local_zone))
            return local.date(), local.time(), local_zone
        return parse_date(day) if day else None, time.fromisoformat(clock), zone or local_zone
    except ValueError, OverflowError:
        raise invalid from None


def parse_zone(name: str) -> ZoneInfo:
    """The zone of `Europe/Berlin`. Raises ValueError."""
    try:
        return ZoneInfo(name)
    except LookupError, ValueError, OSError:
        problem = f"`{name}` is not a time zone" if name else "the time zone of this device is unknown"
        raise ValueError(f"{problem}: name one as in '22:00 Europe/Berlin'") from None


def parse_periods(text: str) -> list[tuple[int, int]]:
    """The starts and lengths in `mon-fri 18-8; sat,sun`, in minutes from Monday 00:00. Raises ValueError."""
    periods = []
    for part in map(str.strip, ("day" if text == "always" else text).split(";")):
        found = _PERIOD.fullmatch(part) if part else None
        if found is None:
            raise ValueError(f"`{text}` are not working hours, such as 18:00-08:00 or 'mon-fri 18-8; sat,sun'")
        start, end = (60 * int(found[at] or 0) + int(found[at + 1] or 0) for at in (2, 4))
        length = (end - start) % DAY_MINUTES or DAY_MINUTES
        periods += [(day * DAY_MINUTES + start, length) for day in parse_days(found[1] or "day")]
    return periods
