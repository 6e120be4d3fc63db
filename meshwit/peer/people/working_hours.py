"""The weekly hours in which a device works for others, by its own clock. Core."""

from __future__ import annotations

import re
from datetime import datetime
from typing import Final

from meshwit.peer.queue.start_times import parse_days

_DAY: Final = 24 * 60
_CLOCK: Final = r"([01]?\d|2[0-4])(?::([0-5]\d))?"
_PERIOD: Final = re.compile(rf"([a-z][a-z,-]*)?\s*(?:{_CLOCK}-{_CLOCK})?", re.IGNORECASE)


class WorkingHours:
    """Periods such as `mon-fri 18:00-08:00; sat,sun`. One that passes midnight belongs to the day on which it begins.

    Raises:
        ValueError: the string has another form.
    """

    def __init__(self, text: str) -> None:
        self._periods: list[tuple[int, int]] = []
        """Start and length, in minutes from Monday 00:00."""
        for part in map(str.strip, ("day" if text == "always" else text).split(";")):
            found = _PERIOD.fullmatch(part) if part else None
            if found is None:
                raise ValueError(f"`{text}` are not working hours, such as 18:00-08:00 or 'mon-fri 18-8; sat,sun'")
            start, end = (60 * int(found[at] or 0) + int(found[at + 1] or 0) for at in (2, 4))
            length = (end - start) % _DAY or _DAY
            self._periods += [(day * _DAY + start, length) for day in parse_days(found[1] or "day")]

    def __contains__(self, moment: datetime) -> bool:
        minute = moment.weekday() * _DAY + 60 * moment.hour + moment.minute
        return any((minute - start) % (7 * _DAY) < length for start, length in self._periods)
