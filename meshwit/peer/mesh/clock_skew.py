"""Detect clock skew against other devices: certificates and limits need synchronized clocks. Core."""

from collections.abc import Mapping
from typing import Final, NamedTuple

from meshwit.peer.control.api import Finding

DIFFERENT_S: Final = 300.0
"""Reported clock readings may be two minutes old, and certificates tolerate ten."""
WATCH_GAP_S_MAX: Final = 60.0
"""After a longer pause between looks, as in sleep, a new reading may be as old as the pause."""


def format_duration(seconds: float) -> str:
    """Format a duration in a single unit."""
    if seconds < 100:
        return f"{round(seconds)} s"
    return f"{round(seconds / 60)} min" if seconds < 6000 else f"{round(seconds / 3600)} h"


class _Reading(NamedTuple):
    """A member's clock, as this device first saw it at `seen_at`.

    A reading is fresh if it replaced another while the member was online and this device was awake. Any other has an
    unknown age: a member that returns is online before it has replaced the reading from before its absence.
    """

    clock: float
    seen_at: float
    is_fresh: bool

    def measure_lead_s(self, wall: float, now: float) -> float:
        """Return how far this device's clock is ahead. Age can explain a reading in the past, but not in the future."""
        lead_s = wall - self.clock - (now - self.seen_at)
        return lead_s if self.is_fresh else min(lead_s, 0.0)


class ClockDifferences:
    """Other members' clock readings and when each was reported. Times are `now`, monotonic seconds."""

    def __init__(self) -> None:
        self._readings: dict[str, _Reading] = {}
        self._looked_at = 0.0

    def look(self, clocks: Mapping[str, float], wall: float, now: float) -> Finding | None:
        """Return a finding if this device's clock differs from most others, else None.

        Args:
            clocks: the last reading from each online member, by name.
            wall: this device's clock reading.
        """
        was_watching = now - self._looked_at <= WATCH_GAP_S_MAX
        self._looked_at = now
        previous, self._readings = self._readings, {}
        for name, clock in clocks.items():
            if name in previous and previous[name].clock == clock:
                self._readings[name] = previous[name]
            else:
                self._readings[name] = _Reading(clock, now, is_fresh=was_watching and name in previous)
        ahead = sorted((reading.measure_lead_s(wall, now) for reading in self._readings.values()), key=abs)
        ahead_s = ahead[(len(ahead) - 1) // 2] if ahead else 0.0
        if abs(ahead_s) < DIFFERENT_S:
            return None
        others = "the others" if len(ahead) > 1 else next(iter(self._readings))
        return Finding(
            state="fail",
            what=f"clock: {format_duration(abs(ahead_s))} {'ahead of' if ahead_s > 0 else 'behind'} {others}",
            why="once this device restarts, others may refuse it",
            do="set the clock of this device, preferably by enabling network time"
            if len(ahead) > 1
            else "set the clock of the device that is wrong, preferably by enabling network time",
        )
