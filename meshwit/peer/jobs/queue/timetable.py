"""Decide which peer stores a scheduled job, and which starts each run. Core; times are seconds since 1970.

A **plan** on the bulletin names a blob with the job. Its **keepers** hold that blob and the job's files: the submitter,
and as many other devices as the job has standbys. When keepers go offline, others take their place. Each keeper
publishes whether it is ready and how far the plan has come, so that knowledge survives with any one of them.

The first ready keeper that is online starts a due run. Unless it is the submitter and was awake at the due time, it
first waits for news of an earlier start. So a run starts twice only across a partition. Both copies then have the same
job id, and merge like any job with two leaders.
"""

import contextlib
from collections.abc import Callable, Set
from hashlib import sha256
from typing import Annotated, Final, NamedTuple

import msgspec

from meshwit.model.ids import PeerId, rendezvous_key
from meshwit.model.job_options import JobTicket
from meshwit.model.signed_records import Record
from meshwit.peer.bulletin.replica import BulletinReplica, payload_of
from meshwit.peer.jobs.queue.start_times import AHEAD_MAX_S, StartTimes, Timestamp
from meshwit.peer.people.mesh_policy import MeshPolicy
from meshwit.peer.policy.roles import Right

SETTLE_S: Final = 5.0
"""Wait for news of an earlier start. If shorter, a keeper that has just connected may start a run again."""
RETRY_S: Final = 60.0
"""Pause before a keeper that failed tries again."""
ASLEEP_S: Final = 10.0
"""A longer gap between ticks means that the device slept."""
LATE_S: Final = 300.0
"""A run that starts later than this is reported."""
RUNS_LISTED_S: Final = 31 * 86_400
"""A device that is off for longer sends no notifications for the earlier runs of a repeating job."""


class JobPlan(msgspec.Struct, frozen=True):
    """Topic `plan:NONCE`: a job that starts later.

    Attributes:
        after: id of a job that must complete first.
        payload: hash and size of the blob with the job.
        keepers: how many devices should hold it; 1 for the submitter alone.
        is_private: see `DeliveryTerms`. Its `PrivateJobParts` then name the blob, and `payload` is empty.
        software: the versions of the controller packages that it was checked with.
    """

    ticket: JobTicket
    filename: str
    times: StartTimes
    after: str
    payload: tuple[Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{64}\Z")], Annotated[int, msgspec.Meta(ge=0)]]
    keepers: Annotated[int, msgspec.Meta(ge=1, le=17)]
    is_private: bool = False
    software: dict[str, str] = {}

    @property
    def expires_at(self) -> float:
        """When the plan and all records about it are forgotten; 0 for never."""
        return 0 if self.times.weekdays else self.times.first + AHEAD_MAX_S


class PlanProgress(msgspec.Struct, frozen=True, order=True):
    """How far a plan has come; the greatest counts.

    Attributes:
        due, started_at, job: of the latest run.
        missed: runs that were skipped because no keeper was online before the next one was due.
    """

    cancelled: bool = False
    due: Timestamp = 0.0
    missed: int = 0
    started_at: Timestamp = 0.0
    job: str = ""


class KeeperState(msgspec.Struct, frozen=True):
    """Topic `keep:PLAN`. `error` says why the device is not ready."""

    is_ready: bool = False
    progress: PlanProgress = PlanProgress()
    error: str = ""


class HoldPlan(NamedTuple):
    """Fetch and pin a plan's files, then call `Timetable.held`."""

    plan: str


class ReleasePlan(NamedTuple):
    """Unpin a plan's files."""

    plan: str


class StartRun(NamedTuple):
    """Start the job `progress.job` unless it exists, then call `Timetable.started`."""

    plan: str
    progress: PlanProgress


type PlanEffect = HoldPlan | ReleasePlan | StartRun


def derived_id(*parts: object) -> str:
    """A job id that every peer computes alike."""
    return sha256(" ".join(map(str, parts)).encode()).hexdigest()[:10]


class Timetable:
    """One peer's part in running plans. `stores_jobs` is true for devices that accept other devices' jobs.

    Attributes:
        plans: all known plans by id; a plan that runs once gives its id to the job.
        pending: the ids of those that may have runs left.
        is_arriving: whether the results of a job have yet to arrive on this device.
    """

    def __init__(
        self, replica: BulletinReplica, policy: MeshPolicy, stores_jobs: Callable[[PeerId], bool] = lambda _: True
    ) -> None:
        self.plans: dict[str, JobPlan] = {}
        self.pending: dict[str, None] = {}
        self.is_arriving: Callable[[str], bool] = lambda _: False
        self._replica = replica
        self._policy = policy
        self._stores_jobs = stores_jobs
        self._me = replica.me
        self._held: set[str] = set()
        self._busy: set[str] = set()
        self._retry_at: dict[str, float] = {}
        self._first_since: dict[str, float] = {}
        self._awake_since = self._ticked_at = 0.0
        replica.subscribe("plan", self._learn)

    def add(self, plan: JobPlan, nonce: str, now: float) -> str:
        """Publish a plan of this device and return its id. Raises ValueError."""
        self._replica.publish(f"plan:{nonce}", plan, now, plan.expires_at)
        return derived_id(self._me, f"plan:{nonce}")

    def keepers(self, plan: str) -> dict[PeerId, KeeperState]:
        """The state of each device that holds a plan or has tried to."""
        states = self._replica.read(f"keep:{plan}", KeeperState)
        return {device: state for device, state in states.items() if self._may_keep(plan, device)}

    def _may_keep(self, plan: str, device: PeerId) -> bool:
        is_allowed = self._policy.owns if self.plans[plan].is_private else self._policy.may_stand_by
        return is_allowed(device, self.plans[plan].ticket)

    def list_next_keepers(self, plan: str, online: Set[PeerId]) -> list[PeerId]:
        """The devices that should copy a plan, since keepers are missing and one is online to copy from."""
        keepers = self.keepers(plan)
        ready = sum(state.is_ready for device, state in keepers.items() if device in online)
        missing = self.plans[plan].keepers - ready
        if not ready or missing <= 0:
            return []
        able = (device for device in online - keepers.keys() if self.can_keep(device) and self._may_keep(plan, device))
        return sorted(able, key=lambda device: self._preference(plan, device))[:missing]

    def can_keep(self, device: PeerId) -> bool:
        """True if a device can become a keeper of another device's plan."""
        return device in self._policy.devices and self._policy.may_stand_by(device) and self._stores_jobs(device)

    def progress(self, plan: str) -> PlanProgress:
        """How far a plan has come. Expelling its submitter cancels the runs that are left."""
        known = max((each.progress for each in self.keepers(plan).values()), default=PlanProgress())
        ticket = self.plans[plan].ticket
        is_cancelled = self._policy.amendment(plan, ticket).cancelled or (
            self._policy.is_expelled(PeerId(ticket.device)) and self.plans[plan].times.next_after(known.due) is not None
        )
        return msgspec.structs.replace(known, cancelled=True) if is_cancelled else known

    def next_due(self, plan: str) -> float | None:
        """When the next run is due, apart from `after`; None if no run is left."""
        progress = self.progress(plan)
        return None if progress.cancelled else self.plans[plan].times.next_after(progress.due)

    def list_runs(self, plan: str) -> list[str]:
        """The ids of a repeating plan's recent runs, the latest last. One that was missed has an id, but no job."""
        times, latest = self.plans[plan].times, self.progress(plan).due
        runs, moment = [], latest - RUNS_LISTED_S
        while times.weekdays and (due := times.next_after(moment)) is not None and due <= latest:
            runs.append(derived_id(plan, int(due)))
            moment = due
        return runs

    def awaited(self, plan: str) -> str:
        """The job that a plan still waits for, if any."""
        return "" if self._completed_at(plan) is not None else self.plans[plan].after

    def refusal(self, plan: str) -> str:
        """Why the submitter's role does not allow the plan; empty if it does."""
        role = self._policy.role_of(PeerId(self.plans[plan].ticket.device))
        right = Right.REPEAT if self.plans[plan].times.weekdays else Right.SUBMIT
        return "its submitter is unknown here" if role is None else role.refusal(right)

    def completed(self, job: str, now: float) -> None:
        """Announce that an awaited job has completed."""
        if self._me not in self._replica.read(f"done:{job}", float):
            with contextlib.suppress(ValueError):
                self._replica.publish(f"done:{job}", now, now, now + 2 * AHEAD_MAX_S)

    def tick(self, now: float, online: Set[PeerId]) -> list[PlanEffect]:
        """Decide what to do; call about once a second. `online` includes this peer."""
        if abs(now - self._ticked_at) > ASLEEP_S:
            self._awake_since = now
            self._first_since.clear()
        self._ticked_at = now
        effects = [
            each for plan in list(self.pending) if plan not in self._busy and (each := self._step(plan, now, online))
        ]
        self._busy.update(each.plan for each in effects if not isinstance(each, ReleasePlan))
        return effects

    def held(self, plan: str, error: str, now: float) -> None:
        """Handle the end of `HoldPlan`."""
        self.started(StartRun(plan, PlanProgress()), error, now)

    def started(self, run: StartRun, error: str, now: float) -> None:
        """Handle the end of `StartRun`. After an error the run stays due, and another keeper takes it."""
        self._busy.discard(run.plan)
        progress = self.progress(run.plan)
        if error:
            self._held.discard(run.plan)
            self._retry_at[run.plan] = now + RETRY_S
        else:
            self._held.add(run.plan)
            progress = max(progress, run.progress)
        self._publish(run.plan, KeeperState(not error, progress, error[:400]), now)

    def _learn(self, records: list[Record]) -> None:
        for record in records:
            plan = payload_of(record, JobPlan)
            if plan is None or plan.ticket.device != record.owner or not 0 <= plan.ticket.submitted_at < 2**33:
                continue
            with contextlib.suppress(ValueError):  # a zone that this device does not know
                plan.times.next_after(plan.times.first)
                self.plans.setdefault(name := derived_id(record.owner, record.topic), plan)
                self.pending[name] = None

    def _step(self, name: str, now: float, online: Set[PeerId]) -> PlanEffect | None:
        plan, keepers, progress, due = self.plans[name], self.keepers(name), self.progress(name), self.next_due(name)
        first_since = self._first_since.pop(name, now)
        is_expired = 0 < plan.expires_at < now + 86_400  # before any peer forgets that it has run
        if (own := keepers.get(self._me)) is not None and not is_expired:
            self._publish(name, KeeperState(own.is_ready and due is not None, progress, own.error), now)
        if due is None or is_expired:
            del self.pending[name]
            self._held.discard(name)
            return ReleasePlan(name)
        if self.refusal(name):
            return None
        if name not in self._held:
            is_keeper = own is not None or self._me in (plan.ticket.device, *self.list_next_keepers(name, online))
            return HoldPlan(name) if is_keeper and now >= self._retry_at.get(name, 0.0) else None
        ready = [device for device, state in keepers.items() if state.is_ready]
        starter = min(online & set(ready), key=lambda each: self._preference(name, each), default=None)
        is_forced = not plan.times.weekdays and self._policy.amendment(name, plan.ticket).start_now
        completed_at = self._completed_at(name)
        free_at = now if is_forced else None if completed_at is None else max(due, min(completed_at, now))
        if starter != self._me or free_at is None or now < free_at or (self.is_arriving(plan.after) and not is_forced):
            return None
        was_awake = self._awake_since + SETTLE_S <= free_at
        if not was_awake and len(online) == 1 and len(ready) > 1:
            return None  # the others have most likely started it
        self._first_since[name] = first_since
        is_punctual = self._me == plan.ticket.device and was_awake and now - free_at < SETTLE_S / 2
        if not is_punctual and now - first_since < SETTLE_S:
            return None
        del self._first_since[name]
        missed = progress.missed
        while (later := plan.times.next_after(due)) is not None and later <= now:
            due, missed = later, missed + 1
        job = derived_id(name, int(due)) if plan.times.weekdays else name
        return StartRun(name, PlanProgress(False, due, missed, now, job))

    def _preference(self, name: str, device: PeerId) -> tuple[bool, bool, int]:
        """The submitter comes first, then its owner's devices: only under them does the job have its owner's rights."""
        ticket = self.plans[name].ticket
        return device != ticket.device, not self._policy.owns(device, ticket), rendezvous_key(name, device)

    def _completed_at(self, name: str) -> float | None:
        plan = self.plans[name]
        if not plan.after or self.progress(name).job:
            return 0.0
        reports = self._replica.read(f"done:{plan.after}", float)
        return min((at for by, at in reports.items() if self._policy.may_stand_by(by, plan.ticket)), default=None)

    def _publish(self, name: str, state: KeeperState, now: float) -> None:
        if self._replica.read(f"keep:{name}", KeeperState).get(self._me) != state:
            with contextlib.suppress(ValueError):  # no room: the stored job still prevents a second start here
                self._replica.publish(f"keep:{name}", state, now, self.plans[name].expires_at)
