"""Read option values with the parsers in `meshwit.model`. Each function raises CommandError for an invalid value."""

from contextlib import suppress
from typing import Final

from meshwit.client.errors import CommandError
from meshwit.model.durations import parse_duration
from meshwit.model.number_ranges import parse_number_ranges
from meshwit.model.sizes import parse_size

SIZE_BYTES_MAX: Final = 2**63 - 1
"""The largest size that systems and messages can express."""


def read_size(text: str, option: str, *, allows_zero: bool = False) -> int:
    """Return a size in bytes."""
    with suppress(ValueError):
        if (size := parse_size(text)) <= SIZE_BYTES_MAX and (size or allows_zero):
            return size
    raise CommandError(f"{option}: `{text}` is not a size", "for example, 2GiB, 512MB or 1000000")


def read_duration(text: str, option: str, *, needs_unit: bool = True, days_max: float = 366) -> float:
    """Return a duration in seconds.

    Args:
        needs_unit: refuse a bare number other than 0, since nobody would mean seconds by `--keep 7`.
    """
    if needs_unit and text != "0" and not text.strip()[-1:].isalpha():
        raise CommandError(f"{option}: `{text}` has no unit", "for example, 90s, 30min, 12h or 7d")
    try:
        return parse_duration(text, option, days_max=days_max)
    except ValueError as error:
        raise CommandError(str(error)) from None


def read_ranges(text: str, noun: str) -> list[int]:
    """Return the numbers of `10-50,80`."""
    try:
        return parse_number_ranges(text, noun)
    except ValueError as error:
        raise CommandError(str(error), "for example, 10-50,80") from None
