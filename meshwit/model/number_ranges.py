"""Lists of numbers as users type them."""

from typing import Final

NUMBERS_MAX: Final = 2**21


def parse_number_ranges(text: str, noun: str) -> list[int]:
    """The numbers of `10-50,80`. Raises ValueError."""
    found: list[int] = []
    for part in filter(None, text.split(",")):
        first, dash, last = part.strip().partition("-")
        is_range = first.isdecimal() and (last.isdecimal() or not dash)
        if not is_range or not 0 <= int(last or first) - int(first) < NUMBERS_MAX - len(found):
            raise ValueError(f'"{text}" is not a valid {noun} range')
        found += range(int(first), int(last or first) + 1)
    return list(dict.fromkeys(found))
