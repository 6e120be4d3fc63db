"""Parse and format durations."""

import math
import re
from typing import Final

_UNIT_S: Final = {"": 1, "s": 1, "m": 60, "h": 3600, "d": 86_400, "w": 7 * 86_400}
_PART: Final = r"(\d*\.?\d+)\s*((?:sec(?:ond)?|min(?:ute)?|hour|day|week)s?|[smhdw]|\Z)"


def format_duration(seconds: float) -> str:
    """Format a duration: `0.4 s`, `12 s`, `3 min 20 s`, `2 h 5 min`."""
    if seconds < 9.95:
        return f"{seconds:.1f} s"
    whole = round(seconds)
    if whole < 60:
        return f"{whole} s"
    minutes, rest = divmod(whole, 60)
    if minutes < 60:
        return f"{minutes} min {rest} s" if rest else f"{minutes} min"
    hours, minutes = divmod(round(seconds / 60), 60)
    return f"{hours} h {minutes} min" if minutes else f"{hours} h"


def parse_duration(text: str, option: str, *, days_max: float = 40) -> float:
    """The seconds of `90`, `1.5m`, `1h30m` or `2 weeks`; 0 if empty. Raises ValueError, which names the option."""
    seconds = _count_seconds(text.lower()) if len(text) <= 100 else math.nan
    if not 0 <= seconds <= days_max * _UNIT_S["d"]:
        limit = f" of up to {days_max} days" if math.isfinite(days_max) else ""
        raise ValueError(f"{option} takes a duration{limit}, such as 90s, 10min or 1h30m, not {text!r}")
    return seconds


def _count_seconds(text: str) -> float:
    """NaN if the string is not a duration."""
    try:
        return float(text)
    except ValueError:
        if re.sub(_PART, "", text).strip():
            return math.nan
        return sum(float(number) * _UNIT_S[unit[:1]] for number, unit in re.findall(_PART, text))
