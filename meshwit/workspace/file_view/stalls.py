"""Measures how long a task waits for files, and says when to report that to the leader. Core.

The leader alone decides what follows. It may answer that the task starts again on another device; `remote_files`
then ends the attempt with the fault `RECALLED`.
"""

import math
from typing import Final

STALL_S: Final = 0.2
"""A task that has waited for files this long, and for most of its time, is stalled."""
INTERVAL_SHARE: Final = 0.03
"""A report costs the task a round trip, so they become rarer. If higher, the leader decides later."""
DISTANT_S: Final = 0.005
"""Lookups count as waiting only if even the fastest has taken longer, or if they queued behind blocks. Otherwise a busy
device has delayed them."""


def find_interval_s(reported_s: float) -> float:
    """Return how much longer a task waits until it is reported again, after the report of this wait."""
    return max(STALL_S, reported_s * INTERVAL_SHARE)


class TaskWaits:
    """The waits of one task.

    Attributes:
        process: the worker process that runs it; 0 if it is not reported, since it could not start again.
        stalled_s: their total.
    """

    def __init__(self, process: int = 0) -> None:
        self.process = process
        self.stalled_s = self._reported_s = 0.0

    def take_report(self, task_s: float) -> bool:
        """Return whether the task, which has run for this long, is due to be reported."""
        due_s = max(self._reported_s + find_interval_s(self._reported_s), task_s / 2)
        is_due = bool(self.process) and self.stalled_s > due_s
        if is_due:
            self._reported_s = self.stalled_s
        return is_due


class StallMeter:
    """Distinguishes the waits on one link that a slow link has caused from those that a busy device has."""

    def __init__(self) -> None:
        self._fastest_lookup_s = math.inf

    def counts(self, waited_s: float, *, is_lookup: bool, was_queued: bool) -> bool:
        """Note a wait, and return whether it adds to a stall."""
        if is_lookup:
            self._fastest_lookup_s = min(self._fastest_lookup_s, waited_s)
        return not is_lookup or was_queued or self._fastest_lookup_s >= DISTANT_S
