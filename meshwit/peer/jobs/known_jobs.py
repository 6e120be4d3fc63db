"""Jobs that a peer knows without asking others: those that it leads or led, and those in its store. Shell."""

import asyncio
import contextlib
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

import msgspec

from meshwit.codec import CodecError
from meshwit.events import Cancelled, JobEvent, Progressed
from meshwit.lang.lines import LineIndex
from meshwit.lazy import lazy_module
from meshwit.model.ids import PeerId
from meshwit.model.job_options import JobTicket
from meshwit.outcome import JobError, JobState, Outcome
from meshwit.peer.control.api import JobView, PeerError, PictureView
from meshwit.peer.control.views import OF_A_PROGRAM
from meshwit.peer.jobs.caller_jobs import CallerJobs
from meshwit.peer.jobs.thumbnails import JobThumbnails
from meshwit.peer.leader.leader_service import LeaderService
from meshwit.peer.leader.process.leader_proxy import ScriptLeader
from meshwit.peer.leader.progress.event_log import EventLog
from meshwit.peer.leader.progress.recorded_events import recorded_events
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.policy.job_policy import JobPolicy
from meshwit.peer.protocol.event_encoding import decode_event
from meshwit.peer.protocol.items import describe_overdue
from meshwit.peer.protocol.job_script import JobScript
from meshwit.peer.protocol.peer_contributions import JobAccount
from meshwit.peer.protocol.timeline import TimelineView, TimelineWindow

if TYPE_CHECKING:
    from meshwit.peer.jobs.replicated_jobs import ReplicatedJobs
    from meshwit.peer.replication.records import JobSpec
    from meshwit.peer.replication.store import job_store
    from meshwit.peer.replication.store.history_store import PastJob
    from meshwit.peer.replication.tracked_job import TrackedJob
else:  # a peer in no mesh stores no jobs
    job_store = lazy_module("meshwit.peer.replication.store.job_store")

VIEWS_MAX: Final = 256
"""Limit for the ended jobs in a list; the latest ones are shown. Jobs that have not ended are always shown."""
INTERRUPTED: Final = "interrupted"
HELD: Final = "held"
UNFINISHED: Final = ("running", "paused", INTERRUPTED, HELD)
_STOPPED: Final = ("completed", "failed", "cancelled", HELD)


class KnownJobs:
    """Looks up locally known jobs; a `jobs.remote.local_jobs.LocalJobs`.

    Args:
        name_of: returns a peer's display name.
        thumbnails: result thumbnails.
    """

    def __init__(
        self,
        me: PeerId,
        name: str,
        leader_service: LeaderService,
        replicated: ReplicatedJobs | None,
        name_of: Callable[[PeerId], str],
        thumbnails: JobThumbnails,
        policy: JobPolicy,
    ) -> None:
        self._policy = policy
        self.thumbnails = thumbnails
        self._me = me
        self._name = name
        self._leader_service = leader_service
        self._replicated = replicated
        self._name_of = name_of
        self.callers = CallerJobs()

    def views(self, like: str = "") -> list[JobView]:
        """Job views, newest first; `like` filters by id prefix or name."""
        like = like.strip().casefold()
        leader_service = self._leader_service
        jobs = (*leader_service.ended, *leader_service.jobs)  # of a job that was led here twice the later view counts
        led = list({job.id: self._view(job) for job in jobs if self._is_job(job)}.values())
        ids = {view.id for view in led}
        specs = self._replicated.replication.stored_jobs.specs.values() if self._replicated is not None else ()
        stored = [self._stored_view(spec) for spec in specs if spec.id not in ids]
        ids |= {view.id for view in stored}
        remembered = self._replicated.replication.remembered.past if self._replicated is not None else None
        past = remembered.listed if remembered is not None else ()
        stored += [
            _recorded_view(past_job.spec, past_job.account, past_job.state.value, past_job.ended_at)
            for past_job in past
            if past_job.spec.id not in ids
        ]
        views = sorted([*led, *stored, *self.callers.views(self._name)], key=lambda view: -view.started)
        if like:
            views = [
                view
                for view in views
                if view.id.startswith(like) or like in (view.name.casefold(), view.title.casefold())
            ]
        ended = [at for at, view in enumerate(views) if view.state not in UNFINISHED]
        older = set(ended[VIEWS_MAX:])
        if older:
            last = ended[VIEWS_MAX - 1]
            views[last] = msgspec.structs.replace(views[last], older=len(older))
        return [view for at, view in enumerate(views) if at not in older]

    async def listed(self, like: str, reports: list[tuple[PeerId, JobView]]) -> list[JobView]:
        """The `views` with those that other peers report, and for `like` with jobs that ended long ago."""
        like = like.strip()
        own = self.views(like)
        found, count = await self._find_past(like)
        ids = {view.id for view in own}  # a job that was resumed is remembered with its earlier end
        past = [view for view in found if view.id not in ids]
        named = [(self._name, view) for view in own] + [(self._name_of(peer), view) for peer, view in reports]
        views = merge_views(named + [(self._name, view) for view in past])
        unlisted = count - (len(found) if like else VIEWS_MAX)
        older = max([0, unlisted, *(view.older - len(past) for _, view in named)])
        last = next((view for view in reversed(views) if view.state not in UNFINISHED), None)
        return [msgspec.structs.replace(view, older=older if view is last else 0) for view in views]

    async def _find_past(self, like: str) -> tuple[list[JobView], int]:
        """The latest past jobs matching an id prefix or name, and the total match count."""
        with contextlib.suppress(LookupError):
            if self._replicated is not None:
                remembered = self._replicated.replication.remembered
                if not like:  # the plain list does not wait for the disk
                    return [], remembered.past.total if remembered.past else 0
                found, count = await remembered.ask(lambda past: (past.search(like), past.count(like)))
                return [_recorded_view(one.spec, one.account, one.state.value, one.ended_at) for one in found], count
        return [], 0

    def running(self, job: str) -> RunningJob | None:
        """A job that this peer leads, or that has ended here and whose values are still in memory."""
        found = self._find_running(job)
        return found if found is not None and not found.released else None

    def _find_running(self, job: str) -> RunningJob | None:
        leader_service, job = self._leader_service, self.callers.stream(job)
        led = (*leader_service.jobs, *reversed(leader_service.ended))  # of a job that ended here twice, the later run
        return next((each for each in led if each.id == job and not self._is_superseded(each)), None)

    def leader(self, job: str) -> PeerId | None:
        """Leader of the highest known term of a job."""
        term = self._replicated.replication.term(job) if self._replicated is not None else None
        return None if term is None else term.leader

    def is_followed(self, job: str) -> bool:
        """True if another peer could take over a job led here."""
        return self._replicated is not None and self._replicated.replication.core.jobs.is_followed(job)

    def is_held(self, job: str) -> bool:
        """True if a job stopped with a question, here or on another peer."""
        tracked = self._tracked(job)
        return tracked is not None and tracked.outcome is JobState.HELD

    @property
    def closing_count(self) -> int:
        """Number of jobs that have ended here and whose standbys lack some of their records."""
        return self._replicated.replication.core.jobs.closing_count if self._replicated is not None else 0

    async def stored_outcome(self, job: str) -> tuple[JobScript, Outcome]:
        """Script and outcome of an ended job, read from the store. Raises PeerError.

        Long after the end only the script, the state and a failure are left.
        """
        if (run := self.callers.ended(job)) is not None:
            return JobScript("", run.name, run.name), Outcome(JobState(run.state), {}, [], [OF_A_PROGRAM], None)
        if self._replicated is None:
            raise PeerError("this peer stores no jobs")
        try:
            return await self._replicated.outcome(job)
        except PeerError:
            if job in self._replicated.replication.stored_jobs.specs:
                raise
            with contextlib.suppress(LookupError):
                return _past_outcome(await self._replicated.replication.remembered.find(job))
            raise

    def outcome(self, job: RunningJob) -> Outcome:
        """Outcome of a job that this peer has led to its end."""
        return self._leader_service.outcome(job)

    def steer(self, job: str, what: str, by: PeerId) -> None:
        """Pause, resume or cancel a job led here, for the peer `by`; for a Python caller, all its calls. Raises
        PeerError."""
        for stream in self.callers.streams(job):
            self._control(stream, what, by)

    def check_steering(self, ticket: JobTicket | None, what: str, by: PeerId, *, leads: bool = False) -> None:
        """Raise PeerError unless a device may steer the job with this ticket; None stands for a job of this device."""
        ticket = ticket or JobTicket(self._me)
        if not self._policy.may_steer(by, ticket, leads=leads):
            device = self._name_of(PeerId(ticket.device))
            raise PeerError(f"only the owner of {device}, which submitted the job, or an admin may {what[:40]} it")

    def ticket(self, job: str) -> JobTicket | None:
        """The ticket of a job that is led or stored here."""
        if (running := self._find_running(job)) is not None:
            return running.ticket
        spec = self._replicated.replication.stored_jobs.specs.get(job) if self._replicated is not None else None
        return None if spec is None else spec.ticket

    def is_visible(self, job: str, to: PeerId) -> bool:
        """True if a device may list and follow a job."""
        return self._policy.may_see(to, None) or self._policy.may_see(to, self.ticket(job))

    def _control(self, job: str, what: str, by: PeerId) -> None:
        running = self.running(job)
        if running is None:
            raise PeerError("this peer does not lead that job now", "try again in a moment")
        self.check_steering(running.ticket, what, by, leads=by == self._me)
        leader_service = self._leader_service
        if running.leader.state is JobState.RUNNING:
            match what:
                case "pause":
                    leader_service.pause(running)
                case "resume":
                    leader_service.resume(running)
                case "cancel":
                    leader_service.cancel(running)
                case _:
                    raise PeerError(f"a job cannot be asked to {what[:40]}")

    async def explain(self, job: str, item: int | None) -> list[str]:
        """Explain which peers run a job that is led here, or one item of it, and why. Raises PeerError."""
        if item is None and (run := self.callers.ended(job)) and run.times:
            return list(run.times.explain(is_complete=not run.is_cut))
        running = self._find_running(job)
        if running is None:
            raise PeerError("this peer has not led that job")
        return await self._leader_service.explain(running, item)

    def timeline(self, job: str, window: TimelineWindow) -> TimelineView:
        """A part of the timeline of a job that is or was led here. Raises PeerError."""
        if (run := self.callers.find(job)) and run.timeline:
            return run.timeline.view(run.view(self._name).elapsed_s, window)
        running = self._find_running(job)
        if running is None or running.leader.timeline is None:
            raise PeerError("this peer has not led that job")
        return running.leader.timeline.view(self._view(running).elapsed_s, window)

    async def read_timeline(self, job: str, window: TimelineWindow) -> TimelineView:
        """A finished job's timeline, from its records. Raises LookupError and StoreError."""
        if self._replicated is None:
            raise LookupError("this peer stores no jobs")
        record = (await self._replicated.replication.remembered.account(job)).timeline
        if record is None:
            raise LookupError("no timeline was kept for that job")
        return record.view(window)

    async def stored_events(self, job: str, after: int) -> list[JobEvent]:
        """The events with higher numbers that were kept with the end of a job; none if it is not stored here."""
        if (run := self.callers.ended(job)) is not None:
            return run.feed.log.after(after)
        if self._replicated is None:
            return []
        try:
            account = await self._replicated.replication.remembered.account(job)
            encoded = account.events or await self._recorded_events(job)
        except LookupError, job_store.StoreError, CodecError:
            return []
        found = map(decode_event, encoded)
        return [event for event in found if event is not None and event.number > after]

    async def explain_stored(self, job: str, item: int | None) -> list[str]:
        """Explain a finished job from its records. Raises LookupError and StoreError."""
        if self._replicated is None:
            raise LookupError("this peer stores no jobs")
        return (await self._replicated.replication.remembered.account(job)).explain(item)

    # --- inside ------------------------------------------------------------------------------------------------------

    async def _recorded_events(self, job: str) -> list[bytes]:
        """The events in the records of a job that was cancelled while nobody led it, and then that end."""
        assert self._replicated is not None
        spec, _, replay = await self._replicated.replication.replay(job)
        term = self._replicated.replication.term(job)
        if replay.end is None or replay.end.state is not JobState.CANCELLED or term is None:
            return []
        log = EventLog()
        await asyncio.to_thread(lambda: log.resume(recorded_events(replay.events)))
        log.add(Cancelled(at=replay.end.ended_at - spec.started_at), term.epoch)
        return log.encode_history()

    def _is_job(self, job: RunningJob) -> bool:
        return isinstance(job.leader, ScriptLeader) and not self._is_superseded(job)

    def _tracked(self, job: str) -> TrackedJob | None:
        return self._replicated.replication.core.jobs.get(job) if self._replicated is not None else None

    def _is_superseded(self, job: RunningJob) -> bool:
        """True if a job that finished or was held here has been resumed on any peer, or overruled by another leader."""
        tracked, state = self._tracked(job.id), job.leader.state
        if tracked is None or state is JobState.RUNNING:
            return False
        if state is JobState.HELD:
            return tracked.outcome is not JobState.HELD
        # Both halves of a split network can reach the same epoch.
        return tracked.term.epoch >= job.epoch and tracked.term.log != (job.epoch, self._me)

    def _view(self, job: RunningJob) -> JobView:
        state = job.leader.state
        shown = "paused" if job.leader.paused and state is JobState.RUNNING else state.value
        progress = job.progress
        until = job.ended_at if job.ended_at is not None else time.time()
        tracked = self._tracked(job.id)
        failure, file = job.leader.failure, job.latest_file
        done, total, done_by = (progress.done, progress.total, progress.peers) if progress is not None else (0, 0, {})
        ticket = job.ticket or JobTicket(self._me)
        expected = {}
        if state is JobState.RUNNING:
            if progress is not None:
                expected = _estimate_end(progress, until - job.started)
        elif isinstance(job.leader, ScriptLeader):
            counted = job.leader.counted
            done, total, done_by, expected = counted.done, counted.total, counted.done_by, {"failed": counted.failed}
            expected["time_summary"] = counted.time_summary
        return JobView(
            id=job.id,
            name=job.name,
            state=shown,
            file=job.leader.script.filename,
            started=job.started,
            done=done,
            total=total,
            leader=self._name,
            peers=dict(done_by),
            elapsed_s=until - job.started,
            standbys=[] if tracked is None else [self._name_of(peer) for peer in tracked.standbys],
            submitter="" if job.submitter is None else self._name_of(job.submitter),
            held_question=failure.message if state is JobState.HELD and failure is not None else "",
            to_decide=isinstance(job.leader, ScriptLeader) and bool(job.leader.questions),
            picture=None if file is None else PictureView(file.hash, file.size, file.media_type),
            has_tasks=self._leader_service.has_tasks(job),
            waiting=job.waiting,
            protection=job.protection if state is JobState.RUNNING else "",
            awaited=self._list_awaited(job.id) if shown in ("paused", HELD) else [],
            overdue=describe_overdue(job.overdue, ticket.kind) if state is JobState.RUNNING else "",
            **ticket_fields(ticket),
            **expected,
        )

    def _stored_view(self, spec: JobSpec) -> JobView:
        assert self._replicated is not None
        replication = self._replicated.replication
        tracked = self._tracked(spec.id)
        outcome = tracked.outcome if tracked is not None else None
        ended_at = replication.stored_jobs.ended_at(spec.id)
        state = outcome.value if outcome is not None else INTERRUPTED
        account = replication.stored_jobs.listed_account(spec.id)
        if outcome is None and replication.core.jobs.will_continue(spec.id):
            state = JobState.RUNNING.value
        view = _recorded_view(spec, account, state, ended_at or time.time())
        if spec.submitter == self._me:
            view = msgspec.structs.replace(view, submitter=self._name)  # it may have been renamed since
        if tracked is None:
            return view
        standbys = [self._name_of(peer) for peer in tracked.standbys]
        awaited = self._list_awaited(spec.id) if state in (INTERRUPTED, HELD) else []
        return msgspec.structs.replace(
            view, leader=self._name_of(tracked.term.leader), standbys=standbys, awaited=awaited
        )

    def _list_awaited(self, job: str) -> list[str]:
        awaited = self._replicated.replication.core.list_awaited(job) if self._replicated is not None else ()
        return sorted(map(self._name_of, awaited))


def ticket_fields(ticket: JobTicket) -> dict[str, Any]:
    """The fields of a `JobView` that come from the job's ticket."""
    return {
        "submitter_id": ticket.device,
        "title": ticket.title,
        "priority": ticket.priority,
        "guest": ticket.guest,
        "full_access": ticket.full_access,
        "kind": ticket.kind,
    }


def _recorded_view(spec: JobSpec, account: JobAccount, state: str, until: float) -> JobView:
    """A job's view from its records, even if its results are gone."""
    return JobView(
        id=spec.id,
        name=spec.name,
        state=state,
        file=spec.filename,
        started=spec.started_at,
        done=account.done,
        total=account.total,
        peers=account.done_by,
        elapsed_s=max(0.0, until - spec.started_at),
        failed=account.failed,
        time_summary=account.time_summary if state == JobState.COMPLETED.value else "",
        submitter=spec.submitter_name,
        **ticket_fields(spec.ticket),
    )


def _past_outcome(past: PastJob) -> tuple[JobScript, Outcome]:
    spec, failure = past.spec, past.failure
    error = None
    if failure is not None:
        line = LineIndex(spec.text).locate(failure.span[0])[0] if failure.span != (0, 0) else 0
        error = JobError(failure.message, line, failure, spec.filename)
    gone = "The results of this job are no longer kept. `meshwit run --keep 30d` keeps those of a job for longer."
    return JobScript(spec.text, spec.filename, spec.name), Outcome(past.state, {}, [], [gone], error)


def _estimate_end(progress: Progressed, elapsed_s: float) -> dict[str, Any]:
    """When the step ends, counted from now; nothing if it should have ended long ago."""
    passed_s, latest_s = max(0.0, elapsed_s - progress.at), progress.remaining_high_s
    counts: dict[str, Any] = {"failed": progress.failed, "unverified": progress.unverified}
    if progress.remaining_s is None or (latest_s is not None and latest_s < passed_s):
        return counts
    names = ("remaining_s", "remaining_low_s", "remaining_high_s")
    times = {name: time_s for name in names if (time_s := getattr(progress, name)) is not None}
    return counts | {name: max(0.0, time_s - passed_s) for name, time_s in times.items()}


def merge_views(reports: list[tuple[str, JobView]]) -> list[JobView]:
    """One view of each job, the newest first: the leader's, else one of a peer that knows how the job ended.

    Args:
        reports: each view, after the name of the peer that has reported it.
    """
    # A standby lists a job as running until the record of its end is on its disk, which can take seconds.
    stopped = {(view.id, name) for name, view in reports if view.leader == name and view.state in _STOPPED}
    best: dict[str, JobView] = {}
    for name, view in reports:
        if view.state == "running" and view.leader != name and (view.id, view.leader) in stopped:
            continue
        earlier = best.get(view.id)
        if earlier is None or _rank(view) > _rank(earlier):
            best[view.id] = view
    return sorted(best.values(), key=lambda view: -view.started)


def _rank(view: JobView) -> tuple[int, bool, int]:
    """Rank of a view by its state, the best first: paused, running, ended, held, interrupted."""
    if view.state == "paused":  # only the leader knows that
        state = 4
    elif view.state == "running":
        state = 3
    else:
        state = 0 if view.state == INTERRUPTED else 1 if view.state == HELD else 2
    # For a held job the view with the question is better, for a running one the leader's, which has numbers.
    details = sum(1 for detail in (view.peers, view.has_tasks, view.protection, view.awaited) if detail)
    return state, bool(view.held_question), view.done + details
