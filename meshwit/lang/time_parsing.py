"""Parses time spans in script syntax, and recognizes the names of months."""

import datetime
import re
from typing import Final

MONTH_NAMES: Final = (
    "jan(?:uary?|vier)?|feb(?:ruary?)?|m[aä]r(?:ch|s|z)?|apr(?:il)?|ma[yi]|jun[ei]?|jul[yi]?|aug(?:ust)?"
    "|sep(?:t|temb(?:er|re))?|o[ck]t(?:ob(?:er|re))?|nov(?:emb(?:er|re))?|de[cz](?:emb(?:er|re))?"
    "|jan(?:v|eiro|uari)|febr(?:er|ero|uari)?|febbraio|mar(?:zo|ts)|aprile|mayo|ju[nl][ih]o|august(?:i|us)"
    "|(?:sept|nov)iembre|novembro|octubre"
)
"""Lowercase pattern for English month names, and those with similar prefixes in other languages."""
_SPAN: Final = re.compile(r"(-)?(?:(\d+)\.)?(\d+):(\d{1,2})(?::(\d{1,2})(?:\.(\d{1,7}))?)?")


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
