"""The worker processes of a peer: a shared pool, and dedicated processes for steps that cannot use it.

CUDA reads `CUDA_VISIBLE_DEVICES` once per process and keeps its memory until the process ends, and a sandbox must hold
nothing of other steps. So such a step runs each batch in a **dedicated** pool of one process, which later batches with
the same GPUs reuse, and which ends with the step. The caller limits the batches that run at once.

A step in a built environment or a file view has dedicated processes too, as has one whose calls share slots. They stay
for the next step of the same caller, as shared ones do, because imports are slow. One that is still starting stays
only if its step `warms_up`, since otherwise the caller's files are no longer served.
"""

import asyncio
import itertools
import math
from collections.abc import Callable, Container, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

import msgspec

from meshwit.attempts.causes import OVERTAKEN
from meshwit.attempts.claims import ClaimAnswer, ConnectionClaim
from meshwit.events import Lane
from meshwit.files.live_output import OutputChunk, OutputCursor
from meshwit.peer.exec.batches import BatchResults, OnDeath, OnResults, OnStarted, TaskBatch
from meshwit.peer.exec.pool import WorkerPool
from meshwit.peer.exec.process_start import Fork


class TaskPool(Protocol):
    """Worker processes, as in `exec.pool`, where the methods are described."""

    @property
    def size(self) -> int: ...
    @property
    def memory_max_bytes(self) -> int: ...
    def prepare(
        self,
        step_id: int,
        setup: object,
        *,
        timeout_s: float | None = None,
        memory_max_bytes: int | None = None,
        once: bool = False,
        tenant: str = "",
        tasks_max: int = 0,
        warms_up: bool = False,
        on_death: OnDeath | None = None,
    ) -> None: ...
    def release(self, step_id: int) -> None: ...
    def cancel(self, step_id: int, *, is_complete: bool = False) -> None: ...
    def submit(self, batch: TaskBatch, on_results: OnResults, on_started: OnStarted | None = None) -> None: ...
    async def take_back(self, batch_id: int, numbers: Iterable[int] | None = None) -> list[int]: ...
    def drop(self, batch_id: int, numbers: Iterable[int]) -> None: ...
    def abort(self, batch_id: int, numbers: Iterable[int]) -> None: ...
    def wants_more(self) -> int: ...
    def warm(self) -> None: ...
    def lanes(self, activity_of: Callable[[int], str]) -> list[Lane]: ...
    def printed_by(self, slot: int, start: int, size: int, stderr: bool) -> bytes: ...


@dataclass(slots=True)
class _DedicatedStep:
    make_pool: Callable[[], WorkerPool]
    setup: dict[str, Any]
    on_death: OnDeath
    options: dict[str, Any]
    kept_for: object
    template: Fork | None = None


@dataclass(slots=True)
class _Dedicated:
    pool: WorkerPool
    step_id: int
    step: _DedicatedStep
    gpus: tuple[str, ...]
    batch_id: int = 0

    @property
    def is_idle(self) -> bool:
        return not self.pool.has_batch(self.batch_id)


class PoolSet:
    """Routes each step to its pools. Dedicated processes get the slot numbers after those of the `shared` pool."""

    def __init__(self, shared: TaskPool) -> None:
        self.shared = shared
        self._steps: dict[int, _DedicatedStep] = {}
        self._dedicated: dict[int, _Dedicated] = {}
        self._in_shared: set[int] = set()
        self._closing: set[asyncio.Task[None]] = set()

    def prepare(
        self,
        step_id: int,
        setup: dict[str, Any],
        make_pool: Callable[[], WorkerPool] | None,
        on_death: OnDeath,
        kept_for: object = None,
        **options: Any,
    ) -> None:
        """As `WorkerPool.prepare`; with `make_pool` the step gets dedicated processes, also if it was prepared before.

        Steps with an equal `kept_for` take over each other's idle processes.
        """
        if make_pool is None:
            self._steps.pop(step_id, None)
            self._in_shared.add(step_id)
            self.shared.prepare(step_id, setup, on_death=on_death, **options)
        else:
            self._steps[step_id] = _DedicatedStep(make_pool, setup, on_death, options, kept_for)

    def use_template(self, step_id: int, fork: Fork) -> None:
        """As `WorkerPool.use_template`."""
        if step_id in self._steps:
            self._steps[step_id].template = fork
        elif isinstance(self.shared, WorkerPool):
            self.shared.use_template(step_id, fork)

    def release(self, step_id: int) -> None:
        """Forget a step, and cancel it if a batch is unfinished."""
        if step_id in self._steps:
            self.cancel(step_id)
            return
        self._in_shared.discard(step_id)
        try:
            self.shared.release(step_id)
        except ValueError:
            self.shared.cancel(step_id)

    def cancel(self, step_id: int, *, is_complete: bool = False) -> None:
        """As `WorkerPool.cancel`."""
        if self._steps.pop(step_id, None) is None or step_id in self._in_shared:
            self._in_shared.discard(step_id)
            self.shared.cancel(step_id, is_complete=is_complete)
        for slot, dedicated in [pair for pair in self._dedicated.items() if pair[1].step_id == step_id]:
            step, pool = dedicated.step, dedicated.pool
            is_usable = dedicated.is_idle and not pool.is_starting
            if step.kept_for and step.options.get("warms_up") and not is_usable:
                pool.cancel(step_id, is_complete=is_complete)
                is_usable = pool.is_starting
            if not (step.kept_for and is_usable):
                self._close(slot)

    def is_loading(self, step_id: int) -> bool:
        """As `WorkerPool.is_loading`."""
        pools = self.shared, *(each.pool for each in self._dedicated.values())
        return any(pool.is_loading(step_id) for pool in pools if isinstance(pool, WorkerPool))

    def end_warm_ups(self, tenant: str) -> None:
        """As `WorkerPool.end_warm_ups`."""
        if isinstance(self.shared, WorkerPool):
            self.shared.end_warm_ups(tenant)
        for slot, dedicated in list(self._dedicated.items()):
            if dedicated.step.options.get("tenant") == tenant and dedicated.is_idle and dedicated.pool.is_starting:
                self._close(slot)

    def interrupt(self, step_id: int) -> None:
        """End the dedicated processes of a step and drop their batches; later batches start new ones."""
        for slot in [slot for slot, each in self._dedicated.items() if each.step_id == step_id]:
            self._close(slot)

    def trim(self, size_of: Callable[[int], float]) -> None:
        """End idle dedicated processes until the sizes of all, which depend on their steps, add up to at most 1."""
        for slot in [slot for slot, each in self._dedicated.items() if each.is_idle]:
            if math.fsum(size_of(each.step_id) for each in self._dedicated.values()) > 1:
                self._close(slot)

    def submit(self, batch: TaskBatch, on_results: OnResults, on_started: OnStarted) -> None:
        """As `WorkerPool.submit`. Also raises OSError and CodecError if a dedicated pool cannot be set up."""
        if batch.step_id not in self._steps:
            self.shared.submit(batch, on_results, on_started)
            return
        slot = self._slot_for(batch)

        def renumber(results: BatchResults) -> None:
            results.worker = slot
            on_results(results)

        dedicated = self._dedicated[slot]
        dedicated.batch_id = batch.batch_id
        dedicated.pool.submit(batch, renumber, on_started)

    def pool_of(self, batch_id: int) -> TaskPool:
        """The pool that has a batch."""
        return next((each.pool for each in self._dedicated.values() if each.batch_id == batch_id), self.shared)

    def lanes(self, activity_of: Callable[[int], str]) -> list[Lane]:
        """As `WorkerPool.lanes`."""
        return self.shared.lanes(activity_of) + [
            msgspec.structs.replace(dedicated.pool.lanes(activity_of)[0], worker=slot)
            for slot, dedicated in self._dedicated.items()
            if dedicated.step_id in self._steps
        ]

    def printed_by(self, slot: int, start: int, size: int, stderr: bool) -> bytes:
        """As `WorkerPool.printed_by`."""
        if slot in self._dedicated:
            return self._dedicated[slot].pool.printed_by(0, start, size, stderr)
        return self.shared.printed_by(slot, start, size, stderr)

    def read_output(self, steps: Container[int], item: int, cursor: OutputCursor | None) -> OutputChunk | None:
        """As `WorkerPool.read_output`."""
        pools = self.shared, *(each.pool for each in self._dedicated.values())
        chunks = (pool.read_output(steps, item, cursor) for pool in pools if isinstance(pool, WorkerPool))
        return next(filter(None, chunks), None)

    def item_of(self, pid: int) -> int | None:
        """As `WorkerPool.item_of`."""
        pools = self.shared, *(each.pool for each in self._dedicated.values())
        items = (each.item_of(pid) for each in pools if isinstance(each, WorkerPool))
        return next((each for each in items if each is not None), None)

    async def claim_connection(self, pid: int, claim: ConnectionClaim) -> ClaimAnswer:
        """As `WorkerPool.claim_connection`, for any process."""
        pools = self.shared, *(each.pool for each in self._dedicated.values())
        pool = next((each for each in pools if isinstance(each, WorkerPool) and each.has_process(pid)), None)
        return await pool.claim_connection(pid, claim) if pool else ClaimAnswer(OVERTAKEN)

    def list_items(self, pid: int) -> Sequence[int]:
        """As `WorkerPool.list_items`, for a dedicated process."""
        return next(filter(None, (each.pool.list_items(pid) for each in self._dedicated.values())), ())

    def step_of(self, pid: int) -> int | None:
        """The step of a dedicated process that is running an item."""
        return next((each.step_id for each in self._dedicated.values() if each.pool.item_of(pid) is not None), None)

    async def close(self) -> None:
        """End all dedicated processes."""
        for step_id in list(self._steps):
            self.cancel(step_id)
        for slot in list(self._dedicated):
            self._close(slot)
        await asyncio.gather(*self._closing)

    def _slot_for(self, batch: TaskBatch) -> int:
        idle = {slot: each for slot, each in self._dedicated.items() if each.is_idle}
        step = self._steps[batch.step_id]
        own = [slot for slot, each in idle.items() if each.step is step and each.gpus == batch.gpus]
        own += [slot for slot, each in idle.items() if step.kept_for and each.step.kept_for == step.kept_for]
        own.sort(key=lambda slot: idle[slot].pool.is_starting)
        for slot, dedicated in sorted(idle.items(), key=lambda pair: pair[1].pool.is_starting):
            is_crowded = not own and len(self._dedicated) >= self.shared.size
            if slot not in own and (is_crowded or set(dedicated.gpus) & set(batch.gpus)):  # it may hold GPU memory
                self._close(slot)
        if not own:
            free = next(slot for slot in itertools.count(self.shared.size) if slot not in self._dedicated)
            pool = step.make_pool()
            pool.open()
        elif idle[own[0]].step is step:
            return own[0]
        else:
            free, pool = own[0], idle[own[0]].pool
            pool.cancel(idle[free].step_id)
        self._dedicated[free] = _Dedicated(pool, batch.step_id, step, batch.gpus)
        setup = {**step.setup, "gpus": list(batch.gpus)}
        pool.prepare(batch.step_id, setup, on_death=lambda _, cause: step.on_death(free, cause), **step.options)
        if step.template is not None:
            pool.use_template(batch.step_id, step.template)
        return free

    def _close(self, slot: int) -> None:
        closed = self._dedicated.pop(slot)
        closed.pool.cancel(closed.step_id)
        task = asyncio.create_task(closed.pool.__aexit__(None, None, None))
        self._closing.add(task)
        task.add_done_callback(self._closing.discard)
