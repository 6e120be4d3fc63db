"""Worker service of a simulated peer: the product's, over virtual worker processes, reporting to an observer."""

import array
import asyncio
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

from meshwit.attempts.causes import Discard
from meshwit.attempts.claims import ConnectionClaim
from meshwit.codec import Buffer
from meshwit.events import Lane
from meshwit.lang.runtime.task_unpacking import load_task
from meshwit.model.ids import PeerId
from meshwit.peer.exec.batches import BatchResults, EncodedItems, OnDeath, OnResults, OnStarted, TaskBatch
from meshwit.peer.exec.messages import TaskFailure
from meshwit.peer.protocol.replication import Term
from meshwit.peer.protocol.tasks import OpenStep
from meshwit.peer.worker import effects as do
from meshwit.peer.worker.connection_claims import ConnectionClaims
from meshwit.peer.worker.task_host import TaskHost
from meshwit.peer.worker.worker_service import WorkerService
from simulations.engine import Simulation
from simulations.jobs.device import Device
from simulations.jobs.lab import (
    CODEC,
    LAB,
    OFFER,
    changed_result,
    function_of,
    is_compatible,
)
from simulations.jobs.observer import JobObserver
from simulations.jobs.virtual_pool import VirtualBatch, VirtualPool

RECALL_S: Final = 0.002
"""Time to take items back from a worker process."""


class SimulatedPool:
    """Pool of virtual worker processes, in place of `exec.pool`.

    Attributes:
        processes: the worker processes.
        opened: message of the leader for each prepared step.
        claims: those that wait for an answer.
    """

    def __init__(
        self, device: Device, simulation: Simulation, watch: JobObserver, loop: asyncio.AbstractEventLoop
    ) -> None:
        self.size = device.slots
        self.processes = VirtualPool(
            simulation, device.slots, device.speed, self._started, self._begun, self._results, self._hold
        )
        self.opened: dict[int, OpenStep] = {}
        self.claims: set[asyncio.Task[None]] = set()
        self._refusals: dict[tuple[int, int], Discard] = {}
        self._loop = loop
        self._me = device.id
        self._is_compatible = is_compatible(device.version)
        self._watch = watch
        self._tasks: dict[int, Callable[[Any], Any]] = {}
        self._runs: dict[tuple[int, int], int] = {}
        self._batches: dict[int, tuple[TaskBatch, OnResults, OnStarted | None]] = {}

    def prepare(
        self,
        step_id: int,
        program: Any,
        *,
        timeout_s: float | None = None,
        memory_max_bytes: int | None = None,
        once: bool = False,
        tenant: str = "",
        tasks_max: int = 0,
        warms_up: bool = False,
        on_death: OnDeath | None = None,
    ) -> None:
        """Prepare a step."""
        self._tasks[step_id] = load_task(program["task"], program["captured"], OFFER, function_of)

    def release(self, step_id: int) -> None:
        """Forget a step. Raises ValueError if a batch of it has not ended."""
        if any(batch.step_id == step_id for batch, _, _ in self._batches.values()):
            raise ValueError(f"step {step_id} has batches")
        self._forget(step_id)

    def cancel(self, step_id: int, *, is_complete: bool = False) -> None:
        """Drop a step and its batches."""
        for number in [number for number, (batch, _, _) in self._batches.items() if batch.step_id == step_id]:
            del self._batches[number]
        self.processes.cancel(step_id)
        self._forget(step_id)

    def submit(self, batch: TaskBatch, on_results: OnResults, on_started: OnStarted | None = None) -> None:
        """Run a batch. Raises ValueError if its step is not prepared, or its items cannot be read."""
        task, opened = self._tasks.get(batch.step_id), self.opened.get(batch.step_id)
        assert isinstance(batch.items, EncodedItems) and batch.numbers is not None
        if task is None or opened is None:
            raise ValueError(f"step {batch.step_id} is not prepared")
        values = dict(zip(batch.numbers, CODEC.decode(batch.items.header), strict=True))
        self._batches[batch.batch_id] = batch, on_results, on_started

        def run(number: int) -> Any:
            LAB.run = self._runs.pop((batch.batch_id, number), 0)
            if (refusal := self._refusals.pop((batch.batch_id, number), None)) is not None:
                return TaskFailure("raised", "DiscardError", "its claim was refused", discard=refusal)
            try:
                return task(values[number]) if self._is_compatible else changed_result(task(values[number]))
            except Exception as reason:
                return TaskFailure("raised", "ValueError", str(reason), has_connected=self._watch.connects(opened.job))

        works = [self._watch.work_of(opened.job, opened.path, number) for number in batch.numbers]
        self.processes.submit(VirtualBatch(batch.step_id, batch.batch_id, batch.numbers, works, run))

    async def take_back(self, batch_id: int, numbers: Iterable[int] | None = None) -> list[int]:
        """Take back those of the items that have not started."""
        await asyncio.sleep(RECALL_S)
        return self.processes.take_back(batch_id, numbers or ())

    memory_max_bytes = 8 * 2**30

    def drop(self, batch_id: int, numbers: Iterable[int]) -> None:
        """Drop items that are no longer needed."""
        self.processes.drop(batch_id, numbers)

    abort = drop

    def wants_more(self) -> int:
        """Number of further batches that could run or be prefetched now."""
        return self.processes.wants_more()

    def warm(self) -> None:
        """Do nothing: virtual processes need no start."""

    def printed_by(self, slot: int, start: int, size: int, stderr: bool) -> bytes:
        return b""

    def lanes(self, activity_of: Callable[[int], str]) -> list[Lane]:
        """Lanes of the worker processes: none, since they are not shown."""
        return []

    # --- events of the processes -------------------------------------------------------------------------------------

    def _started(self, number: int) -> None:
        on_started = self._batches[number][2]
        if on_started is not None:
            on_started(number)

    def _begun(self, batch: VirtualBatch, number: int) -> None:
        self._runs[batch.number, number] = self._watch.task_started(self._me, self.opened[batch.step], number)

    def _hold(
        self, batch: VirtualBatch, number: int, is_running: Callable[[], bool], go_on: Callable[[bool], None]
    ) -> bool:
        """Let a task of a job that connects wait for its claim."""
        opened, ask = self.opened[batch.step], self._batches[batch.number][0].on_claim
        if ask is None or not self._watch.connects(opened.job):
            return False

        async def claim() -> None:
            refusal = (await ask(number, ConnectionClaim())).refusal
            if not is_running():
                return
            if refusal is None:
                self._watch.task_connected(opened, number)
            else:
                self._refusals[batch.number, number] = refusal
            go_on(refusal is None)

        self.claims.add(task := self._loop.create_task(claim()))
        task.add_done_callback(self.claims.discard)
        return True

    def _results(self, batch: VirtualBatch, found: list[tuple[int, Any, float]], over: bool) -> None:
        submitted = self._batches.pop(batch.number, None) if over else self._batches.get(batch.number)
        if submitted is None:
            return
        failures = {number: value for number, value, _ in found if isinstance(value, TaskFailure)}
        values = [None if number in failures else value for number, value, _ in found]
        encoded: tuple[bytes, list[Buffer]] | None = None
        if len(failures) < len(found):
            encoded = (CODEC.encode_with_blobs(values)[0], [])
        seconds = array.array("f", [took for _, _, took in found])
        numbers = [number for number, _, _ in found]
        submitted[1](
            BatchResults(
                batch_id=batch.number,
                numbers=numbers,
                failures=failures,
                outputs={},
                seconds=seconds,
                worker=0,
                finished=over,
                _codec=CODEC,
                _encoded=encoded,
            )
        )

    def _forget(self, step_id: int) -> None:
        self._tasks.pop(step_id, None)
        self.opened.pop(step_id, None)


class WatchedHost(TaskHost):
    """Reports new steps and takeovers to the observer."""

    def __init__(self, me: PeerId, slots: int, watch: JobObserver) -> None:
        super().__init__(me, slots)
        self._watch = watch

    def open(self, leader: PeerId, opened: OpenStep, buffers: Sequence[Buffer], now: float) -> list[do.Effect]:
        effects = super().open(leader, opened, buffers, now)
        self._watch.step_opened(self.me, leader, opened, effects)
        return effects

    def on_takeover(self, job: str, term: Term, now: float) -> list[do.Effect]:
        self._watch.takeover_seen(self.me, job, (term.epoch, term.rank, term.leader))
        return super().on_takeover(job, term, now)


class WatchedWorkerService(WorkerService):
    """See the module. To be made on the running loop of the device."""

    def __init__(self, me: PeerId, pool: SimulatedPool, *arguments: Any, watch: JobObserver, **named: Any) -> None:
        super().__init__(me, pool, *arguments, **named)
        self.host = WatchedHost(me, pool.size, watch)
        self.claims = ConnectionClaims(self.host, self._send, lambda *_: None)  # no simulated device is unfit
        self._opened = pool.opened

    def _prepare(self, effect: do.PreparePoolStep) -> None:
        self._opened[effect.number] = effect.opened
        super()._prepare(effect)
