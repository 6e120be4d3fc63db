"""Decides what the worker processes of a peer do. Core: no I/O, no clock.

A pool has a fixed number of **slots**. A slot has at most one worker process, which has at most two **runs**: one
running and one prefetched, so that it never waits for the pool. A run is a part of a submitted **batch**, given by
positions.

    EMPTY --Spawn--> STARTING --ready--> READY --Kill, StopWorker--> ENDING --exited--> EMPTY
                         |                  |                                             ^
                         +------------------+-------------------- exited -----------------+

`pool_state` records where each position is, `pool_dispatch` assigns runs to slots, `pool_crashes` decides what the
death of a worker process costs.
"""

from collections.abc import Collection, Container, Sequence
from collections.abc import Set as AbstractSet
from typing import Final

from meshwit.peer.exec.messages import TaskFailure
from meshwit.peer.exec.pool_crashes import KILLS_MAX, Death, Deaths
from meshwit.peer.exec.pool_dispatch import SPARE_S, PoolDispatch
from meshwit.peer.exec.pool_effects import (
    Effect,
    Kill,
    SendFlush,
    SendRelease,
    StopWorker,
    TakenBack,
)
from meshwit.peer.exec.pool_state import (
    BatchRecord,
    PoolState,
    PoolStep,
    Recalling,
    RunRecord,
    Slot,
    SlotState,
    Verdict,
)

QUEUE_MAX_PER_SLOT: Final = 4
"""Batches that may wait, for each slot: twice what `PoolCore.wants_more` asks for."""
START_TIMEOUT_S: Final = 60.0
"""A worker process that is not ready by then is killed, unless `extend_start` reports progress."""
WARM_UP_S_MAX: Final = 600.0
"""A tenant's process that warms up for longer is taken to hang, and is killed. If lower, a device with a slow link
never gets to help. If higher, a process that hangs keeps its slot and its memory for longer."""
FLUSH_AFTER_S: Final = 0.05
"""A task that runs longer has the results before it sent ahead."""
KILL_AFTER_S: Final = 1.0
"""A dropped task that has run for longer is killed. It may run as long again, and a new worker process costs about that
much; for a shorter task it is cheaper to wait."""
POLL_S: Final = 0.1
"""Interval for checking running worker processes; at most a tenth of the shortest time limit, at least 10 ms."""


class PoolFullError(RuntimeError):
    """More batches were submitted than `PoolCore.wants_more` asked for and the queue can hold."""


class PoolCore:
    """The state of a pool. Every method takes an event or a request, and returns effects in order."""

    def __init__(self, size: int, *, idle_s: float = 60.0) -> None:
        if size < 1:
            raise ValueError(f"a pool needs at least one slot, not {size}")
        self.size: Final = size
        self._idle_s = idle_s
        self._pool = PoolState(size)
        self._slots = self._pool.slots
        self._dispatch = PoolDispatch(self._pool)
        self._deaths = Deaths(self._pool)

    # Requests

    def prepare(
        self,
        step_id: int,
        timeout_s: float | None = None,
        memory_max_bytes: int | None = None,
        kills_max: int = KILLS_MAX,
        tenant: str = "",
        tasks_max: int = 0,
        *,
        warms_up: bool = False,
    ) -> None:
        """Announce a step; its setup goes to a worker process with the first run there."""
        if step_id in self._pool.steps:
            raise ValueError(f"step {step_id} is already prepared")
        self._pool.steps[step_id] = PoolStep(
            timeout_s, memory_max_bytes, kills_max, tenant, tasks_max, warms_up=warms_up
        )

    def use_template(self, step_id: int) -> None:
        """Let a step that has a tenant and no batch yet take only processes of that tenant; see `pool_dispatch`."""
        self._pool.steps[step_id].has_template = True

    def release(self, step_id: int) -> list[Effect]:
        """Forget a step that has no open batch. Raises ValueError if it has."""
        if any(batch.step_id == step_id for batch in self._pool.batches.values()):
            raise ValueError(f"step {step_id} still has open batches; cancel it instead")
        self._pool.steps.pop(step_id, None)
        return self._forget(step_id)

    def submit(self, step_id: int, batch_id: int, positions: Sequence[int], now: float) -> list[Effect]:
        """Accept a batch of at least one position. Raises PoolFullError if the queue is full."""
        pool = self._pool
        if step_id not in pool.steps:
            raise ValueError(f"step {step_id} is not prepared")
        if batch_id in pool.batches:
            raise ValueError(f"batch {batch_id} is already open")
        if not positions:
            raise ValueError(f"batch {batch_id} is empty")
        if len(pool.pending) >= QUEUE_MAX_PER_SLOT * self.size:
            raise PoolFullError(f"{len(pool.pending)} batches are already waiting; submit when wants_more() says so")
        pool.batches[batch_id] = BatchRecord(step_id, len(positions))
        pool.pending.append(pool.new_run(step_id, batch_id, positions))
        effects: list[Effect] = []
        self._dispatch.dispatch(now, effects)
        return effects

    def wants_more(self) -> int:
        """Number of further batches that would run or be prefetched at once."""
        held = sum(self._count_wanted(slot) for slot in self._slots)
        return max(0, 2 * self.size - held - len(self._pool.pending))

    def running(self, slot_index: int) -> RunRecord | None:
        """The run that the worker process of a slot works on."""
        return self._slots[slot_index].running

    def tenant(self, slot_index: int) -> str:
        """The tenant that has claimed the worker process of a slot; may be empty."""
        return self._slots[slot_index].tenant

    def is_idle(self, slot_index: int) -> bool:
        """True if the worker process of a slot is ready and has no work."""
        return self._slots[slot_index].is_idle

    def is_starting(self) -> bool:
        """Return whether a worker process is not ready yet, or warms up."""
        return any(slot.state is SlotState.STARTING or self._pool.is_warming(slot) for slot in self._slots)

    def is_loading(self, step_id: int) -> bool:
        """Return whether a worker process has a run of a step that is not wanted."""
        runs = (slot.running for slot in self._slots if slot.running is not None)
        return any(run.step_id == step_id and not self._pool.is_wanted(run) for run in runs)

    def warm_up(self, batch_ids: Container[int]) -> list[Effect]:
        """Let starting processes load the waiting runs of these batches, which are about to leave the pool."""
        effects: list[Effect] = []
        for run in self._pool.pending:
            if run.batch_id in batch_ids and self._pool.steps[run.step_id].warms_up:
                self._dispatch.warm_up(run, effects)
        return effects

    def list_batches(self, step_id: int) -> set[int]:
        """Return the open batches of a step."""
        return {batch_id for batch_id, batch in self._pool.batches.items() if batch.step_id == step_id}

    def end_warm_ups(self, tenant: str, now: float) -> list[Effect]:
        """Kill the processes that warm up for a tenant, which has ended."""
        effects: list[Effect] = []
        for slot in self._slots:
            if slot.tenant == tenant and self._pool.is_warming(slot):
                self._kill(slot, now, effects, blameless=True)
        return effects

    def is_dismissed(self, slot_index: int) -> bool:
        """True if the worker process of a slot is being killed because nobody needs its task."""
        return self._slots[slot_index].blameless

    def warm(self, now: float) -> list[Effect]:
        """Start a worker process in every empty slot."""
        empty = [slot for slot in self._slots if slot.state is SlotState.EMPTY and slot.not_before <= now]
        return [self._dispatch.spawn(slot, now) for slot in empty]

    def running_count(self) -> int:
        """Number of slots with a running run."""
        return sum(slot.running is not None for slot in self._slots)

    def take_back(self, batch_id: int, positions: AbstractSet[int] | None = None) -> list[Effect]:
        """Return positions that have not started, except tasks that killed a worker process: those stay, to be judged
        here.

        With ``positions``, only those; others recalled with them go to the front of the queue. The answer is one or
        more `TakenBack`; the last one is settled, or finishes the batch.
        """
        batch = self._pool.batches.get(batch_id)
        if batch is None:
            return [TakenBack(batch_id, (), True, True)]
        batch.taking_back, batch.wanted_back = True, positions
        back = self._pool.take_pending(batch_id, batch)
        effects: list[Effect] = []
        self._dispatch.recall_all(batch_id, positions, effects)
        self._pool.settle(batch_id, batch, back, effects)
        return effects

    def drop(self, batch_id: int, positions: AbstractSet[int]) -> list[Effect]:
        """Drop positions whose results nobody needs any more; the rest of the batch continues.

        Positions that have not started never run, and are not reported. A running one ends and is delivered, unless it
        takes longer than `KILL_AFTER_S` in all: then its worker process is killed, and it is not reported either.
        """
        effects: list[Effect] = []
        batch = self._pool.batches.get(batch_id)
        if batch is not None:
            self._pool.drop(batch_id, batch, positions, effects)
            self._dispatch.recall_all(batch_id, positions, effects)
        return effects

    def kill_running(self, batch_id: int, now: float) -> list[Effect]:
        """Kill the worker processes that run a batch whose positions are all dropped."""
        effects: list[Effect] = []
        for slot in self._slots:
            if slot.running is not None and slot.running.batch_id == batch_id:
                self._kill(slot, now, effects, blameless=True)
        return effects

    def cancel(
        self, step_id: int, now: float, unbegun: Collection[int] = (), importing: Collection[int] = ()
    ) -> list[Effect]:
        """Drop a step with all its batches and deliver nothing more; worker processes busy with it are killed.

        Processes in the slots ``unbegun`` have not reached their run: they still import modules that steps need, and
        continue with that. Otherwise, with short steps and long imports, each step would kill a worker process before
        it is of any use. If the step `warms_up`, those in the slots ``importing`` also finish the task that imports.
        """
        step = self._pool.steps.get(step_id)
        spared = importing if step is not None and step.warms_up else ()
        warming = [slot.index for slot in self._slots if self._pool.is_warming(slot)]
        self._pool.drop_step(step_id)
        effects: list[Effect] = []
        for slot in self._slots:
            mine = [run for run in slot.held() if run.step_id == step_id]
            if slot.running in mine and slot.state is SlotState.READY and slot.index not in warming:
                if slot.index not in unbegun and slot.index not in spared:
                    self._kill(slot, now, effects, blameless=True)
                    continue
                slot.since, mine[0].is_spared = now, slot.index not in unbegun
            for run in mine:
                self._dispatch.recall(slot, run, effects)
        effects += self._forget(step_id)
        self._dispatch.dispatch(now, effects)
        return effects

    # Events

    def ready(self, slot_index: int, now: float) -> list[Effect]:
        """A worker process has started."""
        slot = self._slots[slot_index]
        effects: list[Effect] = []
        if slot.state is SlotState.STARTING:
            slot.state, slot.since = SlotState.READY, now
            self._deaths.started()
            self._dispatch.dispatch(now, effects)
            if slot.is_idle:
                self._dispatch.steal(slot, effects)
        return effects

    def results(self, slot_index: int, serial: int, first: int, count: int, finished: bool, now: float) -> list[Effect]:
        """Outcomes of ``count`` positions of a run, from ``first`` on; ``finished``: the last of this run."""
        slot = self._slots[slot_index]
        run = slot.running
        effects: list[Effect] = []
        if run is None or run.serial != serial or first != run.done or first + count > run.stop:
            return effects
        if count:
            self._deaths.answered()
            self._pool.delivered(run, count, slot_index, effects)
        if finished:
            self._dispatch.next_run(slot, effects)
            slot.since = now
            self._pool.put_back_unstarted(run, run.rest(), effects)
            if slot.is_spent and slot.is_idle:
                self._kill(slot, now, effects, blameless=True)
            self._dispatch.dispatch(now, effects)
            if slot.is_idle:
                self._dispatch.steal(slot, effects)
        return effects

    def find_run(self, slot_index: int, serial: int) -> RunRecord | None:
        """The run of a slot that has this serial. Its process may have begun it before the pool has noticed."""
        return next((run for run in self._slots[slot_index].held() if run.serial == serial), None)

    def mark_connected(self, batch_id: int, position: int) -> None:
        """The task at a position has connected."""
        if (batch := self._pool.batches.get(batch_id)) is not None:
            batch.connected.add(position)

    def mark_tainted(self, slot_index: int) -> None:
        """A task was aborted in a worker process, which exits once idle."""
        self._slots[slot_index].is_spent = True

    def recalled(self, slot_index: int, serial: int, first: int, now: float) -> list[Effect]:
        """Positions of a run from ``first`` on have not started and never will."""
        slot = self._slots[slot_index]
        effects: list[Effect] = []
        for run in slot.held():
            if run.serial == serial and run.done <= first <= run.stop:
                back = run.positions[first : run.stop]
                run.stop = first
                run.recalling = Recalling.ANSWERED
                if run is slot.running:
                    self._pool.began(run, effects)
                    slot.since = slot.since if first else now
                self._pool.put_back_unstarted(run, back, effects)
                if run is slot.running and run.rest() and not (run.is_spared or run.step_id in self._pool.steps):
                    self._kill(slot, now, effects, blameless=True)  # cancelled, and begun just before
                self._dispatch.dispatch(now, effects)
        return effects

    def fail_unsendable(self, slot_index: int, serial: int, failure: TaskFailure, now: float) -> list[Effect]:
        """A run could not be sent to its worker process: all its positions fail."""
        slot = self._slots[slot_index]
        effects: list[Effect] = []
        run = next((run for run in slot.held() if run.serial == serial), None)
        if run is not None:
            if run is slot.queued:
                slot.queued = None
            else:
                self._dispatch.next_run(slot, effects)
            self._pool.fail(run.batch_id, run.rest(), failure, slot_index, effects)
            self._dispatch.dispatch(now, effects)
        return effects

    def memory_max_bytes(self, slot_index: int) -> int | None:
        """The limit for the task in a slot; None if it has no task or no limit."""
        run = self._slots[slot_index].running
        step = None if run is None else self._pool.steps.get(run.step_id)
        return None if step is None else step.memory_max_bytes

    def observed(
        self, slot_index: int, serial: int, position: int, ran_s: float, memory_bytes: int, now: float
    ) -> list[Effect]:
        """A worker process has run this position of this run for ``ran_s`` seconds, and uses this much memory."""
        slot = self._slots[slot_index]
        run = slot.running
        effects: list[Effect] = []
        if slot.state is not SlotState.READY or run is None or run.serial != serial or position < run.done:
            return effects
        step = self._pool.steps.get(run.step_id)
        if step is None:
            if run.is_spared and ran_s > START_TIMEOUT_S:  # it was spared for its imports, which do not count here
                self._kill(slot, now, effects, blameless=True)
            return effects
        if position == run.done and ran_s > KILL_AFTER_S and self._pool.is_dropped(run, position):
            self._kill(slot, now, effects, blameless=True)
            return effects
        if step.timeout_s is not None and ran_s > step.timeout_s:
            failure = TaskFailure("timeout", "", f"ran longer than {step.timeout_s} s")
        elif step.memory_max_bytes is not None and memory_bytes > step.memory_max_bytes:
            failure = TaskFailure("memory", "", f"used more than {step.memory_max_bytes / 2**20:,.0f} MiB of memory")
        else:
            if position > run.done and ran_s > FLUSH_AFTER_S and slot.flushed != (serial, position):
                slot.flushed = (serial, position)
                effects.append(SendFlush(slot_index))
            return effects
        slot.verdict = Verdict(serial, position, failure)
        self._kill(slot, now, effects)
        return effects

    def condemn(self, slot_index: int, verdict: Verdict) -> None:
        """A worker process was killed for a limit that is enforced elsewhere; `exited` follows."""
        self._slots[slot_index].verdict = verdict

    def exited(self, slot_index: int, death: Death, now: float) -> list[Effect]:
        """A worker process has ended; all its messages were handed in before."""
        slot = self._slots[slot_index]
        state, running, queued, verdict, blameless = slot.state, slot.running, slot.queued, slot.verdict, slot.blameless
        slot.state, slot.since = SlotState.EMPTY, now
        slot.running = slot.queued = slot.verdict = None
        slot.blameless = False
        slot.prepared.clear()
        slot.tenant, slot.tasks, slot.is_spent = "", 0, False
        effects: list[Effect] = []
        if queued is not None:
            self._pool.put_back(queued, queued.rest(), effects)
        if state is SlotState.STARTING:
            self._deaths.starting(slot, death, now, effects)
        elif running is not None and blameless:
            self._pool.put_back(running, running.rest(), effects)
        elif running is not None and verdict is not None:
            self._deaths.on_limit_kill(slot, running, verdict, effects)
        elif running is not None:
            self._deaths.running(slot, running, death, now, effects)
        self._dispatch.dispatch(now, effects)
        if slot.state is SlotState.EMPTY:
            self._dispatch.steal(slot, effects)
        return effects

    def overdue_starts(self, now: float) -> list[int]:
        """The slots whose starting worker process a `tick` would kill now."""
        starting = (slot for slot in self._slots if slot.state is SlotState.STARTING)
        return [slot.index for slot in starting if now >= slot.since + START_TIMEOUT_S]

    def extend_start(self, slot_index: int, now: float) -> None:
        """A starting worker process makes progress: restart its timeout."""
        self._slots[slot_index].since = now

    def tick(self, now: float) -> list[Effect]:
        """Time has passed: end idle worker processes, kill those that start too slowly, start delayed ones."""
        effects: list[Effect] = []
        for slot in self._slots:
            if slot.state is SlotState.STARTING and now >= slot.since + START_TIMEOUT_S:
                slot.since = now
                effects.append(Kill(slot.index))
            elif self._pool.is_warming(slot) and now >= _warm_up_deadline(slot):
                self._kill(slot, now, effects, blameless=True)
            elif slot.is_idle and now >= slot.since + self._idle_s:
                slot.state, slot.since = SlotState.ENDING, now
                # Threads that a caller's functions have left running would keep its process from ending.
                effects.append(Kill(slot.index) if slot.tenant else StopWorker(slot.index))
        self._dispatch.dispatch(now, effects)
        return effects

    def next_deadline(self) -> float | None:
        """Latest time for the next `tick`."""
        times: list[float] = []
        is_short = bool(self._dispatch.list_unserved())
        for slot in self._slots:
            if slot.state is SlotState.EMPTY and is_short:
                times.append(slot.not_before)
            elif slot.state is SlotState.STARTING:
                times.append(slot.since + START_TIMEOUT_S)
            elif self._pool.is_warming(slot):
                times.append(_warm_up_deadline(slot))
            elif slot.is_idle:
                others_wait = slot.tenant and self._pool.pending
                times.append(slot.since + (SPARE_S if others_wait else self._idle_s))
        return min(times, default=None)

    def poll_interval_s(self) -> float | None:
        """Interval for calls of `observed`; None while nothing runs."""
        runs = [slot.running for slot in self._slots if slot.running is not None and slot.state is SlotState.READY]
        if not runs:
            return None
        steps = [step for run in runs if (step := self._pool.steps.get(run.step_id)) is not None]
        limits = [step.timeout_s for step in steps if step.timeout_s is not None]
        return max(0.01, min(POLL_S, min(limits) / 10)) if limits else POLL_S

    def check(self) -> None:
        """Check the invariants; raises AssertionError."""
        self._pool.check()

    # Internals

    def _kill(self, slot: Slot, now: float, effects: list[Effect], *, blameless: bool = False) -> None:
        if slot.state is SlotState.READY:
            slot.state, slot.since = SlotState.ENDING, now
            slot.blameless = blameless
            effects.append(Kill(slot.index))

    def _count_wanted(self, slot: Slot) -> int:
        """A tenant's warm-up must not keep other work out of the pool, which would end it."""
        return sum(map(self._pool.is_wanted, slot.held())) if slot.tenant else len(slot.held())

    def _forget(self, step_id: int) -> list[Effect]:
        effects: list[Effect] = []
        for slot in self._slots:
            if step_id in slot.prepared and slot.state is not SlotState.ENDING:
                slot.prepared.discard(step_id)
                effects.append(SendRelease(slot.index, step_id))
        return effects


def _warm_up_deadline(slot: Slot) -> float:
    return slot.since + (WARM_UP_S_MAX if slot.tenant else START_TIMEOUT_S)
