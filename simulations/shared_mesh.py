"""Many people's jobs on many workers: the real task hosts and Grid schedulers, with a fixed delay between them.

Each job is one Grid step. Scripts, gossip and replication are left out, so that hundreds of jobs fit into one run.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any, Final

from meshwit.model.ids import PeerId
from meshwit.model.job_options import JobTicket
from meshwit.peer.jobs.worker_heartbeats import BEAT_S
from meshwit.peer.policy.job_policy import JobPolicy, Person
from meshwit.peer.protocol import tasks
from meshwit.peer.sched import effects as sched
from meshwit.peer.sched.grid import GridScheduler
from meshwit.peer.sched.rate_model import RatePrior
from meshwit.peer.worker import effects as do
from meshwit.peer.worker.task_host import TaskHost
from simulations.engine import Simulation
from simulations.jobs.virtual_pool import VirtualBatch, VirtualPool

DELAY_S: Final = 0.002


class SharedMesh(JobPolicy):
    """Workers with these slots and speeds. Each person leads from one device, which has the person's id."""

    def __init__(self, simulation: Simulation, people: Iterable[Person], devices: Iterable[tuple[int, float]]) -> None:
        self.simulation = simulation
        self.people = {each.id: each for each in people}
        self.jobs: list[QueuedStep] = []
        self.workers = {(name := PeerId(f"worker{at}")): _Worker(self, name, *each) for at, each in enumerate(devices)}
        self.on_end: Callable[[QueuedStep], None] = lambda _: None

    def person_of(self, device: PeerId) -> Person:
        """See `JobPolicy`."""
        return self.people[device]

    def submit(
        self, person: str, works: Sequence[float], priority: int = 0, cores: int = 1, strategy: str = "Adaptive"
    ) -> QueuedStep:
        """Start a job whose items take these seconds at speed 1."""
        number = len(self.jobs)
        ticket = JobTicket(person, 1 + self.simulation.now + number * 1e-6, priority=priority)
        opened = tasks.OpenStep(number, f"job{number}", b"", cores=cores, ticket=ticket)
        self.jobs.append(QueuedStep(self, PeerId(person), opened, works, strategy))
        return self.jobs[-1]

    def slots_in_use(self) -> Counter[str]:
        """The slots that each person's tasks occupy now."""
        used: Counter[str] = Counter()
        for worker in self.workers.values():
            for batch in worker.pool.running():
                job = worker.job_of[batch.step]
                used[job.person] += job.opened.cores
        return used


class QueuedStep:
    """The leader of one job."""

    def __init__(
        self, mesh: SharedMesh, person: PeerId, opened: tasks.OpenStep, works: Sequence[float], strategy: str
    ) -> None:
        self.person, self.opened, self.works = person, opened, works
        self.submitted_at = now = mesh.simulation.now
        self.started_at: float | None = None
        self.ended_at: float | None = None
        self.scheduler = GridScheduler(strategy, len(works))
        self._mesh = mesh
        self._grants: dict[PeerId, int] = {}
        self._opened_at: list[PeerId] = []
        self._wakes_at = float("inf")
        for name, worker in mesh.workers.items():
            self.scheduler.peer_joined(name, worker.pool.size // opened.cores, RatePrior(worker.pool.speed), now)
        self.handle(self.scheduler.start)

    def report(self, method: Callable[..., list[sched.Effect]], *arguments: object) -> None:
        """Deliver a worker's message to a method of the scheduler."""
        self._mesh.simulation.after(DELAY_S, self.handle, partial(method, *arguments))

    def granted(self, peer: PeerId, slots: int) -> None:
        """As `Dispatcher.granted`."""
        before, self._grants[peer] = self._grants.get(peer, slots), slots
        self.handle(partial(self.scheduler.slots_changed, peer, slots))
        if slots > before and not self.scheduler.pending_count:
            self._send(peer, tasks.CancelItems(self.opened.step, tasks.NO_ITEMS))

    def handle(self, event: Callable[[float], list[sched.Effect]]) -> None:
        """Pass the time to an event of the scheduler, and perform its effects."""
        simulation, step = self._mesh.simulation, self.opened.step
        for effect in event(simulation.now) if self.ended_at is None else ():
            match effect:
                case sched.Assign(peer=peer):
                    if peer not in self._opened_at:
                        self._opened_at.append(peer)
                        self._send(peer, self.opened)
                    self._send(peer, tasks.AssignBatch(step, effect.batch, tasks.span(effect.numbers), b""))
                case sched.TakeBack(peer=peer, items=items):
                    self._send(peer, tasks.ReturnItems(step, tasks.span(items)))
                case sched.Drop(peer=peer, items=items):
                    self._send(peer, tasks.CancelItems(step, tasks.span(items)))
                case sched.StepDone():
                    self.ended_at = simulation.now
                    simulation.note(f"{self.opened.job} ended")
                    for peer in self._opened_at:
                        self._send(peer, tasks.CloseStep(step))
                    self._mesh.on_end(self)
        if (deadline := self.scheduler.next_deadline()) is not None and deadline < self._wakes_at:
            self._wakes_at = max(deadline, simulation.now + DELAY_S)
            simulation.at(self._wakes_at, self._wake)

    def _wake(self) -> None:
        if self._wakes_at <= self._mesh.simulation.now:
            self._wakes_at = float("inf")
            for peer in self._opened_at:  # no worker fails here, so their heartbeats need not be sent
                self.scheduler.heard(peer, self._mesh.simulation.now)
            self.handle(self.scheduler.tick)

    def _send(self, peer: PeerId, message: tasks.ToPeer) -> None:
        self._mesh.simulation.after(DELAY_S, self._mesh.workers[peer].received, self.person, message)


class _Worker:
    def __init__(self, mesh: SharedMesh, name: PeerId, slots: int, speed: float) -> None:
        self.host = TaskHost(name, slots)
        self.host.slot_grants.policy = mesh
        self.pool = VirtualPool(mesh.simulation, slots, speed, self._started, self._item_begun, self._results)
        self.job_of: dict[int, QueuedStep] = {}
        self._mesh = mesh
        self._name = name
        self._demands: dict[str, tuple[int, int]] = {}
        mesh.simulation.after(mesh.simulation.rng(name).random() * BEAT_S, mesh.simulation.every, BEAT_S, self._beat)

    def received(self, leader: PeerId, message: tasks.ToPeer) -> None:
        now = self._mesh.simulation.now
        match message:
            case tasks.OpenStep():
                self._perform(self.host.open(leader, message, (), now))
            case tasks.AssignBatch():
                self._perform(self.host.assign(leader, message, (), now))
            case tasks.ReturnItems():
                self._perform(self.host.return_items(leader, message))
            case tasks.CancelItems() if message.items == tasks.NO_ITEMS:
                self._perform(self.host.decline(leader, message.step, now))
            case tasks.CancelItems():
                self._perform(self.host.cancel_items(leader, message))
            case tasks.CloseStep():
                self._perform(self.host.close(leader, message, now))
        self._feed()

    def _beat(self) -> None:
        self._perform(self.host.tick(self._mesh.simulation.now))
        self._feed()
        if (demands := self.host.slot_grants.limits.report()) != self._demands:
            self._demands = demands
            for other in self._mesh.workers.values():
                if other is not self:
                    reported = other.host.slot_grants.limits.reported
                    self._mesh.simulation.after(DELAY_S, reported.update, {self._name: demands})

    def _feed(self) -> None:
        self._perform(self.host.next_batches(self.pool.wants_more()))

    def _perform(self, effects: Sequence[do.Effect]) -> None:
        for effect in effects:
            match effect:
                case do.SendToLeader(message=tasks.SlotsGranted(step=step, slots=slots)):
                    self._mesh.simulation.after(DELAY_S, self._mesh.jobs[step].granted, self._name, slots)
                case do.SendToLeader(message=tasks.ItemsReturned(step=step, items=returned)):
                    self._report(step, GridScheduler.on_taken_back, returned.numbers)
                case do.SendToLeader(message=tasks.BatchesBegun(step=step, batches=[batch])):
                    self._report(step, GridScheduler.batch_started, batch)
                case do.PreparePoolStep():
                    self.job_of[effect.number] = self._mesh.jobs[effect.opened.step]
                case do.SubmitBatch():
                    items, works = effect.batch.items.numbers, self.job_of[effect.step].works
                    self.pool.submit(VirtualBatch(effect.step, effect.number, items, [works[at] for at in items], int))
                case do.RecallFromPool():
                    taken = [item for each in effect.batches for item in self.pool.take_back(each, effect.items)]
                    self._perform(self.host.recalled(effect.step, [*effect.queued, *taken], self._mesh.simulation.now))
                case do.ForgetItems():
                    self.pool.drop(effect.number, effect.items)
                case do.EndPoolStep():
                    self.pool.cancel(effect.number)

    def _report(self, step: int, method: Callable[..., list[sched.Effect]], *arguments: object) -> None:
        job = self._mesh.jobs[step]
        job.report(method, job.scheduler, self._name, *arguments)

    def _started(self, batch: int) -> None:
        self._perform(self.host.batches.begun(batch))

    def _item_begun(self, batch: VirtualBatch, item: int) -> None:
        if (job := self.job_of[batch.step]).started_at is None:
            job.started_at = self._mesh.simulation.now

    def _results(self, batch: VirtualBatch, done: list[tuple[int, Any, float]], is_over: bool) -> None:
        if done:
            items, _, seconds = zip(*done, strict=True)
            self._report(self.job_of[batch.step].opened.step, GridScheduler.finished, items, seconds)
        if is_over:
            self._perform(self.host.batch_ended(batch.number, self._mesh.simulation.now))
            self._feed()
