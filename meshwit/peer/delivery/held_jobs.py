"""Brings a job to its submitter if it has started while that was off, and now waits for it. Shell.

Once it is stored there, it continues like any interrupted job.
"""

import contextlib
from typing import Final, NamedTuple

from meshwit.model.ids import PeerId
from meshwit.peer.control.api import PeerError
from meshwit.peer.engine import JobEngine
from meshwit.peer.protocol.replication import StandbyRequest
from meshwit.peer.replication.incoming_records import RecordsRefusedError
from meshwit.peer.replication.records import encode_spec
from meshwit.peer.replication.store.job_store import StoreError
from meshwit.peer.timers.ticks import next_tick

ASK_EVERY_S: Final = 3.0
_ANSWER_S: Final = 120.0


class _HeldJob(NamedTuple):
    request: StandbyRequest
    arguments: list[bytes]


class HeldJobs:
    """Fetches the jobs that wait for this peer, and hands over those that wait for others.

    Attributes:
        awaited: the private jobs of this device that have started elsewhere, and are not delivered.
    """

    def __init__(self, engine: JobEngine) -> None:
        assert engine.replicated is not None
        self.awaited: set[str] = set()
        self._engine, self._replication = engine, engine.replicated.replication
        engine.services.calls.serve("held-job", str, self._handle_request)

    async def run(self) -> None:
        """Ask the owner's devices for the awaited jobs, until cancelled."""
        engine = self._engine
        while True:
            await next_tick(ASK_EVERY_S)
            self.awaited -= self._replication.stored_jobs.specs.keys()
            for job in list(self.awaited):
                for peer in filter(engine.mesh.is_own, engine.linked_peers()):
                    with contextlib.suppress(PeerError, RecordsRefusedError):
                        await self._fetch(job, peer)
                        break

    async def _fetch(self, job: str, holder: PeerId) -> None:
        request, arguments = await self._engine.services.calls.call(holder, "held-job", job, _HeldJob, _ANSWER_S)
        if request.job == job and job not in self._replication.stored_jobs.specs:
            await self._replication.adopt(holder, request, arguments)

    async def _handle_request(self, peer: PeerId, job: str) -> _HeldJob:
        term = self._replication.term(job)
        with contextlib.suppress(LookupError, StoreError):
            if term is not None and self._engine.services.known_jobs.is_held(job):
                spec, arguments = await self._replication.stored_jobs.specification(job)
                if spec.submitter == peer:
                    return _HeldJob(StandbyRequest(job, term, encode_spec(spec)), list(map(bytes, arguments)))
        raise PeerError("that device holds no such job of yours")
