"""Start, take over and step down from jobs that outlive this peer. Shell between `LeaderService` and
`ReplicationService`.

`ReplicationService` records what a leader learns, and hands over jobs to resume and other peers' results for the
local leader.
"""

import asyncio
import logging
import time
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, Protocol

import msgspec

from meshwit import events
from meshwit.codec import Buffer, CodecError
from meshwit.lang import compiled_script as ir
from meshwit.lang.check.job_analysis import names_used
from meshwit.lang.diagnostics import ScriptError
from meshwit.model.ids import PeerId
from meshwit.model.job_options import NO_OPTIONS, JobOptions
from meshwit.outcome import Outcome
from meshwit.peer.control.api import PeerError
from meshwit.peer.jobs import recovered_values
from meshwit.peer.jobs.device_interface import JobDevice
from meshwit.peer.jobs.earlier_runs import same_runs
from meshwit.peer.jobs.job_resumer import JobResumer, has_files
from meshwit.peer.jobs.split_pauses import SplitPauses
from meshwit.peer.jobs.stored_outcomes import StoredOutcomes
from meshwit.peer.leader.effects import Effect, RecordEffect, RecordIntent, WorkerReport
from meshwit.peer.leader.leader_service import LeaderService, new_id
from meshwit.peer.leader.process.leader_proxy import LeaderProxy, ScriptLeader
from meshwit.peer.leader.progress.job_feed import OnEvent
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.leader.steps.call_layout import choose_layout, explain_unleadable
from meshwit.peer.leader.steps.step_settings import StepSettings, with_job_needs
from meshwit.peer.protocol.job_script import JobScript
from meshwit.peer.protocol.large_outcome import ScriptProcessError
from meshwit.peer.protocol.package_versions import (
    describe_mismatch,
    installed_builds,
    installed_software,
    list_other_builds,
    required_builds,
    required_software,
)
from meshwit.peer.protocol.replication import Term
from meshwit.peer.protocol.stream_needs import parse_needs, parse_timeout
from meshwit.peer.protocol.tasks import HeldBatches, KeptResults
from meshwit.peer.replication.durability import Safety
from meshwit.peer.replication.record_builder import content_of
from meshwit.peer.replication.records import EndRecord, JobSpec
from meshwit.peer.replication.replication_service import ReplicationService
from meshwit.peer.replication.store.job_store import StoreError
from meshwit.peer.replication.store.replay import RecordsTooLargeError, Replay
from meshwit.peer.replication.takeover_handler import CannotLeadError, TakenOverJob, TakeoverHandler

SETTLE_S: Final = 0.1
"""Time for short tasks to end before this peer stops: the next leader would run them again, and they may have changed
files."""
RELEASE_S: Final = 2.0
"""Time after a job's end until its values leave memory. Its watchers have them by then; later requests read them from
disk. A longer time holds the values of more jobs in memory at once."""
FETCH_S: Final = 3.0
"""Longest wait of a job that was taken over for images and files that workers hold; later ones come while it runs."""
LONG_SCRIPT_CHARS: Final = 10_000
"""A shorter script is compiled on the loop, which takes up to 20 ms."""
PREPARED_S: Final = 60.0
"""A script that was compiled for a takeover is dropped after this time: another peer may lead the job by then."""
RESTARTS_MAX: Final = 3
"""Deaths of its script process that a job survives on one device. A script that exhausts the memory does so each
time."""
_log = logging.getLogger(__name__)


class SentFolders(Protocol):
    """The folders that jobs have sent ahead; `delivery.job_folders` documents the methods."""

    def open_new(self, running: RunningJob, spec: JobSpec) -> None: ...
    async def open(self, running: RunningJob, spec: JobSpec, replay: Replay | None) -> str: ...
    def record_changes(self, job: str) -> None: ...
    def close(self, job: str) -> None: ...


class ReplicatedJobs:
    """Leads replicated jobs. Create it on the running loop.

    Args:
        on_term: called for each new job term, with True if its leader asks workers what they hold.
        on_end: called for jobs that finished here, so the local worker can drop their state.
        replication: creates the replication service.

    Attributes:
        on_lead: each is called before this peer starts or continues a job.
        on_new_term: each is called when any peer does.
    """

    def __init__(
        self,
        device: JobDevice,
        leader_service: LeaderService,
        on_term: Callable[[str, Term, bool], None],
        on_end: Callable[[str], None],
        replication: Callable[[TakeoverHandler], ReplicationService],
    ) -> None:
        self.replication = replication(self)
        self.folders: SentFolders | None = None
        self.on_lead: list[Callable[[RunningJob, JobSpec], None]] = []
        self.on_new_term: list[Callable[[str, Term], None]] = []
        self._me = device.me
        self._name = device.name
        self._leader_service = leader_service
        self._software = installed_software(leader_service.owners)
        self._builds = installed_builds(leader_service.owners)
        self._upgraded: set[str] = set()
        self._package_change = device.package_change
        self._codec = device.codec
        self._compile_script = device.compile_script
        self._wall = device.wall
        self._fetch = device.blobs.fetch
        self._defaults = device.defaults
        self._on_term = on_term
        self._on_end = on_end
        self._loop = asyncio.get_running_loop()
        self._jobs: dict[str, RunningJob] = {}
        self._restarts: Counter[str] = Counter()
        self._prepared: dict[str, ir.CompiledScript | ScriptError] = {}
        self._tasks: set[asyncio.Task[Any]] = set()
        self._scripts = device.script_host()
        self._resumer = JobResumer(self.replication, self._scripts)
        self._pauses = SplitPauses(leader_service, self.replication, self._jobs.get)
        self._outcomes = StoredOutcomes(self.replication, self._scripts, self._software, self._builds)

    async def close(self) -> None:
        """Stop leading: standbys take over the jobs that run."""
        for task in self._tasks:
            task.cancel()
        self._outcomes.close()
        if self._jobs:
            for running in self._jobs.values():
                running.leader.begin_paused(self._loop.time())
                self._leader_service.perform(running, running.leader.tick(self._loop.time()))
            await asyncio.sleep(SETTLE_S)
        await self.replication.close()
        for running in list(self._jobs.values()):
            self._leader_service.step_down(running)

    # --- jobs --------------------------------------------------------------------------------------------------------

    def start(
        self,
        script: ir.CompiledScript,
        job: str,
        arguments: Sequence[Any],
        on_event: OnEvent | None,
        *,
        roots: tuple[Path, ...] = (),
        time_limit_s: float | None = None,
        memory_max_bytes: int | None = None,
        safety: Safety = Safety(),  # noqa: B008 - frozen
        queue: JobOptions = NO_OPTIONS,
        guest: str = "",
        full_access: bool = False,
        prepare: Callable[[str], None] = lambda _: None,
    ) -> RunningJob:
        """Lead a new job that outlives this peer, after passing its id to `prepare`.

        Raises CodecError if its arguments cannot be encoded.
        """
        spec, buffers = self.specify(
            script=script,
            job=job,
            arguments=arguments,
            time_limit_s=time_limit_s,
            memory_max_bytes=memory_max_bytes,
            safety=safety,
            queue=queue,
            guest=guest,
            full_access=full_access,
        )
        prepare(spec.id)
        return self.begin(spec, script, arguments, buffers, on_event, roots)

    def specify(
        self,
        script: ir.CompiledScript,
        job: str,
        arguments: Sequence[Any],
        time_limit_s: float | None,
        memory_max_bytes: int | None,
        safety: Safety,
        queue: JobOptions,
        guest: str,
        full_access: bool = False,
    ) -> tuple[JobSpec, Sequence[Buffer]]:
        """The specification of a new job, and the buffers of its arguments. Raises CodecError."""
        content, buffers = content_of(self._codec, list(arguments))
        names = names_used(script, job)
        terms = safety.delivery
        needs = parse_needs(queue, tasks_per_slot=terms.tasks_per_slot if terms else 0)
        if terms is not None:
            content = msgspec.structs.replace(content, blobs=list(dict.fromkeys([*content.blobs, *terms.blobs])))
        spec = JobSpec(
            id=new_id(),
            text=script.text,
            filename=script.filename,
            name=job,
            arguments=content,
            submitter=self._me,
            submitter_name=self._name,
            started_at=self._wall(),
            time_limit_s=parse_timeout(queue) or time_limit_s,
            memory_max_bytes=memory_max_bytes,
            keep_s=safety.keep_s,
            standbys=safety.standbys,
            software=required_software(names, self._leader_service.owners),
            file_tasks=True,
            prepared_writes=True,
            title=queue.title,
            priority=queue.priority,
            borrow=queue.borrow,
            verify_all=queue.verify_all,
            keep_unchecked=queue.keep_unchecked,
            guest=guest,
            full_access=full_access,
            delivery=terms.without_inputs() if terms else None,
            needs=needs,
            after=queue.after,
            builds=required_builds(names, self._leader_service.owners) or None,
        )
        return self.fit_to_workers(spec, script), buffers

    def fit_to_workers(self, spec: JobSpec, script: ir.CompiledScript) -> JobSpec:
        """The specification of a job that has not begun, with a layout that suits the present workers."""
        leader_service = self._leader_service
        script = spec.configure(script)
        workers = leader_service.workers.values()
        layout = choose_layout(script, spec.name, workers, leader_service.owners, self._settings_of(spec))
        return msgspec.structs.replace(spec, layout=layout)

    def adapt_to_installed(self, spec: JobSpec) -> JobSpec:
        """The specification of a job that has not begun, with this device's builds if their versions can run it."""
        wanted = spec.software or {}
        if describe_mismatch(self._software, wanted, or_newer=True):
            return spec
        builds = {package: build for package, build in self._builds.items() if package in wanted}
        software = wanted | {package: self._software[package] for package in builds}
        return msgspec.structs.replace(spec, software=software, builds=builds or None)

    def begin(
        self,
        spec: JobSpec,
        script: ir.CompiledScript,
        arguments: Sequence[Any],
        buffers: Sequence[Buffer],
        on_event: OnEvent | None = None,
        roots: tuple[Path, ...] = (),
    ) -> RunningJob:
        """Lead a new job by its specification; `buffers` are those of the arguments."""
        script = spec.configure(script)
        defaults = self._settings_of(spec)
        leader = self._leader_service.leader_of(
            script,
            spec.name,
            arguments,
            defaults,
            host=self._scripts,
            replicated_id=spec.id,
            files_at="" if spec.submitter == self._me else spec.submitter_name,
        )
        running = self._add_job(
            spec, leader, roots, self.replication.begin(spec, buffers, [str(root) for root in roots])
        )
        if not spec.has_folder and not (spec.delivery is None and has_files(script, spec.name)):
            self.replication.set_portable(spec.id, is_portable=True)  # otherwise that depends on what is sent ahead
        if on_event is not None:
            running.feed.watch(on_event)
        _log.info("leads the job %s, %s", spec.id, spec.name)
        for job in same_runs(self.replication.stored_jobs.specs.values(), spec):
            led = self._jobs.get(job)
            if not self.replication.is_over(job) and (led is None or led.epoch > 1 or led.leader.paused):
                running.publish(events.EarlierRunFound(job, at=0.0))
        if self.folders is not None and spec.has_folder:
            if spec.plan:
                self._spawn(self._run_scheduled(running, spec))
                return running
            self.folders.open_new(running, spec)
        self._leader_service.run(running)
        return running

    async def _run_scheduled(self, running: RunningJob, spec: JobSpec) -> None:
        obstacle = await self._open_folder(running, spec, None)
        if self._jobs.get(running.id) is running:
            self._update_workers(running)
            self._run_unless(obstacle, running)

    async def _open_folder(self, running: RunningJob, spec: JobSpec, replay: Replay | None) -> str:
        return await self.folders.open(running, spec, replay) if self.folders and spec.has_folder else ""

    def _run_unless(self, obstacle: str, running: RunningJob, elapsed: float = 0.0) -> None:
        if obstacle:
            running.leader.begin_paused(self._loop.time())
        self._leader_service.run(running, elapsed)
        if obstacle:
            self._leader_service.fail(running, obstacle)
        self._pauses.update(running.id)

    def _select_usable(self, job: str, replay: Replay) -> Replay:
        """Outside the view, only the submitter's own results match the folder that a job has sent ahead."""
        spec = self.replication.stored_jobs.specs.get(job)
        if spec is None or not spec.has_folder:
            return replay
        return replay.with_extras_of(self._me if spec.submitter == self._me else None)

    def _settings_of(self, spec: JobSpec) -> StepSettings:
        return with_job_needs(self._defaults(spec.time_limit_s, spec.memory_max_bytes), spec.needs)

    def _add_job(self, spec: JobSpec, leader: ScriptLeader, roots: tuple[Path, ...], term: Term) -> RunningJob:
        running = self._jobs[spec.id] = RunningJob(spec.id, leader, None, roots, name=spec.name, recorder=self)
        if isinstance(leader, LeaderProxy):
            leader.on_effects = partial(self._leader_service.perform, running)
            leader.on_process_lost = partial(self._restart, spec.id)
        running.started = spec.started_at
        running.submitter, running.ticket = spec.submitter, spec.ticket
        running.borrows, running.verifies_all = spec.borrow, spec.verify_all
        running.keeps_unchecked = spec.keep_unchecked
        running.epoch, running.rank = term.epoch, term.rank
        assert leader.timeline is not None
        self.replication.record_progress_from(spec.id, leader.timeline.news, running.feed.recorded.news, leader.names)
        for prepare in self.on_lead:
            prepare(running, spec)
        return running

    def _restart(self, job: str) -> bool:
        """Continue a job whose script process has died, unless that keeps happening."""
        self._restarts[job] += 1
        return self._restarts[job] <= RESTARTS_MAX and self.replication.restart(job)

    def has_other_build(self, spec: JobSpec) -> bool:
        """Whether a job would continue with other code here, which only a person may decide."""
        return spec.id not in self._upgraded and bool(list_other_builds(self._builds, spec.builds or {}))

    async def resume(
        self,
        job: str,
        again: bool | None,
        items: Collection[int] | None = None,
        *,
        may_reopen: bool = True,
        is_asked: bool = True,
    ) -> None:
        """See `JobResumer.resume`. It accepts another build, such as one that fixes the job. Raises PeerError."""
        self._upgraded.add(job)
        try:
            await self._resumer.resume(job, again, items, may_reopen=may_reopen, is_asked=is_asked)
        except PeerError:
            self._upgraded.discard(job)
            raise

    async def find_spec(self, job: str) -> JobSpec | None:
        """The whole specification of a job; None if it cannot be read here."""
        stored = self.replication.stored_jobs
        if (spec := stored.specs.get(job)) is None or spec.text:
            return spec
        try:
            return (await stored.specification(job))[0]
        except StoreError, LookupError:
            return None

    async def abandon(self, job: str) -> bool:
        """Record a job that no peer leads as cancelled; False if a peer leads it. Raises PeerError."""
        try:
            return await self.replication.resume(job, to_end=True)
        except (StoreError, LookupError) as reason:
            raise PeerError(str(reason)) from None

    async def outcome(self, job: str) -> tuple[JobScript, Outcome]:
        """Script and outcome of a job that has ended and is stored here. Raises PeerError."""
        return await self._outcomes.of(job)

    # --- as a `TakeoverHandler` --------------------------------------------------------------------------------------

    async def prepare(self, spec: JobSpec) -> None:
        """Compile a long script on another thread, for the next `check_leadable` or `resume_job`."""
        if len(spec.text) < LONG_SCRIPT_CHARS:
            return
        try:
            self._prepared[spec.id] = await asyncio.to_thread(self._compile_script, spec.text, spec.filename)
        except ScriptError as reason:
            self._prepared[spec.id] = reason.with_traceback(None)
        self._loop.call_later(PREPARED_S, self._prepared.pop, spec.id, None)

    def _compile(self, spec: JobSpec) -> ir.CompiledScript:
        """The script of a job. Raises ScriptError."""
        prepared = self._prepared.pop(spec.id, None)
        if isinstance(prepared, ScriptError):
            raise prepared
        return spec.configure(prepared or self._compile_script(spec.text, spec.filename))

    def check_leadable(self, spec: JobSpec) -> ir.CompiledScript:
        """Compile the script of a job. Raises CannotLeadError if the job cannot be led here."""
        if why := describe_mismatch(self._software, spec.software or {}, or_newer=True):
            raise CannotLeadError(why)
        if self.has_other_build(spec):
            raise CannotLeadError("has another build of a controller than the job began with")
        if change := self._package_change(list(spec.software or ()), spec.id):
            raise CannotLeadError(f"has changed its software: {change}")
        try:
            script = self._compile(spec)
        except ScriptError as reason:
            raise CannotLeadError(f"cannot read its script: {reason}") from None
        if why := explain_unleadable(script, spec.name):
            raise CannotLeadError(why)
        return script

    def resume_job(self, taken: TakenOverJob) -> None:
        """Resume a job after a takeover."""
        spec = taken.spec
        try:
            script = self.check_leadable(spec)
            arguments = self._codec.decode(spec.arguments.header, taken.arguments)
            leader = self._leader_service.leader_of(
                script,
                spec.name,
                arguments,
                self._settings_of(spec),
                host=self._scripts,
                replicated_id=spec.id,
                files_at="" if spec.submitter == self._me else spec.submitter_name,
            )
            kept = self._resumer.take_preserved(spec.id, taken.term)
            effects = self._leader_service.apply(
                leader, recovered_values.restore, self._select_usable(spec.id, taken.replay), kept.data
            )
        except (CannotLeadError, CodecError, StoreError) as reason:
            _log.error("the job %s cannot be resumed: %s", spec.id, reason)
            self.replication.give_up(spec.id)
            return
        _log.info("resumes the job %s, %s of %s", spec.id, spec.name, spec.submitter_name)
        roots = tuple(Path(root) for root in taken.roots)
        running = self._add_job(spec, leader, roots, taken.term)
        running.feed.resume(taken.replay.events)
        running.failed_before = kept.failed
        running.limits = taken.replay.limits
        self._leader_service.perform(running, effects)
        self._spawn(self._run(running, taken, script, is_planned=bool(kept.data)))

    async def _run(
        self, running: RunningJob, taken: TakenOverJob, script: ir.CompiledScript, *, is_planned: bool
    ) -> None:
        """Start a job that was taken over, after a wait for the blobs that workers hold: results that are being fetched
        must not be computed again."""
        began = self._loop.time()
        fetches = [self._take_handover(running, *report) for report in taken.reports]
        fetching = [task for task in fetches if task is not None]
        if fetching:
            await asyncio.wait(fetching, timeout=FETCH_S)
        assert isinstance(running.leader, ScriptLeader)
        obstacle = await self._open_folder(running, taken.spec, taken.replay)
        if not is_planned:  # the plan of a resume has such warnings
            self._apply(running, recovered_values.add_warnings, await self._resumer.outdated(taken, script))
        error = await running.leader.startup_error() if isinstance(running.leader, LeaderProxy) else None
        if self._jobs.get(running.id) is not running:
            return  # another peer leads it by now
        # a problem of this device, not of the job
        if isinstance(error, ScriptProcessError) and self._restart(running.id):
            return
        if error is not None and not isinstance(error, RecordsTooLargeError):
            _log.error("the job %s cannot be resumed: %s", running.id, error)
            self.step_down(running.id, taken.term, False)
            self.replication.give_up(running.id)
            return
        self._update_workers(running)
        assert running.leader.timeline is not None
        running.leader.timeline.resume(taken.replay.timeline)
        if taken.replay.paused or taken.replay.cancelled:
            running.leader.begin_paused(self._loop.time())
        self._run_unless(obstacle, running, taken.elapsed + self._loop.time() - began)
        if taken.replay.paused:
            self._leader_service.pause(running)
        at = running.leader.elapsed(self._loop.time())
        running.publish(events.LeaderChanged(at=at, leader=self._name, clock=time.time()))
        builds = self._builds, taken.spec.builds or {}
        if why := describe_mismatch(self._software, taken.spec.software or {}, builds):
            text = f"continues the job, but it {why}. Results that the job already has are kept as they are.\n"
            running.publish(events.Printed(self._name, None, -1, text, stderr=True, at=at))
        if taken.replay.cancelled:
            self._leader_service.cancel(running)

    def _update_workers(self, running: RunningJob) -> None:
        """Give a leader the present workers: some may have come or gone since it was made."""
        assert isinstance(running.leader, ScriptLeader)
        now, workers = self._loop.time(), self._leader_service.workers
        for worker in workers.values():
            self._leader_service.perform(running, running.leader.worker_joined(worker, now))
        for peer in [peer for peer in running.leader.names if peer not in workers]:
            self._leader_service.perform(running, running.leader.worker_left(peer, now))

    def learn(self, job: str, replay: Replay) -> None:
        """Take records of other leaders for a job that is led here."""
        running = self._jobs.get(job)
        if running is not None and isinstance(running.leader, ScriptLeader):
            running.limits = replay.limits
            if (replay := self._select_usable(job, replay)).extras:
                self._apply(running, recovered_values.learn_records, replay)
            if replay.cancelled and running in self._leader_service.jobs:
                self._leader_service.cancel(running)

    def pause_after_partition(self, job: str) -> None:
        """Pause a job led here that a user paused at another leader during a partition."""
        if (running := self._jobs.get(job)) in self._leader_service.jobs and running is not None:
            self._leader_service.pause(running)

    def handover_received(
        self, job: str, peer: PeerId, message: HeldBatches | KeptResults, buffers: Sequence[Buffer]
    ) -> None:
        """Take batches or results that a worker holds of a job that is led here."""
        running = self._jobs.get(job)
        if running is not None:
            self._take_handover(running, peer, message, buffers)

    def _take_handover(
        self, running: RunningJob, peer: PeerId, message: HeldBatches | KeptResults, buffers: Sequence[Buffer]
    ) -> asyncio.Task[None] | None:
        """Give the leader what a worker holds. Returns a task if blobs of the results are fetched first."""
        assert isinstance(running.leader, ScriptLeader)
        if not self._is_usable(running, peer, message):
            return None
        if isinstance(message, HeldBatches):
            sane = [batch for batch in message.batches if batch.items.sane]
            self._leader_service.perform(running, running.leader.held(peer, message.path, sane, self._loop.time()))
        elif message.blobs and peer != self._me:
            return self._spawn(self._take_results_with_blobs(running, peer, message, buffers))
        else:
            self._apply(running, recovered_values.learn_results, message, buffers, peer)
        return None

    def _is_usable(self, running: RunningJob, peer: PeerId, message: HeldBatches | KeptResults) -> bool:
        """True if the batches or results belong to a command this leader also issues."""
        if isinstance(message, KeptResults) and not message.items.sane:
            return False
        log = (message.epoch, PeerId(message.leader))
        if log == (running.epoch, self._me):
            return running.leader.given(message.path, peer)
        spec = self.replication.stored_jobs.specs.get(running.id)
        is_from_home = isinstance(message, KeptResults) and peer == log[1] == running.submitter == self._me
        if spec is not None and spec.has_folder and not is_from_home:
            return False  # they may have used the folder of another leader
        # Beyond the limit they depend on lost results, which may differ for this leader.
        return 0 <= message.since <= running.limits.get(log, -1)

    async def _take_results_with_blobs(
        self, running: RunningJob, peer: PeerId, message: KeptResults, buffers: Sequence[Buffer]
    ) -> None:
        if not await self._fetch(message.blobs, [peer]):
            self._apply(running, recovered_values.learn_results, message, buffers, peer)

    def _apply(self, running: RunningJob, function: Callable[..., list[Effect]], *arguments: Any) -> None:
        self._leader_service.perform(running, self._leader_service.apply(running.leader, function, *arguments))

    def intended(self, job: str, intent: RecordIntent) -> None:
        """Send the items of an intent, which is durable now."""
        running = self._jobs.get(job)
        if running is not None and isinstance(running.leader, ScriptLeader):
            now = self._loop.time()
            effects = running.leader.intended(intent.step, intent.peer, intent.numbers, now)
            self._leader_service.perform(running, effects)

    def awaited_changed(self, job: str) -> None:
        """Pause a job that is led here if it waits for other devices, or let it go on."""
        self._pauses.update(job)

    def step_down(self, job: str, term: Term, over: bool) -> None:
        """Stop leading a job: another peer leads it by `term`, or has led it to its end."""
        running = self._jobs.pop(job, None)
        self._pauses.forget(job)
        if self.folders is not None:
            self.folders.close(job)
        if running is not None:
            self._leader_service.step_down(running, over=over)

    def replicated(self, job: str) -> None:
        """Release a job that has ended: disk and standbys have all of it."""
        self._on_end(job)
        self._loop.call_later(RELEASE_S, self._release, job)

    def _release(self, job: str) -> None:
        for running in self._leader_service.ended:
            if running.id == job and isinstance(running.leader, ScriptLeader):
                running.released = True
                running.leader.release()

    def term_changed(self, job: str, term: Term, took_over: bool) -> None:
        """Pass a new term of a job on."""
        self._on_term(job, term, took_over)
        for notify in self.on_new_term:
            notify(job, term)

    # --- as a `JobRecorder` ------------------------------------------------------------------------------------------

    def record(self, running: RunningJob, effect: RecordEffect, report: WorkerReport | None) -> None:
        """Record what became known, with the worker's report that brought it."""
        if self.folders is not None:
            self.folders.record_changes(running.id)
        self.replication.record(running.id, effect, report)
        if reason := self.replication.overflow(running.id):
            self._loop.call_soon(self._leader_service.fail, running, reason)

    def secured(self, running: RunningJob) -> asyncio.Future[None]:
        """A future that resolves once all records are durable beyond this peer, or cannot be."""
        return self.replication.secured(running.id)

    def backlog(self, running: RunningJob) -> asyncio.Future[None] | None:
        """If the disk lags far behind the job, a future that resolves when it catches up."""
        return self.replication.backlog(running.id)

    def confirm_empty_report(self, running: RunningJob, report: WorkerReport) -> None:
        """Handle a report that brought nothing to record."""
        self.replication.confirm_empty_report(running.id, report.done.step, report.peer, report.done.number)

    def paused(self, running: RunningJob, paused: bool) -> None:
        """Record that a job was paused or resumed."""
        self.replication.paused(running.id, paused)
        self._pauses.steered(running.id, is_paused=paused)

    def ended(self, running: RunningJob) -> None:
        """Record the outcome of a job."""
        self._restarts.pop(running.id, None)
        self._pauses.forget(running.id)
        if self._jobs.pop(running.id, None) is not None:
            leader = running.leader
            assert isinstance(leader, ScriptLeader)
            account = msgspec.structs.replace(
                self._leader_service.account(leader), events=running.feed.log.encode_history()
            )
            end = EndRecord(leader.state, running.ended_at or self._wall(), leader.failure, account)
            _log.info("the job %s, %s, is %s", running.id, running.name, end.state.value)
            if self.folders is not None:
                self.folders.record_changes(running.id)
                self.folders.close(running.id)
            self.replication.ended(running.id, end)
            self._loop.call_soon(self._on_end, running.id)  # after the messages to this peer's own worker

    def _spawn(self, work: Any) -> asyncio.Task[None]:
        task: asyncio.Task[None] = self._loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task
