"""Pauses the jobs that are led on the losing side of a split network. Shell.

Such a pause is not recorded, since the next leader must not inherit it.
"""

import asyncio
from collections.abc import Callable

from meshwit.events import JobWaiting
from meshwit.peer.leader.leader_service import LeaderService
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.replication.replication_service import ReplicationService
from meshwit.peer.replication.settings import AWAITED_S


class SplitPauses:
    """Pauses a job while it waits for other devices. Create it on the running loop.

    Args:
        find_running: a job that is led here, by id.
    """

    def __init__(
        self,
        leader_service: LeaderService,
        replication: ReplicationService,
        find_running: Callable[[str], RunningJob | None],
    ) -> None:
        self._leader_service = leader_service
        self._replication = replication
        self._find_running = find_running
        self._loop = asyncio.get_running_loop()
        self._timers: dict[str, asyncio.TimerHandle] = {}
        self._stays_paused: dict[str, bool] = {}
        """The jobs that are paused here, and whether a person has paused them too."""

    def update(self, job: str) -> None:
        """The devices that a job waits for have changed, or its script has started."""
        if (running := self._find_running(job)) is None or running not in self._leader_service.jobs:
            return
        if not self._replication.core.list_awaited(job):
            stays_paused = self._stays_paused.get(job, True)
            self.forget(job)
            if not stays_paused:
                self._leader_service.perform(running, running.leader.resume(self._loop.time()))
        elif job not in self._timers and job not in self._stays_paused:
            self._timers[job] = self._loop.call_later(AWAITED_S, self._pause, running)

    def steered(self, job: str, *, is_paused: bool) -> None:
        """A person has paused or resumed a job. Resuming overrides the wait."""
        if job in self._stays_paused and is_paused:
            self._stays_paused[job] = True
        elif job in self._stays_paused:
            self.forget(job)
            self._replication.override(job)

    def forget(self, job: str) -> None:
        """A job no longer waits here."""
        self._stays_paused.pop(job, None)
        if (timer := self._timers.pop(job, None)) is not None:
            timer.cancel()

    def _pause(self, running: RunningJob) -> None:
        del self._timers[running.id]
        if running not in self._leader_service.jobs:
            return
        leader, now = running.leader, self._loop.time()
        self._stays_paused[running.id] = leader.paused
        self._leader_service.perform(running, leader.pause(now))
        reason = f"for a device that is off or unreachable, and may continue the job: meshwit status {running.id}"
        running.publish(JobWaiting(reason, at=leader.elapsed(now)))
