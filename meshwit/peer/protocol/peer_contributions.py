"""Summary of which peer did what in a job, stored with its outcome so that it survives a leader restart. Core."""

import sys
from typing import Any, Final

import msgspec

from meshwit.peer.protocol.timeline import TimelineRecord

_EMPTY: Final[list[Any]] = []
NOBODY = 255
"""Index for items with no recorded peer."""


class StepAccount(msgspec.Struct, frozen=True, array_like=True):
    """Who ran the items of a Grid step: `doers` has one byte per item, an index into `names`."""

    place: int
    names: list[str]
    doers: bytes


class JobAccount(msgspec.Struct, frozen=True, array_like=True):
    """A job's work summary.

    Attributes:
        done, total: item counts of its Grid steps.
        done_by: finished items by peer name.
        lines: the explanation of the whole job.
        events: the latest incidents, each encoded separately.
        failed: `done` items without a result.
        unused: some stored ones have it.
        items: see `ItemLog.pack`.
        time_summary: see `TimeAccount.summarize`.
    """

    done: int = 0
    total: int = 0
    done_by: dict[str, int] = {}
    lines: list[str] = []
    steps: list[StepAccount] = []
    timeline: TimelineRecord | None = None
    events: list[bytes] = []
    failed: int = 0
    unused: tuple[str, ...] = ()
    items: bytes = b""
    time_summary: str = ""

    @property
    def listed(self) -> JobAccount:
        """The subset for job lists. Names and empty values are shared across jobs."""
        done_by = {sys.intern(name): count for name, count in self.done_by.items()}
        return JobAccount(
            done=self.done,
            total=self.total,
            done_by=done_by,
            lines=_EMPTY,
            steps=_EMPTY,
            timeline=None,
            events=_EMPTY,
            failed=self.failed,
            time_summary=self.time_summary,
        )

    def explain(self, item: int | None) -> list[str]:
        """Explain in readable sentences who ran the job, or one item of its Grid steps."""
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
