"""Count the slot time that each job uses on this device, including tasks that fail or are killed. Core."""

from collections import Counter
from typing import NamedTuple

from meshwit.model.job_options import JobTicket


class _Running(NamedTuple):
    job: str
    ticket: JobTicket
    slots: float
    since: float


class UsageMeter:
    """Times the batches in the worker processes."""

    def __init__(self) -> None:
        self._running: dict[int, _Running] = {}
        self._used: dict[str, tuple[JobTicket, float]] = {}

    def start(self, batch: int, job: str, ticket: JobTicket, slots: float, now: float) -> None:
        """Note that a worker process began a batch."""
        self._running.setdefault(batch, _Running(job, ticket, slots, now))

    def stop(self, batch: int, now: float) -> None:
        """Note that a batch has ended, whether or not it began."""
        if (ran := self._running.pop(batch, None)) is not None:
            _, before = self._used.get(ran.job, (None, 0.0))
            self._used[ran.job] = ran.ticket, before + (now - ran.since) * ran.slots

    def tasks(self) -> Counter[str]:
        """The number of running tasks of each job."""
        return Counter(each.job for each in self._running.values())

    def take(self, now: float) -> dict[str, tuple[JobTicket, float]]:
        """Each job's ticket and slot-seconds since the last call."""
        for batch, running in list(self._running.items()):
            self.stop(batch, now)
            self._running[batch] = running._replace(since=now)
        used, self._used = self._used, {}
        return used
