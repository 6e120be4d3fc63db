"""Records where every position of every batch is: waiting, in a slot, or ended. Moves positions, and checks that none
is lost.

`PoolCore` decides; the pool state only keeps the records. A position ends exactly once: with an outcome, taken back,
dropped, or with its batch when the step is cancelled.
"""

from collections import deque
from collections.abc import Sequence
from collections.abc import Set as AbstractSet
from enum import Enum, auto
from typing import Final

import msgspec

from meshwit.peer.exec.messages import TaskFailure
from meshwit.peer.exec.pool_effects import (
    BatchFinished,
    BatchStarted,
    DeliverFailure,
    DeliverResults,
    Effect,
    TakenBack,
)

_LOST_RESULT: Final = TaskFailure("killed", "", "its worker process ended before it had sent the result")


class SlotState(Enum):
    """State of a slot and its worker process."""

    EMPTY = auto()
    STARTING = auto()
    READY = auto()
    ENDING = auto()


class Recalling(Enum):
    """State of the recall of a run that a worker process holds."""

    NO = auto()
    ASKED = auto()
    ANSWERED = auto()


class RunRecord(msgspec.Struct, eq=False):
    """Some positions of a batch, sent to a worker process together. Outcomes come in order, so ``done`` counts from the
    front. One that `is_spared` may finish the task that it has begun, although its step has ended."""

    serial: int
    batch_id: int
    step_id: int
    positions: Sequence[int]
    done: int = 0
    stop: int = 0
    recalling: Recalling = Recalling.NO
    is_spared: bool = False

    def __post_init__(self) -> None:
        self.stop = len(self.positions)

    def rest(self) -> Sequence[int]:
        """Positions without an outcome."""
        return self.positions[self.done : self.stop]

    def pending_among(self, wanted: AbstractSet[int]) -> list[int]:
        """The wanted positions without an outcome. If the positions are a range, as in long runs dropped a few at a
        time, the cost depends only on those wanted."""
        rest = self.rest()
        if isinstance(rest, range) and len(wanted) < len(rest):
            return sorted(position for position in wanted if position in rest)
        return [position for position in rest if position in wanted]


class PoolStep(msgspec.Struct):
    """The settings of a step, and its deaths while loading.

    Attributes:
        tenant: the Python caller that it belongs to, see `pool_dispatch`; may be empty.
        tasks_max: of one worker process; 0 for any number.
        has_template: its processes are started for it.
        warms_up: its tenant outlasts it, so its processes go on loading for later steps.
    """

    timeout_s: float | None
    memory_max_bytes: int | None
    kills_max: int
    tenant: str = ""
    tasks_max: int = 0
    load_deaths: int = 0
    has_template: bool = False
    warms_up: bool = False


class BatchRecord(msgspec.Struct):
    """A submitted batch.

    Attributes:
        step_id: id of its step.
        open: number of positions that have not ended.
        kills: number of worker processes that each position has killed.
        started: a worker process has begun with it.
        taking_back: positions that worker processes return leave the pool: all, or those in ``wanted_back``.
        dropped: positions that a worker process holds and nobody needs any more.
        thinned: some positions were dropped, so that its owner cannot detect its end by counting.
        connected: positions whose tasks have connected. They never run again here.
    """

    step_id: int
    open: int
    kills: dict[int, int] = msgspec.field(default_factory=dict)
    started: bool = False
    taking_back: bool = False
    wanted_back: AbstractSet[int] | None = None
    dropped: set[int] = msgspec.field(default_factory=set)
    thinned: bool = False
    connected: set[int] = msgspec.field(default_factory=set)


class Verdict(msgspec.Struct):
    """The failure for which a worker process is being killed, with position and run."""

    serial: int
    position: int
    failure: TaskFailure


class Slot(msgspec.Struct):
    """A place for one worker process, and the runs that the process holds.

    Attributes:
        since: time at which it entered its state or, if ready, became idle or began to warm up; monotonic seconds.
        not_before: no new worker process before this time.
        prepared: steps whose setup the worker process has.
        tenant: the Python caller that the worker process serves, if any.
        tasks: that it was given of steps with `tasks_max`; it `is_spent` when they are as many, or one
            was cut off.
        blameless: the worker process is being killed, but no task is at fault.
        flushed: serial and position of the task for which a flush was last requested.
    """

    index: int
    state: SlotState = SlotState.EMPTY
    since: float = 0.0
    not_before: float = 0.0
    prepared: set[int] = msgspec.field(default_factory=set)
    tenant: str = ""
    tasks: int = 0
    is_spent: bool = False
    running: RunRecord | None = None
    queued: RunRecord | None = None
    verdict: Verdict | None = None
    blameless: bool = False
    flushed: tuple[int, int] = (0, 0)

    @property
    def is_idle(self) -> bool:
        """True if its worker process is ready and has no work."""
        return self.state is SlotState.READY and self.running is None

    def held(self) -> list[RunRecord]:
        """The runs that its worker process holds."""
        return [run for run in (self.running, self.queued) if run is not None]


class PoolState:
    """The slots, steps, batches and waiting runs of a pool."""

    def __init__(self, size: int) -> None:
        self.slots = [Slot(index) for index in range(size)]
        self.steps: dict[int, PoolStep] = {}
        self.batches: dict[int, BatchRecord] = {}
        self.pending: deque[RunRecord] = deque()
        self._serial = 0

    def new_run(self, step_id: int, batch_id: int, positions: Sequence[int]) -> RunRecord:
        """Create a run; the caller must put it into a slot or the queue."""
        self._serial += 1
        return RunRecord(self._serial, batch_id, step_id, positions)

    def is_wanted(self, run: RunRecord) -> bool:
        """False for a run that was recalled whole, or whose step has ended."""
        return run.stop > 0 and run.step_id in self.steps

    def is_warming(self, slot: Slot) -> bool:
        """True if the process of a slot works on a run that is not wanted, only to have its modules for later ones."""
        return slot.state is SlotState.READY and slot.running is not None and not self.is_wanted(slot.running)

    def began(self, run: RunRecord, effects: list[Effect]) -> None:
        """A worker process has reached a run. If the run may still be recalled whole, the first result or the answer
        reports the start."""
        batch = self.batches.get(run.batch_id)
        if batch is not None and not batch.started and run.rest() and run.recalling is not Recalling.ASKED:
            batch.started = True
            effects.append(BatchStarted(run.batch_id))

    def delivered(self, run: RunRecord, count: int, slot: int, effects: list[Effect]) -> None:
        """The next ``count`` positions of a run ended with results, including positions dropped while they ran."""
        first, run.done = run.done, run.done + count
        batch = self.batches.get(run.batch_id)
        if batch is not None and count:
            positions = run.positions[first : run.done]
            batch.dropped.difference_update(positions)
            if not batch.started:
                batch.started = True
                effects.append(BatchStarted(run.batch_id))
            effects.append(DeliverResults(run.batch_id, positions, slot, self._end(run.batch_id, batch, count)))

    def fail(
        self, batch_id: int, positions: Sequence[int], failure: TaskFailure, slot: int, effects: list[Effect]
    ) -> None:
        """End positions that no worker process holds any more with this failure; dropped ones are not reported."""
        batch = self.batches.get(batch_id)
        if batch is None:
            return
        wanted = self._without_dropped(batch, positions)
        if wanted:
            if not batch.connected.isdisjoint(wanted):
                failure = msgspec.structs.replace(failure, has_connected=True)
            finished = self._end(batch_id, batch, len(wanted))
            effects.append(DeliverFailure(batch_id, wanted, failure, slot, finished))
        else:
            self._end_dropped(batch_id, batch, effects)

    def put_back(self, run: RunRecord, positions: Sequence[int], effects: list[Effect]) -> None:
        """Move positions that no worker process holds any more to the front of the queue, or return them if the batch
        is being taken back."""
        batch = self.batches.get(run.batch_id)
        if batch is None:
            return
        if batch.connected and (connected := [position for position in positions if position in batch.connected]):
            self.fail(run.batch_id, connected, _LOST_RESULT, -1, effects)
            if not (positions := [position for position in positions if position not in batch.connected]):
                return
        positions = self._without_dropped(batch, positions)
        if batch.taking_back:
            self.settle(run.batch_id, batch, self.give_back(batch, run, positions), effects)
        elif positions:
            self.pending.appendleft(self.new_run(run.step_id, run.batch_id, positions))
        else:
            self._end_dropped(run.batch_id, batch, effects)

    def put_back_unstarted(self, run: RunRecord, positions: Sequence[int], effects: list[Effect]) -> None:
        """The same, for positions that their process has given up. A call may have connected while it was loaded."""
        if (batch := self.batches.get(run.batch_id)) is not None and batch.connected:
            batch.connected.difference_update(positions)
        self.put_back(run, positions, effects)

    def withdraw(self, batch_id: int, unwanted: AbstractSet[int]) -> list[int]:
        """Remove positions of a batch from the queue, where the others keep their place; returns those found."""
        found: list[int] = []
        others: list[RunRecord] = []
        for run in self.pending:
            if run.batch_id == batch_id:
                mine = run.pending_among(unwanted)
                if mine:
                    found += mine
                    left = [position for position in run.rest() if position not in unwanted]
                    if left:
                        others.append(self.new_run(run.step_id, batch_id, left))
                    continue
            others.append(run)
        self.pending = deque(others)
        return found

    def take_pending(self, batch_id: int, batch: BatchRecord) -> list[int]:
        """Remove the waiting positions of a batch from the queue; returns those that leave the pool."""
        if batch.wanted_back is not None:
            back = self.withdraw(batch_id, {position for position in batch.wanted_back if position not in batch.kills})
            batch.open -= len(back)
            return back
        back = []
        for run in [run for run in self.pending if run.batch_id == batch_id]:
            self.pending.remove(run)
            back += self.give_back(batch, run, run.rest())
        return back

    def give_back(self, batch: BatchRecord, run: RunRecord, positions: Sequence[int]) -> list[int]:
        """Return the positions that leave the pool.

        The others go to the front of the queue: those that killed a worker process to be judged here, those not asked
        for to run.
        """
        back: list[int] = []
        stays: list[int] = []
        for position in positions:
            if position in batch.kills:
                self.pending.appendleft(self.new_run(run.step_id, run.batch_id, (position,)))
            elif batch.wanted_back is not None and position not in batch.wanted_back:
                stays.append(position)
            else:
                back.append(position)
        if stays:
            self.pending.appendleft(self.new_run(run.step_id, run.batch_id, stays))
        batch.open -= len(back)
        return back

    def settle(self, batch_id: int, batch: BatchRecord, back: Sequence[int], effects: list[Effect]) -> None:
        """Report positions taken back; the request stays open while a recall of that batch is unanswered."""
        batch.taking_back = any(
            run.batch_id == batch_id and run.recalling is Recalling.ASKED for slot in self.slots for run in slot.held()
        )
        ends = not batch.open
        finished = ends and not batch.thinned
        if finished:
            del self.batches[batch_id]
        if back or ends or not batch.taking_back:
            effects.append(TakenBack(batch_id, back, ends or not batch.taking_back, finished))
        self._end_dropped(batch_id, batch, effects)

    def drop(self, batch_id: int, batch: BatchRecord, unwanted: AbstractSet[int], effects: list[Effect]) -> None:
        """End the waiting ones of these positions, and mark those that a worker process holds."""
        gone = len(self.withdraw(batch_id, unwanted))
        for slot in self.slots:
            for run in slot.held():
                if run.batch_id == batch_id:
                    batch.dropped.update(run.pending_among(unwanted))
        batch.thinned = batch.thinned or gone > 0 or bool(batch.dropped)
        batch.open -= gone
        self._end_dropped(batch_id, batch, effects)

    def is_dropped(self, run: RunRecord, at: int) -> bool:
        """True if nobody needs this position of the run any more."""
        batch = self.batches.get(run.batch_id)
        return batch is not None and run.done <= at < run.stop and run.positions[at] in batch.dropped

    def drop_step(self, step_id: int) -> None:
        """Forget a step with its batches and waiting runs."""
        self.steps.pop(step_id, None)
        for batch_id in [key for key, batch in self.batches.items() if batch.step_id == step_id]:
            del self.batches[batch_id]
        self.pending = deque(run for run in self.pending if run.step_id != step_id)

    def check(self) -> None:
        """Check the invariants; raises AssertionError."""
        runs = list(self.pending)
        for slot in self.slots:
            assert slot.queued is None or slot.running is not None, f"slot {slot.index} prefetched without running"
            if slot.state is SlotState.STARTING and slot.running is not None:
                assert not slot.running.stop and slot.queued is None, f"slot {slot.index} runs before it is ready"
            elif slot.state in (SlotState.EMPTY, SlotState.STARTING):
                assert slot.running is None, f"slot {slot.index} runs without a worker"
                assert not slot.prepared, f"slot {slot.index} is prepared without a worker"
                assert not slot.tenant, f"slot {slot.index} has a tenant without a worker"
            runs += slot.held()
            for run in slot.held():
                step = self.steps.get(run.step_id)
                assert step is None or step.tenant == slot.tenant, f"run {run.serial} is at another tenant's process"
        assert len({run.serial for run in runs}) == len(runs), "one run in two places"
        held: dict[int, int] = {}
        seen: set[tuple[int, int]] = set()
        for run in runs:
            assert 0 <= run.done <= run.stop <= len(run.positions), f"run {run.serial}: {run.done} of {run.stop}"
            held[run.batch_id] = held.get(run.batch_id, 0) + len(run.rest())
            for position in run.rest():
                assert (run.batch_id, position) not in seen, f"position {position} of batch {run.batch_id} twice"
                seen.add((run.batch_id, position))
        for batch_id, batch in self.batches.items():
            assert batch.step_id in self.steps, f"batch {batch_id} of an unknown step"
            assert batch.open > 0, f"batch {batch_id} is finished but open"
            for position in batch.dropped:
                assert (batch_id, position) in seen, f"position {position} of batch {batch_id} is dropped and nowhere"
                assert all(run.batch_id != batch_id or position not in run.rest() for run in self.pending)
            assert held.get(batch_id, 0) == batch.open, (
                f"batch {batch_id}: {batch.open} open, {held.get(batch_id)} held"
            )

    def _end(self, batch_id: int, batch: BatchRecord, count: int) -> bool:
        batch.open -= count
        if not batch.open:
            del self.batches[batch_id]
        return not batch.open

    def _end_dropped(self, batch_id: int, batch: BatchRecord, effects: list[Effect]) -> None:
        """Report that a batch is finished if its last positions ended without a report."""
        if not batch.open and self.batches.pop(batch_id, None) is not None:
            effects.append(BatchFinished(batch_id))

    def _without_dropped(self, batch: BatchRecord, positions: Sequence[int]) -> Sequence[int]:
        """End the dropped ones of these positions; returns the others."""
        if not batch.dropped:
            return positions
        wanted = [position for position in positions if position not in batch.dropped]
        batch.dropped.difference_update(positions)
        batch.open -= len(positions) - len(wanted)
        return wanted
