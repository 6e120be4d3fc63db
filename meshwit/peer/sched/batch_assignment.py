"""Assign pending items: choose the peer for the next batch, and when to rescan all peers.

`batch_choice` chooses the items. A peer that reports gets more immediately. The others are scanned as often as the
slot count allows (`Forecast.pass_s`), and `stragglers` then moves items that would finish too late.
"""

import heapq
from collections.abc import Sequence
from typing import Final

from meshwit.peer.sched.assignments import GivenBatch, Holder, Reason, StepAssignments
from meshwit.peer.sched.batch_choice import BatchChoice
from meshwit.peer.sched.effects import Assign, Effect
from meshwit.peer.sched.forecast import BACKLOG_S, Forecast
from meshwit.peer.sched.learning import expire_measurements, learn_quiet_tasks
from meshwit.peer.sched.locality_choice import LocalityChoice
from meshwit.peer.sched.stragglers import Stragglers

_LOOKS_PER_TASK: Final = 10
_RUNS_S_MAX: Final = 5.0
"""Overdue tasks are checked less often, up to this interval."""
_LOOK_S_MIN: Final = 0.002
_SECOND_ASSIGNMENTS: Final = Reason.ELSEWHERE, Reason.REQUEUED, Reason.RECALLED


class BatchAssignment:
    """Assigns batches to peers with spare capacity.

    Attributes:
        next_look: deadline for the next scan of all peers; infinite if none has capacity.
    """

    def __init__(
        self, forecast: Forecast, assignments: StepAssignments, placement: BatchChoice, rescue: Stragglers
    ) -> None:
        self._forecast = forecast
        self._assignments = assignments
        self._choice = placement
        self._near = placement if isinstance(placement, LocalityChoice) else None
        self._stragglers = rescue
        self._looked_at = float("-inf")
        self.next_look = float("inf")

    def assign_to_reporter(self, holder: Holder, now: float) -> tuple[list[Effect], bool]:
        """Return more batches for a peer that just reported, and whether a scan of all peers is due."""
        forecast, placement = self._forecast, self._choice
        forecast.update_totals(now)
        effects: list[Effect] = []
        while forecast.pending.count and placement.has_room(holder, now):
            given = self._next(holder, now)
            if given is None:
                break
            effects.append(given)
        stuck = self._near is not None and not self._assignments.batches
        has_cause = not forecast.pending.count or self._stragglers.pairs or now >= self.next_look
        due = now >= self._looked_at + forecast.pass_s and (
            has_cause or holder.idle_slots or placement.has_room(holder, now)
        )
        return effects, bool(due or stuck)

    def assign_to_all(self, mean_work: float, now: float) -> list[Effect]:
        """Assign batches to all peers with room, each to the one that would end it first; then move items that would
        end too late.

        Args:
            mean_work: mean work of an item of this step.
            now: seconds.
        """
        forecast, placement = self._forecast, self._choice
        expire_measurements(forecast, mean_work, now)
        for holder in forecast.working():
            if holder.idle_slots and forecast.link_s(holder):
                learn_quiet_tasks(forecast, holder, now)
        forecast.update_totals(now, force=True)
        self._looked_at = now
        self.next_look = float("inf")
        if not forecast.pending.count and (not self._assignments.batches or self._stragglers.idle):
            return []
        holders = [each for each in forecast.working() if placement.has_room(each, now)]
        effects = self._assign_by_end(holders, mean_work, now) if forecast.pending.count else []
        if self._near is not None and not self._assignments.batches and forecast.pending.count:
            # If every peer leaves the items to others, one of them must begin.
            found = self._near.at_least_one(forecast.working(), now)
            effects += [] if found is None else [self.give(*found, Reason.FETCHED, now)]
        if not forecast.pending.count and self._stragglers.idle:
            return effects
        holders.sort(key=lambda each: forecast.start_s(each, now) + forecast.turnaround_s(each, mean_work))
        open_holders = [each for each in holders if placement.has_room(each, now)]
        effects += self._stragglers.look(open_holders, now)
        self.next_look = now + max(_LOOK_S_MIN, forecast.pass_s, self._find_pause_s(open_holders, mean_work, now))
        return effects

    def _find_pause_s(self, open_holders: list[Holder], mean_work: float, now: float) -> float:
        """Seconds for which no decision can change without a report; infinite if all slots are busy."""
        forecast = self._forecast
        pause_s = self._stragglers.find_waste_due_s(now)
        if open_holders or self._stragglers.pairs:
            is_known = open_holders and forecast.rates.measured
            task_s = forecast.pace_s(open_holders[0]) * mean_work if is_known else 0.0
            batches = (batch for each in forecast.working() for batch in each.running.values() or each.queue.values())
            runs_s = min((now - (batch.since if batch.started else batch.given_at) for batch in batches), default=0.0)
            pause_s = min(pause_s, max(task_s, min(runs_s, _RUNS_S_MAX)) / _LOOKS_PER_TASK)
        for each in set(forecast.working()).difference(open_holders):
            if each.idle_slots:  # its link is full, or it does not pay
                pause_s = min(pause_s, max(BACKLOG_S, forecast.link_s(each), forecast.serving_s(each)) / 2)
        return pause_s

    def give(self, holder: Holder, items: Sequence[int], work: float, reason: Reason, now: float) -> Assign:
        """Assign these items to a peer, as a batch; they are no longer pending."""
        if self._assignments.primary_of(items[0]) >= 0 and reason not in _SECOND_ASSIGNMENTS:
            reason = Reason.AGAIN
        batch = self.book(holder, items, work, reason, now)
        if link_s := self._forecast.link_s(holder):
            batch.sharers = len(holder.list_waiting(now)) or 1
            batch.ready_at = self._forecast.link_free_at(holder, now) + link_s * len(items)
            self.next_look = min(self.next_look, now + BACKLOG_S / 2)
        if self._near is not None:
            batch.ready_at = max(batch.ready_at, self._near.ready_at(holder, items, now))
        return Assign(holder.peer, batch.number, items)

    def book(self, holder: Holder, items: Sequence[int], work: float, reason: Reason, now: float) -> GivenBatch:
        """Record a batch in the assignments, without an effect."""
        expected_s = work * self._forecast.pace_s(holder) if self._forecast.rates.measured else float("nan")
        return self._assignments.give(holder, items, work, reason, expected_s, now)

    def _assign_by_end(self, holders: list[Holder], mean_work: float, now: float) -> list[Effect]:
        forecast, placement = self._forecast, self._choice
        turns = [(forecast.end_of(each, mean_work, now), each.index, each) for each in holders]
        heapq.heapify(turns)
        effects: list[Effect] = []
        declined = 0
        while turns and forecast.pending.count and declined < placement.declines_max:
            holder = heapq.heappop(turns)[2]
            if (given := self._next(holder, now)) is None:
                declined += 1
                continue
            effects.append(given)
            if placement.has_room(holder, now):
                heapq.heappush(turns, (forecast.end_of(holder, mean_work, now), holder.index, holder))
        return effects

    def _next(self, holder: Holder, now: float) -> Assign | None:
        found = self._choice.choose(holder, now)
        if found is None:
            return None
        items, work, reason = found
        return self.give(holder, items, work, reason, now)
