"""Tells values that take long to be read, written or worked through: longer than other jobs and peers should wait."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from meshwit.long_messages import weight

LONG_PARTS: Final = 20_000
"""Parts of values that take longer than some 20 ms. Lower, and threads cost more than they save."""
LONG_BYTES: Final = 256 * 1024
"""The same for encoded values."""


def is_long(values: Iterable[Any]) -> bool:
    """True if values have many parts together."""
    return weight(list(values), LONG_PARTS) >= LONG_PARTS
