"""Spares a follower the traces that it has had: a leader that takes a job over runs the script from its beginning."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Final

from meshwit.events import JobEvent, Traced

REMEMBERED_MAX: Final = 100_000
"""Different traces; further ones may come twice."""


class WithoutRepeats:
    """Passes the events of one job on to a function, except traces that an earlier leader has told."""

    def __init__(self, on_event: Callable[[JobEvent], None]) -> None:
        self._on_event = on_event
        self._epoch = 0
        self._earlier: Counter[int] = Counter()
        self._present: Counter[int] = Counter()

    def __call__(self, event: JobEvent) -> None:
        """Take the next event."""
        if isinstance(event, Traced):
            if event.epoch > self._epoch:
                self._epoch, self._earlier, self._present = event.epoch, self._earlier | self._present, Counter()
            key = hash((event.line, event.text))
            if key in self._present or len(self._present) < REMEMBERED_MAX:
                self._present[key] += 1
                if self._present[key] <= self._earlier[key]:
                    return
        self._on_event(event)
