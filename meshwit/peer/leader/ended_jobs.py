"""Jobs that ended lately at this leader, kept to list them and to explain where their items ran.

Only jobs that outlive their leader are kept here. The outcome of others is with the program that started them, and
nobody else holds it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import Final

from meshwit.peer.leader.job_leader import JobLeader
from meshwit.peer.leader.running_job import RunningJob

ENDED_MAX: Final = 32
ITEMS_MAX: Final = 1_000_000
"""In the Grid steps of all of them; their ledgers take some ten bytes an item."""
SHORT_CHARACTERS: Final = 100_000
"""Beyond these, two characters of a script count as an item: compiled, each takes some 60 bytes."""


class EndedJobs:
    """Ended jobs, in the order of their ends."""

    def __init__(self) -> None:
        self._jobs: deque[tuple[RunningJob, int]] = deque()  # each with its count of items
        self._items = 0

    def __iter__(self) -> Iterator[RunningJob]:
        return (job for job, _ in self._jobs)

    def __reversed__(self) -> Iterator[RunningJob]:
        return (job for job, _ in reversed(self._jobs))

    def add(self, job: RunningJob) -> list[object]:
        """Add a job, and drop the oldest beyond the limits. The last one stays, however large it is. Returns the long
        programs of dropped jobs, to be freed in parts."""
        programs: list[object] = []
        if not job.is_replicated:
            return programs
        items = _items(job) + max(0, len(job.leader.program.text) - SHORT_CHARACTERS) // 2
        self._jobs.append((job, items))
        self._items += items
        while len(self._jobs) > 1 and (len(self._jobs) > ENDED_MAX or self._items > ITEMS_MAX):
            oldest, items = self._jobs.popleft()
            self._items -= items
            if len(oldest.leader.program.text) > SHORT_CHARACTERS:
                programs.append(oldest.leader.program)
        return programs


def _items(job: RunningJob) -> int:
    assert isinstance(job.leader, JobLeader)
    return sum(step.total for step in job.leader.explanations.values())
