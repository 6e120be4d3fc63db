"""Leader service: starts the leaders of this peer's jobs, and performs their effects. Shell."""

import asyncio
import itertools
import secrets
import time
from array import array
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, assert_never

import msgspec

from meshwit import events
from meshwit.bench.memory import job_memory_bytes
from meshwit.blob import BlobSource
from meshwit.codec import Buffer, Codec
from meshwit.events import Lane
from meshwit.lang import compiled_script as ir
from meshwit.lang.limits import JobLimits
from meshwit.model.ids import PeerId
from meshwit.model.job_options import JobTicket
from meshwit.outcome import JobState, Outcome
from meshwit.peer.leader.effects import (
    BlameDevice,
    BlockLender,
    CreditLender,
    DeliverOutcomes,
    Effect,
    EmitEvent,
    FindWorkers,
    JobEnded,
    PrepareStep,
    RecordAnswer,
    RecordConclusion,
    RecordIntent,
    RecordResults,
    RecordSleep,
    ReleaseResults,
    RunInline,
    SendToWorker,
    StepOver,
    WorkerReport,
)
from meshwit.peer.leader.ended_jobs import EndedJobs
from meshwit.peer.leader.file_sending import TaskFolder
from meshwit.peer.leader.held_messages import HeldMessages
from meshwit.peer.leader.job_leader import JobLeader
from meshwit.peer.leader.persistent_callers import PersistentCallers, find_process
from meshwit.peer.leader.process.leader_proxy import LeaderProxy, ScriptLeader
from meshwit.peer.leader.process.pool import ScriptProcesses
from meshwit.peer.leader.process.runtime import ScriptHost
from meshwit.peer.leader.progress.explanations import account_of, explain, outcome_of
from meshwit.peer.leader.progress.job_feed import OnEvent
from meshwit.peer.leader.running_job import OnOutcomes, RunningJob
from meshwit.peer.leader.script.journal import Answer
from meshwit.peer.leader.steps.activity_estimates import ActivityEstimates
from meshwit.peer.leader.steps.blob_origins import BlobOrigins
from meshwit.peer.leader.steps.step_settings import StepSettings
from meshwit.peer.leader.stream_leader import StreamLeader
from meshwit.peer.leader.value_effects import (
    attach_files,
    call_inline,
    fail_unencodable,
    learn_from_step,
    open_folder,
    set_variables,
    take_released,
)
from meshwit.peer.leader.worker_messenger import BufferStore, WorkerMessenger
from meshwit.peer.leader.worker_peer import WorkerPeer
from meshwit.peer.leader.worker_reports import Fetch, WorkerReports
from meshwit.peer.protocol.package_versions import ControllerVersion
from meshwit.peer.protocol.peer_contributions import JobAccount
from meshwit.peer.protocol.sending import MessageSender
from meshwit.peer.protocol.tasks import (
    JobMessage,
    TaskResults,
    ToLeader,
)
from meshwit.peer.rates.item_durations import ItemDurations
from meshwit.peer.rates.peer_speeds import PeerSpeeds
from meshwit.peer.sched.effects import Assign
from meshwit.plugins.registry import Registry
from meshwit.pycall.caller_context import CallerContext

QUICK_CALLS_PER_TURN: Final = 100
"""Quick calls that a job makes one after the other, in about 5 ms, before others have a turn."""
LANES_INTERVAL_S: Final = 0.1


class LeaderService:
    """Leads the jobs and streams of this peer. Create it on the running loop.

    Args:
        me: this peer.
        name: of this peer, for messages.
        codec: knows all types of the registry.
        send: sends a message to a worker.
        fetch: fetches blobs.
        lanes: what each worker process of this device does now.
        store: for large values that peers fetch; `stored` is called after something was put there.
        owners: the controller of each activity here.
        wall: seconds since 1970.

    Attributes:
        workers: peers that may work, this one included; see `worker_changed` and `worker_left`.
        speeds: learned speeds of the peers.
        lengths: learned durations of items.
        jobs: those that run.
        ended: those that ended lately.
        on_change: called with a job of a script when it starts here, and when it ends.
    """

    def __init__(
        self,
        me: PeerId,
        name: str,
        registry: Registry,
        codec: Codec,
        send: MessageSender[JobMessage],
        fetch: Fetch,
        lanes: Callable[[], Sequence[Lane]],
        store: BufferStore,
        stored: Callable[[], None],
        owners: Mapping[str, ControllerVersion],
        wall: Callable[[], float] = time.time,
    ) -> None:
        self.me = me
        self.name = name
        self.workers: dict[PeerId, WorkerPeer] = {}
        self.speeds = PeerSpeeds()
        self.lengths = ItemDurations()
        self.jobs: list[RunningJob] = []
        self.ended = EndedJobs()
        self.on_change: Callable[[RunningJob], None] = lambda _: None
        self.on_borrowing: Callable[[RunningJob], None] = lambda _: None
        """Called with a job that may borrow, when it starts here, uses further activities, or ends."""
        self.on_verdict: Callable[[CreditLender | BlockLender], None] = lambda _: None
        self.on_blame: Callable[[BlameDevice], None] = lambda _: None
        self.on_demand: Callable[[RunningJob, FindWorkers], None] = lambda _job, _demand: None
        self.on_step_over: Callable[[StepOver], None] = lambda _: None
        self.owners = owners
        self.blobs: BlobSource | None = None
        """Stores the files of tasks; None in simulations, whose jobs have no folder."""
        self._registry = registry
        self._wall = wall
        self._codec = codec
        self._loop = asyncio.get_running_loop()
        self._numbers = itertools.count(1)
        self._steps: dict[int, RunningJob] = {}
        self._callers = PersistentCallers(send)
        self._origins = BlobOrigins()
        self._messenger = WorkerMessenger(
            me=me,
            codec=codec,
            store=store,
            send=send,
            holders=self._origins.of_all,
            heard=self.heard,
            stored=stored,
            owners=owners,
        )
        self._held = HeldMessages(self._messenger, self.heard, self.perform)
        self._holders = partial(self._origins.holders, me)
        self.reports = WorkerReports(
            me=me,
            codec=codec,
            fetch=fetch,
            origins=self._origins,
            workers=self.workers,
            steps=self._steps,
            heard=self.heard,
            perform=self.perform,
        )
        self._lanes_reporter = LanesReporter(self.jobs, lambda: [*lanes(), *self.reports.remote_lanes()])

    def close(self) -> None:
        """Cancel all jobs."""
        for job in list(self.jobs):
            self.cancel(job)
        self._callers.close()
        self._held.close()
        self._messenger.close()
        self._lanes_reporter.close()
        self.reports.close()

    # --- jobs --------------------------------------------------------------------------------------------------

    def start(
        self,
        script: ir.CompiledScript,
        job: str,
        arguments: Sequence[Any],
        on_event: OnEvent | None,
        *,
        roots: tuple[Path, ...] = (),
        defaults: StepSettings,
        prepare: Callable[[str], None] = lambda _: None,
    ) -> RunningJob:
        """Lead a job that ends with this peer, after passing its id to `prepare`. Script errors go to the outcome."""
        running = RunningJob(new_id(), self.leader_of(script, job, arguments, defaults), on_event, roots, name=job)
        prepare(running.id)
        self.run(running)
        return running

    def leader_of(
        self,
        script: ir.CompiledScript,
        job: str,
        arguments: Sequence[Any],
        defaults: StepSettings,
        *,
        host: ScriptHost | None = None,
        replicated_id: str = "",
        files_at: str = "",
    ) -> ScriptLeader:
        """Make the leader of a job, without starting it.

        Args:
            host: where the script runs; None for this process.
            replicated_id: id of the job if it outlives its leader.
            files_at: name of the device whose files the job works on; empty for this one.
        """
        options: dict[str, Any] = {
            "defaults": defaults,
            "peer": self.name,
            "owners": self.owners,
            "files_at": files_at,
            "limits": JobLimits(array_bytes=job_memory_bytes()),
            "replicated": bool(replicated_id),
            "id": replicated_id,
        }
        if isinstance(host, ScriptProcesses):
            proxy = LeaderProxy(
                processes=host,
                me=self.me,
                script=script,
                job=job,
                arguments=arguments,
                speeds=self.speeds,
                durations=self.lengths,
                options=options,
            )
            for worker in self.workers.values():
                proxy.worker_joined(worker, self._loop.time())
            return proxy
        folder = None if self.blobs is None else TaskFolder(self._registry, self.blobs)
        return JobLeader(
            script,
            job,
            arguments,
            workers=self.workers.values(),
            numbers=self._numbers,
            clock=self._loop.time,
            estimates=ActivityEstimates(self._registry, self._codec, self.lengths, self._holders, folder),
            folder=folder,
            **options,
        )

    def apply(
        self, leader: ScriptLeader | StreamLeader, function: Callable[..., list[Effect]], *arguments: Any
    ) -> list[Effect]:
        """Call `function(leader, codec, now, *arguments)` in the leader's process. All must be picklable."""
        if isinstance(leader, LeaderProxy):
            return leader.request("apply", function, *arguments)
        return function(leader, self._codec, self._loop.time(), *arguments)

    async def evaluate[T](self, running: RunningJob, function: Callable[..., T], *arguments: Any) -> T:
        """Return `function(leader, *arguments)` from the leader's process. Unlike `apply`, it causes no effects."""
        if isinstance(running.leader, LeaderProxy):
            return await running.leader.evaluate(function, *arguments)
        return function(running.leader, *arguments)

    def run(self, running: RunningJob, elapsed: float = 0.0) -> None:
        """Start a job, which has run for `elapsed` seconds under other leaders."""
        assert isinstance(running.leader, ScriptLeader)
        self.jobs.append(running)
        self.on_change(running)
        self.apply(
            running.leader,
            open_folder,
            running.roots,
            running.run_start,
            running.id,
            running.folder_setup,
            running.label,
        )
        self.perform(running, running.leader.start(self._loop.time(), elapsed))
        if running.borrows:
            self.on_borrowing(running)

    def set_variables(self, job: str, variables: dict[str, str] | None) -> None:
        """Let the leader of a running script know the variables of its programs, for the run cache."""
        for running in self.jobs:
            if running.id == job and isinstance(running.leader, ScriptLeader):
                self.apply(running.leader, set_variables, variables)

    def step_down(self, running: RunningJob, *, over: bool = False) -> None:
        """Stop leading a job that another peer leads now, or has led to its end (`over`); it has no outcome here."""
        assert isinstance(running.leader, ScriptLeader)
        self.perform(running, running.leader.step_down(self._loop.time(), over=over))
        if running in self.jobs:
            self._remove(running)

    def open_stream(
        self,
        task: ir.Expression,
        on_outcomes: OnOutcomes,
        *,
        settings: StepSettings,
        roots: tuple[Path, ...] = (),
        calling: CallerContext | None = None,
    ) -> RunningJob:
        """Lead a stream of items, which come by `append`. This device runs those of a Python caller in any case."""
        if calling and calling.process and find_process(calling.process) is None:
            calling = msgspec.structs.replace(calling, process=0)
        leader = StreamLeader(
            task,
            self._registry.offer,
            settings,
            workers=self.workers.values(),
            numbers=self._numbers,
            peer=self.name,
            owners=self.owners,
            for_program=calling is not None,
            python=calling.python if calling else None,
            view=calling.view if calling else None,
            estimates=ActivityEstimates(self._registry, self._codec, self.lengths, self._holders),
        )
        leader.prepares_workers = bool(calling and calling.is_ahead)
        if calling and calling.live_paths:
            leader.forbid_duplicates()
        running = RunningJob(
            new_id(),
            leader,
            None,
            roots,
            name=leader.script.filename,
            on_outcomes=on_outcomes,
            calling=calling,
        )
        name = calling.name if calling is not None else running.name
        running.ticket = JobTicket(self.me, interactive=True, name=name)
        self.jobs.append(running)
        self.perform(running, leader.start(self._loop.time()))
        return running

    def job_of_step(self, step: int) -> RunningJob | None:
        """The job of a running step."""
        return self._steps.get(step)

    def job_for_reading(self, step: int, peer: PeerId) -> RunningJob | None:
        """As `job_of_step`, but also for a step that has ended while its caller goes on."""
        return self._steps.get(step) or self._callers.find_job(step, peer)

    def append(self, job: RunningJob, items: Sequence[Any], *, last: bool = False) -> None:
        """Add items to a stream; with `last` no more will come."""
        assert isinstance(job.leader, StreamLeader)
        now = self._loop.time()
        self.perform(job, job.leader.append(items, now) + (job.leader.close(now) if last else []))

    def pause(self, job: RunningJob) -> None:
        """Start no new tasks of a job: items that wait at workers are taken back, running ones end."""
        if job.recorder is not None:
            job.recorder.paused(job, True)
        self.perform(job, job.leader.pause(self._loop.time()))

    def resume(self, job: RunningJob) -> None:
        """Start tasks of a job again."""
        if job.recorder is not None:
            job.recorder.paused(job, False)
        self.perform(job, job.leader.resume(self._loop.time()))

    def cancel(self, job: RunningJob) -> None:
        """End a job and kill its tasks on all peers."""
        self.perform(job, job.leader.cancel(self._loop.time()))

    def fail(self, job: RunningJob, reason: str) -> None:
        """Fail a job that this device cannot continue."""
        self.perform(job, job.leader.fail(reason, self._loop.time()))

    def has_tasks(self, job: RunningJob) -> bool:
        """True if a job has a step open on any worker, or one that waits for a worker."""
        return bool(job.waiting) or job in self._steps.values()

    async def update_waiting(self, job: RunningJob) -> None:
        """Set `job.waiting`. A busy script delays this."""
        reason = await job.leader.why_waiting() if isinstance(job.leader, LeaderProxy) else job.leader.why_waiting()
        job.waiting = reason if job in self.jobs else ""

    async def update_overdue(self, job: RunningJob) -> None:
        """Set `job.overdue`. A busy script delays this."""
        if isinstance(job.leader, LeaderProxy):
            job.overdue = await job.leader.list_overdue()
        else:
            job.overdue = job.leader.items.list_overdue(self._loop.time())

    def outcome(self, job: RunningJob) -> Outcome:
        """Outcome of a job."""
        return job.leader.outcome if isinstance(job.leader, LeaderProxy) else outcome_of(job.leader)

    def account(self, leader: ScriptLeader) -> JobAccount:
        """Who did what in a finished job."""
        if isinstance(leader, LeaderProxy):
            return msgspec.structs.replace(leader.counted, timeline=leader.timeline.record())
        return account_of(leader)

    async def explain(self, job: RunningJob, item: int | None) -> list[str]:
        """Explain where a job, or an item of its latest Grid steps, ran and why."""
        if isinstance(job.leader, LeaderProxy):
            return await job.leader.explain(item)
        return explain(job.leader, item, self._loop.time())

    # --- workers -----------------------------------------------------------------------------------------------

    def worker_changed(self, worker: WorkerPeer) -> None:
        """Add a worker, or update what it can do."""
        self.workers[worker.id] = worker
        for job in list(self.jobs):
            self.perform(job, job.leader.worker_joined(worker, self._loop.time()))

    def search_ended(self, job: RunningJob, step: int, *, had_candidates: bool) -> None:
        """Answer `FindWorkers`."""
        if job in self.jobs:
            self.perform(job, job.leader.search_ended(step, had_candidates, self._loop.time()))

    def withhold_clusters(self, job: RunningJob) -> None:
        """Stop a job from waiting for this device's clusters, which start peers only for their owner."""
        home, job.waiting = msgspec.structs.replace(self.workers[self.me], clusters=()), ""
        self.perform(job, job.leader.worker_joined(home, self._loop.time()))

    def worker_left(self, peer: PeerId) -> None:
        """Remove a worker."""
        if self.workers.pop(peer, None) is not None:
            for job in list(self.jobs):
                self.perform(job, job.leader.worker_left(peer, self._loop.time()))
        self.reports.commits.worker_left(peer)

    def heard(self, peer: PeerId) -> None:
        """Note a worker's sign of life."""
        for job in list(self.jobs):
            self.perform(job, job.leader.heard(peer, self._loop.time()))

    def begin_commit(self, step: int, peer: PeerId, item: int, result: bytes) -> Callable[[bool], None]:
        """Note that the changes of a call are being applied. Returns the function that says whether they were."""
        job = self._steps.get(step)
        if job is None or not isinstance(stream := job.leader, StreamLeader):  # a stored map has `CallChanges`
            return lambda _: None
        stream.note_commit(item)
        end = self.reports.commits.begin(step, peer, item, result)

        def end_commit(is_applied: bool) -> None:
            end(is_applied)
            if not is_applied and job in self.jobs:
                self.perform(job, stream.withdraw_commit(item, self._loop.time()))

        return end_commit

    def count_in_transit(self, peer: PeerId) -> int:
        """The reports of a worker whose files have not arrived yet."""
        return self.reports.in_transit[peer]

    def reported(self, peer: PeerId, message: ToLeader, buffers: Sequence[Buffer]) -> None:
        """Handle a worker's message."""
        self.reports.received(peer, message, buffers)

    # --- effects -----------------------------------------------------------------------------------------------

    def perform(self, job: RunningJob, effects: list[Effect], report: WorkerReport | None = None) -> bool:
        """Perform the effects of a job's leader; `report` is the worker's report that led to them.

        Returns:
            True if results were recorded.
        """
        pending = deque(effects)
        recorded = False
        calls = 0
        while pending:
            effect = pending.popleft()
            match effect:
                case EmitEvent(event=event):
                    job.publish(event)
                case PrepareStep():
                    self._prepare(job, effect)
                case Assign():
                    self._assign(job, effect)
                case SendToWorker(peer=peer, message=message):
                    if not self._held.holds(message.step, effect):
                        self._messenger.send(peer, message)
                case StepOver(step=step):
                    self._steps.pop(step, None)
                    self._forget(step)
                    learn_from_step(self._codec, effect, self.speeds, self.lengths)
                    self.on_step_over(effect)
                case FindWorkers():
                    self.on_demand(job, effect)
                case BlameDevice():
                    self.on_blame(effect)
                case RunInline() if (calls := calls + 1) > QUICK_CALLS_PER_TURN:
                    self._loop.call_soon(self._perform_deferred, job, effect)
                case RunInline():
                    assert not isinstance(job.leader, LeaderProxy)
                    pending += job.leader.on_inline_result(effect.path, self._call_inline(effect), self._loop.time())
                case ReleaseResults():
                    pending += self.apply(job.leader, take_released, effect)
                case CreditLender() | BlockLender():
                    self.on_verdict(effect)
                case DeliverOutcomes(outcomes=outcomes):
                    assert job.on_outcomes is not None
                    job.latest_task = _time_last_task(report.done) if report else job.latest_task
                    job.on_outcomes(outcomes)
                case RecordAnswer() | RecordResults() | RecordConclusion() | RecordIntent() | RecordSleep():
                    assert job.recorder is not None
                    recorded |= isinstance(effect, RecordResults)
                    job.recorder.record(job, effect, report)
                case JobEnded():
                    self.ended.add(job)
                    job.ended_at = self._wall()
                    self._remove(job)
                    if job.recorder is not None:
                        job.recorder.ended(job)
                    if isinstance(job.leader, ScriptLeader):
                        self.on_change(job)
                case _:
                    assert_never(effect)
        if isinstance(job.leader, JobLeader):
            job.leader.drop_spent()
        if report is not None and report.done.number and not recorded and job.recorder is not None:
            job.recorder.confirm_empty_report(job, report)
        job.schedule(self._loop, self.perform)
        if job.feed.watched and job.leader.state is JobState.RUNNING:
            self._lanes_reporter.start()
        return recorded

    def _perform_deferred(self, job: RunningJob, effect: Effect) -> None:
        """Perform an effect deferred from the job's last turn."""
        if job in self.jobs:
            self.perform(job, [effect])

    def _remove(self, job: RunningJob) -> None:
        self.jobs.remove(job)
        job.waiting = ""
        job.unschedule()
        for step in [step for step, running in self._steps.items() if running is job]:
            del self._steps[step]
            self._forget(step)
        job.ended.set()
        if job.borrows:
            self.on_borrowing(job)

    def _forget(self, step: int) -> None:
        self._callers.note_end(step)
        self._held.forget(step)
        self._messenger.forget(step)
        self.reports.forget(step)

    def _prepare(self, job: RunningJob, effect: PrepareStep) -> None:
        self._steps[effect.step], job.waiting = job, ""
        if job.borrows and (activities := {*(job.activities or ()), *effect.activities}) != job.activities:
            job.activities = activities
            self.on_borrowing(job)
        if self._held.holds(effect.step, effect) or self._held.delays(job, effect):
            return
        worker = self.workers.get(effect.peer)
        if worker is not None and worker.own and effect.peer != self.me:
            self._callers.note_worker(job, effect.step, effect.peer)
        self._messenger.open(job, effect, same_person=worker is not None and worker.own)

    def _assign(self, job: RunningJob, effect: Assign) -> None:
        if self._held.holds(effect.step, effect):
            return
        if isinstance(job.leader, JobLeader):
            effect = attach_files(job.leader, effect, self.me)
        unsendable = self._messenger.assign(effect)
        if unsendable is not None:
            self._loop.call_soon(self._fail_unsendable, effect, unsendable)

    def _fail_unsendable(self, effect: Assign, reasons: dict[int, str]) -> None:
        if (job := self._steps.get(effect.step)) is not None:
            self.perform(job, self.apply(job.leader, fail_unencodable, effect, reasons))

    def _call_inline(self, effect: RunInline) -> Answer:
        return call_inline(self._registry.offer, effect)


def _time_last_task(done: TaskResults) -> tuple[int, float] | None:
    seconds, numbers = array("f"), done.items.numbers
    if not numbers or len(done.seconds) != seconds.itemsize * len(numbers):
        return None
    seconds.frombytes(done.seconds[-seconds.itemsize :])
    return numbers[-1], seconds[0]


def new_id() -> str:
    """Generate a random job id."""
    return secrets.token_hex(5)


class LanesReporter:
    """Reports while any job is watched. Create it on the running loop.

    Args:
        jobs: those that run; the list may change.
        lanes: what each worker process does now.
    """

    def __init__(self, jobs: Sequence[RunningJob], lanes: Callable[[], Sequence[Lane]]) -> None:
        self._jobs = jobs
        self._lanes = lanes
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None

    def start(self) -> None:
        """Start reporting, if that does not run already."""
        if self._timer is None:
            self._timer = self._loop.call_later(LANES_INTERVAL_S, self._report)

    def close(self) -> None:
        """Stop reporting."""
        if self._timer is not None:
            self._timer.cancel()

    def _report(self) -> None:
        self._timer = None
        watched = [job for job in self._jobs if job.feed.watched]
        if not watched:
            return
        lanes = tuple(self._lanes())
        for job in watched:
            job.publish(events.LanesChanged(at=job.leader.elapsed(self._loop.time()), lanes=lanes))
        self.start()
