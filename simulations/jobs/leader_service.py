"""Leader services of a simulated peer: the product's `LeaderService` and `ReplicatedJobs`, reporting to an observer.

Scripts get the time and the random values of the simulation.
"""

import datetime
import random
import uuid
from pathlib import Path
from typing import Any, Final

from meshwit.lang import compiled_script as ir
from meshwit.lang.runtime.commands import Path as ScriptPath
from meshwit.peer.jobs.replicated_jobs import ReplicatedJobs
from meshwit.peer.leader.effects import Effect, PrepareStep, RunInline, WorkerReport
from meshwit.peer.leader.job_leader import JobLeader
from meshwit.peer.leader.leader_service import LeaderService
from meshwit.peer.leader.process.leader_proxy import LeaderProxy, ScriptLeader
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.leader.script.journal import Answer
from meshwit.peer.protocol.replication import Term
from meshwit.peer.replication.records import JobSpec
from meshwit.peer.replication.takeover_handler import CannotLeadError
from meshwit.peer.sched.effects import Assign
from simulations.jobs.observer import JobObserver

CALLS_PER_CHECK: Final = 16
"""Calls of a leader per check, or one per worker: a check takes as long as its steps have items."""


class WatchedLeaderService(LeaderService):
    """See the module. To be made on the running loop of the device."""

    def __init__(self, *, watch: JobObserver, rng: random.Random, **options: Any) -> None:
        super().__init__(**options)
        self._watch = watch
        self._rng = rng
        self._calls = 0
        self._paths: dict[int, tuple[str, ScriptPath]] = {}

    def run(self, running: RunningJob, elapsed: float = 0.0) -> None:
        super().run(running, elapsed)
        self._watch.script_started(self.me, running.id)

    def perform(self, job: RunningJob, effects: list[Effect], report: WorkerReport | None = None) -> bool:
        recorded = super().perform(job, effects, report)
        self._calls += 1
        if self._calls % max(CALLS_PER_CHECK, len(self.workers)) == 0:
            assert not isinstance(job.leader, LeaderProxy)
            self._watch.check_core(self.me, job.leader.check)
        return recorded

    def _prepare(self, job: RunningJob, effect: PrepareStep) -> None:
        self._paths[effect.step] = job.id, effect.path
        super()._prepare(job, effect)

    def _assign(self, job: RunningJob, effect: Assign) -> None:
        self._watch.assigned(self.me, *self._paths[effect.step], effect)
        super()._assign(job, effect)

    def _call_inline(self, effect: RunInline) -> Answer:
        match effect.call.activity.name:
            case "Lab.Stamp":
                return Answer(self._watch.stamp())
            case "NewGuid":
                return Answer(uuid.UUID(int=self._rng.getrandbits(128)))
            case "DateTime.Now":
                return Answer(datetime.datetime(2026, 1, 1) + datetime.timedelta(seconds=self._watch.stamp()))
        return super()._call_inline(effect)


class WatchedReplicatedJobs(ReplicatedJobs):
    """See the module. To be made on the running loop of the device."""

    def __init__(self, *arguments: Any, watch: JobObserver, has_lab: bool) -> None:
        self._watch = watch
        self._has_lab = has_lab
        super().__init__(*arguments)

    def check_leadable(self, spec: JobSpec) -> ir.CompiledScript:
        if not self._has_lab:
            raise CannotLeadError("has no controller")
        return super().check_leadable(spec)

    def _add_job(self, spec: JobSpec, leader: ScriptLeader, roots: tuple[Path, ...], term: Term) -> RunningJob:
        assert isinstance(leader, JobLeader)
        self._watch.leads(self._me, spec, term, leader)
        return super()._add_job(spec, leader, roots, term)

    def ended(self, running: RunningJob) -> None:
        if running.id in self._jobs:
            assert isinstance(running.leader, JobLeader)
            self._watch.ended(self._me, running.id, running.leader)
        super().ended(running)
