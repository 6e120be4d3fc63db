"""Store, start and describe scheduled jobs, as the timetable decides. Shell."""

import asyncio
import secrets
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import msgspec

from meshwit.codec import Buffer
from meshwit.model.display_text import count_text, one_line
from meshwit.model.ids import PeerId
from meshwit.model.job_options import JobOptions
from meshwit.model.job_variables import CallerEnvironment
from meshwit.outcome import JobState
from meshwit.peer.bulletin.bulletin_service import BulletinService
from meshwit.peer.cache.upload_store import name_uploads
from meshwit.peer.control.api import JobView, PeerError
from meshwit.peer.control.views import SCHEDULED
from meshwit.peer.delivery.delivery_service import DeliveryService
from meshwit.peer.delivery.job_secrets import PrivateJobParts
from meshwit.peer.delivery.messages import SendingView
from meshwit.peer.delivery.scene_refresh import renew_inputs
from meshwit.peer.delivery.software.software_feeds import FeedPhase
from meshwit.peer.engine import JobEngine
from meshwit.peer.jobs.known_jobs import ticket_fields
from meshwit.peer.jobs.queue.start_times import StartTimes, parse_start_times
from meshwit.peer.jobs.queue.timetable import LATE_S, HoldPlan, JobPlan, ReleasePlan, StartRun, Timetable, derived_id
from meshwit.peer.people.mesh_policy import MeshPolicy
from meshwit.peer.protocol.job_script import JobScript
from meshwit.peer.protocol.tasks import BlobRef
from meshwit.peer.replication.records import JobSpec
from meshwit.peer.timers.ticks import next_tick
from meshwit.system.time_zone import local_zone

TICK_S: Final = 1.0
SEND_WITHIN_S: Final = 20.0
"""How long a submission waits for another device to hold the job. Larger files continue in the background."""
CLEAN_EVERY_S: Final = 600.0
CANCELLED_LISTED_S: Final = 7 * 86_400
_PAYLOAD_BYTES_MAX: Final = 512 * 1024 * 1024


class _Payload(msgspec.Struct, frozen=True):
    spec: JobSpec
    buffers: list[bytes]
    roots: list[str]


class ScheduledJobs:
    """This peer's scheduled jobs, and those that it keeps for others.

    Args:
        online: returns the devices that are alive, including this one.
        stores_jobs: see `Timetable`.
        report: shows a mesh event: kind and message.
    """

    def __init__(
        self,
        engine: JobEngine,
        bulletin: BulletinService,
        policy: MeshPolicy,
        online: Callable[[], set[PeerId]],
        stores_jobs: Callable[[PeerId], bool],
        report: Callable[[str, str], None],
        deliveries: DeliveryService,
        home: Path,
    ) -> None:
        assert engine.replicated is not None
        self.timetable = Timetable(bulletin.replica, policy, stores_jobs)
        self.timetable.is_arriving = deliveries.is_pending
        self.deliveries = deliveries
        self._environments: dict[str, CallerEnvironment] = {}
        self._engine = engine
        self._home = home
        self._replicated = engine.replicated
        self._bulletin = bulletin
        self._policy = policy
        self._online = online
        self._report = report
        self._pinned: dict[str, set[str]] = {}
        self._reported = {plan: self.delay_of(plan) for plan in self.timetable.plans}

    async def add(
        self,
        spec: JobSpec,
        buffers: Sequence[Buffer],
        roots: Sequence[Path],
        options: JobOptions,
        environment: CallerEnvironment | None,
        *,
        zone: str,
        uses_files: bool,
    ) -> tuple[str, str]:
        """Schedule a job; return its id, and a message on when and where it can start. Raises PeerError.

        Args:
            zone: see `Submission`.
        """
        try:
            times = StartTimes(time.time())
            if options.at or options.every:
                zone = zone or await asyncio.to_thread(local_zone)
                times = parse_start_times(options.at, options.every, zone, time.time())
            payload = msgspec.msgpack.encode(_Payload(spec, list(map(bytes, buffers)), list(map(str, roots))))
            blob = await asyncio.to_thread(self._engine.services.blobs.put, payload)
            nonce, terms = secrets.token_hex(8), spec.delivery
            stays_here = (uses_files and not spec.has_folder) or (terms is not None and terms.starts_at_home)
            if terms is not None:
                private = PrivateJobParts(environment, (blob.hash, blob.size))
                self.deliveries.register(derived_id(self._engine.me, f"plan:{nonce}"), terms, options, private)
            posted = self._engine.services.blobs.put(b"") if spec.is_private else blob
            plan = JobPlan(
                ticket=spec.ticket,
                filename=spec.filename,
                times=times,
                after=options.after,
                payload=(posted.hash, posted.size),
                keepers=1 if stays_here else 1 + spec.standbys,
                is_private=spec.is_private,
                software={package: (spec.software or {})[package] for package in spec.builds or ()},
            )
            name = self.timetable.add(plan, nonce, time.time())
        except (ValueError, OSError) as error:
            raise PeerError(str(error)) from None
        if environment is not None:  # it may hold secrets, so it is neither stored nor sent
            self._environments[name] = environment
        await self._perform(HoldPlan(name))
        if terms is not None:  # its submitter follows `describe_sending`
            return name, f"scheduled, waiting {self._waiting_reason(name) or 'no longer'}"
        if uses_files:
            where = "it uses files of this device, which cannot be sent ahead: it starts only while this device is on"
        else:
            where = await self._await_keepers(name)
        return name, f"scheduled, waiting {self._waiting_reason(name) or 'no longer'}; {where}"

    async def _await_keepers(self, name: str) -> str:
        policy, me, deadline = self._policy, self._engine.me, time.monotonic() + SEND_WITHIN_S
        while self.timetable.next_due(name) is not None:
            others = {device: state for device, state in self.timetable.keepers(name).items() if device != me}
            if ready := [policy.name_of(device) for device, state in others.items() if state.is_ready]:
                return f"it is stored on {', '.join(ready)} too, so this device may be off"
            able = any(map(self.timetable.can_keep, self._online() - {me, *others}))
            if not able or self.timetable.plans[name].keepers == 1:
                return "no other device stores it: it starts only while this device is on"
            if time.monotonic() > deadline:
                return "its files are still being sent: keep this device on until `meshwit queue` names another one"
            await next_tick(TICK_S / 10)
        return "it has started"

    async def describe_sending(self, job: str) -> SendingView:
        """Which other devices have the inputs of a job that was submitted here."""
        if not self.is_waiting(job):
            view = await self.deliveries.sending.describe_job(job)
            if spec := self._replicated.replication.stored_jobs.specs.get(job):
                obstacle = await self.deliveries.try_release(spec, self.deliveries.sending.list_ready(job))
                view = view.with_obstacle(obstacle)
            phase = self.deliveries.software.find_phase(job)
            return msgspec.structs.replace(
                view, awaits_software=phase is not FeedPhase.IDLE, is_sending_software=phase is FeedPhase.SENDING
            )
        spec = (await self._payload(job)).spec  # first, since keepers may change meanwhile
        others = {device: state for device, state in self.timetable.keepers(job).items() if device != self._engine.me}
        ready = [device for device, state in others.items() if state.is_ready]
        view = await self.deliveries.sending.describe(
            job,
            spec,
            ready=ready,
            receiving=self.timetable.list_next_keepers(job, self._online()),
            refused={device: state.error for device, state in others.items() if state.error},
        )
        obstacle = await self.deliveries.find_obstacle(spec, ready, is_plan=True)
        return view.with_obstacle(obstacle._replace(is_temporary=False))  # no run precedes its start

    def is_waiting(self, job: str) -> bool:
        """True for the id of a plan with a run left."""
        return job in self.timetable.pending and self.timetable.next_due(job) is not None

    async def script(self, plan: str) -> JobScript:
        """The script of a plan. Raises PeerError."""
        known = self.timetable.plans[plan]
        if known.is_private and not self._policy.owns(self._engine.me, known.ticket):
            return JobScript("", known.filename, known.ticket.name)
        payload = await self._payload(plan)
        return JobScript(payload.spec.text, payload.spec.filename, payload.spec.name, {}, next(iter(payload.roots), ""))

    def views(self) -> list[JobView]:
        """The plans with a run left, and those that were cancelled lately."""
        views = []
        for name, plan in self.timetable.plans.items():
            view = JobView(
                id=name,
                name=one_line(plan.ticket.name, 200),
                state=JobState.CANCELLED.value,
                file=plan.filename,
                started=plan.ticket.submitted_at,
                submitter=self._policy.name_of(PeerId(plan.ticket.device)),
                runs=self.timetable.list_runs(name),
                **ticket_fields(plan.ticket),
            )
            if self.is_waiting(name):
                starts_at = None if self.timetable.awaited(name) else self.timetable.next_due(name)
                details = {"waiting": self._waiting_reason(name), "starts_at": starts_at, "note": self._note(name)}
                views.append(msgspec.structs.replace(view, state=SCHEDULED, **details))
            elif time.time() - view.started < CANCELLED_LISTED_S and self.timetable.progress(name).cancelled:
                views.append(view)
        return views

    def delay_of(self, name: str) -> str:
        """Which runs of a plan were missed, and whether the latest was late; empty if neither."""
        progress, parts = self.timetable.progress(name), []
        if progress.missed:
            parts.append(f"missed {count_text(progress.missed, 'run')}")
        if progress.started_at - progress.due > LATE_S and not self.timetable.plans[name].after:
            parts.append(
                f"the run due {_format_local_time(progress.due)} started late, "
                f"{_format_local_time(progress.started_at)}"
            )
        return "; ".join(parts)

    def _waiting_reason(self, name: str) -> str:
        due = self.timetable.next_due(name)
        if due is None:
            return ""
        if refusal := self.timetable.refusal(name):
            return f"for another role: {refusal}"
        if awaited := self.timetable.awaited(name):
            return f"for job {one_line(awaited, 64)} to complete"
        if time.time() - due > LATE_S and not self.timetable.plans[name].after:
            return f"for the devices that store it, overdue since {_format_local_time(due)}"
        return f"until {_format_local_time(due)}" if due > time.time() else "for a device that stores it"

    def _note(self, name: str) -> str:
        times = self.timetable.plans[name].times
        keepers = {self._policy.name_of(device): state for device, state in self.timetable.keepers(name).items()}
        stored = ", ".join(sorted(device for device, state in keepers.items() if state.is_ready)) or "no device"
        errors = [f"{device}: {state.error}" for device, state in keepers.items() if state.error]
        parts = [str(times) if times.weekdays else "", f"stored on {stored}", self.delay_of(name), *errors]
        return one_line("; ".join(filter(None, parts)), 600)

    async def run(self) -> None:
        """Keep and start plans until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._clean_up())
            while True:
                for name in self.timetable.pending:
                    self._observe(name)
                for effect in self.timetable.tick(time.time(), self._online()):
                    tasks.create_task(self._perform(effect))
                await next_tick(TICK_S)

    async def _clean_up(self) -> None:
        while True:
            await asyncio.sleep(CLEAN_EVERY_S)
            self._engine.blobs.retain_reservations(self.timetable.pending)
            await self.deliveries.remove_obsolete(set(self.timetable.pending))

    def _observe(self, name: str) -> None:
        """Announce the completion of the job that a plan waits for, and report missed runs to its owner."""
        if awaited := self.timetable.awaited(name):
            tracked = self._replicated.replication.core.jobs.get(awaited)
            caller = self._engine.services.known_jobs.callers.ended(awaited)
            if (tracked and tracked.outcome is JobState.COMPLETED) or (caller and not caller.is_cut):
                self.timetable.completed(awaited, time.time())
        ticket, delay = self.timetable.plans[name].ticket, self.delay_of(name)
        if delay not in self._reported.get(name, "") and self._policy.owns(self._engine.me, ticket):
            self._reported[name] = delay
            self._report("job-missed", f"{one_line(ticket.title or ticket.name, 120)}, job {name}: {delay}")

    async def _perform(self, effect: HoldPlan | ReleasePlan | StartRun) -> None:
        if isinstance(effect, ReleasePlan):
            self._environments.pop(effect.plan, None)
            for blob in self._pinned.pop(effect.plan, ()):
                self._engine.services.blobs.unpin(blob)
            self._engine.blobs.retain_reservations(self.timetable.pending)
            return
        error = ""
        try:
            await self._hold(effect.plan, effect.progress.job if isinstance(effect, StartRun) else "")
        except Exception as reason:  # another peer wrote the plan; whatever is wrong with it must not stop the rest
            error = str(reason) or type(reason).__name__
        if isinstance(effect, StartRun):
            self.timetable.started(effect, error, time.time())
        else:
            self.timetable.held(effect.plan, error, time.time())
        await self._bulletin.flush()

    async def _hold(self, name: str, job: str) -> None:
        """Make sure that this device could lead a plan's job; with an id, start it."""
        plan, engine, replication = self.timetable.plans[name], self._engine, self._replicated.replication
        payload = await self._payload(name)
        ticket = self._policy.current(name, plan.ticket)
        spec = msgspec.structs.replace(
            payload.spec,
            id=job or name,
            started_at=time.time(),
            submitter=PeerId(ticket.device),
            submitter_name=self._policy.name_of(PeerId(ticket.device)),
            title=ticket.title,
            priority=ticket.priority,
            guest=ticket.guest,
            full_access=ticket.full_access,
            plan=name,
        )
        spec = self._replicated.adapt_to_installed(spec)
        await self._replicated.prepare(spec)
        script = self._replicated.check_leadable(spec)
        await self.deliveries.sending.admit(spec, self._list_holders(name))
        pinned = self._pinned.setdefault(name, set())
        for blob in {blob for blob, _ in (await self._find_payload(name), *spec.arguments.blobs)} - pinned:
            pinned.add(blob)
            engine.services.blobs.pin(blob)
        engine.blobs.reserve(name, [*pinned, *name_uploads(payload.roots)])
        if not job or job in replication.stored_jobs.specs or replication.core.jobs.is_led(job):
            return
        if missing := await self.deliveries.describe_missing_folder(name):
            raise PeerError(missing)
        if spec.submitter == engine.me and (renewed := await renew_inputs(spec.delivery, self._home)):
            if self.timetable.progress(name).cancelled:
                return
            private = self.deliveries.private.find(name) or PrivateJobParts()
            self.deliveries.register(job, renewed.terms, JobOptions(detach=True), private)
            spec, payload = renewed.apply_to(spec), msgspec.structs.replace(payload, buffers=renewed.buffers)
            script = self._replicated.check_leadable(spec)
        engine.install_holds.check(spec.software or ())
        roots = tuple(map(Path, payload.roots)) if spec.submitter == engine.me else ()
        if name in self._environments:
            engine.services.worker_service.admission.set_environment(job, self._environments[name])
        engine.services.router.heartbeats.start()
        arguments = engine.codec.decode(spec.arguments.header, payload.buffers)
        self._replicated.begin(
            self._replicated.fit_to_workers(spec, script), script, arguments, payload.buffers, None, roots
        )
        await replication.secured(job)  # from then on, takeover keeps the run alive

    async def _find_payload(self, name: str) -> BlobRef:
        plan = self.timetable.plans[name]
        private = await self.deliveries.private.obtain(name, self._list_holders(name)) if plan.is_private else None
        return private.payload if private and private.payload else plan.payload

    async def _payload(self, name: str) -> _Payload:
        blob = await self._find_payload(name)
        if blob[1] > _PAYLOAD_BYTES_MAX:
            raise PeerError("the parameters of the scheduled job are too large")
        if error := await self._engine.services.blobs.fetch([blob], self._list_holders(name)):
            raise PeerError(f"the files of the scheduled job are not available: {error}")
        try:
            return msgspec.msgpack.decode(bytes(self._engine.services.blobs.view(blob[0])), type=_Payload)
        except (OSError, ValueError, msgspec.MsgspecError) as error:
            raise PeerError(f"the scheduled job cannot be read: {error}") from None

    def _list_holders(self, name: str) -> list[PeerId]:
        online = self._online()
        return [device for device, state in self.timetable.keepers(name).items() if state.is_ready and device in online]


def _format_local_time(moment: float) -> str:
    return time.strftime("%a %Y-%m-%d %H:%M %Z", time.localtime(moment))
