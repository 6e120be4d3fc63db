"""Applies reports of peers to the assignments: finished items, late or duplicate results, returned items."""

from collections.abc import Sequence

from meshwit.model.ids import PeerId
from meshwit.peer.sched.assignments import Holder, ItemState, StepAssignments
from meshwit.peer.sched.effects import Drop, Effect
from meshwit.peer.sched.forecast import Forecast
from meshwit.peer.sched.stragglers import Stragglers


class ItemReports:
    """Applies reports, whatever a peer sends.

    Attributes:
        overtaken: work of runs that lost against a peer believed lost; nobody chose this waste, so it has no limit.
        strays: number of reports on items that the peer did not have, or that were already settled.
    """

    def __init__(self, forecast: Forecast, assignments: StepAssignments, rescue: Stragglers) -> None:
        self._forecast = forecast
        self._assignments = assignments
        self._stragglers = rescue
        self.strays = 0
        self.overtaken = 0.0

    def settle(
        self, holder: Holder, items: Sequence[int], state: ItemState, now: float, effects: list[Effect]
    ) -> Sequence[int]:
        """Record items that ended for good on a peer; returns those that were not settled before."""
        assignments = self._assignments
        whole = assignments.whole_run(items, holder)
        if whole is not None:
            if not whole.started:
                assignments.begun(whole, now)
            whole.since = now
            assignments.release(whole, len(items), self._forecast.pending.work_of(items), now)
            if whole.left == 0:
                self._stragglers.forget(whole)
            assignments.settle(items, state)
            return items
        fresh: list[int] = []
        place = 0
        while place < len(items):
            item = items[place]
            place += 1
            if not 0 <= item < len(assignments.states) or assignments.states[item] >= ItemState.FINISHED:
                self.strays += 1
                continue
            # A returned item is pending, though its batch may continue.
            batch = assignments.run_of(item, holder.peer) if assignments.states[item] == ItemState.HELD else None
            if batch is None:
                if not self._accept_late_result(holder, item, now, effects):
                    continue
                assignments.states[item] = state  # at once, since a report may name the item twice
                fresh.append(item)
                continue
            other = assignments.other_run(item, batch) if assignments.duplicates else None
            work = self._forecast.pending.work_of((item,))
            if other is not None:
                self._stragglers.lose(other, [item], work, now)
                effects.append(Drop(other.owner.peer, [item]))
            if not batch.started:
                assignments.begun(batch, now)
            batch.since = now
            assignments.release(batch, 1, work, now)
            if batch.left == 0:
                self._stragglers.forget(batch)
            if assignments.abandoned:
                ghost = assignments.abandoned.pop(item, None)
                if ghost is not None:
                    effects.append(Drop(ghost.peer, [item]))
            assignments.states[item] = state
            fresh.append(item)
        assignments.settle(fresh, state)
        return fresh

    def _accept_late_result(self, holder: Holder, item: int, now: float, effects: list[Effect]) -> bool:
        """True if a result is accepted although the peer no longer owned the item: it woke up, or kept a recalled
        item."""
        assignments = self._assignments
        if not any(assignments.batch_peer[number] == holder.index for number in assignments.given(item)):
            self.strays += 1
            return False
        ghost = assignments.abandoned.pop(item, None)
        if ghost is not None and ghost is not holder:
            effects.append(Drop(ghost.peer, [item]))
        if assignments.states[item] == ItemState.PENDING:
            self._forecast.pending.remove(item)
            return True
        for number in (assignments.duplicates.get(item, -1), assignments.primary_of(item)):
            batch = assignments.batches.get(number)
            if batch is not None:
                effects.append(Drop(batch.owner.peer, [item]))
                if item in assignments.duplicates:
                    self._stragglers.lose(batch, [item], self._forecast.pending.work_of((item,)), now)
                    continue
                assignments.release(batch, 1, self._forecast.pending.work_of((item,)), now)
                if batch.left == 0:
                    self.overtaken += self._stragglers.run_work(batch, now)
                    self._stragglers.forget(batch)
        return True

    def set_aside(self, items: Sequence[int], now: float) -> list[Effect]:
        """Set items aside, wherever they are; settled ones stay unchanged."""
        assignments, pending, rescue = self._assignments, self._forecast.pending, self._stragglers
        drops: dict[PeerId, list[int]] = {}
        given_up: list[int] = []
        for item in dict.fromkeys(items):
            if not 0 <= item < len(assignments.states) or assignments.states[item] >= ItemState.FINISHED:
                continue
            work = pending.work_of((item,))
            ghost = assignments.abandoned.pop(item, None)
            if ghost is not None:
                drops.setdefault(ghost.peer, []).append(item)
            if assignments.states[item] == ItemState.PENDING:
                pending.remove(item)
            else:
                copy = assignments.batches.get(assignments.duplicates.get(item, -1))
                if copy is not None:
                    rescue.lose(copy, [item], work, now)
                    drops.setdefault(copy.owner.peer, []).append(item)
                batch = assignments.batches[assignments.primary[item]]
                drops.setdefault(batch.owner.peer, []).append(item)
                assignments.release(batch, 1, work, now)
                if batch.left == 0:
                    rescue.forget(batch)
            given_up.append(item)
        assignments.settle(given_up, ItemState.ASIDE)
        return [Drop(peer, dropped) for peer, dropped in drops.items()]

    def put_back(self, holder: Holder, items: Sequence[int], now: float) -> None:
        """Make a peer's items pending again; an item that also runs on another peer stays there alone."""
        assignments = self._assignments
        for item in items:
            if not 0 <= item < len(assignments.states) or assignments.states[item] != ItemState.HELD:
                self.strays += 1
                continue
            batch = assignments.run_of(item, holder.peer)
            if batch is None:
                self.strays += 1
                continue
            work = self._forecast.pending.work_of((item,))
            if item in assignments.duplicates:
                self._stragglers.lose(batch, [item], work, now)
                continue
            assignments.release(batch, 1, work, now)
            if batch.left == 0:
                self._stragglers.forget(batch)
            assignments.claims.pop(item, None)
            assignments.committed.discard(item)
            assignments.states[item] = ItemState.PENDING
            self._forecast.pending.put((item,))
