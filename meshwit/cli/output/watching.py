"""Chooses the watcher of a job's events: a live view, lines for a log, JSON lines, or silence."""

import sys
import threading
from contextlib import AbstractContextManager, nullcontext
from typing import Final, Protocol

import msgspec

from meshwit.cli.output.plain_progress import QUIET_S, WATCH_S, PlainProgress
from meshwit.cli.output.show_progress import LiveProgress
from meshwit.cli.output.terminal import is_terminal
from meshwit.cli.result_options import ShownOptions
from meshwit.events import ItemFailed, JobEvent, LeaderChanged, Printed, StatementReached, WorkerDied

_NEWS: Final = (ItemFailed, Printed, StatementReached, WorkerDied)


class Watcher(Protocol):
    """Follows one job. Called from a thread other than its creator."""

    def __call__(self, event: JobEvent) -> None:
        """Receive an event."""

    def say(self, text: str) -> None:
        """Show a message about the run itself."""

    def lost(self) -> bool:
        """True if nobody reads the output any more, so that the job should be cancelled."""
        ...


class QuietWatcher:
    """Shows only messages about the run itself."""

    def __call__(self, event: JobEvent) -> None:
        """Ignore the event."""

    def say(self, text: str) -> None:
        """Print to stderr."""
        print(text, file=sys.stderr, flush=True)

    def lost(self) -> bool:
        """False: silence needs no reader."""
        return False


class EventLines(QuietWatcher):
    """Prints every event as a line of JSON on stdout."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._lost = False

    def __call__(self, event: JobEvent) -> None:
        """Print the event, unless the reader has gone."""
        line = msgspec.json.encode(event).decode()
        with self._lock:
            if self._lost:
                return
            try:
                print(line, flush=True)
            except OSError:
                self._lost = True

    def lost(self) -> bool:
        """True once writing has failed, as with `| head`."""
        return self._lost


class RecentEventFilter:
    """Shows the events of a job from some time on; of earlier ones only what its state or its results need.

    Args:
        watching: the watcher that shows them.
        at: seconds since the job started.
    """

    def __init__(self, watching: Watcher, at: float) -> None:
        self.say = watching.say
        self.lost = watching.lost
        self._watching = watching
        self._at = at
        self._news = _NEWS if isinstance(watching, EventLines) else (*_NEWS, LeaderChanged)

    def __call__(self, event: JobEvent) -> None:
        """Forward the event unless it is stale."""
        if event.at >= self._at or not isinstance(event, self._news):
            self._watching(event)


def make_watcher(options: ShownOptions) -> AbstractContextManager[Watcher]:
    """The watcher for these options and this terminal."""
    if options.as_json and options.watch:
        return nullcontext(EventLines())
    if options.quiet:
        return nullcontext(QuietWatcher())
    if is_terminal(sys.stderr):
        return LiveProgress(shows_failures=options.watch)
    return nullcontext(PlainProgress(WATCH_S, statements=True) if options.watch else PlainProgress(QUIET_S))
