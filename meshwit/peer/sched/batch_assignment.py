"""Assign pending items: choose the peer for the next batch, and when to rescan all peers.

`batch_choice` chooses the items. A peer that reports gets more immediately. The others are scanned as often as the
slot count allows (`Forecast.pass_s`), and `stragglers` then moves items that would finish too late.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from meshwit.peer.sched.assignments import GivenBatch, Holder, ItemState, Reason, StepAssignments
from meshwit.peer.sched.batch_choice import BatchChoice
from meshwit.peer.sched.effects import Assign, Effect
from meshwit.peer.sched.forecast import Forecast
from meshwit.peer.sched.locality_choice import LocalityChoice
from meshwit.peer.sched.start_costs import StartCosts
from meshwit.peer.sched.stragglers import Stragglers

_RETURNS_MAX: Final = 3
"""An item that was taken back this often stays with its next peer. Otherwise similar peers would pass it on for
ever."""
_LOOKS_PER_TASK: Final = 10
_RUNS_S_MAX: Final = 5.0
"""Overdue tasks are checked less often, up to this interval."""
_LOOK_S_MIN: Final = 0.002
_SECOND_ASSIGNMENTS: Final = Reason.ELSEWHERE, Reason.REQUEUED, Reason.RECALLED


class BatchAssignment:
    """Assigns batches to peers with spare capacity.

    Attributes:
        next_look: deadline for the next scan of all peers; infinite if none has capacity.
        start_costs: set for a caller's stream.
    """

    def __init__(
        self, forecast: Forecast, assignments: StepAssignments, placement: BatchChoice, rescue: Stragglers
    ) -> None:
        self._forecast = forecast
        self._assignments = assignments
        self._choice = placement
        self._near = placement if isinstance(placement, LocalityChoice) else None
        self._stragglers = rescue
        self._returns: dict[int, int] = {}
        self._looked_at = float("-inf")
        self.next_look = float("inf")
        self.start_costs: StartCosts | None = None

    def start_trials(self, now: float) -> list[Effect]:
        """Give an item to each idle peer whose speed should be measured again."""
        effects: list[Effect] = []
        for holder in self.start_costs.list_trials(now) if self.start_costs else ():
            holder.is_on_trial = True
            effects.append(self._pin_next(holder, Reason.TRIAL, now))
        return effects

    def pass_on_recalled(self, batch: GivenBatch, now: float) -> list[Effect]:
        """Give a batch that came back unbegun to the peer that has recalled it, before its owner could get it again."""
        batch.owner.is_starting = True
        pending, taker = self._forecast.pending, batch.recalled_by
        items = [item for item in batch.items if self._assignments.states[item] == ItemState.PENDING]
        if not items or taker is None or taker not in self._forecast.working():
            return []
        for item in items:
            pending.remove(item)
        return [self.give(taker, items, pending.work_of(items), Reason.RECALLED, now)]

    def record_returned(self, items: Sequence[int]) -> None:
        """Note items that a peer returned on request."""
        for item in items:
            self._returns[item] = self._returns.get(item, 0) + 1

    def assign_to_reporter(self, holder: Holder, now: float) -> tuple[list[Effect], bool]:
        """Return more batches for a peer that just reported, and whether a scan of all peers is due."""
        forecast, placement = self._forecast, self._choice
        if self.start_costs:
            self.start_costs.review_burdens(now)
        forecast.update_totals(now)
        effects: list[Effect] = []
        while forecast.pending.count and placement.has_room(holder):
            given = self._next(holder, now)
            if given is None:
                break
            effects.append(given)
        stuck = self._near is not None and not self._assignments.batches
        due = now >= self._looked_at + forecast.pass_s and (
            not forecast.pending.count or placement.has_room(holder) or self._stragglers.pairs or now >= self.next_look
        )
        return effects, bool(due or stuck)

    def assign_to_all(self, mean_work: float, now: float) -> list[Effect]:
        """Assign batches to all peers with room, fastest first and one batch at a time; then move items that would end
        too late.

        Args:
            mean_work: mean work of an item of this step.
            now: seconds.
        """
        forecast, placement = self._forecast, self._choice
        if self.start_costs:
            self.start_costs.review_burdens(now)
        forecast.update_totals(now, force=True)
        self._looked_at = now
        self.next_look = float("inf")
        if not forecast.pending.count and (not self._assignments.batches or self._stragglers.idle):
            return []
        effects: list[Effect] = []
        while self.start_costs and (home := self.start_costs.choose_home(now)):
            effects.append(self._pin_next(home, Reason.HOME, now))
        holders = sorted(
            (each for each in forecast.working() if placement.has_room(each)),
            key=lambda each: forecast.pace_s(each) * mean_work + each.return_s,
        )
        turn = holders
        while turn and forecast.pending.count:
            gave, declined = [], 0
            for holder in turn:
                given = self._next(holder, now)
                if given is None:
                    declined += 1
                    if declined >= placement.declines_max or not forecast.pending.count:
                        break
                    continue
                effects.append(given)
                if placement.has_room(holder):
                    gave.append(holder)
            turn = gave
        if self._near is not None and not self._assignments.batches and forecast.pending.count:
            # If every peer leaves the items to others, one of them must begin.
            found = self._near.at_least_one(forecast.working(), now)
            effects += [] if found is None else [self.give(*found, Reason.FETCHED, now)]
        if not forecast.pending.count and self._stragglers.idle:
            return effects
        open_holders = [each for each in holders if placement.has_room(each)]
        recalls = self.start_costs.recall(open_holders, now) if self.start_costs else []
        effects += recalls or self._stragglers.look([each for each in open_holders if not each.is_starting], now)
        if open_holders or self._stragglers.pairs:
            expected = forecast.pace_s(holders[0]) * mean_work if holders else 0.0
            runs = min(
                (now - batch.since for each in forecast.working() for batch in each.running.values()), default=0.0
            )
            often = max(expected, min(runs, _RUNS_S_MAX)) / _LOOKS_PER_TASK
            self.next_look = now + max(_LOOK_S_MIN, forecast.pass_s, often)
        return effects

    def give(self, holder: Holder, items: Sequence[int], work: float, reason: Reason, now: float) -> Assign:
        """Assign these items to a peer, as a batch; they are no longer pending."""
        if self._assignments.primary_of(items[0]) >= 0 and reason not in _SECOND_ASSIGNMENTS:
            reason = Reason.AGAIN
        batch = self.book(holder, items, work, reason, now)
        if self._near is not None:
            batch.ready_at = self._near.ready_at(holder, items, now)
        batch.asked = bool(self._returns) and self._returns.get(items[0], 0) >= _RETURNS_MAX
        return Assign(holder.peer, batch.number, items)

    def book(self, holder: Holder, items: Sequence[int], work: float, reason: Reason, now: float) -> GivenBatch:
        """Record a batch in the assignments, without an effect."""
        expected_s = work * self._forecast.pace_s(holder) if self._forecast.rates.measured else float("nan")
        return self._assignments.give(holder, items, work, reason, expected_s, now)

    def _pin_next(self, holder: Holder, reason: Reason, now: float) -> Assign:
        """Assign one item against the forecast, which therefore must not take it back."""
        pending = self._forecast.pending
        given = self.give(holder, *pending.take(pending.head, 1, 1), reason, now)
        self._assignments.batches[given.batch].asked = True
        return given

    def _next(self, holder: Holder, now: float) -> Assign | None:
        found = self._choice.choose(holder, now)
        if found is None:
            return None
        items, work, reason = found
        return self.give(holder, items, work, reason, now)
