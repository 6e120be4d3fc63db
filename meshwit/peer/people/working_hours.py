"""The weekly hours in which a device works for others, by its own clock. Core."""

from datetime import datetime

from meshwit.model.times import DAY_MINUTES, parse_periods


class WorkingHours:
    """Periods such as `mon-fri 18:00-08:00; sat,sun`. One that passes midnight belongs to the day on which it begins.

    Raises:
        ValueError: the string has another form.
    """

    def __init__(self, text: str) -> None:
        self._periods = parse_periods(text)

    def __contains__(self, moment: datetime) -> bool:
        minute = moment.weekday() * DAY_MINUTES + 60 * moment.hour + moment.minute
        return any((minute - start) % (7 * DAY_MINUTES) < length for start, length in self._periods)
