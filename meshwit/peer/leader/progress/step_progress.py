"""Progress of a Grid step: items done, rate, and the time left with its range. Core."""

from collections import deque

from meshwit.events import Progressed
from meshwit.peer.leader.steps.step_run import StepRun

RATE_WINDOW_S = 10.0
"""The rate is that of the last ten seconds: shorter, it jumps; longer, it hides that a step slowed down."""


class StepProgress:
    """The progress of one Grid step.

    Args:
        number: of the step within its job, counted from 1.
        started: time at which it began.
        done: count of items whose results were known before.
    """

    def __init__(self, number: int, started: float, done: int) -> None:
        self.number = number
        self._seen: deque[tuple[float, int]] = deque([(started, done)])

    def event(self, step: StepRun, peers: dict[str, int], at: float, now: float) -> Progressed:
        """Build the event for now; `peers` is items done by peer name, `at` seconds since the job started."""
        while len(self._seen) > 1 and self._seen[1][0] <= now - RATE_WINDOW_S:
            self._seen.popleft()
        since, before = self._seen[0]
        done = step.done + step.awaiting_count
        rate = max(0, done - before) / (now - since) if now > since else 0.0
        self._seen.append((now, done))
        estimate = step.remaining.estimate(step.total - done, step.slots)
        likely, low, high = estimate if estimate is not None else (None, None, None)
        return Progressed(
            at=at,
            step=self.number,
            done=step.done,
            failed=step.failed,
            total=step.total,
            rate=rate,
            remaining_s=likely,
            remaining_low_s=low,
            remaining_high_s=high,
            peers=peers,
            unverified=step.awaiting_count,
        )
