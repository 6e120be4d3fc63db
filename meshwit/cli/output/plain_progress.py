"""Prints progress for a log: a line per event, and the state of each step at intervals."""

import sys
import threading

from meshwit import events
from meshwit.cli.output.progress_state import ProgressState, format_step

QUIET_S = 10.0
"""Seconds between reports of a running step; `WATCH_S` with `--watch`."""
WATCH_S = 1.0


class PlainProgress:
    """Prints to stderr. Events may come from any thread.

    Args:
        every_s: seconds between reports of a running step.
        statements: report each statement as well, and each failure.
    """

    def __init__(self, every_s: float = QUIET_S, statements: bool = False) -> None:
        self.state = ProgressState(shows_failures=statements)
        if statements:
            self.state.same_error_max = sys.maxsize
        self.every_s = every_s
        self.statements = statements
        self._lock = threading.Lock()
        self._reported_at = 0.0

    def __call__(self, event: events.JobEvent) -> None:
        """Apply an event and print its text, if any."""
        with self._lock:
            text = self.state.fold(event)
            if text:
                self.say(text)
            if self.statements and isinstance(event, events.StatementReached | events.Waited):
                self.say(self.state.now_doing)
            if isinstance(event, events.Progressed):
                self._notify(event)

    def _notify(self, event: events.Progressed) -> None:
        step = self.state.steps.get(event.step)
        if step is None:
            return
        ended = step.ended_at == event.at
        if ended and step.took_s < self.every_s and not self.statements:
            return  # a step that ends within the interval needs no line
        # A job that is found again after its leader was lost may have another clock.
        if ended or not 0 <= event.at - self._reported_at < self.every_s:
            self._reported_at = event.at
            self.say(format_step(step))

    def say(self, text: str) -> None:
        """Print a line atomically: other threads may print too."""
        print(f"{text}\n", end="", file=sys.stderr, flush=True)

    def lost(self) -> bool:
        """False: a log needs no reader."""
        return False
