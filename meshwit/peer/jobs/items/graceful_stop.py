"""Lets a peer finish its running tasks before it stops. Shell."""

import asyncio
import contextlib
from typing import Annotated, Final

import msgspec

from meshwit.model.ids import PeerId
from meshwit.peer.control.api import PeerError
from meshwit.peer.jobs.job_services import JobServices

ANSWER_S: Final = 50.0
"""The question waits behind the results on the same link."""


class FinishRequest(msgspec.Struct, frozen=True):
    """No task starts for this long. So the peer works again if the command that waits is interrupted."""

    seconds: Annotated[float, msgspec.Meta(ge=0, le=600)] = 5.0


class LastTasks:
    """Winds down the tasks of a peer that is about to stop, and answers workers that are doing the same."""

    def __init__(self, services: JobServices) -> None:
        self._services = services
        self._expiry: asyncio.TimerHandle | None = None
        services.calls.serve("results-in-transit", type(None), self._count_in_transit)

    async def finish(self, asked: FinishRequest) -> int:
        """Start no more tasks. Returns how many still run, or have results that their leader is still fetching."""
        worker = self._services.worker_service
        self._hold(ANSWER_S)
        try:
            leaders = {leader for leader, _ in worker.host.jobs()}
            return len(worker.host.batches) or sum(await asyncio.gather(*map(self._ask, leaders)))
        finally:
            self._hold(asked.seconds)

    def _hold(self, seconds: float) -> None:
        worker = self._services.worker_service
        if self._expiry is not None:
            self._expiry.cancel()
        worker.hold_back(True)
        self._expiry = asyncio.get_running_loop().call_later(seconds, worker.hold_back, False)

    async def _ask(self, leader: PeerId) -> int:
        with contextlib.suppress(PeerError):
            return max(0, await self._services.calls.call(leader, "results-in-transit", None, int, ANSWER_S))
        return 0

    async def _count_in_transit(self, worker: PeerId, _: None) -> int:
        return self._services.leader_service.count_in_transit(worker)
