"""Assign waiting runs to worker processes, and decide when to start more. Core.

Idle workers that have the step's setup come first. When all are busy, each prefetches a second run, which an idle
worker or an empty slot may steal.

A Python caller's step has a **tenant**: a snapshot of its folder, environment and modules. A tenant's first run
claims a worker process, which then runs nothing else. The process exits when another run needs its slot, or after
its step's `tasks_max`. A step with a **template** claims none: its processes belong to the tenant from their start.

A process **warms up** while it loads a call that it has given back. It exits when another tenant needs its slot.
"""

from collections import deque
from collections.abc import Set as AbstractSet
from typing import Final

from meshwit.peer.exec.pool_effects import Effect, Kill, SendPrepare, SendRecall, SendRun, Spawn
from meshwit.peer.exec.pool_state import PoolState, Recalling, RunRecord, Slot, SlotState

SPARE_S: Final = 0.1
"""A tenant keeps its idle process for this long while others wait: the next call of a loop comes within it."""
PASSED_MAX: Final = 16
"""Events after which a tenant without any process gets the next free slot. A new process costs about as much time as a
few runs."""


class PoolDispatch:
    """Moves runs from the queue of a pool to its slots, and asks for them back."""

    def __init__(self, pool: PoolState) -> None:
        self._pool = pool
        self._slots = pool.slots
        self._passed = 0

    def dispatch(self, now: float, effects: list[Effect]) -> None:
        """Send waiting runs to idle workers, start workers for the rest, then prefetch."""
        pending = self._pool.pending
        if not pending:
            return
        is_homeless = any(not any(self._may_serve(slot, run) for slot in self._slots) for run in pending)
        self._passed = self._passed + 1 if is_homeless else 0
        yields = is_homeless and self._passed >= PASSED_MAX
        waiting = deque(pending if not yields else ())
        while waiting:
            run = waiting.popleft()
            idle = [slot for slot in self._slots if slot.is_idle]
            if not idle:
                break
            slot = self._best_slot(run, idle)
            if slot is not None:
                run, *rest = self._split_for(slot, run)
                waiting.extendleft(rest)
                slot.running = self._send(slot, run, effects)
                self._pool.began(run, effects)
        unserved = self.list_unserved()
        for slot in self._slots:
            if unserved and slot.state is SlotState.EMPTY and slot.not_before <= now:
                effects.append(self.spawn(slot, now, unserved.pop(0)))
        if unserved:
            self._make_room(unserved, is_homeless, now, effects)
        starting = len(pending) - len(unserved)
        for slot in self._slots if not yields else ():
            if len(pending) <= starting:
                break
            if slot.state is SlotState.READY and slot.running is not None and slot.queued is None:
                ahead = next((run for run in pending if slot.tenant == self._tenant(run)), None)
                if ahead is not None and not slot.is_spent:
                    slot.queued = self._send(slot, self._split_for(slot, ahead)[0], effects)

    def list_unserved(self) -> list[RunRecord]:
        """Return the waiting runs for which no process is starting."""
        unserved = list(self._pool.pending)
        for slot in self._slots if unserved else ():
            if slot.state is SlotState.STARTING and (run := next((r for r in unserved if self._fits(slot, r)), None)):
                unserved.remove(run)
        return unserved

    def spawn(self, slot: Slot, now: float, run: RunRecord | None = None) -> Spawn:
        """Start a worker in an empty slot, for a waiting run or ahead of any."""
        slot.state, slot.since = SlotState.STARTING, now
        if run is None or not self._has_template(run):
            return Spawn(slot.index)
        slot.tenant = self._tenant(run)
        return Spawn(slot.index, run.step_id)

    def warm_up(self, run: RunRecord, effects: list[Effect]) -> None:
        """Give a copy of a waiting run to a starting process, which only loads it."""
        starting = (slot for slot in self._slots if slot.state is SlotState.STARTING and slot.running is None)
        if slot := next((slot for slot in starting if self._fits(slot, run)), None):
            slot.running = copy = self._pool.new_run(run.step_id, run.batch_id, run.positions)
            copy.stop, copy.recalling = 0, Recalling.ANSWERED
            self._transmit(slot, copy, effects)

    def next_run(self, slot: Slot, effects: list[Effect]) -> None:
        """Make the prefetched run of a slot the one that runs."""
        slot.running, slot.queued = slot.queued, None
        if slot.running is not None:
            self._pool.began(slot.running, effects)

    def recall_all(self, batch_id: int, positions: AbstractSet[int] | None, effects: list[Effect]) -> None:
        """Recall the runs of a batch that hold any of these positions; None: all its runs."""
        for slot in self._slots:
            for run in slot.held():
                if run.batch_id == batch_id and (positions is None or run.pending_among(positions)):
                    self.recall(slot, run, effects)

    def recall(self, slot: Slot, run: RunRecord, effects: list[Effect]) -> None:
        """Ask a worker, once, for what it has not started of a run."""
        if slot.state is SlotState.READY and run.recalling is Recalling.NO:
            run.recalling = Recalling.ASKED
            effects.append(SendRecall(slot.index, run.serial))

    def steal(self, thief: Slot, effects: list[Effect]) -> None:
        """Recall one prefetched run, for a slot that is empty or whose worker has nothing to do."""
        for slot in self._slots:
            if (run := slot.queued) is not None and run.recalling is Recalling.NO and self._may_serve(thief, run):
                self.recall(slot, run, effects)
                return

    def _make_room(self, unserved: list[RunRecord], at_once: bool, now: float, effects: list[Effect]) -> None:
        """End the processes that can take none of the waiting runs."""
        wanted = len(unserved) - sum(slot.state is SlotState.ENDING for slot in self._slots)
        for slot in self._slots:
            if slot.state is SlotState.STARTING:  # its template may load for long
                is_spare = bool(slot.tenant) and not any(self._fits(slot, run) for run in self._pool.pending)
            elif slot.tenant and self._pool.is_warming(slot):
                has_work = any(map(self._pool.is_wanted, slot.held()))
                is_spare = not has_work and not any(self._fits(slot, run) for run in unserved)
            elif slot.tenant:
                is_spare = slot.is_idle and (at_once or now >= slot.since + SPARE_S)
            else:
                is_spare = slot.is_idle and any(map(self._has_template, unserved))
            if wanted > 0 and is_spare:
                slot.state, slot.since, slot.blameless = SlotState.ENDING, now, True
                effects.append(Kill(slot.index))
                wanted -= 1
                self._passed = 0

    def _has_template(self, run: RunRecord) -> bool:
        step = self._pool.steps.get(run.step_id)
        return step is not None and step.has_template

    def _tenant(self, run: RunRecord) -> str:
        step = self._pool.steps.get(run.step_id)
        return "" if step is None else step.tenant

    def _fits(self, slot: Slot, run: RunRecord) -> bool:
        """True if the process in a slot can be claimed for a run, or has its tenant and may still work for it."""
        return (slot.tenant == self._tenant(run) and not slot.is_spent) if slot.tenant else not self._has_template(run)

    def _may_serve(self, slot: Slot, run: RunRecord) -> bool:
        """True if a slot has a process for the run, or will have a new one."""
        return slot.state in (SlotState.EMPTY, SlotState.ENDING) or self._fits(slot, run)

    def _best_slot(self, run: RunRecord, idle: list[Slot]) -> Slot | None:
        fitting = [slot for slot in idle if self._fits(slot, run)]
        return max(fitting, key=lambda slot: (run.step_id in slot.prepared, bool(slot.tenant)), default=None)

    def _split_for(self, slot: Slot, run: RunRecord) -> list[RunRecord]:
        """Split a waiting run into what a slot's process may still run, and any remainder."""
        pool = self._pool
        step = pool.steps.get(run.step_id)
        if step is None or not step.tasks_max:
            return [run]
        count = min(len(run.positions), step.tasks_max - slot.tasks)
        slot.tasks += count
        slot.is_spent = slot.tasks >= step.tasks_max
        if count == len(run.positions):
            return [run]
        cut = run.positions[:count], run.positions[count:]
        parts = [pool.new_run(run.step_id, run.batch_id, positions) for positions in cut]
        at = pool.pending.index(run)
        pool.pending[at] = parts[1]
        pool.pending.insert(at, parts[0])
        return parts

    def _send(self, slot: Slot, run: RunRecord, effects: list[Effect]) -> RunRecord:
        self._pool.pending.remove(run)
        self._transmit(slot, run, effects)
        return run

    def _transmit(self, slot: Slot, run: RunRecord, effects: list[Effect]) -> None:
        slot.tenant = self._tenant(run)
        if run.step_id not in slot.prepared:
            slot.prepared.add(run.step_id)
            effects.append(SendPrepare(slot.index, run.step_id))
        effects.append(SendRun(slot.index, run.serial, run.batch_id, run.step_id, run.positions, not run.stop))
