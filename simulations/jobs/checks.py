"""Checks of safety while jobs change their leaders, made outside of the cores.

An outcome is the one that the script defines. Each value came from a run of its own task. A leader does not have items
run again whose result it has. A worker that has accepted a leader accepts none of a lower term. Tasks that must not run
twice start once. Liveness (accepted jobs end) is checked by the scenarios.
"""

import traceback
import zlib
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from meshwit.lang.runtime.commands import Path
from meshwit.model.ids import PeerId
from meshwit.outcome import JobState
from meshwit.peer.leader.job_leader import JobLeader
from meshwit.peer.protocol.replication import Term
from meshwit.peer.protocol.tasks import OpenStep, StepRefused
from meshwit.peer.replication.records import JobSpec, LogRecord, ResultsRecord
from meshwit.peer.sched.effects import Assign
from meshwit.peer.worker import effects as work
from simulations.jobs.lab import CODEC
from simulations.jobs.scripts import Script
from simulations.scenario import Run

LOST_TEXTS = ("was lost while it ran this", "were lost while running this")
"""Failures that are right after losses: a task that was running on several lost peers is taken for the cause, and one
that must not run twice is given up sooner."""
SKIPPED_TEXT = "it was decided not to run it again"
Item = tuple[str, Path, int]
"""Job, path and number of a task."""


class Checks:
    """See the module.

    Attributes:
        strict: no result may be computed twice while a peer that holds it lives; for runs in which no peer is cut off.
        split: peers may have been cut off or frozen, so that two may lead at the same time.
        losses: number of times that a peer was lost to others.
        runs: number of started tasks.
        connections: how often each item has connected.
        connected_at: time of the latest connection.
        durable_items: items whose results outlive their leader.
        paths: path of the step of each job from which items were assigned last.
        again: items assigned again although their results outlived the leader.
        led_at: time, peer and term of each leadership, by job.
        script_started_at: time and peer of each start of a script, by job.
        first_task_at: when each peer first started a task, by job.
        ended_at: time of a job's first outcome.
        outcomes: outcome of a job at each leader that had one.
    """

    def __init__(self, run: Run) -> None:
        self.strict = False
        self.split = False
        self.losses = 0
        self.runs = 0
        self.connections: Counter[Item] = Counter()
        self.connected_at = 0.0
        self.durable_items: set[Item] = set()
        self.again: set[Item] = set()
        self.paths: dict[str, Path] = {}
        self.led_at: dict[str, list[tuple[float, PeerId, Term]]] = {}
        self.script_started_at: dict[str, list[tuple[float, PeerId]]] = {}
        self.first_task_at: defaultdict[str, dict[PeerId, float]] = defaultdict(dict)
        self.ended_at: dict[str, float] = {}
        self.outcomes: dict[str, list[tuple[PeerId, JobState, dict[str, Any]]]] = {}
        self._run = run
        self._simulation = run.simulation
        self._scripts: dict[str, Script] = {}
        self._names: dict[PeerId, str] = {}
        self._runs: dict[int, tuple[str, str, int]] = {}
        self._begun: dict[Item, int] = {}
        self._allowed: dict[str, int] = {}
        self._obeyed: dict[tuple[PeerId, str], tuple[int, int, PeerId]] = {}
        self._leaders: dict[tuple[PeerId, str], JobLeader] = {}
        self._stamps = 0

    # --- calls of the mesh -------------------------------------------------------------------------------------------

    def named(self, peer: PeerId, name: str) -> None:
        """Set the name of a peer in the trace."""
        self._names[peer] = name

    def started(self, peer: PeerId) -> None:
        """A process starts, and knows no leader."""
        for key in [key for key in self._obeyed if key[0] == peer]:
            del self._obeyed[key]

    def submitted(self, job: str, script: Script) -> None:
        """A job is about to start."""
        self._scripts[job] = script

    def decided(self, job: str, again: bool) -> None:
        """A person decided about tasks that may or may not have run; with `again` they run again."""
        self._allowed[job] = self._allowed.get(job, 0) + again

    # --- tasks -------------------------------------------------------------------------------------------------------

    def work_of(self, job: str, path: Path, number: int) -> float:
        """Seconds that a task takes at speed 1."""
        script = self._scripts.get(job)
        spread = zlib.crc32(f"{self._simulation.seed} {job} {path} {number}".encode()) / 2**32
        return (script.mean_s if script is not None else 0.01) * (0.4 + 1.2 * spread)

    def task_started(self, peer: PeerId, opened: OpenStep, number: int) -> int:
        """A task starts; returns the number of its run."""
        self.runs += 1
        self.first_task_at[opened.job].setdefault(peer, self._simulation.now)
        task = CODEC.decode(opened.header)["task"]
        self._runs[self.runs] = opened.job, task[1], number
        if opened.once:
            item = (opened.job, opened.path, number)
            count = self._begun[item] = self._begun.get(item, 0) + 1
            if count > 1 + self._allowed.get(opened.job, 0) and not self.split:
                self._run.fault(f"{item} must not run twice, and begins at {self._names[peer]} for the {count}. time")
        return self.runs

    def connects(self, job: str) -> bool:
        """Whether the tasks of a job connect to another program."""
        return job in self._scripts and self._scripts[job].connects

    def task_connected(self, opened: OpenStep, number: int) -> None:
        """A task has got its claim, and connects."""
        self._simulation.note(f"{opened.job} {opened.path} {number} connects")
        self.connections[opened.job, opened.path, number] += 1
        self.connected_at = self._simulation.now

    def step_opened(self, peer: PeerId, leader: PeerId, opened: OpenStep, effects: Sequence[work.Effect]) -> None:
        """A leader opened a step at a peer."""
        term = (opened.epoch, opened.rank, leader)
        key = (peer, opened.job)
        highest = self._obeyed.get(key)
        if opened.epoch <= 0:
            return  # the job ends with its leader
        if highest is not None and term < highest:
            refused = [
                effect
                for effect in effects
                if isinstance(effect, work.SendToLeader) and isinstance(effect.message, StepRefused)
            ]
            if len(refused) != len(effects):
                self._run.fault(f"{self._names[peer]} obeys {highest}, and lets {term} open a step of {opened.job}")
        else:
            self._obeyed[key] = term

    def takeover_seen(self, peer: PeerId, job: str, term: tuple[int, int, PeerId]) -> None:
        """A worker has heard of a leader that took over."""
        key = (peer, job)
        self._obeyed[key] = max(term, self._obeyed.get(key, term))

    def check_core(self, peer: PeerId, check: Callable[[], None]) -> None:
        """Check the invariants of a core.

        One of them limits an estimate: the share of work that a step did twice. It raises with a float and is ignored,
        since wrong speeds and frozen peers can make the estimate wrong.
        """
        try:
            check()
        except AssertionError as broken:
            if not (broken.args and isinstance(broken.args[0], float)):
                lines = traceback.format_exception(broken)
                self._run.fault(f"{self._names[peer]} is not sound: {''.join(lines[-2:]).strip()}")

    # --- leaders -----------------------------------------------------------------------------------------------------

    def leads(self, peer: PeerId, spec: JobSpec, term: Term, leader: JobLeader) -> None:
        """A peer begins to lead a job."""
        self._leaders[peer, spec.id] = leader
        self.led_at.setdefault(spec.id, []).append((self._simulation.now, peer, term))
        self._simulation.note(f"{self._names[peer]} leads {spec.id} in {term.epoch}")

    def script_started(self, peer: PeerId, job: str) -> None:
        """A leader has started the script of its job."""
        self.script_started_at.setdefault(job, []).append((self._simulation.now, peer))

    def assigned(self, peer: PeerId, job: str, path: Path, assign: Assign) -> None:
        """A leader assigns items to a worker."""
        results = self._leaders[peer, job].journal.items(path)
        self.paths[job] = path
        for number in assign.numbers:
            if number in results:
                self._run.fault(f"{self._names[peer]} gives {job} {path} {number}, whose result it knows")
            item = (job, path, number)
            if item in self.durable_items:
                self.again.add(item)
                if self.strict:
                    self._run.fault(f"{self._names[peer]} gives {item}, whose result outlived its leader")

    def durable(self, peer: PeerId, job: str, records: Sequence[LogRecord]) -> None:
        """Records of a leader have become durable."""
        for record in records:
            body = record.body
            if isinstance(body, ResultsRecord):
                for part in body.parts:
                    self.durable_items.update((job, body.path, number) for number in part.items.numbers)

    def stamp(self) -> int:
        """A new number each time."""
        self._stamps += 1
        return self._stamps

    # --- outcomes ----------------------------------------------------------------------------------------------------

    def ended(self, peer: PeerId, job: str, leader: JobLeader) -> None:
        """A leader's job has its outcome, or stopped with a question."""
        state, variables = leader.state, leader.variables()
        self._simulation.note(f"{self._names[peer]} ends {job} as {state}")
        if state is JobState.HELD:
            return
        self.ended_at.setdefault(job, self._simulation.now)
        self.outcomes.setdefault(job, []).append((peer, state, variables))
        script = self._scripts[job]
        if state is JobState.FAILED:
            message = leader.failure.message if leader.failure is not None else ""
            lost = any(text in message for text in LOST_TEXTS) and self.losses >= (1 if script.once else 3)
            if not lost:
                self._run.fault(f"{job} failed at {self._names[peer]}: {message}")
        elif state is JobState.COMPLETED:
            self.judge(job, self._names[peer], variables)
        else:
            self._run.fault(f"{job} ended as {state} at {self._names[peer]}")

    def judge(self, job: str, who: str, variables: Mapping[str, Any]) -> None:
        """Check the variables of a completed job."""

        def ran(number: int) -> tuple[str, int] | None:
            of, activity, item = self._runs.get(number, ("", "", 0))
            return (activity, item) if of == job else None

        for text in self._scripts[job].wrong(variables, ran):
            self._run.fault(f"{job} at {who}: {text}")
