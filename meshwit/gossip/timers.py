"""Timers of the gossip core: a heap of (time, order, kind, key). A timer that is no longer needed is ignored when it
fires."""

import heapq
from enum import IntEnum


class Due(IntEnum):
    """The kind of a timer."""

    PROBE = 1
    """Probe the next member."""
    ASK = 2
    """A ping is late: ask others. Key: number of the probe."""
    FAIL = 3
    """A probe has failed. Key: its number."""
    RELAY = 4
    """A probe on behalf of another peer has failed. Key: its number."""
    VERDICT = 5
    """A suspect's time is over. Key: the member."""
    PUSH = 6
    """Push news."""
    SYNC = 7
    """Compare digests with a member."""
    REVIVE = 8
    """Ping a dead member."""
    SWEEP = 9
    """Remove expired records and old tombstones."""
    ASK_AGAIN = 10
    """Requested records may not have arrived. Key: number of the batch."""
    REPAIR_HINT = 11
    """Members that were considered dead are back: request their newer records."""


class Timers:
    """A heap of timers."""

    def __init__(self) -> None:
        self._heap: list[tuple[float, int, Due, int | str]] = []
        self._order = 0

    def at(self, when: float, due: Due, key: int | str = 0) -> None:
        """Sets a timer."""
        self._order += 1
        heapq.heappush(self._heap, (when, self._order, due, key))

    def next(self) -> float | None:
        """The time of the next timer."""
        return self._heap[0][0] if self._heap else None

    def pop(self, now: float) -> tuple[Due, int | str] | None:
        """Removes and returns the next due timer; None if none is due."""
        if not self._heap or self._heap[0][0] > now:
            return None
        _, _, due, key = heapq.heappop(self._heap)
        return due, key

    def cancel_next(self, due: Due, key: int | str) -> None:
        """Removes a timer if it is the next one, which saves a wake-up."""
        if self._heap and self._heap[0][2:] == (due, key):
            heapq.heappop(self._heap)

    def postpone(self, by_s: float) -> None:
        """Delays all timers by the same time."""
        self._heap = [(when + by_s, order, due, key) for when, order, due, key in self._heap]

    def __len__(self) -> int:
        return len(self._heap)
