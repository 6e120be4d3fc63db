"""Job requests in a mesh of people: adds owners, the queue and scheduled jobs to `JobRequests`. Shell."""

import asyncio
import time
from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec

from meshwit.codec import Buffer
from meshwit.events import FOR_CLUSTER, JobEvent, JobWaiting
from meshwit.lang import compiled_script as ir
from meshwit.model.display_text import one_line
from meshwit.model.ids import PeerId
from meshwit.model.job_options import TITLE_CHARS_MAX, JobOptions, JobTicket, LinkedJob, limited_guest
from meshwit.outcome import JobState, Outcome
from meshwit.peer.bulletin.bulletin_service import BulletinService
from meshwit.peer.control.api import JobRun, JobView, PeerError, Submission
from meshwit.peer.control.job_outline import JobOutline
from meshwit.peer.control.views import SCHEDULED, UNFINISHED, DeviceWork, JobEdit, QueueView
from meshwit.peer.delivery.job_protection import JobProtection
from meshwit.peer.delivery.job_secrets import PrivateJobParts
from meshwit.peer.engine import JobEngine
from meshwit.peer.jobs.job_requests import JobRequests
from meshwit.peer.jobs.job_resumer import has_files
from meshwit.peer.jobs.queue.remote_resume import RemoteResume, ResumeCall
from meshwit.peer.jobs.queue.scheduled_jobs import ScheduledJobs
from meshwit.peer.jobs.queue.start_times import AHEAD_MAX_S
from meshwit.peer.jobs.queue.wait_reasons import queue_position, with_waiting
from meshwit.peer.jobs.queue.work_monitor import WorkMonitor
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.mesh.roster import Roster
from meshwit.peer.people.mesh_policy import MeshPolicy
from meshwit.peer.policy.roles import GUEST_JOBS_MAX, MeshRole, Right
from meshwit.peer.protocol.job_script import JobScript
from meshwit.peer.replication.durability import Safety
from meshwit.peer.replication.records import JobSpec
from meshwit.peer.timers.ticks import next_tick

EXPLAIN_EVERY_S: Final = 3.0
"""Interval at which followers of a waiting job may get a new reason. Each time costs a request to every link."""
_POLL_S: Final = 0.25


class QueuedJobs(JobRequests):
    """The jobs of a mesh, as this device's owner may see and change them."""

    def __init__(
        self,
        engine: JobEngine,
        roster: Roster,
        bulletin: BulletinService,
        policy: MeshPolicy,
        monitor: WorkMonitor,
        scheduled: ScheduledJobs,
        home: Path,
    ) -> None:
        super().__init__(engine, roster, home=home)
        self.monitor = monitor
        self.scheduled = scheduled
        self.deliveries = scheduled.deliveries
        self._protection = JobProtection(engine, self.deliveries)
        self._earlier.ask_others = self.deliveries.feed.read_specification
        self._bulletin = bulletin
        self._policy = policy
        self._guest_turn = asyncio.Lock()
        self._remote_resume = RemoteResume(engine, self.deliveries.feed, self._resume_for_peer)

    # --- submitting --------------------------------------------------------------------------------------------------

    async def submit(self, asked: Submission, on_event: Callable[[JobEvent], None]) -> JobRun:
        """Start or schedule a job, within the limits of a guest. Raises PeerError."""
        if not self._is_guest(asked):
            return await super().submit(asked, on_event)
        if asked.queue.every:
            raise PeerError(MeshRole.GUEST.refusal(Right.REPEAT))
        async with self._guest_turn:
            await self._check_guest_limit(asked)
            return await super().submit(asked, on_event)

    @property
    def _is_guest_device(self) -> bool:
        return self._policy.role_of(self.engine.me) is MeshRole.GUEST

    def _is_guest(self, job: LinkedJob) -> bool:
        return bool(limited_guest(job)) or self._is_guest_device

    async def _check_guest_limit(self, asked: LinkedJob, resumed: str = "") -> None:
        """A guest's device has one limit for itself and all its links. Elsewhere, each link has its own."""
        owner = self._policy.owner_of(JobTicket(self.engine.me, guest=limited_guest(asked))).id
        own = [
            job
            for job in await self.jobs()
            if job.owner_id == owner and (self._is_guest_device or limited_guest(job) == asked.guest)
        ]
        if sum(job.state in UNFINISHED and not job.interactive and job.id != resumed for job in own) >= GUEST_JOBS_MAX:
            scope = ", counting those of this device and all its links" if self._is_guest_device else ""
            raise PeerError(f"a guest may have {GUEST_JOBS_MAX} unfinished jobs{scope}", "wait for one, or cancel it")

    def _specify(self, asked: Submission, compiled: ir.CompiledScript) -> tuple[JobSpec, Sequence[Buffer]]:
        assert self.engine.replicated is not None
        return self.engine.replicated.specify(
            compiled,
            asked.job,
            asked.arguments,
            time_limit_s=asked.time_limit_s,
            memory_max_bytes=asked.memory_max_bytes,
            safety=Safety(asked.keep_s, asked.standbys, asked.delivery),
            queue=asked.queue,
            guest=asked.guest,
            full_access=asked.full_access,
        )

    def _start(
        self, asked: Submission, compiled: ir.CompiledScript, on_event: Callable[[JobEvent], None]
    ) -> RunningJob:
        is_attached = asked.late_delivery is not None and not asked.queue.is_unattended
        if not (asked.delivery or is_attached) or self.engine.replicated is None:
            return super()._start(asked, compiled, on_event)
        spec, buffers = self._specify(asked, compiled)
        if asked.delivery is None:
            self._protection.expect(spec, compiled)
        else:
            self.deliveries.register(spec.id, asked.delivery, asked.queue, PrivateJobParts(asked.surroundings))
        if asked.surroundings is not None:
            self.set_environment(spec.id, asked.surroundings)
        self.engine.services.router.heartbeats.start()
        running = self.engine.replicated.begin(spec, compiled, asked.arguments, buffers, on_event, roots=asked.roots)
        if asked.delivery is None:
            self._protection.watch(running, spec, compiled, asked)
        return running

    async def _schedule(
        self,
        asked: Submission,
        compiled: ir.CompiledScript,
        on_event: Callable[[JobEvent], None],
        outline: JobOutline | None,
    ) -> JobRun:
        options = asked.queue
        if options.after:
            options = msgspec.structs.replace(
                options, after=await self._resolve_after(options.after, limited_guest(asked))
            )
        if asked.delivery is not None and asked.surroundings is not None:
            terms = await self.deliveries.software.add_to_terms(asked.delivery, asked.surroundings.variables)
            asked = msgspec.structs.replace(asked, delivery=terms)
        spec, buffers = self._specify(msgspec.structs.replace(asked, queue=options), compiled)
        plan, notice = await self.scheduled.add(
            spec,
            buffers,
            asked.roots,
            options,
            asked.surroundings,
            zone=asked.zone,
            uses_files=has_files(compiled, asked.job),
        )
        return ScheduledRun(self, plan, JobScript(spec.text, spec.filename, spec.name), on_event, "", outline, notice)

    async def _resolve_after(self, name: str, guest: str) -> str:
        """The id of the job that `--after` names; empty if it has completed, and its files are here."""
        found = [job for job in await self.jobs(name) if guest in ("", job.guest)]
        found = [job for job in found if job.state in UNFINISHED] or found[:1]
        if len(found) != 1:
            among = ", ".join(job.id for job in found[:10])
            raise PeerError(f"`{name}` may be any of these jobs: {among}" if found else f"there is no job `{name}`")
        job = found[0]
        plan = self.scheduled.timetable.plans.get(job.id)
        if plan is not None and plan.times.weekdays:
            raise PeerError("a job cannot wait for a repeating job")
        if job.state in ("failed", "cancelled"):
            raise PeerError(f"the job {job.id} is {job.state}", f"continue it first: meshwit resume {job.id}")
        return job.id if job.state in UNFINISHED or self.deliveries.is_pending(job.id) else ""

    # --- listing -----------------------------------------------------------------------------------------------------

    async def jobs(self, like: str = "") -> list[JobView]:
        """Jobs of the whole mesh that this device may see, the newest first."""
        views, wanted = await super().jobs(like), like.strip().casefold()
        matching, tasks = {view.id for view in views}, self.monitor.tasks_by_job()
        if wanted and (not views or any(view.has_tasks and not tasks[view.id] for view in views)):
            # A changed title, and the reason for waiting, show only in the whole list.
            views += [msgspec.structs.replace(one, older=0) for one in await super().jobs() if one.id not in matching]
        known = {view.id for view in views}
        views += [view for view in self.scheduled.views() if view.id not in known]
        devices = {self._policy.name_of(device): device for device in self._policy.chains}
        owned, limits = [], {}
        for view in sorted(views, key=lambda view: -view.started):
            device = view.submitter_id or devices.get(view.submitter, "")
            ticket = self._policy.current(
                view.id,
                JobTicket(device, view.started, view.title, view.priority, view.guest, full_access=view.full_access),
            )
            if self._policy.may_see(self.engine.me, ticket):
                owned.append(self._with_owner(view, ticket, tasks[view.id]))
                limits[owned[-1].owner_id] = self._policy.owner_of(ticket).slots_max
        return [
            self._with_command(view) if wanted and view.kind else view
            for view in self._with_awaited(with_waiting(owned, limits, tasks.total(), time.time()))
            if view.id.startswith(wanted)
            or view.id in matching
            or wanted in (view.name.casefold(), view.title.casefold())
        ]

    def _with_command(self, view: JobView) -> JobView:
        fields = self.known_jobs.callers.describe_command(view.id) or self.deliveries.describe_command(view.id)
        return msgspec.structs.replace(view, **fields, file_notes=self.deliveries.list_notes(view.id))

    def _with_owner(self, view: JobView, ticket: JobTicket, slots: int) -> JobView:
        owner = self._policy.owner_of(ticket)
        leads = view.leader == self.engine.name or view.state not in ("running", "paused", SCHEDULED)
        problem = self.deliveries.describe_problem(view.id)
        delay = self.scheduled.delay_of(view.id) if view.id in self.scheduled.timetable.plans else ""
        return msgspec.structs.replace(
            view,
            title=one_line(ticket.title, TITLE_CHARS_MAX),
            priority=ticket.priority,
            submitter_id=ticket.device,
            owner=one_line(limited_guest(ticket) or owner.name or view.submitter, TITLE_CHARS_MAX),
            owner_id=owner.id,
            may_steer=self._policy.may_steer(self.engine.me, ticket, leads=leads),
            slots=slots if view.state in UNFINISHED else 0,
            note=(problem and f"not delivered: {problem}") or view.note or delay,
            undelivered=view.state not in UNFINISHED and self.deliveries.is_undelivered(view.id),
            is_arriving=view.state not in UNFINISHED and self.deliveries.is_pending(view.id) and not problem,
        )

    def _with_awaited(self, views: Sequence[JobView]) -> list[JobView]:
        """Describe the jobs that scheduled ones wait for."""
        by_id, timetable = {view.id: view for view in views}, self.scheduled.timetable
        for view in views:
            if (
                view.id in timetable.pending
                and view.state == SCHEDULED
                and (first := by_id.get(timetable.awaited(view.id)))
            ):
                state = "" if first.state in ("running", "completed") else f"; it is {first.state}"
                due = timetable.next_due(view.id) or 0.0
                by_id[view.id] = msgspec.structs.replace(
                    view,
                    waiting=f"for {first.label} ({first.id}) to complete{state}",
                    starts_at=None if first.remaining_s is None else max(due, time.time() + first.remaining_s),
                )
        return list(by_id.values())

    async def queue(self) -> QueueView:
        """The unfinished jobs of each person in the order in which they run, and what each device is running."""
        jobs = [job for job in await self.jobs() if job.state in UNFINISHED]
        jobs.sort(key=lambda job: (job.owner.casefold(), job.owner_id, job.state == SCHEDULED, queue_position(job)))
        ids = {job.id for job in jobs}
        devices = [
            DeviceWork(device, self._policy.name_of(device), {job: count for job, count in tasks.items() if job in ids})
            for device, tasks in self.monitor.tasks.items()
        ]
        return QueueView(jobs, sorted(devices, key=lambda each: each.name))

    async def explain(self, job: str, item: int | None) -> list[str]:
        """As `JobRequests.explain`, after the reason for waiting."""
        lines = [f"waiting {view.waiting}" for view in await self.jobs(job) if view.id == job and view.waiting]
        return lines if lines and self.scheduled.is_waiting(job) else lines + await super().explain(job, item)

    async def report_waiting(self) -> None:
        """Send the followers of jobs led here each new reason for waiting, until cancelled."""
        reported: dict[str, str] = {}
        leaders = self.engine.leader_service
        while True:
            await next_tick(EXPLAIN_EVERY_S)
            if not (leaders.jobs or reported):
                continue
            tasks = self.monitor.tasks_by_job()
            followed = (job for job in leaders.jobs if tasks and job.is_replicated and job.feed.watched)
            idle = {job.id: job for job in followed if not (tasks[job.id] or job.waiting) and leaders.has_tasks(job)}
            reported = {job.id: reported[job.id] for job in leaders.jobs if job.id in reported}
            for view in await self.jobs() if idle else ():
                if view.waiting not in ("", reported.get(view.id)) and (job := idle.get(view.id)) in leaders.jobs:
                    assert job is not None
                    reported[view.id] = view.waiting
                    job.publish(JobWaiting(view.waiting, view.starts_at, at=view.elapsed_s))

    async def report_absent_workers(self) -> None:
        """Find the jobs led here that have no worker, and send their followers each new reason, until cancelled.

        Each round also notes the overdue items of all jobs.
        """
        asking: dict[RunningJob, asyncio.Task[None]] = {}
        async with asyncio.TaskGroup() as group:
            while True:
                await next_tick(EXPLAIN_EVERY_S)
                if not (self.engine.leader_service.jobs or asking):
                    continue
                asking, tasks = (
                    {job: each for job, each in asking.items() if not each.done()},
                    self.monitor.tasks_by_job(),
                )
                for job in self.engine.leader_service.jobs:
                    if job not in asking:
                        asking[job] = group.create_task(self._check_job(job, has_tasks=bool(tasks[job.id])))

    async def _check_job(self, job: RunningJob, *, has_tasks: bool) -> None:
        if job.waiting or not has_tasks:
            await self._report_absent(job)
        await self.engine.leader_service.update_overdue(job)

    async def _report_absent(self, job: RunningJob) -> None:
        leaders, before, ticket = self.engine.leader_service, job.waiting, job.ticket or JobTicket(self.engine.me)
        await leaders.update_waiting(job)
        is_own = ticket.device == self.engine.me or self.engine.mesh.is_own(PeerId(ticket.device))
        if job.waiting.startswith(FOR_CLUSTER) and (limited_guest(ticket) or not is_own):
            leaders.withhold_clusters(job)
        elif job.waiting not in ("", before):
            job.publish(JobWaiting(job.waiting, at=time.time() - job.started))

    # --- steering ----------------------------------------------------------------------------------------------------

    async def edit(self, job: str, asked: JobEdit) -> JobView:
        """Change a job's title or priority, with effect from its next task. Raises PeerError."""
        try:
            JobOptions(asked.title or "", asked.priority or 0).check()
        except ValueError as error:
            raise PeerError(str(error)) from None
        view = await self._view(job)
        if view.interactive and asked.priority is not None:
            raise PeerError("the calls of a Python program do not queue, so they have no priority")
        changes = {name: value for name, value in msgspec.structs.asdict(asked).items() if value is not None}
        await self._amend(job, JobTicket(view.submitter_id), "change", changes)
        return await self._view(job)

    async def attach(self, job: str, on_event: Callable[[JobEvent], None], after: int | None = None) -> JobRun:
        """Follow a job of the mesh; for a scheduled one, its next run."""
        if not self._policy.may_see(self.engine.me, None):
            await self._view(job)
        if job in self.scheduled.timetable.plans and self.known_jobs.leader(job) is None:
            progress = self.scheduled.timetable.progress(job)
            if progress.cancelled:
                raise PeerError(f"the scheduled job {job} was cancelled")
            if self.scheduled.is_waiting(job):
                return ScheduledRun(self, job, await self.scheduled.script(job), on_event, progress.job)
        return await super().attach(job, on_event, after)

    async def abandon(self, job: str) -> bool:
        """As `JobRequests.abandon`; a scheduled job gets no further run."""
        if not self.scheduled.is_waiting(job):
            return await super().abandon(job)
        await self._amend(job, self.scheduled.timetable.plans[job].ticket, "cancel", {"cancelled": True})
        return self.known_jobs.leader(job) is None

    def interrupted(self) -> list[JobView]:
        """As `JobRequests.interrupted`, without the jobs that cannot continue until their folder is back."""
        return [view for view in super().interrupted() if not self.deliveries.awaits_folder(view.id)]

    async def resume(
        self, job: str, again: bool | None, items: Collection[int] | None = None, *, is_asked: bool = True
    ) -> str:
        """As `JobRequests.resume`; a scheduled job starts now."""
        if missing := await self.deliveries.describe_missing_folder(job):
            raise PeerError(missing, "connect its disk, or move it back")
        ticket = self.known_jobs.ticket(job)
        if ticket is None and not self.scheduled.is_waiting(job):
            view = next((view for view in await self.jobs(job) if view.id == job and not view.program), None)
            if view is not None and self._is_guest(view):
                await self._check_guest_limit(view, job)
            if view is not None and await self._remote_resume.forward(job, view.submitter_id, again, items):
                return job
        if ticket is not None and await self._is_better_at_home(job):
            await self._remote_resume.forward(job, ticket.device, again, items, is_asked=is_asked)
            return job
        if ticket is not None and self._is_guest(ticket):
            async with self._guest_turn:
                await self._check_guest_limit(ticket, job)
                return await super().resume(job, again, items, is_asked=is_asked)
        if not self.scheduled.is_waiting(job) or ticket is not None:
            return await super().resume(job, again, items, is_asked=is_asked)
        plan = self.scheduled.timetable.plans[job]
        if plan.times.weekdays:
            raise PeerError("a repeating job starts only at its times", "to run it now, submit it without --every")
        await self._amend(job, plan.ticket, "start", {"start_now": True})
        return job

    async def _is_better_at_home(self, job: str) -> bool:
        """Whether a job with a folder can be resumed by its submitter, whose files may have been corrected."""
        assert self.engine.replicated is not None
        spec = self.engine.replicated.replication.stored_jobs.specs.get(job)
        if spec is None or not spec.has_folder or spec.submitter == self.engine.me:
            return False
        return spec.submitter in await self.deliveries.feed.list_holders(job)

    async def _resume_for_peer(self, call: ResumeCall) -> None:
        assert self.engine.replicated is not None
        self._check_takes_work()
        await self.engine.replicated.resume(call.job, call.again, call.items, is_asked=call.is_asked)

    async def _view(self, job: str) -> JobView:
        found = next((view for view in await self.jobs(job) if view.id == job), None)
        if found is None:
            raise PeerError(f"there is no job {job[:64]}", "list the jobs: meshwit jobs")
        return found

    async def _amend(self, job: str, ticket: JobTicket, what: str, changes: dict[str, Any]) -> None:
        self.known_jobs.check_steering(ticket, what, self.engine.me)
        plan = self.scheduled.timetable.plans.get(job)
        amended = msgspec.structs.replace(self._policy.amendment(job, ticket), **changes)
        await self._bulletin.publish(
            f"job:{job}", amended, time.time() + AHEAD_MAX_S if plan is None else plan.expires_at
        )


class ScheduledRun:
    """A `JobRun` that waits for the run of a plan after the job `latest`, and then follows it."""

    def __init__(
        self,
        jobs: QueuedJobs,
        plan: str,
        script: JobScript,
        on_event: Callable[[JobEvent], None],
        latest: str,
        outline: JobOutline | None = None,
        notice: str = "",
    ) -> None:
        self.id, self.script, self.outline, self.notice = plan, script, outline, notice
        self._jobs = jobs
        self._on_event = on_event
        self._latest = latest
        self._attaching = asyncio.Lock()
        self._run: JobRun | None = None

    async def pause(self) -> None:
        """See `JobRun`."""
        if self._run is None:
            raise PeerError("the job has not started", f"to drop it: meshwit cancel {self.id}")
        await self._run.pause()

    async def resume(self) -> None:
        """See `JobRun`."""
        await (self._jobs.resume(self.id, None) if self._run is None else self._run.resume())

    async def cancel(self) -> None:
        """Cancel the run that is followed, and all later ones."""
        if self._jobs.scheduled.is_waiting(self.id):
            await self._jobs.abandon(self.id)
        if (run := await self._started()) is not None:
            await run.cancel()

    def detach(self) -> None:
        """See `JobRun`."""
        if self._run is not None:
            self._run.detach()

    async def outcome(self) -> Outcome:
        """See `JobRun`."""
        while (run := await self._started()) is None:
            if not self._jobs.scheduled.is_waiting(self.id):
                return Outcome(JobState.CANCELLED, {}, [], [], None)
            await asyncio.sleep(_POLL_S)
        return await run.outcome()

    async def _started(self) -> JobRun | None:
        async with self._attaching:
            if self._run is None and (job := self._jobs.scheduled.timetable.progress(self.id).job) != self._latest:
                self._run = await JobRequests.attach(self._jobs, job, self._on_event, 0)
        return self._run
