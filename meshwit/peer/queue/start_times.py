"""Parse `--at` and `--every`, and find when a job is due. Core; times are seconds since 1970.

A repeating job keeps its wall-clock time in the submitter's zone, whichever device starts it. When clocks go back, a
repeated time counts once, the first time. When they go forward, a skipped time is moved by the same amount.
"""

from __future__ import annotations

import re
from datetime import date, datetime, time, timedelta
from typing import Annotated, Final
from zoneinfo import ZoneInfo

import msgspec

DAYS: Final = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
AHEAD_MAX_S: Final = 366 * 86_400
Timestamp = Annotated[float, msgspec.Meta(ge=0, le=2**33)]

_AT: Final = re.compile(r"(?:(\d{4}-\d\d-\d\d)[ T])?(\d\d?:\d\d(?::\d\d)?)(?:\.\d+)?(?:(Z|[+-]\d\d:\d\d)|\s+(\S+))?")


class StartTimes(msgspec.Struct, frozen=True):
    """When a job is due: at `first`, and then on each of `weekdays` (0 is Monday) at `clock` in `zone`."""

    first: Timestamp
    weekdays: tuple[Annotated[int, msgspec.Meta(ge=0, le=6)], ...] = ()
    clock: time = time()
    zone: str = ""

    def next_after(self, moment: float) -> float | None:
        """The first due time after a moment; None if there is none. Raises ValueError for an unknown zone."""
        if moment < self.first:
            return self.first
        return _next(moment, self.weekdays, self.clock, _zone(self.zone)) if self.weekdays else None

    def __str__(self) -> str:
        days = "day" if len(self.weekdays) == len(DAYS) else ",".join(DAYS[each][:3] for each in self.weekdays)
        return f"every {days} at {self.clock:%H:%M} {self.zone}" if self.weekdays else "once"


def parse_start_times(at: str, every: str, local_zone: str, now: float) -> StartTimes:
    """The times that the options describe; without `at`, the first is now. Raises ValueError."""
    day, clock, zone_name = _parse_at(at, local_zone) if at else (None, None, local_zone)
    zone = _zone(zone_name)
    if clock is None:
        first, clock = now, datetime.fromtimestamp(now, zone).time().replace(microsecond=0, fold=0)
    elif day is None:
        first = _next(now, tuple(range(len(DAYS))), clock, zone)
    else:
        first = datetime.combine(day, clock, zone).timestamp()
    if not now <= first <= now + AHEAD_MAX_S:
        raise ValueError(f"`{at}` is {'in the past' if first < now else 'more than a year ahead'}")
    if not every:
        return StartTimes(first)
    weekday = datetime.fromtimestamp(first, zone).weekday()
    weekdays = (weekday,) if every.casefold() in ("week", "weekly") else parse_days(every)
    return StartTimes(first if weekday in weekdays else _next(first, weekdays, clock, zone), weekdays, clock, zone_name)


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


def _parse_at(text: str, local_zone: str) -> tuple[date | None, time, str]:
    invalid = ValueError(f"`{text}` is not a time, such as 22:00, '2027-03-01 22:00' or '22:00 Europe/Berlin'")
    if (found := _AT.fullmatch(text.strip())) is None:
        raise invalid
    day, clock, offset, zone = found.groups("")
    clock = f"0{clock}" if clock[1] == ":" else clock
    try:
        if offset:
            local = datetime.fromisoformat(f"{day}T{clock}{offset}").astimezone(_zone(local_zone))
            return local.date(), local.time(), local_zone
        return date.fromisoformat(day) if day else None, time.fromisoformat(clock), zone or local_zone
    except (ValueError, OverflowError):
        raise invalid from None


def _zone(name: str) -> ZoneInfo:
    try:
        return ZoneInfo(name)
    except (LookupError, ValueError, OSError):
        problem = f"`{name}` is not a time zone" if name else "the time zone of this device is unknown"
        raise ValueError(f"{problem}: name one as in '22:00 Europe/Berlin'") from None


def _next(moment: float, weekdays: tuple[int, ...], clock: time, zone: ZoneInfo) -> float:
    day = datetime.fromtimestamp(moment, zone).date() - timedelta(days=1)
    while (due := datetime.combine(day, clock, zone).timestamp()) <= moment or day.weekday() not in weekdays:
        day += timedelta(days=1)
    return due
