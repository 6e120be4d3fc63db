"""Parse dates and time spans in script syntax, and looser stopwatch readings."""

from __future__ import annotations

import datetime
import re
from typing import Final, NamedTuple

MONTH_NAMES: Final = (
    "jan(?:uary?|vier)?|feb(?:ruary?)?|m[aä]r(?:ch|s|z)?|apr(?:il)?|ma[yi]|jun[ei]?|jul[yi]?|aug(?:ust)?"
    "|sep(?:t|temb(?:er|re))?|o[ck]t(?:ob(?:er|re))?|nov(?:emb(?:er|re))?|de[cz](?:emb(?:er|re))?"
    "|jan(?:v|eiro|uari)|febr(?:er|ero|uari)?|febbraio|mar(?:zo|ts)|aprile|mayo|ju[nl][ih]o|august(?:i|us)"
    "|(?:sept|nov)iembre|novembro|octubre"
)
"""Lowercase pattern for English month names, and those with similar prefixes in other languages."""
_SPAN: Final = re.compile(r"(-)?(?:(\d+)\.)?(\d+):(\d{1,2})(?::(\d{1,2})(?:\.(\d{1,7}))?)?")
_READING: Final = re.compile(r"(\d{1,15}(?::\d\d){0,2})(?:[.,](\d{1,15}))?")


def parse_datetime(text: str) -> datetime.datetime:
    """Parse `2026-01-31 18:00` or `2026/01/31`. Raises ValueError."""
    return datetime.datetime.fromisoformat(text.replace("/", "-"))


def parse_span(text: str) -> datetime.timedelta:
    """A time span as scripts write it: `6:12:14`, `1.06:12:14`. Raises ValueError with the reason."""
    found = _SPAN.fullmatch(text.strip())
    if found is None or int(found[4]) > 59 or int(found[5] or 0) > 59:
        raise ValueError(f'"{text}" is not a time span: write "6:12:14" or "1.06:12:14" (days.hours:minutes:seconds)')
    days, hours, minutes, seconds = (int(part or 0) for part in found.group(2, 3, 4, 5))
    micros = int((found[6] or "").ljust(6, "0")[:6])
    try:
        span = datetime.timedelta(days, seconds, micros, minutes=minutes, hours=hours)
    except OverflowError:
        raise ValueError(f'"{text}" is too long for a time span') from None
    return -span if found[1] else span


def try_parse_span(text: str) -> datetime.timedelta | None:
    """Parse a time span such as `6:05` or `-1.06:05:00`; None if invalid."""
    try:
        return parse_span(text) if ":" in text else None
    except ValueError:
        return None


class Reading(NamedTuple):
    """A number or a time of unknown unit, as `59.80` or `1:02,35`.

    Attributes:
        parts: the numbers between its colons.
        fraction: the digits behind its point or comma.
    """

    parts: tuple[int, ...]
    fraction: str

    @property
    def is_time(self) -> bool:
        """True if it has a colon."""
        return len(self.parts) > 1


def parse_reading(text: str) -> Reading | None:
    """Parse a reading; None if invalid."""
    found = _READING.fullmatch(text)
    return None if found is None else Reading(tuple(map(int, found[1].split(":"))), found[2] or "")
