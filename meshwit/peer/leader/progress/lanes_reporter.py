"""Reports what worker processes do to the watchers of jobs, ten times a second. Shell."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

from meshwit import events
from meshwit.events import Lane
from meshwit.peer.leader.running_job import RunningJob

LANES_INTERVAL_S: Final = 0.1


class LanesReporter:
    """Reports while any job is watched. To be made on the running loop.

    Args:
        jobs: those that run; the list may change.
        lanes: what each worker process does now.
    """

    def __init__(self, jobs: Sequence[RunningJob], lanes: Callable[[], Sequence[Lane]]) -> None:
        self._jobs = jobs
        self._lanes = lanes
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None

    def start(self) -> None:
        """Start reporting, if that does not run already."""
        if self._timer is None:
            self._timer = self._loop.call_later(LANES_INTERVAL_S, self._report)

    def close(self) -> None:
        """Stop reporting."""
        if self._timer is not None:
            self._timer.cancel()

    def _report(self) -> None:
        self._timer = None
        watched = [job for job in self._jobs if job.feed.watched]
        if not watched:
            return
        lanes = tuple(self._lanes())
        for job in watched:
            job.tell(events.LanesChanged(at=job.leader.elapsed(self._loop.time()), lanes=lanes))
        self.start()
