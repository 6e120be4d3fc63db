"""Jobs that ended lately at this leader, kept to list them and to explain where their items ran.

Only jobs that outlive their leader are kept here. The outcome of others is with the program that started them, and
nobody else holds it.
"""

from collections import deque
from collections.abc import Iterator
from typing import Final

from meshwit.peer.leader.process.leader_proxy import LeaderProxy
from meshwit.peer.leader.running_job import RunningJob

ENDED_MAX: Final = 32
ITEMS_MAX: Final = 1_000_000
"""Limit across all their Grid steps; assignments take roughly ten bytes per item."""


class EndedJobs:
    """Ended jobs, in the order of their ends."""

    def __init__(self) -> None:
        self._jobs: deque[tuple[RunningJob, int]] = deque()  # each with its count of items
        self._items = 0

    def __iter__(self) -> Iterator[RunningJob]:
        return (job for job, _ in self._jobs)

    def __reversed__(self) -> Iterator[RunningJob]:
        return (job for job, _ in reversed(self._jobs))

    def add(self, job: RunningJob) -> None:
        """Add a job, and drop the oldest beyond the limits. The last one stays, however large it is."""
        if not job.is_replicated:
            return
        items = _count_items(job)
        self._jobs.append((job, items))
        self._items += items
        while len(self._jobs) > 1 and (len(self._jobs) > ENDED_MAX or self._items > ITEMS_MAX):
            self._items -= self._jobs.popleft()[1]


def _count_items(job: RunningJob) -> int:
    if isinstance(job.leader, LeaderProxy):
        return job.leader.counted.total
    return sum(step.total for step in job.leader.explanations.values())
