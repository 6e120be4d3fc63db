"""Decides when a task has waited so long for files that the caller's device should run it instead. Core.

`remote_files` reports each wait. Once the task is stalled, it asks the leader to reserve an idle slot of that device,
and ends the attempt with the fault `RECALLED`. Without a reservation, all stalled tasks would return for the same slot.
"""

from __future__ import annotations

import math
from typing import Final

STALL_S: Final = 0.2
"""A task that has waited for files this long, and for most of its time, is given back to an idle caller."""
STALL_S_MAX: Final = 30.0
"""A task that has waited longer stays, since a recall discards all that it has done."""
DISTANT_S: Final = 0.005
"""Lookups count as waiting only if even the fastest has taken longer, or if they queued behind blocks. Otherwise a busy
device has delayed them."""


class StallMeter:
    """Adds up how long the tasks of one view wait for files.

    Attributes:
        stalled_s: the total for the current task.
    """

    def __init__(self) -> None:
        self.stalled_s = 0.0
        self._fastest_lookup_s = math.inf

    def begin_task(self) -> None:
        """Start from zero, but keep what is known of the link."""
        self.stalled_s = 0.0

    def add_wait(self, waited_s: float, task_s: float, *, is_lookup: bool, was_queued: bool) -> bool:
        """Note a wait of a task that has run for `task_s`, and return whether the task should be recalled."""
        if is_lookup:
            self._fastest_lookup_s = min(self._fastest_lookup_s, waited_s)
            if self._fastest_lookup_s < DISTANT_S and not was_queued:
                return False
        self.stalled_s += waited_s
        return max(STALL_S, task_s / 2) < self.stalled_s < STALL_S_MAX
