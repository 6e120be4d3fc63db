"""Find when a job with `--at` or `--every` is due. Core; times are seconds since 1970.

A repeating job keeps its wall-clock time in the submitter's zone, whichever device starts it. When clocks go back, a
repeated time counts once, the first time. When they go forward, a skipped time is moved by the same amount.
"""

from datetime import datetime, time, timedelta
from typing import Annotated, Final
from zoneinfo import ZoneInfo

import msgspec

from meshwit.model.times import DAYS, parse_days, parse_time, parse_zone

AHEAD_MAX_S: Final = 366 * 86_400
Timestamp = Annotated[float, msgspec.Meta(ge=0, le=2**33)]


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
        return _next(moment, self.weekdays, self.clock, parse_zone(self.zone)) if self.weekdays else None

    def __str__(self) -> str:
        days = "day" if len(self.weekdays) == len(DAYS) else ",".join(DAYS[each][:3] for each in self.weekdays)
        return f"every {days} at {self.clock:%H:%M} {self.zone}" if self.weekdays else "once"


def parse_start_times(at: str, every: str, local_zone: str, now: float) -> StartTimes:
    """The times that the options describe; without `at`, the first is now. Raises ValueError."""
    day, clock, zone_name = parse_time(at, local_zone) if at else (None, None, local_zone)
    zone = parse_zone(zone_name)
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


def _next(moment: float, weekdays: tuple[int, ...], clock: time, zone: ZoneInfo) -> float:
    day = datetime.fromtimestamp(moment, zone).date() - timedelta(days=1)
    while (due := datetime.combine(day, clock, zone).timestamp()) <= moment or day.weekday() not in weekdays:
        day += timedelta(days=1)
    return due
