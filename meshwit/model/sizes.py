"""Parse and format sizes: `8GiB`, `500 MB`."""

import re
from typing import TYPE_CHECKING, Final

from meshwit.lazy import lazy_module

if TYPE_CHECKING:
    import fractions
else:
    fractions = lazy_module("fractions")

UNITS: Final = {
    "TiB": 2**40,
    "TB": 10**12,
    "GiB": 2**30,
    "GB": 10**9,
    "MiB": 2**20,
    "MB": 10**6,
    "KiB": 2**10,
    "KB": 10**3,
    "B": 1,
}
_SIZE: Final = re.compile(r"\s*(\d+(?:\.\d+)?)\s*([kmgtKMGT]?)([iI]?)[bB]?\s*")


def parse_size(text: str) -> int:
    """Bytes of `"2GiB"`, `"500 MB"`, `"4G"` or `"1000"`; the unit may be in any case. Raises ValueError."""
    found = _SIZE.fullmatch(text) if len(text) <= 100 else None
    if found is None:
        shown = text if len(text) <= 40 else f"{text[:39]}…"
        raise ValueError(f'"{shown}" is not a size: write "500MB" or "2GiB"')
    number, prefix, binary = found.groups()
    return int(fractions.Fraction(number) * UNITS[f"{prefix.upper()}{binary.lower()}B" if prefix else "B"])


def size_in_bytes(size: int | str) -> int:
    """Convert a byte count or a `parse_size` string to bytes. Raises ValueError."""
    return parse_size(size) if isinstance(size, str) else size


def exact_size(size: int) -> str:
    """The size in the largest unit without a remainder, so that `parse_size` reads back the same number."""
    unit = next((unit for unit, bytes_each in UNITS.items() if size and size % bytes_each == 0), "B")
    return f"{size // UNITS[unit]} {unit}"


def rough_size(size: float, digits: int = 1) -> str:
    """Format a size in a binary unit: `4.0 GiB`."""
    for unit in ("TiB", "GiB", "MiB", "KiB"):
        if size >= UNITS[unit]:
            return f"{size / UNITS[unit]:.{digits}f} {unit}"
    return f"{size:.0f} B"
