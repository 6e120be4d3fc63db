"""A job in virtual time on devices as people have them: they must start, and their data travels over shared links.

The first device is the caller's. It leads, and has the data. All data passes its link and the other device's, in pieces
that take turns. Serving it takes processor time from the caller's own tasks. The three kinds of job differ in what the
leader learns, and in what it may take back; see `Kind`.
"""

import enum
import math
from collections import Counter, deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from meshwit.model.ids import PeerId
from meshwit.peer.sched.config import SERVED_BYTES_PER_S, SchedulerConfig
from meshwit.peer.sched.effects import Assign, Drop, Effect, TakeBack
from meshwit.peer.sched.grid import GridScheduler
from meshwit.peer.sched.learning import TaskCosts
from meshwit.peer.sched.peer_costs import Stall
from meshwit.peer.sched.rate_model import RatePrior
from meshwit.workspace.file_view.stalls import find_interval_s
from simulations.engine import Simulation

HOME: Final = PeerId("home")
_PIECE_BYTES: Final = 2e6
_PIECES_MAX: Final = 8


class Kind(enum.Enum):
    """How the tasks of a job start, and get their data."""

    COMMAND = "command"
    """A task begins at once, and then waits for software and inputs. It reports that, and is never duplicated."""
    PYTHON = "Python"
    """A call comes with its arguments. It is reported as begun while it loads, and can be returned until that ends."""
    SCRIPT = "script"
    """All items are known at the start. They come with their inputs, and begin once the process has started."""


@dataclass
class Device:
    """One device.

    Attributes:
        speed: the work that a slot does in a second.
        score: the speed that the leader expects; by default the real one.
        start_s: how long it needs from its first batch until it can work.
        first_s: how much longer the first task of each process takes, which looks like work.
        launch_s: how long it needs from its first batch until it can report one as begun. A script uses `start_s`.
    """

    speed: float = 1.0
    slots: int = 1
    score: float = 0.0
    start_s: float = 0.0
    first_s: float = 0.0
    bytes_per_s: float = 1.25e9
    latency_s: float = 0.0005
    launch_s: float = 0.0


@dataclass
class Job:
    """The work of each item, and the bytes that go to and from its device.

    Attributes:
        round_items: the caller waits for all results after this many items; 0 if it never does.
        window: the most items that it has sent without their results; 0 for all.
        may_duplicate: a task may run twice at once.
    """

    kind: Kind
    works: Sequence[float]
    input_bytes: float = 0.0
    output_bytes: float = 0.0
    round_items: int = 0
    window: int = 0
    may_duplicate: bool = False


@dataclass(eq=False)
class _Batch:
    number: int
    items: deque[int]
    has_inputs: bool = False
    running: int | None = None
    attempt: int = 0
    """It changes when the running item is ended early, which cancels all that was planned for it."""
    done: list[int] = field(default_factory=list)
    seconds: list[float] = field(default_factory=list)
    stalled_s: float = 0.0


class _Worker:
    """Runs the batches of one device."""

    def __init__(self, run: JobRun, peer: PeerId, device: Device) -> None:
        self.run, self.peer, self.device, self.simulation = run, peer, device, run.simulation
        self.link_free_at = 0.0
        self._queue: deque[_Batch] = deque()
        self._active: list[_Batch] = []
        self._ready_at = self._launched_at = math.inf
        self._warm_processes = 0

    def receive(self, effect: Effect) -> None:
        if isinstance(effect, Assign):
            self._accept(_Batch(effect.batch, deque(effect.numbers)))
        elif isinstance(effect, TakeBack | Drop):
            returned = self._remove_unbegun(set(effect.items))
            if isinstance(effect, TakeBack):
                self.run.send(self, self.run.scheduler.on_taken_back, returned)
            for batch in list(self._active):
                if (isinstance(effect, Drop) and batch.running in effect.items) or (
                    batch.running is None and not batch.items
                ):
                    self._end_early(batch)
        self._fill_slots()

    def _accept(self, batch: _Batch) -> None:
        self._ready_at = min(self._ready_at, self.simulation.now + self.device.start_s)
        launch_s = self.device.start_s if self.run.job.kind is Kind.SCRIPT else self.device.launch_s
        self._launched_at = min(self._launched_at, self.simulation.now + launch_s)
        self._queue.append(batch)
        size = 0.0 if self.run.job.kind is Kind.COMMAND else self.run.job.input_bytes * len(batch.items)

        def arrive() -> None:
            batch.has_inputs = True
            self._fill_slots()

        self.run.transfer(self, size, arrive)
        if self._launched_at > self.simulation.now:
            self.simulation.at(self._launched_at, self._fill_slots)

    def _remove_unbegun(self, items: set[int]) -> list[int]:
        returned = []
        for batch in (*self._active, *self._queue):
            returned += [item for item in batch.items if item in items]
            batch.items = deque(item for item in batch.items if item not in items)
        self._queue = deque(batch for batch in self._queue if batch.items)
        return returned

    def _fill_slots(self) -> None:
        if self._launched_at > self.simulation.now:
            return
        while len(self._active) < self.device.slots:
            if (batch := next((batch for batch in self._queue if batch.has_inputs), None)) is None:
                return
            self._queue.remove(batch)
            self._active.append(batch)
            self.run.send(self, self.run.scheduler.batch_started, batch.number)
            loaded_at = self._ready_at if self.run.job.kind is Kind.PYTHON else 0.0
            self._plan(batch, loaded_at - self.simulation.now, self._begin_item)

    def _plan(self, batch: _Batch, delay_s: float, action: Callable[..., None], *arguments: object) -> None:
        def act(attempt: int) -> None:
            if batch.attempt == attempt:
                action(batch, *arguments)

        self.simulation.after(max(0.0, delay_s), act, batch.attempt)

    def _begin_item(self, batch: _Batch) -> None:
        if not batch.items:
            self._end_batch(batch)
            return
        batch.running = batch.items.popleft()
        self.run.attempts[batch.running] += 1
        if self.run.job.kind is Kind.COMMAND:
            self._watch_stall(batch, self._ready_at - self.simulation.now, 0.0, is_startup=True)
            self._plan(batch, self._ready_at - self.simulation.now, self._read_inputs, self.simulation.now)
        else:
            self._work(batch, self.simulation.now)

    def _read_inputs(self, batch: _Batch, began: float) -> None:
        batch.attempt += 1
        attempt = batch.attempt
        self._watch_stall(batch, math.inf, 0.0, is_startup=False)
        self.run.transfer(
            self, self.run.job.input_bytes, lambda: self._work(batch, began), lambda: batch.attempt == attempt
        )

    def _watch_stall(self, batch: _Batch, length_s: float, reported_s: float, *, is_startup: bool) -> None:
        def report(_: _Batch) -> None:
            self.simulation.after(self.device.latency_s, judge, batch.running, batch.attempt)

        def judge(item: int, attempt: int) -> None:
            if batch.attempt != attempt:  # a real task waits for the answer
                return
            if self.run.report_stall(self, item, Stall(waited_s, is_startup, find_interval_s(waited_s))):
                self.run.send(self, self.run.scheduler.finished, [], [])  # the leader ignores this attempt
                self._end_early(batch)
            else:
                self._watch_stall(batch, length_s, waited_s, is_startup=is_startup)

        if self.peer != HOME and (waited_s := reported_s + find_interval_s(reported_s)) < length_s:
            self._plan(batch, waited_s - reported_s, report)

    def _work(self, batch: _Batch, began: float) -> None:
        assert batch.running is not None
        batch.attempt += 1
        batch.stalled_s += self.simulation.now - began if self.peer != HOME else 0.0
        is_first = self._warm_processes < len(self._active)
        length_s = self.run.job.works[batch.running] / self.device.speed + (self.device.first_s if is_first else 0.0)
        self._plan(batch, length_s, self._end_item, began, self.run.serving_s, is_first)

    def _end_item(self, batch: _Batch, began: float, serving_s: float, is_first: bool) -> None:
        assert batch.running is not None
        is_crowded = self.peer == HOME and len(self._active) == self.device.slots
        if is_crowded and (lost_s := (self.run.serving_s - serving_s) / self.device.slots) > 1e-3:
            self._plan(batch, lost_s, self._end_item, began, self.run.serving_s, is_first)
            return
        self._warm_processes += is_first
        self.run.done_by[self.peer] += 1
        batch.done.append(batch.running)
        batch.seconds.append(self.simulation.now - began)
        batch.running = None
        self._begin_item(batch)

    def _end_early(self, batch: _Batch) -> None:
        batch.attempt, batch.running = batch.attempt + 1, None
        self._begin_item(batch)

    def _end_batch(self, batch: _Batch) -> None:
        self._active.remove(batch)
        if batch.done:
            size = self.run.job.output_bytes * len(batch.done)
            self.run.transfer(self, size, lambda: self.run.receive_results(self, batch))
        self._fill_slots()


class JobRun:
    """Runs a job with the real scheduler.

    Attributes:
        attempts: how often each item has begun.
        done_by: the number of tasks that each device has ended.
        serving_s: the processor time that the caller's device has spent on the data of others.
    """

    def __init__(self, job: Job, devices: Mapping[str, Device], simulation: Simulation | None = None) -> None:
        self.job, self.simulation = job, simulation or Simulation(0)
        self.attempts: Counter[int] = Counter()
        self.done_by: Counter[str] = Counter()
        self.serving_s = self._link_free_at = self._ended_at = 0.0
        self._ticks_at = math.inf
        self._sent = len(job.works) if job.kind is Kind.SCRIPT else 0
        config = SchedulerConfig(beats=True, silence_min_s=math.inf)
        config = config.for_own_files() if job.kind is Kind.COMMAND else config.for_items_of(job.input_bytes)
        self.scheduler = GridScheduler(
            "Adaptive", self._sent, complete=bool(self._sent), config=config, has_side_effects=not job.may_duplicate
        )
        self.workers = {name: _Worker(self, PeerId(name), device) for name, device in devices.items()}
        home = devices.get(HOME, Device())
        # The peer gets its fair share of the cores, like each task.
        self._home_bytes_per_s = min(home.bytes_per_s, SERVED_BYTES_PER_S * home.slots / (home.slots + 1))
        for worker in self.workers.values():
            prior = RatePrior(worker.device.score or worker.device.speed)
            self.scheduler.peer_joined(worker.peer, worker.device.slots, prior, 0.0, is_home=worker.peer == HOME)

    def play(self, limit_s: float = 1e7) -> float:
        """Return the seconds until the caller has all results. Raises AssertionError if it has not by `limit_s`."""
        self._perform(self.scheduler.start(0.0))
        self._send_items()
        step_s = 1.0
        while not self._has_ended and self.simulation.now < limit_s:
            self.simulation.run(self.simulation.now + step_s)
            step_s *= 1.5
        assert self._has_ended
        self.scheduler.check()
        return self._ended_at

    @property
    def _has_ended(self) -> bool:
        return self.scheduler.assignments.finished == len(self.job.works)

    def _send_items(self) -> None:
        job, unsettled = self.job, self.scheduler.unsettled
        size = job.round_items or len(job.works)
        rounds = -(-self._sent // size) + (not unsettled and self._sent % size == 0)
        left = min(len(job.works), rounds * size) - self._sent
        if (count := min(left, job.window - unsettled) if job.window else left) > 0:
            self._sent += count
            self.scheduler.expect_items(left)
            self._perform(self.scheduler.append(count, None, self.simulation.now))

    def transfer(
        self, worker: _Worker, size: float, arrive: Callable[[], None], is_wanted: Callable[[], bool] = lambda: True
    ) -> None:
        """Move bytes between the caller and a device, and then call `arrive`."""

        def send_next(pieces: Iterator[float]) -> None:
            if not is_wanted():
                return
            if (piece := next(pieces, None)) is None:
                arrive()
                return
            now = self.simulation.now
            worker.link_free_at = max(now, worker.link_free_at) + piece / worker.device.bytes_per_s
            self._link_free_at = max(now, self._link_free_at) + piece / self._home_bytes_per_s
            self.simulation.at(
                max(worker.link_free_at, self._link_free_at) + worker.device.latency_s, serve, piece, pieces
            )

        def serve(piece: float, pieces: Iterator[float]) -> None:
            self.serving_s += piece / SERVED_BYTES_PER_S
            send_next(pieces)

        count = 0 if worker.peer == HOME else min(_PIECES_MAX, math.ceil(size / _PIECE_BYTES))
        send_next(size / count for _ in range(count))

    def send(self, worker: _Worker, method: Callable[..., list[Effect]], *arguments: object) -> None:
        """Send a short message of a worker to the scheduler."""
        self.simulation.after(
            worker.device.latency_s, lambda: self._perform(method(worker.peer, *arguments, self.simulation.now))
        )

    def report_stall(self, worker: _Worker, item: int, stall: Stall) -> bool:
        """Return whether the attempt must end."""
        effects = self.scheduler.stalled(worker.peer, item, stall, self.simulation.now)
        self._perform(effects or [])
        return effects is not None

    def receive_results(self, worker: _Worker, batch: _Batch) -> None:
        """Pass the results of a batch to the scheduler, and let the caller send more."""
        is_counted = worker.peer != HOME and self.job.kind is Kind.COMMAND
        moved_bytes = 0.0 if not is_counted else len(batch.done) * (self.job.input_bytes + self.job.output_bytes)
        costs = TaskCosts(batch.stalled_s, moved_bytes / SERVED_BYTES_PER_S)

        def receive() -> None:
            if not self._has_ended:
                self._ended_at = now = self.simulation.now
                self._perform(self.scheduler.finished(worker.peer, batch.done, batch.seconds, now, costs))
                self._send_items()

        self.simulation.after(worker.device.latency_s, receive)

    def _perform(self, effects: list[Effect]) -> None:
        for effect in effects:
            if isinstance(effect, Assign | TakeBack | Drop):
                worker = self.workers[effect.peer]
                self.simulation.after(worker.device.latency_s, worker.receive, effect)
        if (due := self.scheduler.next_deadline()) is not None and due < self._ticks_at and not self._has_ended:
            self._ticks_at = max(due, self.simulation.now)
            self.simulation.at(self._ticks_at, self._tick, self._ticks_at)

    def _tick(self, planned: float) -> None:
        if planned == self._ticks_at and not self._has_ended:
            self._ticks_at = math.inf
            due = self.scheduler.next_deadline()
            self._perform(self.scheduler.tick(self.simulation.now) if due is not None and due <= planned else [])
