"""Human-readable durations."""

from __future__ import annotations

import re


def duration_text(seconds: float) -> str:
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


def parse_duration(text: str, option: str) -> float:
    """The seconds of `90`, `1.5m` or `1h30m`; 0 if empty. Raises ValueError, which names the option."""
    parts = re.findall(r"(\d*\.?\d+)([smhd]?)", text.lower())
    seconds = sum(float(number) * {"m": 60, "h": 3600, "d": 86_400}.get(unit, 1) for number, unit in parts)
    if "".join(map("".join, parts)) != text.lower() or seconds > 40 * 86_400:
        raise ValueError(f"{option} takes a duration of up to 40 days, such as 90s, 10m or 1h30m, not {text!r}")
    return seconds
