"""Limit the connections and the rate of a relay. Core."""

import math
from collections import Counter
from typing import Final

DEFAULT_MBIT: Final = 100.0
CIRCUITS_MAX: Final = 256
"""Each takes two file descriptors."""
CIRCUITS_PER_CALLER_MAX: Final = 64
_BURST_S: Final = 0.1


class RelayBudget:
    """What a relay may still do.

    Attributes:
        mbit: the limit for all connections and both directions together, in Mbit/s; 0 turns relaying off.
        relayed_bytes: the total so far.
    """

    def __init__(self, mbit: float = DEFAULT_MBIT) -> None:
        self.mbit = mbit
        self.circuits_max, self.per_caller_max = CIRCUITS_MAX, CIRCUITS_PER_CALLER_MAX
        self.relayed_bytes = 0
        self._circuits: Counter[str] = Counter()
        self._due = float("-inf")

    def acquire(self, caller: str) -> bool:
        """Count a new circuit until `release`; False if it is over a limit."""
        if (
            not self.mbit
            or self._circuits.total() >= self.circuits_max
            or self._circuits[caller] >= self.per_caller_max
        ):
            return False
        self._circuits[caller] += 1
        return True

    def release(self, caller: str) -> None:
        """Stop counting a circuit."""
        self._circuits -= Counter([caller])

    def spend(self, size: int, now: float) -> float:
        """Count copied bytes; returns the seconds to wait before copying more on that connection."""
        self.relayed_bytes += size
        if not self.mbit:
            return math.inf
        self._due = max(self._due, now - _BURST_S) + 8 * size / (self.mbit * 1e6)
        return max(0.0, self._due - now)
