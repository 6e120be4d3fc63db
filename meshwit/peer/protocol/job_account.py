"""Who did what in a job, as it is kept with the job's end: for people, also after the leader was restarted. Core."""

from __future__ import annotations

import sys
from typing import Any, Final

import msgspec

from meshwit.peer.protocol.timeline import TimelineRecord

_EMPTY: Final[list[Any]] = []
NOBODY = 255
"""Index for items of which nobody noted who did them."""


class StepAccount(msgspec.Struct, frozen=True, array_like=True):
    """Who did the items of a Grid step: `doers` has one byte an item, an index into `names`."""

    place: int
    names: list[str]
    doers: bytes


class JobAccount(msgspec.Struct, frozen=True, array_like=True):
    """See the module. Stored ones may have a ninth field, a list of texts, which is not read.

    Attributes:
        done, total: items of its Grid steps.
        done_by: the same by the name of the peer that did them.
        lines: what was to be explained of the whole job.
        events: the latest that say what befell it, each encoded by itself.
        failed: those of the `done` items that have no result.
    """

    done: int = 0
    total: int = 0
    done_by: dict[str, int] = {}
    lines: list[str] = []
    steps: list[StepAccount] = []
    timeline: TimelineRecord | None = None
    events: list[bytes] = []
    failed: int = 0

    @property
    def listed(self) -> JobAccount:
        """The part for lists of jobs. Names, and what is empty, are held once for all jobs."""
        done_by = {sys.intern(name): count for name, count in self.done_by.items()}
        return JobAccount(self.done, self.total, done_by, _EMPTY, _EMPTY, None, _EMPTY, self.failed)

    def explain(self, item: int | None) -> list[str]:
        """Explain who ran the job, or one item of its Grid steps: sentences for people."""
        if item is None:
            return self.lines
        found = []
        for step in self.steps:
            if item >= len(step.doers):
                found.append(f"step {step.place}: it has no item {item}")
                continue
            index = step.doers[item]
            who = step.names[index] if index < len(step.names) else ""
            found.append(
                f"step {step.place}: {f'{who} did item {item}' if who else f'nothing is recorded for item {item}'}"
            )
        return found or [f"nothing is recorded for item {item}"]
