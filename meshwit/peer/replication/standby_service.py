"""Act as a standby: receive specifications and records from leaders, in order per job. Shell."""

import asyncio
import logging
from collections.abc import Callable, Sequence

from meshwit.codec import Buffer
from meshwit.model.ids import PeerId
from meshwit.peer.protocol.replication import (
    AppendRecords,
    LogId,
    LogPositions,
    StandbyRefusal,
    StandbyRequest,
    SuccessionMessage,
    counts_of,
)
from meshwit.peer.protocol.sending import MessageSender
from meshwit.peer.replication.effects import Effect
from meshwit.peer.replication.incoming_records import IncomingRecords, RecordsRefusedError
from meshwit.peer.replication.leadership import Leadership
from meshwit.peer.replication.record_batches import ends_paused, last_electorate, records_of
from meshwit.peer.replication.records import LogRecord
from meshwit.peer.replication.store.history_service import HistoryService
from meshwit.peer.replication.store.store_service import StoreService

_log = logging.getLogger(__name__)


class StandbyService:
    """Handles standby requests and records. Create it on the running loop.

    Args:
        perform: performs effects of the core.
        say: sends a message to a peer.
        paused_apart: called with a job whose new records end in a pause.
    """

    def __init__(
        self,
        core: Leadership,
        incoming: IncomingRecords,
        stored_jobs: StoreService,
        remembered: HistoryService,
        perform: Callable[[Sequence[Effect]], None],
        say: MessageSender[SuccessionMessage],
        paused_apart: Callable[[str], None],
    ) -> None:
        self._core = core
        self._incoming = incoming
        self._stored_jobs = stored_jobs
        self._remembered = remembered
        self._perform = perform
        self._say = say
        self._paused_apart = paused_apart
        self._loop = asyncio.get_running_loop()

    def requested(self, peer: PeerId, message: StandbyRequest, buffers: Sequence[Buffer]) -> None:
        """A leader asks this peer to stand by."""
        accepted, effects = self._core.may_stand_by(peer, message.job, message.term, self._loop.time())
        self._perform(effects)
        if accepted:
            self._incoming.run_in_order(message.job, self._stand_by(peer, message, buffers))

    def append(self, peer: PeerId, message: AppendRecords, buffers: Sequence[Buffer]) -> None:
        """A peer sends records."""
        job, log, first = message.job, (message.epoch, message.leader), message.first
        try:
            records = records_of(message, buffers)
        except ValueError as reason:
            _log.warning("records of %s cannot be read: %s", job, reason)
            return
        accepted, effects = self._core.may_append(peer, job, log, first, len(records), self._loop.time())
        self._perform(effects)
        if accepted and records:
            self._incoming.run_in_order(job, self._store(peer, job, log, first, records))

    async def _stand_by(self, peer: PeerId, message: StandbyRequest, buffers: Sequence[Buffer]) -> None:
        try:
            spec, versions = await self._incoming.specification(peer, message, buffers)
        except RecordsRefusedError as reason:
            self._say(peer, StandbyRefusal(message.job, str(reason)[:400]))
            return
        self._stored_jobs.add(spec)
        self._perform(self._core.stand_by(message.job, message.term, versions, self._loop.time(), message.durable))

    async def _store(self, peer: PeerId, job: str, log: LogId, first: int, records: Sequence[LogRecord]) -> None:
        self._stored_jobs.pins.add(job, (name for record in records for name, _ in record.blobs))
        try:
            over = await self._incoming.records(peer, job, log, first, records)
        except RecordsRefusedError as reason:
            self._perform(self._core.on_store_failure(job, str(reason)))
            return
        tracked, spec = self._core.jobs.get(job), self._stored_jobs.specs.get(job)
        is_overruled = tracked is None or tracked.term.log != log
        if over is not None and spec is not None and not is_overruled:
            self._remembered.ended(spec, over)
        if tracked is not None and ends_paused(records[max(0, tracked.versions.get(log, 0) - first) :]):
            self._paused_apart(job)
        state = over.state if over is not None else None
        count, electorate = first + len(records), last_electorate(records)
        self._perform(self._core.stored(job, log, count, state, self._loop.time(), electorate))
        if tracked is not None and tracked.term.leader != peer:  # the sender waits for it, as the leader does
            self._say(peer, LogPositions(job, counts_of(tracked.versions)))
