"""Keeps jobs alive when their leader dies: performs what `Leadership` decides, for the jobs led here and for those that
this peer stands by for. Shell.

All effects are performed in `_perform`.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, Final

import msgspec

from meshwit.codec import Buffer, Codec, CodecError
from meshwit.lang.control import Failure
from meshwit.model.ids import PeerId
from meshwit.outcome import JobState
from meshwit.peer.leader.effects import RecordEffect, RecordIntent, WorkerReport
from meshwit.peer.leader.script.resume_plan import ResumePlan
from meshwit.peer.protocol.replication import (
    AppendRecords,
    LeaderNotice,
    LogId,
    LogPositions,
    StandbyRequest,
    SuccessionMessage,
    Term,
    Versions,
)
from meshwit.peer.protocol.sending import MessageSender
from meshwit.peer.protocol.tasks import HandoverDone, HeldBatches, JobMessage, KeptResults, ResultsDurable
from meshwit.peer.replication import effects as do
from meshwit.peer.replication.effects import Effect
from meshwit.peer.replication.failover_states import FailoverState
from meshwit.peer.replication.incoming_records import Fetch, IncomingRecords
from meshwit.peer.replication.leadership import Leadership
from meshwit.peer.replication.log_recorder import LeaderLog, LogRecorder
from meshwit.peer.replication.log_shipper import LogShipper
from meshwit.peer.replication.record_builder import RecordBuilder
from meshwit.peer.replication.records import (
    ChangesRecord,
    DecisionRecord,
    ElectorateRecord,
    EndRecord,
    JobSpec,
    PauseRecord,
    StartRecord,
    encode_spec,
)
from meshwit.peer.replication.settings import SILENCE_S
from meshwit.peer.replication.standby_service import StandbyService
from meshwit.peer.replication.store.blob_pins import PinnableBlobs
from meshwit.peer.replication.store.history_service import HistoryService
from meshwit.peer.replication.store.history_store import HistoryStore
from meshwit.peer.replication.store.job_store import JobStorage, StoreError
from meshwit.peer.replication.store.replay import Replay
from meshwit.peer.replication.store.store_service import StoreService
from meshwit.peer.replication.store.store_thread import StoreThread
from meshwit.peer.replication.takeover_handler import TakeoverHandler
from meshwit.peer.replication.takeover_service import TakeoverService
from meshwit.peer.replication.voter_gate import VoterGate
from meshwit.peer.timers.sleep_detection import SleepDetector

GATHER_S: Final = 0.6
"""Wait before a job without a leader is resumed, so that other peers can send records that are missing here."""
OFFERED_S: Final = 15.0
"""A job with `DeliveryTerms` waits for all of those, until none has arrived for this long."""
STORING_END_S: Final = 30.0
"""The longest wait for a slow disk before a job that has just ended is resumed."""
RELEASE_S: Final = 8.0
RELEASE_POLL_S: Final = 0.01
"""The longest wait of `release`, and its pauses. Its callers try again."""
EXPIRE_EVERY_S: Final = 60.0
"""An expired job stays in memory for up to this long."""
SIZE_CHECK_ROUNDS: Final = 10
"""Unless a job has expired, only one in this many rounds reads the store, to enforce its size limit."""


class ReplicationService:
    """Performs the effects of `Leadership`. Create it on the running loop.

    Args:
        me: this peer.
        open_store: opens the job store; raises StoreError.
        say: sends a message to a peer.
        fetch: fetches blobs to this device; returns an error message or an empty string.
        linked: the linked peers.
        handler: leads jobs.
        blobs: the local blobs.
        wall: seconds since 1970.
        past: history kept after results are deleted; None disables it.
        remembers: true if this device keeps history for the given submitter.

    Attributes:
        core: decides who leads what.
        stored_jobs: the jobs on this device.
        remembered: finished jobs, including old ones.
        is_own, is_delivered, admit: set by the `DeliveryService`, for jobs with `DeliveryTerms`.
        reach: tries to link to a member, since standbys in a large mesh need not be linked to each other.
    """

    def __init__(
        self,
        me: PeerId,
        open_store: Callable[[], JobStorage],
        codec: Codec,
        say: MessageSender[JobMessage | SuccessionMessage],
        fetch: Fetch,
        linked: Callable[[], Iterable[PeerId]],
        handler: TakeoverHandler,
        blobs: PinnableBlobs,
        wall: Callable[[], float],
        past: HistoryStore | None = None,
        remembers: Callable[[PeerId], bool] = lambda _: False,
    ) -> None:
        self.me = me
        self.core = Leadership(me, self.may_hold)
        self.core.has_folder = self._has_folder
        self.core.find_submitters(self._find_submitter)
        self.reach: Callable[[PeerId], Coroutine[Any, Any, None]] | None = None
        self.is_own: Callable[[PeerId], bool] = lambda _: False
        self.is_delivered: Callable[[JobSpec], bool] = lambda _: False
        self.admit: Callable[[JobSpec, Sequence[PeerId]], Awaitable[None]] | None = None
        self._codec = codec
        self._say = say
        self._linked = linked
        self._handler = handler
        self._wall = wall
        self._loop = asyncio.get_running_loop()
        self._tasks: set[asyncio.Task[Any]] = set()
        self._disk = StoreThread(open_store)
        self.stored_jobs = StoreService(self._disk, blobs)
        self.remembered = HistoryService(past, remembers, self.stored_jobs, self._disk, wall)
        self._recorder = LogRecorder(self._disk, self)
        self._gate = VoterGate(self.core, self._recorder, self._perform)
        self._shipper = LogShipper(self._disk, self._recorder, say, self._spawn)
        self._incoming = IncomingRecords(
            self._disk,
            prepare=handler.prepare,
            check=handler.check_leadable,
            admit=self._admit,
            fetch=fetch,
            spawn=self._spawn,
        )
        self._standby = StandbyService(
            self.core,
            self._incoming,
            self.stored_jobs,
            self.remembered,
            self._perform,
            say,
            handler.pause_after_partition,
        )
        self._takeovers = TakeoverService(
            codec=codec,
            disk=self._disk,
            recorder=self._recorder,
            stored=self.stored_jobs,
            handler=handler,
            linked=linked,
            spawn=self._spawn,
            give_up=self.give_up,
            fail=self._fail,
        )
        self._timer = WakeUpTimer(self.core, self._perform, wall)
        self._expire_timer: asyncio.TimerHandle | None = None
        self._bases: dict[str, Versions] = {}
        """The records chosen to resume each job from, if any; logs that arrived later are excluded."""

    @property
    def notice(self) -> str:
        """A storage problem to show the user; empty if none."""
        return self._disk.notice

    async def open(self) -> None:
        """Read which jobs are stored here."""
        await self._disk.open()
        await self.remembered.open()
        for found in await self.stored_jobs.load():
            self.core.restore(found.id, found.versions, found.term, found.outcome, self._loop.time(), found.electorate)
        self._spawn(self.stored_jobs.pin_all())
        self._expire()

    def stop_takeovers(self) -> None:
        """Take over no more jobs, and send standbys all records."""
        self._timer.close()
        for job in list(self._recorder.logs):
            self._recorder.flush(job)

    async def close(self) -> None:
        """Flush pending writes and stop. Other peers take over the running jobs."""
        self._recorder.close()
        self._gate.close()
        self._shipper.close()
        self._timer.close()
        if self._expire_timer is not None:
            self._expire_timer.cancel()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self.remembered.close()
        await self._disk.close()

    # --- jobs led here -----------------------------------------------------------------------------------------------

    def is_over(self, job: str) -> bool:
        """True if a job is known to have its outcome; a held job has none."""
        return (tracked := self.core.jobs.get(job)) is not None and tracked.is_over

    def term(self, job: str) -> Term | None:
        """The highest known term of a job."""
        return None if (tracked := self.core.jobs.get(job)) is None else tracked.term

    def begin(self, spec: JobSpec, arguments: Sequence[Buffer], roots: Sequence[str]) -> Term:
        """Replicate a new job that this peer leads."""
        term = Term(1, 0, self.me)
        writer = RecordBuilder(term.log, self._codec)
        writer.add(StartRecord())
        self.stored_jobs.add(spec)
        self.stored_jobs.put(spec, arguments, roots)
        self._recorder.begin(spec.id, LeaderLog(spec, arguments, writer, roots))
        self._perform(self.core.lead(spec.id, spec.standbys, self._loop.time()))
        return term

    async def amend(self, spec: JobSpec) -> None:
        """Replace the specification of a job that is led here, and send it to the standbys. Raises StoreError."""
        log, tracked = self._recorder.logs[spec.id], self.core.jobs[spec.id]
        log.spec = spec
        self.stored_jobs.add(spec)
        await self._disk.run(self._disk.store.put, spec, log.arguments, log.roots)
        for peer in tracked.replicas.standbys:
            self._say(peer, StandbyRequest(spec.id, tracked.term, encode_spec(spec)), log.arguments)

    def record(self, job: str, effect: RecordEffect, report: WorkerReport | None = None) -> None:
        """Record what became known of a job, with the worker's report that brought it."""
        if isinstance(effect, RecordIntent) and self.core.leading_term(job):
            self._perform(self.core.connect(job))
        self._recorder.record(job, effect, report)

    def record_changes(self, job: str, changes: ChangesRecord) -> None:
        """Record changes to a job's folder."""
        self._recorder.record_changes(job, changes)

    def secured(self, job: str) -> asyncio.Future[None]:
        """A future that resolves when a job's records so far are durable, or cannot be made durable."""
        return self._recorder.secured(job)

    async def await_connectable(self, job: str) -> bool:
        """Wait until a task of a job may make its first connection; False if the job is no longer led here.

        That is when the job's voters have stored that it has connected and all results so far, and have confirmed
        this leader since the call. On the losing side of a split, it waits for the network or for `override`.
        """
        if job not in self.core.jobs:
            return True
        if self.core.leading_term(job) is None:
            return False
        passed = self._loop.create_future()
        self._gate.after_round_trip(job, partial(_resolve, passed))
        self._perform(self.core.connect(job))
        return bool(await passed)

    def set_portable(self, job: str, *, is_portable: bool) -> None:
        """Say whether the standbys could continue a job, if it runs here."""
        if self.core.leading_term(job):
            self._perform(self.core.set_portable(job, is_portable=is_portable))

    async def release(self, job: str) -> bool:
        """Let the standbys of a job that runs here win a tie against this device, which may then be switched off.

        False if they have not stored that within `RELEASE_S`.
        """
        if self.core.leading_term(job):
            self._perform(self.core.set_portable(job, is_portable=True, is_released=True))
        try:
            async with asyncio.timeout(RELEASE_S):
                while self.core.leading_term(job) and not self.core.is_released(job):
                    await asyncio.sleep(RELEASE_POLL_S)
        except TimeoutError:
            return False
        return True

    def override(self, job: str) -> None:
        """Let a job go on here that waits for devices on the other side of a split."""
        if self.core.leading_term(job) and self.core.list_awaited(job):
            self._perform(self.core.override(job))

    def backlog(self, job: str) -> asyncio.Future[None] | None:
        """If the disk is far behind the job, a future that resolves when it catches up."""
        return self._recorder.backlog(job)

    def overflow(self, job: str) -> str:
        """See `LogRecorder.overflow`."""
        return self._recorder.overflow(job)

    def record_progress_from(
        self, job: str, timeline: Callable[[], bytes], events: Callable[[], list[bytes]], names: Mapping[PeerId, str]
    ) -> None:
        """Record the timeline and events of a job's leader, and the names of its workers."""
        if (log := self._recorder.logs.get(job)) is not None:
            log.writer.timeline, log.writer.events, log.writer.names = timeline, events, names

    def confirm_empty_report(self, job: str, step: int, peer: PeerId, number: int) -> None:
        """Confirm a report that brought nothing to record: its worker need not keep it."""
        self._recorder.confirm_empty_report(job, step, peer, number)

    def ended(self, job: str, end: EndRecord) -> None:
        """Record the outcome of a job, or that it stopped with a question."""
        if job not in self._recorder.logs:
            return
        if end.state is JobState.HELD:
            self._recorder.flush(job)
        else:
            self.remembered.ended(self._recorder.logs[job].spec, end)
            if (standing := self.core.jobs[job].standing).has_connected:
                end = msgspec.structs.replace(end, electorate=standing.electorate)
            self._recorder.add(job, [end])
        self._perform(self.core.ended(job, end.state))
        if end.state is JobState.HELD:
            self._recorder.leave(job)

    def paused(self, job: str, paused: bool) -> None:
        """Record that a job was paused or resumed."""
        self._recorder.add(job, [PauseRecord(paused)])

    async def resume(
        self,
        job: str,
        decisions: Callable[[Replay], Sequence[DecisionRecord]] | None = None,
        *,
        to_end: bool = False,
        plan: Callable[[], Awaitable[ResumePlan]] | None = None,
        is_asked: bool = True,
    ) -> bool:
        """Resume or just finalize a leaderless job; False if it has a leader. A finished job needs a `plan`.

        Unless a person has asked for it, a job that has connected is refused while a device may have later records.

        Raises StoreError, CannotLeadError, and LookupError if it is not stored here or there is nothing to do.
        """
        spec, _ = await self.stored_jobs.specification(job)
        if not to_end:
            await self._handler.prepare(spec)
            self._handler.check_leadable(spec)
            await self._await_stored_end(job)
        await self.gather(job)
        if not to_end and self._is_storing_end(job):
            raise LookupError("it has ended, but a device has not stored that yet: is its disk full or very slow?")
        if job in self._recorder.logs or self.core.jobs.is_led(job):
            return False
        tracked = self.core.jobs.get(job)
        if tracked is not None and tracked.has_ended_elsewhere:
            raise LookupError("it has ended on another device, and its last records are not here: is this disk full?")
        if not is_asked and self.core.list_awaited(job):
            raise LookupError("a device that is off or unreachable may have continued it")
        decided: list[DecisionRecord | ChangesRecord] = []
        has_connected = tracked is not None and tracked.standing.has_connected
        basis: Versions | None = None
        reopens = tracked is not None and tracked.is_over
        if tracked is not None and reopens:
            if plan is None:
                raise LookupError("it has ended")
            reopening = await self.stored_jobs.reopening(job, await plan())
            basis = tracked.versions | reopening.basis
            decided += (*reopening.changes, *reopening.decisions)
        elif spec.submitter == self.me and not (
            to_end or has_connected or spec.has_folder or spec.ticket.kind in ("map", "render")
        ):
            # Those may have connected or been reopened elsewhere, which going back to this device's own log would undo.
            basis = await self.stored_jobs.basis_for(job, self.me)
        if to_end:  # unread: its records may be of types that this device does not have
            self._perform(self.core.resume(job, 0.0, spec.standbys, self._loop.time(), to_end=True))
            await asyncio.sleep(0)  # `_end_cancelled`
            return self.is_over(job)
        replay = await self.stored_jobs.replay(job)
        decided += decisions(replay) if decisions is not None else []
        if self.core.jobs.is_led(job):
            return False
        if basis is not None:
            self._bases[job] = basis
        self._perform(self.core.resume(job, replay.elapsed, spec.standbys, self._loop.time(), is_asked=is_asked))
        self._recorder.add(job, [PauseRecord(False, reopens), *decided])  # resuming also ends a pause
        return True

    async def _await_stored_end(self, job: str) -> None:
        """A job is listed as ended before its end is stored, but only a stored end can be reopened."""
        deadline = self._loop.time() + STORING_END_S
        while self._is_storing_end(job) and self._loop.time() < deadline:
            await asyncio.sleep(GATHER_S)

    def _is_storing_end(self, job: str) -> bool:
        return (tracked := self.core.jobs.get(job)) is not None and tracked.is_storing_end

    async def gather(self, job: str) -> None:
        """Get the records that other peers have of a job without a leader."""
        self._perform(self.core.gather(job))
        if any(peer != self.me for peer in self._linked()):
            await asyncio.sleep(GATHER_S)
        progress, progressed_at = None, self._loop.time()
        while self._lacks_offered(job) and self._loop.time() - progressed_at < OFFERED_S:
            if self._incoming.is_busy(job) or progress != self.core.jobs[job].versions:
                progress, progressed_at = dict(self.core.jobs[job].versions), self._loop.time()
            await asyncio.sleep(GATHER_S)

    def _lacks_offered(self, job: str) -> bool:
        """Whether records are on their way that must not be overruled: they may be delivered, or have connected."""
        spec, tracked = self.stored_jobs.specs.get(job), self.core.jobs.get(job)
        if spec is None or tracked is None or tracked.state is not FailoverState.GATHERING:
            return False
        if spec.delivery is None:
            offered = (tracked.offered or {}) if tracked.standing.has_connected else {}
            return any(count > tracked.versions.get(log, 0) for log, count in offered.items())
        expected = {tracked.term.log: 1} | (tracked.offered or {})
        return any(count > tracked.versions.get(log, 0) for log, count in expected.items())

    async def adopt(self, peer: PeerId, held: StandbyRequest, arguments: Sequence[Buffer]) -> None:
        """Store a job that another peer holds for this one. Raises RecordsRefusedError."""
        spec, versions = await self._incoming.specification(peer, held, arguments)
        if spec.id not in self.stored_jobs.specs:
            self.stored_jobs.add(spec)
            self.core.restore(spec.id, versions, held.term, None, self._loop.time())
            await self.gather(spec.id)

    async def replay(self, job: str) -> tuple[JobSpec, Sequence[Buffer], Replay]:
        """All that is stored of a job. Raises LookupError, StoreError and CodecError."""
        spec, arguments = await self.stored_jobs.specification(job)
        return spec, arguments, await self.stored_jobs.replay(job)

    def restart(self, job: str) -> bool:
        """Continue a job that is led here from its records, under a new term; False if the disk lacks some."""
        self._recorder.flush(job)
        log = self._recorder.logs.get(job)
        if log is None or log.is_refused:
            return False
        self._perform(self.core.restart(job, self._loop.time()))
        return True

    def give_up(self, job: str) -> None:
        """Abandon a taken-over job that this peer cannot lead: heartbeats stop, and another standby takes over."""
        self._recorder.leave(job)
        self._takeovers.drop(job)
        self.core.give_up(job)
        self.stored_jobs.specs.pop(job, None)

    # --- other peers -------------------------------------------------------------------------------------------------

    def may_hold(self, job: str, peer: PeerId) -> bool:
        """Whether a peer may get the specification and the records of a job."""
        spec = self.stored_jobs.specs.get(job)
        return spec is None or not spec.is_private or peer == self.me or self.is_own(peer)

    def _has_folder(self, job: str) -> bool:
        return job in self.stored_jobs.specs and self.stored_jobs.specs[job].has_folder

    def _find_submitter(self, job: str) -> PeerId | None:
        return spec.submitter if (spec := self.stored_jobs.specs.get(job)) else None

    async def _admit(self, spec: JobSpec, holders: Sequence[PeerId]) -> None:
        if spec.delivery is not None and self.admit is not None:
            await self.admit(spec, holders)

    def linked(self, peer: PeerId) -> None:
        """There is a link to a peer."""
        self._perform(self.core.linked(peer, self._loop.time()))

    def unlinked(self, peer: PeerId) -> None:
        """The link to a peer has ended, or the peer is known to be dead."""
        self._shipper.unlinked(peer)
        self._perform(self.core.unlinked(peer, self._loop.time()))
        self._takeovers.unlinked(peer)

    def died(self, peer: PeerId, *, has_stopped: bool) -> None:
        """See `Leadership.died`."""
        self._perform(self.core.died(peer, self._loop.time(), has_stopped=has_stopped))

    def note_activity(self, peer: PeerId) -> None:
        """A peer sent something, a piece of a large file included."""
        self.core.liveness.note_activity(peer, self._loop.time())

    def rank(self, candidates: Iterable[PeerId]) -> None:
        """Set the peers that can stand by, the best first."""
        self._perform(self.core.rank(candidates))

    def received(self, peer: PeerId, message: SuccessionMessage, buffers: Sequence[Buffer]) -> None:
        """Take a message about leadership or records."""
        match message:
            case StandbyRequest() | AppendRecords() if not self.may_hold(message.job, peer):
                pass
            case LeaderNotice() if not self.may_hold(message.job, message.term.leader):
                pass
            case StandbyRequest():
                self._standby.requested(peer, message, buffers)
            case AppendRecords():
                self._standby.append(peer, message, buffers)
            case _:
                if isinstance(message, LogPositions):
                    self._shipper.acknowledged(peer, message)
                elif isinstance(message, LeaderNotice):
                    self._recorder.flush(message.job)  # it may end this leadership
                self._perform(self.core.receive(peer, message, self._loop.time()))

    def handover_received(
        self, peer: PeerId, message: HeldBatches | KeptResults | HandoverDone, buffers: Sequence[Buffer]
    ) -> None:
        """Take what a worker holds of a job that this peer took over."""
        self._takeovers.handover_received(peer, message, buffers)

    # --- as a `LogListener` ------------------------------------------------------------------------------------------

    def written(self, job: str, count: int) -> None:
        """A job's local log has `count` records ready to send."""
        self._perform(self.core.written(job, count))

    def refers_to(self, job: str, hashes: Iterable[str]) -> None:
        """Records of a job refer to these blobs."""
        self.stored_jobs.pins.add(job, hashes)

    def stored(self, job: str, log: LogId, count: int) -> None:
        """`count` records of the local log are on disk."""
        self._perform(self.core.stored(job, log, count, None, self._loop.time()))

    def on_write_failure(self, job: str) -> None:
        """The local log cannot be written to disk."""
        self._perform(self.core.on_write_failure(job))

    def confirm_reports(self, peer: PeerId, step: int, upto: int) -> None:
        """Notify a worker that its reports on a step are durable up to a number."""
        self._say(peer, ResultsDurable(step, upto))

    def intended(self, job: str, intent: RecordIntent) -> None:
        """An intent is durable: its items may run, once that holds on the winning side."""

        def send(has_passed: bool) -> None:
            if has_passed:
                self._handler.intended(job, intent)

        if (log := self._recorder.logs.get(job)) is not None:
            self._gate.after_records(job, log.durable, send)

    # --- performing --------------------------------------------------------------------------------------------------

    def _perform(self, effects: Sequence[do.Effect]) -> None:
        """Perform effects, in their order; nothing else does."""
        for effect in effects:
            match effect:
                case do.SendToPeer(peer=peer, message=message):
                    self._say(peer, message)
                case do.SendSpec():
                    self._shipper.specification(effect)
                case do.SendRecords():
                    self._shipper.records(effect)
                case do.TakeOver():
                    self._take_over(effect)
                case do.StepDown(job=job, term=term, over=over):
                    self._recorder.leave(job)
                    self._takeovers.drop(job)
                    self._handler.step_down(job, term, over)
                case do.LogDurable(job=job, upto=upto):
                    self._recorder.durable(job, upto)
                case do.JobReplicated(job=job):
                    self._recorder.leave(job)
                    self._handler.replicated(job)
                case do.RecordsLearned(job=job):
                    self._spawn(self._learn(job))
                case do.TermChanged(job=job, term=term, took_over=took_over):
                    self._handler.term_changed(job, term, took_over)
                case do.RecordElectorate(job=job, electorate=electorate):
                    self._recorder.add(job, [ElectorateRecord(electorate)])
                    if (log := self._recorder.logs.get(job)) is not None:
                        self._perform(self.core.recorded(job, electorate, log.writer.count))
                case do.AwaitedChanged(job=job):
                    self._handler.awaited_changed(job)
                    for peer in self.core.list_awaited(job):
                        if self.reach is not None:
                            self._spawn(self.reach(peer))
        self._gate.changed()
        self._timer.arm()

    def _take_over(self, effect: do.TakeOver) -> None:
        held = self.core.jobs[effect.job].versions
        chosen = self._bases.pop(effect.job, held) | dict.fromkeys(effect.without, 0)
        versions = {log: min(count, chosen.get(log, 0)) for log, count in held.items()}
        self._takeovers.take_over(effect, versions, self.me)
        if effect.cancelled:
            self._loop.call_soon(self._end_cancelled, effect.job, effect.term)

    def _end_cancelled(self, job: str, term: Term) -> None:
        """Finalize a cancelled job without reading its records."""
        if self.term(job) == term:
            self.ended(job, EndRecord(JobState.CANCELLED, self._wall()))

    def _fail(self, job: str, reason: str) -> None:
        self.ended(job, EndRecord(JobState.FAILED, self._wall(), Failure(reason)))

    async def _learn(self, job: str) -> None:
        """Hand other leaders' records of a job to its leader here."""
        with contextlib.suppress(StoreError, CodecError, LookupError):
            replay = await self.stored_jobs.replay(job)
            if job in self._recorder.logs and job not in self._takeovers:
                self._handler.learn(job, replay)

    # --- inside ------------------------------------------------------------------------------------------------------

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = self._loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def _expire(self, rounds: int = 0) -> None:
        self._expire_timer = self._loop.call_later(EXPIRE_EVERY_S, self._expire, rounds + 1)
        self._spawn(self._on_expiry(checks_size=rounds % SIZE_CHECK_ROUNDS == 0))

    async def _on_expiry(self, *, checks_size: bool) -> None:
        needed = [
            job
            for job, spec in self.stored_jobs.specs.items()
            if not self.is_over(job) or (spec.delivery is not None and not self.is_delivered(spec))
        ]
        if not (checks_size or self.stored_jobs.list_overdue(self._wall()).difference(needed)):
            return
        for job in await self.stored_jobs.expire(self._wall(), needed):
            self._recorder.leave(job)
            self.core.forget(job)


def _resolve(passed: asyncio.Future[bool], has_passed: bool) -> None:
    if not passed.done():  # its waiter may have been cancelled
        passed.set_result(has_passed)


class WakeUpTimer:
    """Wakes `Leadership` at its deadlines. Create it on the running loop.

    Args:
        perform: performs effects of the core.
        wall: seconds since 1970.
    """

    def __init__(
        self, core: Leadership, perform: Callable[[Sequence[Effect]], None], wall: Callable[[], float]
    ) -> None:
        self._core = core
        self._perform = perform
        self._loop = asyncio.get_running_loop()
        self._sleeps = SleepDetector(wall)
        self._timer: asyncio.TimerHandle | None = None
        self._closed = False

    def arm(self) -> None:
        """Reset the timer: the next deadline may have changed."""
        if self._sleeps.suspended():
            self._core.overslept(self._loop.time(), suspended=True)
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        deadline = self._core.next_deadline()
        if deadline is not None and not self._closed:
            self._timer = self._loop.call_at(deadline, self._tick)

    def close(self) -> None:
        """Stop the timer for good."""
        self._closed = True
        if self._timer is not None:
            self._timer.cancel()

    def _tick(self) -> None:
        assert self._timer is not None
        due, self._timer = self._timer.when(), None
        # On Windows the loop's clock keeps running during suspend.
        suspended = self._sleeps.suspended() or self._loop.time() - due > SILENCE_S
        if suspended or self._sleeps.overslept(due):
            self._core.overslept(self._loop.time(), suspended=suspended)
        self._perform(self._core.tick(self._loop.time()))
