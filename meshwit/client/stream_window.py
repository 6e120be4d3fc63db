"""The window of a stream: the number of items that may be under way, enough to keep the peers busy.

It doubles while items return within `EARLY_S` of being sent, and halves if they take longer than `LATE_S`.
"""

from __future__ import annotations

from typing import Final

WINDOW_MAX: Final = 4096
WINDOW_PER_SLOT: Final = 4
EARLY_S: Final = 0.2
LATE_S: Final = 2.0


class StreamWindow:
    """See the module.

    Attributes:
        slots: tasks that can run at the same time, as far as known.
    """

    def __init__(self, slots: int) -> None:
        self.slots = max(1, slots)
        self._size = 0

    @property
    def size(self) -> int:
        """Items that may be under way."""
        return max(self.slots * WINDOW_PER_SLOT, self._size)

    def returned(self, took_s: float, *, others_wait: bool) -> None:
        """Adjust to items that have come back after this time."""
        if took_s > LATE_S:
            self._size = self.size // 2
        elif took_s < EARLY_S and others_wait:
            self._size = min(WINDOW_MAX, 2 * self.size)
