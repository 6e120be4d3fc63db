"""Tells values that take long to be read, written or worked through: longer than other jobs and peers should wait."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice
from typing import Any, Final

LONG_PARTS: Final = 20_000
"""Parts of values that take longer than some 20 ms. Lower, and threads cost more than they save."""
LONG_BYTES: Final = 256 * 1024
"""The same for encoded values."""
_DEPTH: Final = 3
_CHARACTERS: Final = 1_000
"""Characters of a text that count as one part."""


def is_long(values: Iterable[Any]) -> bool:
    """True if a few values have many parts, estimated in microseconds from some of those."""
    return sum(_parts(value, _DEPTH) for value in values) >= LONG_PARTS


def _parts(value: Any, depth: int) -> float:
    kind = type(value)
    if kind is str:
        return 1 + len(value) / _CHARACTERS
    if kind is dict:
        seen = list(islice(value.values(), 8))
    elif kind is list or kind is tuple:
        seen = [value[0], value[len(value) // 2], value[-1]] if len(value) > 3 else value
    else:
        return 1
    if not seen or not depth:
        return 1 + len(value)
    return 1 + len(value) * sum(_parts(each, depth - 1) for each in seen) / len(seen)
