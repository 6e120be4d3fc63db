"""Perform a takeover: read the job from disk, wait briefly for worker handovers, and resume it. Shell.

`takeover_time` decides when a takeover is due.
"""

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Iterable, Sequence
from typing import Any, Final

from meshwit.codec import Buffer, Codec, CodecError
from meshwit.model.ids import PeerId
from meshwit.peer.protocol.replication import Versions
from meshwit.peer.protocol.tasks import HandoverDone, HeldBatches, KeptResults
from meshwit.peer.replication import effects as do
from meshwit.peer.replication.log_recorder import LeaderLog, LogRecorder
from meshwit.peer.replication.record_builder import RecordBuilder
from meshwit.peer.replication.records import StartRecord
from meshwit.peer.replication.store.job_store import StoreError
from meshwit.peer.replication.store.replay import RecordsTooLargeError
from meshwit.peer.replication.store.store_service import StoreService
from meshwit.peer.replication.store.store_thread import StoreThread
from meshwit.peer.replication.takeover_handler import TakenOverJob, TakeoverHandler

HANDOVER_S: Final = 0.5
"""Maximum wait for worker handovers; late ones are merged on arrival."""


class PendingTakeover:
    """A taken-over job that is waiting for handovers before it resumes."""

    def __init__(self, peers: set[PeerId]) -> None:
        self.all_done = asyncio.Event()
        self.reports: list[tuple[PeerId, HeldBatches | KeptResults, Sequence[Buffer]]] = []
        self._peers = peers

    def done(self, peer: PeerId) -> None:
        """A peer has finished its handover, or is gone."""
        self._peers.discard(peer)
        if not self._peers:
            self.all_done.set()


class TakeoverService:
    """Performs takeovers. Create it on the running loop.

    Args:
        linked: peers that may hold part of a job.
        spawn: runs a coroutine in the background.
        give_up: called with a job that cannot be led here, so that another standby leads it.
        fail: fails a job with a reason, without reading its records.
    """

    def __init__(
        self,
        codec: Codec,
        disk: StoreThread,
        recorder: LogRecorder,
        stored: StoreService,
        handler: TakeoverHandler,
        linked: Callable[[], Iterable[PeerId]],
        spawn: Callable[[Coroutine[Any, Any, None]], object],
        give_up: Callable[[str], None],
        fail: Callable[[str, str], None],
    ) -> None:
        self._codec = codec
        self._disk = disk
        self._recorder = recorder
        self._stored = stored
        self._handler = handler
        self._linked = linked
        self._spawn = spawn
        self._give_up = give_up
        self._fail = fail
        self._pending: dict[str, PendingTakeover] = {}

    def __len__(self) -> int:
        return len(self._pending)

    def __contains__(self, job: str) -> bool:
        return job in self._pending

    def take_over(self, effect: do.TakeOver, versions: Versions, me: PeerId) -> None:
        """Start a new term's log and resume from `versions` of the other logs, unless the job only needs finalizing."""
        job, term = effect.job, effect.term
        basis = [(epoch, leader, count) for (epoch, leader), count in versions.items() if (epoch, leader) != term.log]
        writer = RecordBuilder(term.log, self._codec)
        writer.add(StartRecord(sorted(basis), term.rank))
        log = LeaderLog(self._stored.specs[job], [], writer)
        self._recorder.begin(job, log)
        if not effect.cancelled:
            pending = self._pending[job] = PendingTakeover({*self._linked(), me})
            self._spawn(self._resume_job(pending, log, effect))

    async def _resume_job(self, pending: PendingTakeover, log: LeaderLog, effect: do.TakeOver) -> None:
        job = effect.job
        try:
            roots = await self._stored.roots(job)
            log.spec, log.arguments = await self._stored.specification(job)
            replay = await self._stored.replay(job)
            await self._handler.prepare(log.spec)
        except RecordsTooLargeError as reason:  # if abandoned, it would bounce between standbys
            if self._pending.get(job) is pending:
                del self._pending[job]
                self._fail(job, str(reason))
            return
        except (StoreError, LookupError, CodecError) as reason:
            self._disk.problem(reason)
            if self._pending.get(job) is pending:
                self._give_up(job)
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(HANDOVER_S):
                await pending.all_done.wait()
        if self._pending.get(job) is not pending:
            return  # another peer leads it meanwhile
        del self._pending[job]
        self._handler.resume_job(
            TakenOverJob(log.spec, log.arguments, roots, replay, effect.term, effect.elapsed, pending.reports)
        )

    def drop(self, job: str) -> None:
        """Another peer leads the job, or this one cannot."""
        self._pending.pop(job, None)

    def unlinked(self, peer: PeerId) -> None:
        """Stop waiting for a lost peer."""
        for pending in self._pending.values():
            pending.done(peer)

    def handover_received(
        self, peer: PeerId, message: HeldBatches | KeptResults | HandoverDone, buffers: Sequence[Buffer]
    ) -> None:
        """Take what a worker holds of a job that was taken over."""
        pending = self._pending.get(message.job)
        if isinstance(message, HandoverDone):
            if pending is not None:
                pending.done(peer)
        elif pending is not None:
            pending.reports.append((peer, message, buffers))
        else:
            self._handler.handover_received(message.job, peer, message, buffers)
