"""A real leader with its schedulers and verifier, whose members and lenders are queues in virtual time."""

import array
import itertools
import math
from collections import Counter, deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from meshwit.codec import Codec
from meshwit.events import Progressed
from meshwit.model.ids import PeerId
from meshwit.model.outsiders import WORK_KINDS, outsider_id
from meshwit.peer.exec.messages import TaskFailure
from meshwit.peer.leader import effects as do
from meshwit.peer.leader.job_leader import JobLeader
from meshwit.peer.leader.value_effects import take_released, take_report
from meshwit.peer.leader.worker_peer import LoanTerms, WorkerPeer
from meshwit.peer.protocol.tasks import CloseStep, ReturnItems, TaskResults, span
from meshwit.peer.sched.effects import Assign
from meshwit.reporting.incidents import JobIncidents
from simulations.engine import Simulation
from simulations.jobs.lab import compile_lab_script

SCRIPT: Final = """Job:Main(Int:count, Int:steps) {
    IntCollection:results = [];
    ForEach(step in Int.Range(0, steps)) { results = Grid.ForEach(x in Int.Range(0, count)) => Lab.Square(x); }
}"""
_CODEC: Final = Codec()


def square(item: int) -> int:
    """The right result."""
    return item * item


@dataclass(eq=False)
class ModelWorker:
    """A member, or with a `party` a lender.

    Attributes:
        compute: gives the result of an item; a ValueError is its failure.
        leaves_after: the number of tasks after which it is lost.
    """

    name: str
    party: str = ""
    compute: Callable[[int], Any] = square
    slots: int = 2
    task_s: float = 0.2
    record: int = 0
    leaves_after: float = math.inf
    done: int = 0
    queue: deque[tuple[int, int, int]] = field(default_factory=deque)
    running: set[tuple[int, int, int]] = field(default_factory=set)

    @property
    def id(self) -> PeerId:
        """Its id at the leader."""
        return outsider_id(PeerId(self.name)) if self.party else PeerId(self.name)


class BorrowingJob:
    """Squares `count` numbers in each of its steps."""

    def __init__(
        self,
        simulation: Simulation,
        workers: Sequence[ModelWorker],
        count: int,
        steps: int = 1,
        **terms: bool,
    ) -> None:
        """`terms` are fields of `LoanTerms`, for all lenders."""
        self.workers, self.lenders = workers, [worker for worker in workers if worker.party]
        self.incidents = JobIncidents()
        self.blocked: set[str] = set()
        self.released: list[do.ItemResult] = []
        self.progress: Progressed | None = None
        self.credited_s: Counter[PeerId] = Counter()
        self._simulation, self._rng = simulation, simulation.rng(f"borrowing {simulation.now}")
        self._workers = {each.id: each for each in workers}
        secret = self._rng.randbytes(32)
        peers = [
            WorkerPeer(
                worker.id,
                worker.name,
                worker.slots,
                home=worker is workers[0],
                lender=LoanTerms(worker.party, worker.party, WORK_KINDS, secret, worker.record, **terms)
                if worker.party
                else None,
            )
            for worker in workers
        ]
        program = compile_lab_script(SCRIPT)
        self.leader = JobLeader(program, "Main", [count, steps], workers=peers, numbers=itertools.count(1))
        self.perform(self.leader.start(simulation.now))
        self._beat()

    def finish(self) -> list[Any]:
        """Run to the end, and return the results of the last step."""
        self._simulation.run_until(lambda: not self.leader.leads, 3600.0, 1.0)
        return list(self.leader.variables()["results"])

    def perform(self, effects: Sequence[do.Effect]) -> None:
        """Perform the leader's effects."""
        for effect in effects:
            match effect:
                case Assign() | do.SendToWorker():
                    self._simulation.after(0.01, self._deliver, effect)
                case do.ReleaseResults():
                    self.released += effect.results
                    self.perform(take_released(self.leader, _CODEC, self._simulation.now, effect))
                case do.EmitEvent(event=event):
                    self.incidents.note(event)
                    self.progress = event if isinstance(event, Progressed) else self.progress
                case do.BlockLender(party=party):
                    self.blocked.add(party)
                case do.CreditLender(peer=peer, own_s=own_s):
                    self.credited_s[peer] += round(sum(own_s.values()))

    def _beat(self) -> None:
        if self.leader.leads:
            now = self._simulation.now
            for peer in list(self._workers):
                self.perform(self.leader.heard(peer, now))
            self.perform(self.leader.tick(now))
            self._simulation.after(0.5, self._beat)

    def _deliver(self, effect: Assign | do.SendToWorker) -> None:
        if (worker := self._workers.get(effect.peer)) is None:
            return
        if isinstance(effect, Assign):
            worker.queue += [(effect.step, effect.batch, item) for item in effect.numbers]
        else:
            message = effect.message
            named = {
                task
                for task in (*worker.queue, *worker.running)
                if task[0] == message.step and (isinstance(message, CloseStep) or task[2] in message.items.numbers)
            }
            worker.queue = deque(task for task in worker.queue if task not in named)
            if isinstance(message, ReturnItems):
                items = sorted(task[2] for task in named - worker.running)
                self.perform(self.leader.given_back(message.step, worker.id, items, self._simulation.now))
            else:
                worker.running -= named
        self._start_tasks(worker)

    def _start_tasks(self, worker: ModelWorker) -> None:
        while worker.queue and len(worker.running) < worker.slots:
            worker.running.add(task := worker.queue.popleft())
            seconds = worker.task_s * self._rng.lognormvariate(0, 0.2)
            self._simulation.after(seconds, self._end_task, worker, task, seconds)
            self.perform(self.leader.begun(task[0], worker.id, [task[1]], self._simulation.now))

    def _end_task(self, worker: ModelWorker, task: tuple[int, int, int], seconds: float) -> None:
        if task not in worker.running:
            return
        worker.running.remove(task)
        worker.done += 1
        (step, _, item), value, failures, now = task, None, {}, self._simulation.now
        try:
            value = worker.compute(item)
        except ValueError as reason:
            failures[item] = TaskFailure("raised", "ValueError", str(reason))
        self._simulation.note(f"{worker.name} {item} {value}")
        header, took = _CODEC.encode([value])[0], array.array("f", [seconds]).tobytes()
        report = do.WorkerReport(worker.id, TaskResults(step, span([item]), header, took, 0, failures), ())
        self.perform(take_report(self.leader, _CODEC, now, report, {})[0])
        if worker.done < worker.leaves_after:
            self._start_tasks(worker)
        else:
            worker.running.clear()
            del self._workers[worker.id]
            self.perform(self.leader.worker_left(worker.id, now))
