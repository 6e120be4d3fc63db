"""Times the heartbeats that a worker sends its leaders: four a second, or fewer if they ask. Shell."""

import asyncio
from collections.abc import Callable
from typing import Final

from meshwit.peer.leader.leader_service import LeaderService
from meshwit.peer.timers.sleep_detection import SleepDetector
from meshwit.peer.worker.worker_service import WorkerService

BEAT_S: Final = 0.25
BEAT_MAX_S: Final = 5.0


class WorkerHeartbeats:
    """Runs while this peer leads a job or works for one. Create it on the running loop; `wall` returns Unix time."""

    def __init__(self, worker_service: WorkerService, leader_service: LeaderService, wall: Callable[[], float]) -> None:
        self._worker_service = worker_service
        self._leader_service = leader_service
        self._loop = asyncio.get_running_loop()
        self._sleeps = SleepDetector(wall)
        self._timer: asyncio.TimerHandle | None = None

    def close(self) -> None:
        """Send no more heartbeats."""
        if self._timer is not None:
            self._timer.cancel()

    def start(self, within_s: float = BEAT_S) -> None:
        """Schedule a heartbeat, unless one is due earlier."""
        due, timer = self._loop.time() + within_s, self._timer
        if timer is None or due < timer.when():
            if timer is not None:
                timer.cancel()
            self._timer = self._loop.call_at(due, self._send)

    def _send(self) -> None:
        assert self._timer is not None
        due, self._timer = self._timer.when(), None
        if self._sleeps.suspended() or self._sleeps.overslept(due):
            for peer in list(self._leader_service.workers):
                self._leader_service.heard(peer)
        has_news = self._worker_service.beat()
        host = self._worker_service.host
        if self._leader_service.jobs or has_news:
            self.start()
        elif host.leaders() or host.unserved:
            self.start(min(max(BEAT_S, host.heartbeat_s), BEAT_MAX_S))
