"""Match abbreviated device names."""

from __future__ import annotations

import re


def begins_name(name: str, start: str) -> bool:
    """True if `start` stands for a name. `laptop` does not stand for `laptop-2`: that is another device, and the first
    one may be gone."""
    rest = name.casefold().removeprefix(start.casefold())
    return name.casefold() != rest and re.fullmatch(r"-\d+", rest) is None
