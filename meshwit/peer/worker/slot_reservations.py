"""Reserves the idle slots of a caller's device for the runs that it recalls from other devices. Core.

A recalled run takes a while to end on its device and to arrive here. Its slot is still idle meanwhile, and without a
reservation every other stalled run would be recalled to it too.
"""

from __future__ import annotations

from collections import deque
from typing import Final

RESERVATION_S: Final = 10.0
"""A recalled run may never arrive. If lower, late runs share a slot; if higher, the slot recalls nothing for longer."""


class SlotReservations:
    """The reservations of one device. They only limit further recalls, and hold up no task."""

    def __init__(self) -> None:
        self._deadlines: deque[float] = deque()

    def has_unreserved(self, idle: int, now: float) -> bool:
        """Return whether one of this many idle slots is not reserved."""
        while self._deadlines and self._deadlines[0] <= now:
            self._deadlines.popleft()
        return idle > len(self._deadlines)

    def reserve(self, idle: int, now: float) -> bool:
        """Reserve one of this many idle slots, and return whether one was left."""
        if not self.has_unreserved(idle, now):
            return False
        self._deadlines.append(now + RESERVATION_S)
        return True

    def note_batch(self) -> None:
        """End the oldest reservation, because a batch has taken its slot."""
        if self._deadlines:
            self._deadlines.popleft()
