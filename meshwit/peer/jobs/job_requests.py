"""Jobs of the mesh for the owner of this peer: submit, list, follow, resume, explain. Shell.

It also stores the speeds of peers and the durations of items that jobs have shown.
"""

import asyncio
import contextlib
import re
import shutil
from collections.abc import Awaitable, Callable, Collection
from pathlib import Path
from typing import Any, Final

import msgspec

from meshwit.bench.score_cache import default_folder
from meshwit.codec import Codec, CodecError
from meshwit.environments.descriptions import DEFAULT_BYTES_MAX
from meshwit.events import JobEvent, JobWaiting, Printed, StreamEvent
from meshwit.files.atomic_write import write_cache
from meshwit.lang import compiled_script as ir
from meshwit.lang.check.checker import compile_script
from meshwit.lang.check.job_analysis import activities_used, names_used
from meshwit.lang.diagnostics import ScriptError
from meshwit.lang.runtime.item_calls import item_call
from meshwit.lang.runtime.job_tasks import grid_tasks, list_fallbacks
from meshwit.lang.runtime.missing_modules import require_modules
from meshwit.lang.runtime.task_packing import activities_in
from meshwit.lazy import lazy_module
from meshwit.model.ids import PeerId
from meshwit.model.job_options import JobTicket, limited_guest
from meshwit.model.job_variables import CallerEnvironment
from meshwit.outcome import JobState, Outcome
from meshwit.peer.control.api import JobRun, JobView, OutdatedPeerError, PeerError, Submission
from meshwit.peer.control.browser.link_files import ProtectedPaths
from meshwit.peer.control.job_messages import OpenStream
from meshwit.peer.control.job_outline import JobOutline, outline_of
from meshwit.peer.control.job_views import CheckedScript, EarlierValue, ResultView, TypedJob, TypedScript
from meshwit.peer.control.peer_options import UpOptions
from meshwit.peer.control.runtime_file import home_folder
from meshwit.peer.engine import JobEngine, PeerSettings
from meshwit.peer.exec.dedicated.sandbox import Sandbox, find_sandbox
from meshwit.peer.jobs.available_peers import AvailablePeers
from meshwit.peer.jobs.dashboard_scripts import check_typed_script, make_submission
from meshwit.peer.jobs.earlier_arguments import EarlierArguments
from meshwit.peer.jobs.earlier_runs import expected_line, last_run
from meshwit.peer.jobs.known_jobs import HELD, INTERRUPTED
from meshwit.peer.jobs.remote.local_jobs import OutcomeTooLargeError
from meshwit.peer.leader.leader_service import LeaderService
from meshwit.peer.leader.process.leader_proxy import ScriptLeader
from meshwit.peer.leader.progress.plan_preview import intended_shares, plan_lines
from meshwit.peer.leader.running_job import OnOutcomes, RunningJob
from meshwit.peer.leader.steps.call_layout import choose_layout, list_controllers_elsewhere
from meshwit.peer.leader.steps.step_settings import StepSettings, with_job_needs
from meshwit.peer.leader.stream_leader import StreamLeader
from meshwit.peer.mesh.gossip_service import MemberEvent
from meshwit.peer.mesh.peer_records import MEMBER
from meshwit.peer.mesh.roster import Roster
from meshwit.peer.protocol.job_script import JobScript
from meshwit.peer.protocol.package_versions import installed_builds, required_software
from meshwit.peer.protocol.stream_needs import StreamNeeds, StreamReport, parse_needs, parse_timeout
from meshwit.peer.protocol.timeline import TimelineView, TimelineWindow
from meshwit.peer.rates.item_durations import ActivityDurations
from meshwit.peer.replication.durability import Safety
from meshwit.peer.replication.store.job_store import StoreError
from meshwit.peer.sched.rate_model import ObservedPace
from meshwit.peer.transport.frames import Channel
from meshwit.peer.transport.links import Link, Links
from meshwit.plugins.packages import package_of

EXPERIENCE_FILE: Final = "seen_of_jobs.msgpack"
_FILE_BYTES_MAX: Final = 16 * 1024 * 1024


class ObservedPerformance(msgspec.Struct, frozen=True):
    """Speeds of peers at activities, and durations of items, as observed in jobs."""

    speeds: dict[str, ObservedPace] = {}
    lengths: dict[str, ActivityDurations] = {}


class JobRequests:
    """Handles the owner's job requests.

    Args:
        engine: entered and exited by its owner.
        roster: the mesh's member records.
        folder: stores observed speeds; None for the user's cache.
        home: the peer's, which the jobs of shared links must not reach.

    Attributes:
        known_jobs: the jobs known locally.
        refuses: the peer is about to restart, so it starts nothing that would be interrupted.
    """

    def __init__(self, engine: JobEngine, roster: Roster, folder: Path | None = None, home: Path | None = None) -> None:
        self.engine = engine
        self.refuses = False
        self._home = home
        self.check_borrowing: Callable[[str], None] = lambda _guest: None
        """Raises PeerError if a job cannot borrow."""
        self.on_outdated: Callable[[str], object] = lambda _change: None
        """Called with the change of a package that new work needs, so that an idle peer can restart at once."""
        self.await_members: Callable[[], Awaitable[None]] = lambda: asyncio.sleep(0)
        """Waits for the links that a restart has interrupted, since a job fails if no linked peer can run it."""
        self._compiling = 0
        self._earlier = EarlierArguments(engine)
        self._roster = roster
        self.known_jobs = engine.services.known_jobs
        self._remote_jobs = engine.services.remote_jobs
        self._peers = AvailablePeers(engine.services, roster, engine.linked_peers, engine.mesh.recognizes_owner)
        self._file = (folder or default_folder()) / EXPERIENCE_FILE
        self._stored = b""
        experience = _read(self._file)
        engine.leader_service.speeds.remember(experience.speeds)
        engine.leader_service.lengths.remember(experience.lengths)

    @property
    def codec(self) -> Codec:
        """Codec for the types of all installed controllers."""
        return self.engine.codec

    @property
    def undelivered(self) -> int:
        """Number of finished jobs whose outcome is still being sent to clients."""
        return self._remote_jobs.undelivered

    # --- the mesh ----------------------------------------------------------------------------------------------------

    def listen(self, links: Links) -> None:
        """Handle frames on the job, blob and shared memory channels."""
        links.on_frame(Channel.JOB, lambda link, payload: self.engine.on_job_frame(link.peer, payload))
        links.on_large_frame(
            Channel.JOB, lambda link, begun, missing: self.engine.job_target(link.peer, begun, missing)
        )
        links.on_message(Channel.BLOB, lambda link, payload: self.engine.on_blob_frame(link.peer, payload))
        links.on_message(Channel.DEVICE, lambda link, payload: self.engine.on_device_frame(link.peer, payload))

    def link_up(self, link: Link) -> None:
        """A peer is linked."""
        self.engine.linked(link.peer, link)
        self._peers.link_up(link.peer, link.info.instance)

    def link_down(self, peer: PeerId) -> None:
        """The link to a peer has ended."""
        self.engine.unlinked(peer)
        self._peers.link_down()

    def member_event(self, event: MemberEvent) -> None:
        """Gossip has news of a member."""
        self._peers.member_event(event)

    def path_measured(self, peer: PeerId) -> None:
        """The path to a linked peer has changed."""
        self._peers.path_measured(peer)

    def record_changed(self, owner: PeerId, topic: str) -> None:
        """Use a new record of a peer."""
        self._peers.record_changed(owner, topic)

    def roles_changed(self) -> None:
        """Stop the tasks of people who may no longer submit, and choose standbys again."""
        self.engine.services.worker_service.apply_policy()
        self._peers.record_changed(self.engine.me, MEMBER)

    def person_changed(self, peer: PeerId) -> None:
        """Handle a device gaining or losing the same owner as this one."""
        if not self.engine.mesh.is_own(peer):
            self.engine.services.worker_service.disown(peer)
        self._peers.record_changed(peer, MEMBER)

    # --- the owner ---------------------------------------------------------------------------------------------

    async def submit(self, asked: Submission, on_event: Callable[[JobEvent], None]) -> JobRun:
        """Lead a new job, and follow it. Raises PeerError."""
        try:
            asked.queue.check()
            parse_needs(asked.queue)
            parse_timeout(asked.queue)
        except ValueError as error:
            raise PeerError(str(error)) from None
        if asked.queue.borrow:
            self.check_borrowing(limited_guest(asked))
        await self.await_members()
        try:
            script = await self._compile(asked)
        except ScriptError:  # it may use what a changed package has gained
            self._check_packages(installed_builds(self.engine.device.owners))
            raise
        name = asked.job or next(iter(script.jobs))
        if name not in script.jobs:
            raise PeerError(f"there is no job `{name}` in {asked.filename}")
        arguments, parameters = asked.arguments, script.jobs[name].parameters
        if asked.unchecked and not arguments and all(one.optional for one in parameters):
            arguments = [one.default for one in parameters]
        if len(arguments) != len(parameters):
            raise PeerError(f"`{name}` takes {len(parameters)} values, not {len(arguments)}")
        outline = await asyncio.to_thread(outline_of, script, name) if asked.unchecked else None
        self._check_takes_work()
        self._check_packages(required_software(names_used(script, name), self.engine.device.owners))
        self.engine.mesh.need_rates(activities_used(script, name))
        bound = msgspec.structs.replace(asked, job=name, arguments=arguments)
        if asked.queue.is_scheduled:
            return await self._schedule(bound, script, on_event, outline)
        job = self._start(bound, script, on_event)
        followed = self._remote_jobs.follow(job.id, on_event, job)
        followed.outline = outline
        return followed

    def _start(self, asked: Submission, script: ir.CompiledScript, on_event: Callable[[JobEvent], None]) -> RunningJob:
        return self.engine.start(
            script,
            asked.job,
            asked.arguments,
            on_event,
            roots=asked.roots,
            time_limit_s=asked.time_limit_s,
            memory_max_bytes=asked.memory_max_bytes,
            safety=Safety(asked.keep_s, asked.standbys),
            queue=asked.queue,
            guest=asked.guest,
            full_access=asked.full_access,
            environment=asked.surroundings,
        )

    async def _schedule(
        self,
        asked: Submission,
        script: ir.CompiledScript,
        on_event: Callable[[JobEvent], None],
        outline: JobOutline | None,
    ) -> JobRun:
        raise PeerError("only a peer in a mesh can start a job later")

    def open_stream(
        self, asked: OpenStream, on_outcomes: OnOutcomes, on_event: Callable[[StreamEvent], None]
    ) -> LedStream:
        """Lead a new stream."""
        self._check_takes_work()
        if asked.queue is not None:
            asked.queue.check()
            if asked.queue.borrow:
                self.check_borrowing("")
        task = item_call(self.engine.registry.offer, asked.activity, asked.arguments, self.list_controllers())
        self._check_packages(required_software([task.activity.name], self.engine.device.owners))
        self.engine.mesh.need_rates([task.activity.name])
        job = self.engine.open_stream(
            task,
            on_outcomes,
            needs=StreamNeeds(asked.requires, asked.retries, asked.resources, asked.duplicates),
            roots=(),
            calling=asked.calling,
        )
        assert isinstance(job.leader, StreamLeader) and job.ticket is not None
        if (queue := asked.queue) is not None:
            job.ticket = JobTicket(self.engine.me, job.started, queue.title, queue.priority, name=job.ticket.name)
        if (whole := self.known_jobs.running(asked.part_of) if asked.part_of else None) and whole.ticket:
            job.ticket = msgspec.structs.replace(whole.ticket, part_of=whole.id)
        stream = LedStream(self.engine.leader_service, job, job.leader)

        def report(event: JobEvent) -> None:
            if isinstance(event, Printed) and event.peer == self.engine.leader_service.name:
                on_event(msgspec.structs.replace(event, peer=stream.device))
            elif isinstance(event, JobWaiting):
                on_event(Printed(job.name, None, -1, f"waiting {event.reason}\n", stderr=True, at=event.at))
            elif isinstance(event, StreamEvent):
                on_event(event)

        if asked.calling is not None and asked.calling.is_ahead:
            return stream
        if asked.calling is not None:
            job.feed.watch(report, after=0)  # the first ones came as it started
        if asked.calling is not None and whole is None:
            self.known_jobs.callers.opened(job, asked.command, asked.folder)
        if queue is not None and queue.borrow:
            job.borrows, job.verifies_all, job.keeps_unchecked = True, queue.verify_all, queue.keep_unchecked
            self.engine.leader_service.on_borrowing(job)
        return stream

    def _check_takes_work(self) -> None:
        if refusal := self.engine.mesh.policy.run_refusal(JobTicket(self.engine.me)):
            raise PeerError(refusal, "ask an admin for another role, or run on this device alone with --here")
        if self.refuses:
            raise PeerError("the peer is restarting to use what was installed", "try again in a few seconds")

    def list_controllers(self, *, is_for_later: bool = False) -> list[str]:
        """The references of the controllers that other devices can run for a job that starts here."""
        workers = self.engine.leader_service.workers.values()
        counts_unlinked = is_for_later or any(each.finds_workers for each in workers)
        unlinked = self._roster.list_controllers() if counts_unlinked else set()
        return sorted(list_controllers_elsewhere(workers) | unlinked)

    def _check_packages(self, packages: Collection[str]) -> None:
        """Refuse new work that would run outdated code, or lose its package while it runs."""
        self.engine.install_holds.check(packages)
        if change := self.engine.device.package_change(list(packages), ""):
            self.on_outdated(change)
            raise OutdatedPeerError(change)

    async def check(self, asked: TypedScript) -> CheckedScript:
        """A script's errors, jobs and parameters."""
        return await asyncio.to_thread(check_typed_script, asked, self.engine.registry.offer, self.list_controllers())

    async def typed(self, asked: TypedJob) -> Submission:
        """Build a submission from user-typed strings."""
        elsewhere = self.list_controllers(is_for_later=asked.queue.is_scheduled)
        earlier = await self._earlier.read(asked.earlier) if asked.kept else {}
        offer, protected = self.engine.registry.offer, None
        if asked.guest and (asked.folder or asked.files):
            packages = *self.engine.settings.functions, *map(package_of, self.engine.registry.controllers)
            protected = await asyncio.to_thread(ProtectedPaths, self._home, packages)
        return await asyncio.to_thread(make_submission, asked, earlier, offer, self.engine.blobs, elsewhere, protected)

    async def describe_arguments(self, job: str, script: JobScript) -> list[EarlierValue]:
        """See `JobsApi.describe_arguments`."""
        return await self._earlier.describe(job, script)

    async def _compile(self, asked: Submission) -> ir.CompiledScript:
        """Compile and analyse a script on another thread, so that a long one does not hold up this peer."""
        elsewhere = self.list_controllers(is_for_later=asked.queue.is_scheduled)

        def compile_and_analyze() -> ir.CompiledScript:
            script = compile_script(asked.text, self.engine.registry.offer, asked.filename)
            name = asked.job or next(iter(script.jobs))
            if name in script.jobs:
                activities_used(script, name)  # the script keeps what it finds, and its lines
                require_modules(script, elsewhere, name)
            script.line_of((0, 0))
            return script

        self._compiling += 1
        try:
            return await asyncio.to_thread(compile_and_analyze)
        finally:
            self._compiling -= 1

    async def plan(self, asked: Submission) -> list[str]:
        """Describe how each Grid step of a job would be shared among the peers, and what time and disk it took last."""
        script = await self._compile(asked)
        job = asked.job or next(iter(script.jobs))
        leader_service = self.engine.leader_service
        workers = leader_service.workers.values()
        defaults = with_job_needs(StepSettings(), parse_needs(asked.queue))
        script = script.with_layout(choose_layout(script, job, workers, leader_service.owners, defaults))
        lines: list[str] = []
        for task, span, sends_files in grid_tasks(script, job):
            activities = [call.activity for call in activities_in(task)]
            shares, left_out = intended_shares(
                leader_service.workers.values(), activities, leader_service.owners, sends_files=sends_files
            )
            lines += plan_lines(script.line_of(span), activities, shares, left_out)
        if lines and asked.queue.borrow:
            self.check_borrowing(limited_guest(asked))
            lines += await self.engine.device.script_host().run(
                lazy_module("meshwit.peer.jobs.borrowing_plan").borrowing_plan,
                asked.text,
                asked.filename,
                job,
                self.codec.encode_with_blobs(list(asked.arguments)),
                asked.roots,
            )
        lines += [f"line {script.line_of(found.span)}: {found.message}" for found in list_fallbacks(script, job)]
        visible = [each for each in self.known_jobs.views(job) if limited_guest(asked) in ("", each.guest)]
        last = last_run(visible, asked.filename, job)
        free = shutil.disk_usage(self.engine.blobs.folder).free
        stored = 0 if last is None else await asyncio.to_thread(self._stored_bytes, last.id)
        expected = expected_line(last, stored, free)
        return [*(lines or ["this job has no Grid step: it runs on this device"]), expected]

    def _stored_bytes(self, job: str) -> int:
        """Size of the files that are stored here for a job."""
        if self.engine.replicated is None:
            return 0
        names = self.engine.replicated.replication.stored_jobs.pins.of(job)
        return sum(path.stat().st_size for path in map(self.engine.blobs.find, names) if path is not None)

    async def jobs(self, like: str = "") -> list[JobView]:
        """Jobs of the whole mesh, the newest first."""
        return await self.known_jobs.listed(like, await self._remote_jobs.jobs(like))

    async def attach(self, job: str, on_event: Callable[[JobEvent], None], after: int | None = None) -> JobRun:
        """Follow a job of the mesh."""
        await asyncio.to_thread(self.engine.blobs.secure)
        ended = await self._local_outcome(job)
        leader = self.known_jobs.leader(job)
        reachable = {*self.engine.linked_peers(), self.engine.me}
        if ended is None and leader not in reachable:
            await self.engine.mesh.find_leader(job)
        kept = await self.known_jobs.stored_events(job, after) if ended is not None and after is not None else ()
        followed = self._remote_jobs.follow(job, on_event, after=after)
        if ended is not None:
            for event in kept:
                on_event(event)
            followed.set_outcome(*ended)
        try:
            await followed.found()
        except BaseException:
            followed.detach()
            raise
        return followed

    async def _local_outcome(self, job: str) -> tuple[JobScript, Outcome] | None:
        if self.known_jobs.running(job) is not None:
            return None
        try:
            return await self.known_jobs.stored_outcome(job)
        except OutcomeTooLargeError:
            raise
        except PeerError:
            return None

    def set_environment(self, job: str, environment: CallerEnvironment) -> None:
        """See `JobsApi.set_environment`."""
        self.engine.services.worker_service.admission.set_environment(job, environment)
        self.engine.services.leader_service.set_variables(job, None)  # steps that are open keep the earlier ones

    async def resume(
        self, job: str, again: bool | None, items: Collection[int] | None = None, *, is_asked: bool = True
    ) -> str:
        """Resume a leaderless job; with `is_asked` even if another device may have continued it. Raises PeerError."""
        replicated = self.engine.replicated
        if replicated is None:
            raise PeerError("this peer stores no jobs")
        spec = await replicated.find_spec(job)
        self._check_takes_work()
        self._check_packages((spec and spec.software) or ())
        may_reopen = True
        try:
            self.known_jobs.check_steering(self.known_jobs.ticket(job), "resume", self.engine.me, leads=True)
        except PeerError:  # any standby may continue a job that was only interrupted
            if again is not None or replicated.replication.is_over(job) or await self.needs_person(job):
                raise
            may_reopen = is_asked = False  # its end may yet arrive here, and only its owner may risk repeats
        await replicated.resume(job, again, items, may_reopen=may_reopen, is_asked=is_asked)
        return job

    async def needs_person(self, job: str) -> bool:
        """True if a user paused, or must decide on, a leaderless job stored here. Raises PeerError."""
        if self.engine.replicated is None:
            raise PeerError("this peer stores no jobs")
        replication = self.engine.replicated.replication
        try:
            spec, _, replay = await replication.replay(job)
            if self.engine.replicated.has_other_build(spec):
                return True
            if replay.paused and self.known_jobs.is_held(job):  # the holder's records show whether it knew that
                await replication.gather(job)
                _, _, replay = await replication.replay(job)
        except (StoreError, LookupError, CodecError) as reason:
            raise PeerError(str(reason)) from None
        if self.engine.me in replay.paused_at:  # others may have gone on without knowing that
            return True
        # A job is held for its files only while it is not paused; the record that says so may not be here.
        return bool(replay.undecided()) if self.known_jobs.is_held(job) else replay.paused

    async def abandon(self, job: str) -> bool:
        """Record a job that no peer leads as cancelled; False if a peer leads it. Raises PeerError."""
        if self.engine.replicated is None:
            raise PeerError("this peer stores no jobs")
        self.known_jobs.check_steering(self.known_jobs.ticket(job), "cancel", self.engine.me, leads=True)
        if (summaries := self.known_jobs.callers.summaries) and summaries.cancel(job):
            return True
        is_ended = await self.engine.replicated.abandon(job)
        for view in self.known_jobs.views(job) if is_ended else ():
            self.engine.mesh.job_changed(view.id, view.name, view.state)
        return is_ended

    async def explain(self, job: str, item: int | None) -> list[str]:
        """Explain which peers ran a job, or one item of its Grid steps, and why."""
        if (run := self.known_jobs.callers.ended(job)) and not (run.times and item is None):
            raise PeerError(
                "that was a Python program: its calls are explained only while it runs", "see: meshwit jobs"
            )
        with contextlib.suppress(PeerError):
            return await self.known_jobs.explain(job, item)
        with contextlib.suppress(LookupError, StoreError):
            return await self.known_jobs.explain_stored(job, item)
        return await self._remote_jobs.explain(await self._leader_of(job), job, item)

    async def timeline(self, job: str, window: TimelineWindow) -> TimelineView:
        """A part of the timeline of a job."""
        with contextlib.suppress(PeerError):
            return self.known_jobs.timeline(job, window)
        with contextlib.suppress(LookupError, StoreError):
            return await self.known_jobs.read_timeline(job, window)
        return await self._remote_jobs.timeline(await self._leader_of(job), job, window)

    async def _leader_of(self, job: str) -> PeerId:
        """A peer that leads or led a job. Raises PeerError."""
        leader = self.known_jobs.leader(job)
        if leader is None or leader not in set(self.engine.linked_peers()):
            views = await self._remote_jobs.jobs(job)
            leaders = [peer for peer, view in views if view.id == job and (view.done or view.has_timeline)]
            leader = leaders[0] if leaders else None
        if leader is None:
            raise PeerError(f"no peer that is online has led the job {job}", "list all jobs: meshwit jobs")
        return leader

    async def thumbnails(self, job: str) -> list[ResultView]:
        """A job's thumbnails, stored here or on another peer, as results."""
        found = await self.known_jobs.thumbnails.results(job)
        if not found and (data := await self._remote_jobs.thumbnails(job)):
            with contextlib.suppress(msgspec.MsgspecError):
                return msgspec.msgpack.decode(data, type=list[ResultView])
        return found

    async def thumbnail(self, hash: str, size: int) -> bytes:
        """A thumbnail of a result file, made where the file is stored; empty if none."""
        return await self.known_jobs.thumbnails.of(hash, size) or await self._remote_jobs.thumbnail(hash, size)

    async def file(self, hash: str, size: int) -> Path:
        """A file among the results of a job, fetched from other peers if it is not here."""
        if re.fullmatch(r"[0-9a-f]{64}", hash) is None or size < 0:
            raise PeerError("a file is named by its hash, 64 hex digits, and its size")
        here = self.engine.blobs.find(hash, size)
        if here is None:
            why = await self.engine.services.blobs.fetch([(hash, size)], self.engine.linked_peers())
            here = self.engine.blobs.find(hash, size)
            if here is None:
                raise PeerError(f"the file is not on any online device: {why}")
        return here

    def interrupted(self) -> list[JobView]:
        """Stored jobs that have not ended and that no known peer leads."""
        return [view for view in self.known_jobs.views() if view.state in (INTERRUPTED, HELD) and not view.program]

    @property
    def is_busy(self) -> bool:
        """True if this peer reads a script, leads a job or works for one."""
        return bool(self._compiling or self.engine.services.busy_jobs)

    @property
    def leads_any(self) -> bool:
        """True if this peer leads a job. Streams do not count, since they may run forever."""
        return any(isinstance(job.leader, ScriptLeader) for job in self.engine.leader_service.jobs)

    def stop_takeovers(self) -> None:
        """Take over no more jobs. To be called before the links close, since that looks like the death of all
        others."""
        if self.engine.replicated is not None:
            self.engine.replicated.replication.stop_takeovers()

    # --- experience --------------------------------------------------------------------------------------------------

    async def save_experience(self) -> None:
        """Write observed speeds and durations to the disk, if they have changed."""
        leader_service = self.engine.leader_service
        data = msgspec.msgpack.encode(
            ObservedPerformance(dict(leader_service.speeds.seen), leader_service.lengths.known)
        )
        if data != self._stored and len(data) <= _FILE_BYTES_MAX:
            self._stored = data
            await asyncio.to_thread(write_cache, self._file, data)


def sandbox_of(options: UpOptions) -> Sandbox | None:
    """The sandbox, if the owner has enabled it. Blocks on first use."""
    return find_sandbox(home_folder(options.home), options.sandbox_limits) if options.sandbox else None


def settings_of(slots: int, options: UpOptions, journal: Path | None = None) -> PeerSettings:
    """Settings of the engine for a peer of a mesh. It has no roots, since each job names its own."""
    return PeerSettings(
        workers=slots,
        environments_bytes=DEFAULT_BYTES_MAX if options.environments_bytes is None else options.environments_bytes,
        properties=dict(options.properties or {}),
        functions=options.functions or (),
        allow_pickle=options.allow_pickle,
        resources=dict(options.resources or {}),
        sandbox=sandbox_of(options),
        journal=journal,
        script_processes=True,
    )


def _read(file: Path) -> ObservedPerformance:
    """Stored experience; empty if the file is missing or damaged, since jobs can do without it."""
    try:
        if file.stat().st_size <= _FILE_BYTES_MAX:
            return msgspec.msgpack.decode(file.read_bytes(), type=ObservedPerformance)
    except OSError, msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        pass
    return ObservedPerformance()


class LedStream:
    """Handle to a stream led here; a `control.api.StreamRun`."""

    def __init__(self, leader_service: LeaderService, job: RunningJob, leader: StreamLeader) -> None:
        self.id = job.id
        self._leader_service = leader_service
        self._job = job
        self._leader = leader

    @property
    def slots(self) -> int:
        """Slots of all peers that work for the stream."""
        return self._leader.slots

    @property
    def wanted(self) -> int:
        """See `StreamLeader.wanted`."""
        return self._leader.wanted

    @property
    def latest_task(self) -> tuple[int, float] | None:
        """See `RunningJob`."""
        return self._job.latest_task

    @property
    def device(self) -> str:
        """This device's name in output prefixes; empty if it is alone."""
        return self._leader_service.name if len(self._leader_service.workers) > 1 else ""

    def append(self, items: list[Any]) -> None:
        """Add items to the stream."""
        self._leader_service.append(self._job, items)

    def report(self, report: StreamReport) -> None:
        """Show what the caller knows about the stream."""
        self._leader_service.perform(self._job, self._leader.reported(report, asyncio.get_running_loop().time()))

    def count_direct(self, calls: int) -> None:
        """Count calls that its tasks served without the leader."""
        self._leader.direct += calls

    def close(self) -> None:
        """End the stream after its present items."""
        self._leader_service.append(self._job, [], last=True)

    def cancel(self) -> None:
        """End the stream now."""
        self._leader_service.cancel(self._job)

    @property
    def lacks_permission(self) -> bool:
        """See `StreamLeader.lacks_permission`."""
        return self._leader.lacks_permission

    async def ended(self) -> str:
        """Wait for the stream to end; returns why it failed, or an empty string."""
        await self._job.ended.wait()
        if self._leader.state is JobState.COMPLETED:
            return ""
        return self._leader.failure.message if self._leader.failure is not None else "the job was cancelled"
