"""Allows for start-up in a caller's stream, whose items arrive a few at a time.

Rates describe peers that are under way. Before that, a peer must start a process and load the caller's software, which
can take longer than the whole job. These rules keep this from delaying the job or idling the peer:

- **Home first.** A free slot on the caller's device gets an item, unless another peer is clearly faster.
- **Recall.** An idle peer takes over a batch that has had a slot for a while without a result. Only the worker knows
  whether its first item has really begun, and returns it only if not. So nothing runs twice.
- **Warm-up.** A peer's first task goes on after it has lost to a duplicate. It may be loading something, and killing
  its process would make the next task load that again. It may also hang, so the warm-up has an end. Each further one
  lasts twice as long, or a peer that needs more time would load and be killed for ever.
- **Trial.** A peer that seems too slow to get an item cannot correct that estimate, so it is given one now and then.
- **Burden.** A peer gets no items while serving their files takes the caller's device longer than running them would.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from meshwit.model.ids import PeerId
from meshwit.model.outsiders import is_outsider
from meshwit.peer.sched.assignments import GivenBatch, Holder, Reason, StepAssignments
from meshwit.peer.sched.effects import Drop, Effect, TakeBack
from meshwit.peer.sched.forecast import Forecast

START_PATIENCE_S: Final = 0.5
"""If lower, batches are recalled on their way to a peer that is ready. If higher, short jobs wait for longer."""
WARM_UP_S: Final = 60.0
"""The length of a peer's first warm-up. If lower, more loading is repeated. If higher, a hung task stays for longer."""
TRIAL_SPACING: Final = 20.0
"""Idle time before a trial, in tasks of that peer. If lower, a slow peer costs more than a twentieth of the time."""
REFUTING_RATIO: Final = 3.0
"""A task that is this much shorter refutes an estimate. If lower, tasks of uneven length do so too."""
BURDEN_TASKS: Final = 2
"""This many tasks in a row make a peer a burden. A single one may just have had a large file."""
STALL_RATIO: Final = 3.0
"""The caller's device counts as slower than its estimate once it has had no result for this many tasks.

If lower, one long task there sends items to a burden. If higher, peers stay idle for longer while that device hangs.
"""
_PINNED: Final = Reason.ELSEWHERE, Reason.REPEATED, Reason.REQUEUED, Reason.RECALLED


class _WarmUp(NamedTuple):
    ends_at: float
    length_s: float


class StartCosts:
    """Applies the rules to one step without work estimates.

    Args:
        home: the caller's device, which need not take part.
    """

    def __init__(self, forecast: Forecast, assignments: StepAssignments, home: PeerId) -> None:
        self._forecast, self._assignments, self._home = forecast, assignments, home
        self._drained_at = -math.inf
        self._costly: dict[Holder, deque[float]] = {}
        self._deferred: list[tuple[float, Drop]] = []
        self._warm_ups: dict[Holder, _WarmUp] = {}

    def forget(self, holder: Holder) -> None:
        """Forget a peer that has left the step."""
        self._costly.pop(holder, None)
        self._warm_ups.pop(holder, None)

    # --- home first ---------------------------------------------------------------------------------------------

    def choose_home(self, now: float) -> Holder | None:
        """Return the caller's device if it should get the next item. With many items, it gets its share anyway."""
        forecast = self._forecast
        if not 0 < forecast.pending.count <= forecast.slots or len(forecast.holders) < 2:
            return None
        home = next((holder for holder in forecast.working() if holder.peer == self._home), None)
        if home is None or not home.idle_slots:
            return None
        rivals = (holder for holder in forecast.working() if holder is not home and not holder.is_starting)
        return None if any(self._is_clearly_sooner(rival, home, now) for rival in rivals) else home

    def _is_clearly_sooner(self, rival: Holder, home: Holder, now: float) -> bool:
        """Return whether a peer would end an item sooner, even if the estimates are off by their standard error."""
        forecast, rates = self._forecast, self._forecast.rates
        margin = math.exp(math.hypot(rates.error_of(rival.rate), rates.error_of(home.rate)))
        wait_s = forecast.free_at(rival, now)[0] - now + (forecast.config.send_s if rates.measured else 0.0)
        return wait_s + margin * forecast.pace_s(rival) < forecast.pace_s(home)

    # --- recall -------------------------------------------------------------------------------------------------

    def recall(self, holders: Sequence[Holder], now: float) -> list[Effect]:
        """Ask for one stalled batch for each idle slot of these peers, which are sorted by speed."""
        takers = [holder for holder in holders if holder.rate.count and holder.idle_slots and not holder.is_starting]
        stalled = sorted(self._list_stalled(now), key=lambda found: -found[0]) if takers else []
        effects: list[Effect] = []
        for taker in sorted(takers, key=lambda holder: holder.peer != self._home):
            wanted = [batch for waited_s, batch in stalled if self._gains(taker, batch, waited_s)]
            for batch in wanted[: taker.idle_slots]:
                batch.recalled_by = taker
                effects.append(TakeBack(batch.owner.peer, batch.items))
        return effects

    def _list_stalled(self, now: float) -> Iterator[tuple[float, GivenBatch]]:
        """Yield the batches that have had a slot for a while without a result, each after that time."""
        for holder in self._forecast.working():
            for batch in () if is_outsider(holder.peer) else holder.batches()[: holder.slots]:
                since = max(batch.given_at, holder.result_at) if holder.rate.count else holder.first_given_at
                is_movable = batch.twin < 0 and self._assignments.batch_reason[batch.number] not in _PINNED
                if is_movable and batch.left == len(batch.items) and now - since >= START_PATIENCE_S:
                    yield now - since, batch

    def _gains(self, taker: Holder, batch: GivenBatch, waited_s: float) -> bool:
        """Return whether a peer would end a batch sooner. A start is expected to take as long again."""
        if batch.recalled_by is not None or batch.owner is taker:
            return False
        forecast = self._forecast
        taker_s = batch.left * forecast.config.send_s + batch.work * forecast.pace_s(taker)
        return taker_s < waited_s + batch.work * forecast.pace_s(batch.owner)

    # --- warm-up ------------------------------------------------------------------------------------------------

    def spare_first_tasks(self, effects: list[Effect], now: float) -> list[Effect]:
        """Defer the drops of losing runs on peers without a result. Items that have not begun there still leave."""
        return [self._defer(effect, now) if isinstance(effect, Drop) else effect for effect in effects]

    def _defer(self, drop: Drop, now: float) -> Effect:
        holder = next((holder for holder in self._forecast.working() if holder.peer == drop.peer), None)
        # On the caller's device, nothing would discard the files that the losing call writes.
        if holder is None or holder.rate.count or drop.peer == self._home or is_outsider(drop.peer):
            return drop
        warm_up = self._warm_ups.get(holder)
        if warm_up is None or now >= warm_up.ends_at:
            length_s = 2 * warm_up.length_s if warm_up else WARM_UP_S
            warm_up = self._warm_ups[holder] = _WarmUp(now + length_s, length_s)
        holder.is_starting = True
        self._deferred.append((warm_up.ends_at, drop))
        return TakeBack(drop.peer, drop.items)

    @property
    def next_drop_at(self) -> float:
        """The time at which `take_due_drops` has something to do; infinite if never."""
        return min((due for due, _ in self._deferred), default=math.inf)

    def take_due_drops(self, now: float) -> list[Effect]:
        """Return the deferred drops whose time has come, without the items that their peers have got again."""
        drops = [drop for due, drop in self._deferred if due <= now]
        self._deferred = [(due, drop) for due, drop in self._deferred if due > now]
        effects: list[Effect] = []
        for drop in drops:
            items = [item for item in drop.items if not self._assignments.is_held_by(item, drop.peer)]
            if items and any(holder.peer == drop.peer for holder in self._forecast.holders):
                effects.append(Drop(drop.peer, items))
        return effects

    # --- burden -------------------------------------------------------------------------------------------------

    def note_serving(self, holder: Holder, serving_s: float, work_s: float) -> None:
        """Note the costs of a task. One that has worked for longer was worth sending, however short the others are."""
        if serving_s <= work_s:
            self._costly.pop(holder, None)
            holder.is_burden = False
        elif holder.rate.whole.count >= holder.slots:  # first tasks also fetch software
            self._costly.setdefault(holder, deque(maxlen=BURDEN_TASKS)).append(serving_s)

    def review_burdens(self, now: float) -> None:
        """Decide again which peers are a burden. None is while the caller's device makes no progress itself."""
        if not self._costly:
            return
        home = next((holder for holder in self._forecast.working() if holder.peer == self._home), None)
        home_s = math.inf
        if home is not None and home.rate.count:
            busy_s = min((now - max(batch.given_at, home.result_at) for batch in home.batches()), default=0.0)
            home_s = max(self._forecast.pace_s(home), busy_s / STALL_RATIO)
        for holder, costs in self._costly.items():
            holder.is_burden = holder is not home and len(costs) == BURDEN_TASKS and min(costs) > home_s

    # --- trial --------------------------------------------------------------------------------------------------

    def note_drained(self, now: float) -> None:
        """Note that the caller sends more items after it has received all results."""
        self._drained_at = now

    def list_trials(self, now: float) -> list[Holder]:
        """Return the idle peers that should each get one item, whatever their speed seems to be."""
        forecast = self._forecast
        if not forecast.rates.measured or self._assignments.unsettled < 2:
            return []
        due = [holder for holder in forecast.working() if self._is_trial_due(holder, now)]
        # The peers that have finished last are never on trial, and only items that would wait for them are used.
        latest = max((holder.result_at for holder in forecast.working()), default=now)
        due = [holder for holder in due if holder.result_at < latest]
        idle_slots = sum(holder.idle_slots for holder in forecast.working()) - sum(holder.slots for holder in due)
        return due[: max(0, forecast.pending.count - idle_slots)]

    def _is_trial_due(self, holder: Holder, now: float) -> bool:
        if holder.running or holder.queue or is_outsider(holder.peer):
            return False
        # The trials of all burdens are at the cost of one device.
        cost_s = len(self._costly) * min(self._costly[holder]) if holder.is_burden else self._forecast.pace_s(holder)
        idle_tasks = (now - max(holder.result_at, holder.last_given_at)) / cost_s
        if _has_only_first_tasks(holder) and not holder.is_on_trial:
            return idle_tasks >= 1 or self._drained_at >= holder.result_at  # a caller that loops repays one more task
        return idle_tasks >= TRIAL_SPACING

    def has_shown_speed(self, holder: Holder) -> bool:
        """Return whether a peer's durations hold for later jobs, which find its software loaded."""
        return holder.peer == self._home or not _has_only_first_tasks(holder)

    def note_results(self, holder: Holder, seconds: Sequence[float]) -> None:
        """Drop a doubtful estimate that these durations refute. Call this before they are observed."""
        is_doubtful = holder.is_on_trial or _has_only_first_tasks(holder)
        if is_doubtful and holder.rate.count and REFUTING_RATIO * max(seconds) < math.exp(holder.rate.mean):
            self._forecast.rates.forget_samples(holder.rate)
        holder.is_on_trial = False


def _has_only_first_tasks(holder: Holder) -> bool:
    """Return whether each task that a peer has finished may have been the first of its process."""
    return 0 < holder.rate.whole.count <= holder.slots
