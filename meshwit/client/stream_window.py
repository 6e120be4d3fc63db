"""A stream's window: enough items in flight to keep the peers busy.

It doubles while items return within `EARLY_S` of being sent, and halves if they take longer than `LATE_S`.
"""

from __future__ import annotations

from typing import Final

WINDOW_MAX: Final = 4096
WINDOW_PER_SLOT: Final = 4
EARLY_S: Final = 0.2
LATE_S: Final = 2.0


class StreamWindow:
    """Adaptive limit on items in flight.

    Attributes:
        slots: known number of tasks that can run concurrently.
    """

    def __init__(self, slots: int) -> None:
        self.slots = max(1, slots)
        self._size = 0

    @property
    def size(self) -> int:
        """Maximum items in flight."""
        return max(self.slots * WINDOW_PER_SLOT, self._size)

    def returned(self, took_s: float, *, others_wait: bool) -> None:
        """Adjust to items that have come back after this time."""
        if took_s > LATE_S:
            self._size = self.size // 2
        elif took_s < EARLY_S and others_wait:
            self._size = min(WINDOW_MAX, 2 * self.size)
