"""Estimate a step's remaining time, with a 90% interval. Core.

Two things are uncertain: the mean task duration, estimated from finished tasks, and the sum of those remaining. Both
shrink with the task count (our derivation, from the variance of a sum and a sample mean). As slots drain at the end,
up to the longest task is added (Graham 1969), typically half of one.
"""

import math

TWO_SIDED_90 = 1.645


class TimeLeft:
    """Durations of tasks seen so far, in seconds (Welford's running mean and variance)."""

    def __init__(self) -> None:
        self.count = 0
        self.mean_s = 0.0
        self.longest_s = 0.0
        self._squares = 0.0

    def add(self, seconds: float) -> None:
        """Add the duration of one task."""
        self.count += 1
        self.longest_s = max(self.longest_s, seconds)
        delta = seconds - self.mean_s
        self.mean_s += delta / self.count
        self._squares += delta * (seconds - self.mean_s)

    def estimate(self, left: int, slots: int) -> tuple[float, float, float] | None:
        """Seconds until `left` tasks have run on `slots` slots: likely, low and high. None until two tasks ended."""
        if self.count < 2:
            return None
        deviation = math.sqrt(self._squares / (self.count - 1))
        work = left * self.mean_s
        spread = TWO_SIDED_90 * deviation * math.sqrt(left + left * left / self.count)
        waits = (slots - 1) / slots if left else 0.0
        likely = work / slots + waits * self.mean_s / 2
        return likely, max(0.0, (work - spread) / slots), (work + spread) / slots + waits * self.longest_s
