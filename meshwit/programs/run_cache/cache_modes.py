"""The two modes of the run cache, and how a user chooses one."""

from collections.abc import Mapping
from typing import Final, Literal, get_args

CacheMode = Literal["content", "times"]
"""Both compare contents. The second also compares the times of the files that a program has examined."""
IGNORE_VARIABLE: Final = "MESHWIT_CACHE_IGNORE"


def check_mode(mode: str | None) -> str:
    """Return the mode that an argument names, or an empty string for none. Raises ValueError."""
    if mode and mode not in get_args(CacheMode):
        raise ValueError(f'runs are cached by "content" or by "times", not by {mode!r}')
    return mode or ""


def is_by_content(mode: str, variables: Mapping[str, str]) -> bool:
    """Whether a run is cached by content. The variables decide if no mode is given. Raises ValueError."""
    words = variables.get(IGNORE_VARIABLE, "").replace(",", " ").lower().split()
    if unknown := set(words) - {"times", "session"}:  # session variables are ignored in any case
        raise ValueError(f"{IGNORE_VARIABLE} takes times and session, not {min(unknown)!r}")
    return mode == "content" if mode else "times" in words
