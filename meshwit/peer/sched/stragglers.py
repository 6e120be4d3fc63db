"""Corrects assignments that would delay the step: items are taken back, run a second time, moved, or withdrawn from a
silent peer.

- **Take-back.** Items that have not begun are asked back if the forecast says that a peer with room would end them
  sooner. Only the worker knows whether an item has really begun, and returns it only if not. So nothing runs twice.
- **Stalls.** A worker reports a command that mostly waits for files. It starts again elsewhere if it would end
  after all pending items, or if an idle slot would end it sooner.
- **Backup tasks.** An idle peer runs a second copy of the task that would end last, if it is expected to end earlier
  there (Dean and Ghemawat, MapReduce, 2004, section 3.6; with unknown lengths and speeds, replication: Cirne,
  Brasileiro, Paranhos et al. 2007). There is at most one copy, on the fastest idle peer, chosen by expected ends as in
  LATE (Zaharia et al. 2008).
- **Moving.** If a second run would waste too much, the first is dropped instead, provided that it has done little (task
  assignment by guessing size: Harchol-Balter 2002). Moving tasks earlier does not shorten simulated jobs.
- **Waste** is the work of losing runs. The waste so far plus the possible waste, which is the lesser run of each pair,
  stays below 5 % of the step's estimated work. Before it would exceed that, the lesser run of a pair is dropped.
- **Overdue tasks.** In a small step, a single second run exceeds that limit. A task that takes several times as long as
  every finished one may hang, so it gets a second run outside the limit.
- **Silence.** A peer that is silent for much longer than its tasks should take is believed frozen: its items are
  pending again at once. If it wakes and finishes one first, that result counts. Only a peer that is gone counts
  against its items.
- **Connections.** An attempt that has claimed its item for a connection is the only one, and stays where it is. The
  tasks of a step are alike, so from then on none is duplicated, and a silent peer gets `LOST_S`. The same holds from
  the start for the tasks on a peer that might not notice a connection.
"""

import heapq
import math
from collections import Counter, deque
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from meshwit.model.outsiders import is_outsider
from meshwit.peer.sched.assignments import GivenBatch, Holder, ItemState, Reason, StepAssignments
from meshwit.peer.sched.config import LOST_S, PATIENCE_MAX_S
from meshwit.peer.sched.effects import Assign, Drop, Effect, Lost, TakeBack
from meshwit.peer.sched.forecast import START_RATIO, Forecast

OVERDUE_FACTOR: Final = 3.0
"""Lower repeats tasks that are merely long; higher waits longer for a hung one."""
_RETURNS_MAX: Final = 3
"""An item that was taken back this often goes to a peer that is ready, and stays there. Otherwise similar peers would
pass it on for ever."""
_RESTARTS_MAX: Final = 2
"""Each restart repeats what a command does besides writing files. So the last one is on the caller's device."""
_STAY_S: Final = 10.0
"""An item that has to stay on a peer may move again if it gets no slot there for this long. Lower spends the restarts
of a command on one slow start-up. Higher leaves a device idle for longer, while the item waits behind a long task."""
_OPENERS_MAX: Final = 16
_FAILURES_MAX: Final = 4
_MARGIN: Final = 0.05
_CAUTION: Final = 0.8
"""Share of the allowed waste that is planned with, since work is estimated, and wrongly if lengths are unknown."""
_MOVE_GAIN: Final = 1.3


class _Candidate(NamedTuple):
    end: float
    batch: GivenBatch
    items: list[int]


class Stragglers:
    """Watches over assigned items.

    Attributes:
        wasted: work of losing runs, in units of work.
        total_work: work of the step.
        longest_s: the duration of the longest finished task.
        asked: the numbers of the batches that were asked back, until their peers answer.
        pairs: the second runs that count as waste, by number.
        once: nothing runs a second time: no duplicates, no moving, and items of a lost peer are set aside.
        duplicates_overdue: False keeps overdue tasks within the limit on waste too.
        has_side_effects: only the items of a lost peer run a second time.
        lost_claims: those of them that had connected. Its reader empties it.
    """

    def __init__(
        self, forecast: Forecast, assignments: StepAssignments, *, once: bool = False, has_side_effects: bool = False
    ) -> None:
        self.once, self.has_side_effects = once, has_side_effects
        self.duplicates_overdue = True
        self._forecast = forecast
        self._assignments = assignments
        self.wasted = self._patience_s = 0.0
        self.total_work = self.longest_s = 0.0
        self.pairs: dict[int, GivenBatch] = {}
        self.asked: set[int] = set()
        self._probed: set[int] = set()
        self._returns: Counter[int] = Counter()
        self._restarts: Counter[int] = Counter()
        self._recalled: deque[GivenBatch] = deque()
        self.lost_claims: list[int] = []

    @property
    def idle(self) -> bool:
        """True if no item could end sooner elsewhere: there is one peer, and a slot for each item that it has. That is
        the usual state of a stream of calls."""
        holders, batches = self._forecast.holders, self._assignments.batches
        return (
            len(holders) == 1 and len(batches) <= holders[0].slots and all(each.left == 1 for each in batches.values())
        )

    # --- take-back and duplicates -------------------------------------------------------------------------------

    def is_overdue(self, batch: GivenBatch, now: float) -> bool:
        """True if the running task of a batch takes much longer than expected, and than every finished one."""
        forecast = self._forecast
        usual_s = max(self.longest_s, batch.left_work / batch.left * forecast.pace_s(batch.owner))
        limit_s = max(forecast.config.overdue_min_s, OVERDUE_FACTOR * usual_s)
        return bool(forecast.rates.measured) and now - batch.since > limit_s

    def look(self, open_holders: list[Holder], now: float) -> list[Effect]:
        """Take back or duplicate items that would end too late, for peers with room, fastest first."""
        forecast = self._forecast
        if self.once:
            return []
        self._end_stays(now)
        idle = [each for each in open_holders if each.idle_slots]
        ready = [each for each in idle if self.is_ready(each)]
        unbegun = list(self._list_unbegun(now)) if ready else []
        effects = self._take_back(
            ready, [each for each in unbegun if not each.batch.owner.has_results], now, is_probe=True
        )
        if not effects and forecast.pending.count:
            effects = self._take_back_late(now)
        elif not effects and open_holders:
            effects = self._take_back(open_holders, self._list_waiting(now), now)
            if not effects and not self.asked and not self.has_side_effects and forecast.rates.measured:
                effects = self._duplicate([each for each in idle if not each.queue], now)
        # On a peer that has started, a late task is more likely to be long than to be loading.
        return effects or self._take_back(ready, unbegun, now, is_probe=True)

    def is_ready(self, holder: Holder) -> bool:
        """True if a peer is known to begin a task without a long start-up."""
        return holder is self._forecast.home or (holder.has_results and not is_outsider(holder.peer))

    def has_wandered(self, item: int) -> bool:
        """True if an item has been taken back so often that it should move only once more."""
        return self._returns[item] >= _RETURNS_MAX

    def note_restart(self, item: int) -> None:
        """Note that the stalled task of an item is ended, to start again elsewhere."""
        self._restarts[item] += 1

    def note_recalled(self, batch: GivenBatch) -> None:
        """Note a pinned batch whose item has waited in vain for another peer."""
        self._recalled.append(batch)

    def _end_stays(self, now: float) -> None:
        while self._recalled and now >= self._recalled[0].given_at + _STAY_S:
            batch = self._recalled.popleft()
            if not batch.started and self._restarts[batch.items[0]] < _RESTARTS_MAX:
                batch.is_pinned = False
                del self._returns[batch.items[0]]

    def note_answer(self, holder: Holder, items: Sequence[int]) -> None:
        """Note the items that a peer has returned on request. Call this before they become pending.

        A batch of which it has kept all is not asked for again: a peer that cannot split running work would be asked
        forever.
        """
        returned = {item for item in items if self._assignments.is_held_by(item, holder.peer)}
        self._returns.update(returned)
        for batch in holder.batches():
            is_returned = not returned.isdisjoint(batch.items)
            if batch.is_pinned:
                self.asked.discard(batch.number)
                self._probed.discard(batch.number)
                batch.is_pinned = not is_returned

    def _take_back(
        self, takers: list[Holder], candidates: Iterable[_Candidate], now: float, *, is_probe: bool = False
    ) -> list[Effect]:
        """Ask for the candidates that a taker would end sooner, the latest first.

        Args:
            is_probe: they seem to have begun. Only idle slots take them, and a hung process may never answer.
        """
        forecast, takers = self._forecast, takers[:_OPENERS_MAX]
        if not (candidates := sorted(candidates, key=lambda late: (-late.end, -late.batch.number))):
            return []
        starts = [forecast.start_s(each, now) for each in takers]
        slots = [
            [time + late for time in forecast.free_at(each, now)] for each, late in zip(takers, starts, strict=True)
        ]
        links = [forecast.link_free_at(each, now) for each in takers]
        room = sum(each.idle_slots for each in takers) - len(self._probed) if is_probe else math.inf
        wanted, failures = [], 0
        for end, batch, items in candidates:
            if failures >= _FAILURES_MAX or room <= 0:
                break
            work = forecast.pending.work_of(items)
            ends = (
                (max(slots[place][0], links[place]) + self._find_cost_s(taker, items, work), place)
                for place, taker in enumerate(takers)
                if taker is not batch.owner
            )
            sooner, best = min(ends, default=(math.inf, 0))
            if sooner + forecast.config.delay_s + _MARGIN * (sooner - now) >= end:
                failures += 1
                continue
            heapq.heapreplace(slots[best], sooner)
            links[best] += len(items) * forecast.link_s(takers[best])
            room -= 1
            wanted.append((batch, items))
        return self._ask_for(wanted, self._probed if is_probe else self.asked)

    def _find_cost_s(self, taker: Holder, items: list[int], work: float) -> float:
        return self._forecast.moving_s(taker, items) + self._forecast.turnaround_s(taker, work)

    def _take_back_late(self, now: float) -> list[Effect]:
        """Ask for the batches that still wait for their inputs, if they would end after all pending items."""
        forecast, wanted = self._forecast, []
        for holder in forecast.working() if forecast.home else ():
            batches = [each for each in holder.queue.values() if self._may_move(each) and each.slot_at < now]
            for batch in batches if holder is not forecast.home else ():
                end = max(now, forecast.inputs_at(batch, now)) + forecast.task_s(holder, batch.left_work)
                if not forecast.needed(holder, end + forecast.return_s(holder), now, more=batch.left):
                    wanted.append((batch, self._assignments.unsettled_items(batch)))
        return self._ask_for(wanted, self.asked)

    def _ask_for(self, wanted: Iterable[tuple[GivenBatch, list[int]]], unanswered: set[int]) -> list[Effect]:
        by_holder: dict[Holder, list[int]] = {}
        for batch, items in wanted:
            batch.is_pinned = True
            unanswered.add(batch.number)
            by_holder.setdefault(batch.owner, []).extend(items)
        return [TakeBack(holder.peer, items) for holder, items in by_holder.items()]

    def _may_move(self, batch: GivenBatch) -> bool:
        return not batch.is_pinned and batch.twin < 0 and not self.has_wandered(batch.items[0])

    def _list_unbegun(self, now: float) -> Iterable[_Candidate]:
        """Batches that have a slot, and yet no result. A worker may report one as begun while it is still loading."""
        forecast = self._forecast
        for holder in forecast.working() if forecast.config.weighs_costs else ():
            for batch in () if is_outsider(holder.peer) else holder.batches()[: holder.slots]:
                if not batch.is_pinned and batch.twin < 0 and batch.left == len(batch.items):
                    length_s = batch.work * forecast.work_pace_s(holder)
                    late_s = now - max(batch.slot_at, batch.ready_at)
                    if not holder.has_results:
                        late_s *= START_RATIO
                    elif batch.started:
                        late_s = START_RATIO * (late_s - length_s)
                    if late_s > 0:
                        yield _Candidate(now + late_s + length_s, batch, list(batch.items))

    def _list_waiting(self, now: float) -> Iterable[_Candidate]:
        """Waiting batches, and the second half of running ones."""
        forecast, assignments = self._forecast, self._assignments
        for holder in forecast.working():
            for end, batch in forecast.queued_ends(holder, now):
                if self._may_move(batch):
                    yield _Candidate(end, batch, assignments.unsettled_items(batch))
            if not holder.queue and forecast.rates.measured:
                for batch in holder.running.values():
                    remaining = forecast.remaining_s(batch, now) if batch.left > 1 else 0.0
                    if self._may_move(batch) and remaining > 2 * forecast.config.batch_min_s:
                        left = assignments.unsettled_items(batch)
                        yield _Candidate(now + remaining, batch, left[(len(left) + 1) // 2 :])

    def choose_restart(self, batch: GivenBatch, item: int, now: float) -> Holder | None:
        """Return the peer on which the stalled task of a batch should start again; None if it should go on."""
        forecast, holder, work = self._forecast, batch.owner, batch.left_work / batch.left
        if self.once or forecast.home is None or batch.twin >= 0 or item in self._assignments.claims:
            return None
        forecast.update_totals(now)
        working_s = forecast.task_s(holder, work) + forecast.return_s(holder)
        end = forecast.inputs_at(batch, now) + working_s
        if forecast.pending.count:
            end = now + working_s if batch.stall.is_startup else end  # that goes on in the background
            if forecast.needed(holder, end, now, more=1):
                return None
        elif not self._has_free_slot(batch, now):
            return None
        is_recalled = self._assignments.batch_reason[batch.number] == Reason.RECALLED
        is_last = is_recalled or self._restarts[item] + 1 >= _RESTARTS_MAX
        takers = (
            (forecast.end_of(each, work, now), each.index, each)
            for each in forecast.working()
            if each is forecast.home or (not is_last and each is not holder and self._can_take(each, batch, now))
        )
        sooner, _, taker = min(takers, default=(end, 0, holder))
        return taker if sooner < end else None

    def _has_free_slot(self, stalled: GivenBatch, now: float) -> bool:
        """True if a slot that could take a stalled task is idle, or would be before the next report."""
        takers = (each for each in self._forecast.working() if self._can_take(each, stalled, now))
        return any(self._forecast.free_at(each, now)[0] <= stalled.stalled_until for each in takers)

    def _can_take(self, holder: Holder, stalled: GivenBatch, now: float) -> bool:
        """A command that has run for a while without reporting a stall shows that its peer has started."""
        is_working = holder.is_working(now, stalled.stall.interval_s * 2) and not is_outsider(holder.peer)
        return (is_working or self.is_ready(holder)) and self._forecast.pays(holder, now)

    def _restart(self, taker: Holder, batch: GivenBatch, moving: float, now: float) -> list[Effect]:
        assignments, work = self._assignments, batch.left_work
        items = assignments.unsettled_items(batch)
        self.wasted += self.run_work(batch, now)
        assignments.release(batch, batch.left, work, now)
        self.forget(batch)
        length = moving + work * self._forecast.pace_s(taker)
        moved = assignments.give(taker, items, work, Reason.MOVED, length, now)
        moved.ready_at = now + moving
        return [Drop(batch.owner.peer, items), Assign(taker.peer, moved.number, items)]

    def _duplicate(self, idle: list[Holder], now: float) -> list[Effect]:
        forecast = self._forecast
        late = [
            (now + forecast.remaining_s(batch, now), batch)
            for holder in forecast.working()
            if holder.is_guarded
            for batch in holder.running.values()
            if batch.twin < 0 and self._assignments.batch_reason[batch.number] != Reason.REPEATED
        ]
        late.sort(key=lambda each: (-each[0], each[1].number))
        effects: list[Effect] = []
        failures = 0
        for taker in idle:
            if failures >= _FAILURES_MAX:
                break
            for end, batch in late:
                begun = batch.twin >= 0 or batch.owner is taker or batch.number not in self._assignments.batches
                if begun or any(item in self._assignments.abandoned for item in batch.items):
                    continue
                found = self._second_run(taker, batch, end, now)
                if found:
                    effects += found
                    break
            else:
                failures += 1
        return effects

    def _second_run(self, taker: Holder, batch: GivenBatch, end: float, now: float) -> list[Effect]:
        """Duplicate or move another peer's batch to an idle peer, if worthwhile."""
        forecast = self._forecast
        elapsed = now - batch.since
        pace, owner_pace = forecast.pace_s(taker), forecast.pace_s(batch.owner)
        length = batch.left_work * pace
        if batch.left == 1:
            length = forecast.rates.elsewhere_s(taker.rate, batch.owner.rate, batch.left_work, elapsed)
        moving = forecast.moving_s(taker, self._assignments.unsettled_items(batch)) if forecast.moves else 0.0
        moving += batch.left * forecast.link_s(taker)
        sooner = max(now, forecast.free_at(taker, now)[0]) + forecast.start_s(taker, now) + moving + length
        # A lender that stalls must keep its item until the verifier has noticed, and leaves it out.
        is_overdue = self.duplicates_overdue and self.is_overdue(batch, now) and not is_outsider(batch.owner.peer)
        if not is_overdue and sooner + 2 * forecast.config.delay_s + _MARGIN * length >= end:
            return []
        room = self._bound() - self.wasted - self.minimum_waste(now)
        lost = elapsed / owner_pace
        if is_overdue or min(lost + length / owner_pace, length / pace) <= room:
            items = self._assignments.unsettled_items(batch)
            copy = self._assignments.give(taker, items, batch.left_work, Reason.DUPLICATE, moving + length, now)
            copy.ready_at = now + moving
            copy.twin, batch.twin = batch.number, copy.number
            if not is_overdue:
                self.pairs[copy.number] = copy
            return [Assign(taker.peer, copy.number, items, duplicate=True)]
        if lost <= room and end - now > _MOVE_GAIN * (moving + length):
            return self._restart(taker, batch, moving, now)
        return []

    def claim(self, batch: GivenBatch, item: int, now: float) -> list[Effect]:
        """Make one of the attempts at an item the only one. That is the attempt of this batch, if possible."""
        assignments, effects = self._assignments, list[Effect]()
        self.has_side_effects, loser = True, assignments.other_run(item, batch)
        if loser is not None:
            # An attempt that nobody guards may have connected already.
            loser = batch if batch.owner.is_guarded and not loser.owner.is_guarded else loser
            items = [each for each in assignments.unsettled_items(loser) if each in assignments.duplicates]
            self.lose(loser, items, self._forecast.pending.work_of(items), now)
            effects.append(Drop(loser.owner.peer, items))
        if loser is not batch:
            assignments.claims[item] = batch
            if (ghost := assignments.abandoned.pop(item, None)) is not None and ghost is not batch.owner:
                effects.append(Drop(ghost.peer, [item]))
        return effects

    # --- waste --------------------------------------------------------------------------------------------------

    def run_work(self, batch: GivenBatch, now: float) -> float:
        """Cost of a run so far, in units of work."""
        return (now - batch.since) / self._forecast.pace_s(batch.owner) if batch.started else 0.0

    def _bound(self) -> float:
        return _CAUTION * self._forecast.config.waste_max * self.total_work

    def minimum_waste(self, now: float) -> float:
        """Minimum waste of the current pairs if they ended now."""
        batches = self._assignments.batches
        return sum(
            min(self.run_work(copy, now), self.run_work(batches[copy.twin], now)) for copy in self.pairs.values()
        )

    def find_waste_due_s(self, now: float) -> float:
        """Seconds until the current pairs could have used up the allowed waste."""
        if not self.pairs:
            return math.inf
        rate = sum(1 / self._forecast.pace_s(copy.owner) for copy in self.pairs.values())
        return (self._bound() - self.wasted - self.minimum_waste(now)) / rate

    def limit_waste(self, now: float) -> list[Effect]:
        """Drop the lesser run of pairs while waste would exceed its limit."""
        effects: list[Effect] = []
        while self.pairs and self.wasted + self.minimum_waste(now) > self._bound():
            copy = max(
                self.pairs.values(),
                key=lambda each: min(
                    self.run_work(each, now), self.run_work(self._assignments.batches[each.twin], now)
                ),
            )
            original = self._assignments.batches[copy.twin]
            loser = copy if self.run_work(copy, now) <= self.run_work(original, now) else original
            items = self._assignments.unsettled_items(loser)
            self.lose(loser, items, loser.left_work, now)
            effects.append(Drop(loser.owner.peer, items))
        return effects

    def lose(self, batch: GivenBatch, items: list[int], work: float, now: float, *, wasted: bool = True) -> None:
        """Drop items from one of two runs; the other is then the only one."""
        assignments = self._assignments
        if wasted and len(items) == batch.left and (batch.number in self.pairs or batch.twin in self.pairs):
            twin = assignments.batches[batch.twin]  # equal work: the loser has done no more than the winner
            self.wasted += min(self.run_work(batch, now), self.run_work(twin, now))
        for item in items:
            copy = assignments.duplicates.pop(item)
            assignments.earlier.setdefault(item, []).append(batch.number)
            if copy != batch.number:
                assignments.primary[item] = copy
        assignments.release(batch, len(items), work, now)
        if batch.left == 0:
            self.forget(batch)

    def forget(self, batch: GivenBatch) -> None:
        """Remove an ended batch from its pair and from the take-backs."""
        self.asked.discard(batch.number)
        self._probed.discard(batch.number)
        self.pairs.pop(batch.number, None)
        if batch.twin >= 0:
            self.pairs.pop(batch.twin, None)
            twin = self._assignments.batches.get(batch.twin)
            if twin is not None:
                twin.twin = -1
            batch.twin = -1

    # --- silence and departure ----------------------------------------------------------------------------------

    def expect_silence(self, silent_s: float) -> None:
        """A healthy peer can be silent for this long, as one that was late has shown. Repeats would add to the load."""
        self._patience_s = min(PATIENCE_MAX_S, max(self._patience_s, 2 * silent_s))

    def silent_after(self, holder: Holder) -> float:
        """Time at which a peer will have been silent too long; infinite if it has nothing to report."""
        config, rates = self._forecast.config, self._forecast.rates
        if holder.frozen or not (holder.running or holder.queue):
            return float("inf")
        if config.beats:
            delay_s = holder.path.delay_s if holder.path else 0.0
            may_have_effects = self.once or self.has_side_effects or not holder.is_guarded
            patience_s = LOST_S if may_have_effects else self._patience_s
            return holder.heard_at + delay_s + max(config.silence_min_s, patience_s)
        if not rates.measured:
            return float("inf")
        longest = 0.0
        for batch in holder.running.values() or holder.queue.values():
            mean = batch.left_work / batch.left
            longest = max(
                longest, (batch.left_work - mean) * self._forecast.pace_s(holder) + rates.generous_s(holder.rate, mean)
            )
        limit = max(config.silence_min_s, config.silence_factor * longest)
        return holder.heard_at + (limit if holder.reported else max(limit, config.first_report_s))

    def give_up(self, holder: Holder, now: float, *, gone: bool) -> list[Effect]:
        """Make the items of a peer pending again: the peer is gone, or believed frozen. An answer of a frozen peer
        shows that it woke.

        With `once` all its items are set aside instead: they are assigned singly, so it may have begun each of them.
        """
        if self.once:
            return self._set_aside_of(holder, now, gone=gone)
        assignments, pending = self._assignments, self._forecast.pending
        waiting: list[int] = []
        lost: list[int] = []
        self._keep_committed(holder, now)
        for item in assignments.list_claimed(holder.peer):
            del assignments.claims[item]
            self.lost_claims.append(item)
        for batch in holder.batches():
            items = assignments.unsettled_items(batch)
            running = batch.started
            if running:
                lost.append(items[0])
            else:
                waiting += items
            twice = [item for item in items if item in assignments.duplicates] if assignments.duplicates else []
            if twice:
                self.lose(batch, twice, pending.work_of(twice), now, wasted=False)
                items = [item for item in items if assignments.primary[item] == batch.number and batch.left]
            if items:
                assignments.release(batch, len(items), batch.left_work, now)
                self.forget(batch)
                for item in items:
                    assignments.states[item] = ItemState.PENDING
                pending.put(batch.items if len(items) == len(batch.items) else items)
                if running and not gone:
                    assignments.abandoned.update(dict.fromkeys(items, holder))
        if not gone:
            holder.running_when_frozen = lost
            return [TakeBack(holder.peer, waiting)]
        lost += holder.running_when_frozen if holder.frozen else []
        return [Lost(holder.peer, lost, final=False)] if lost else []

    def _keep_committed(self, holder: Holder, now: float) -> None:
        """Set aside the items whose changes are applied. Their results come from the peer, or from their commits."""
        assignments = self._assignments
        for item in sorted(assignments.committed):
            if (batch := assignments.run_of(item, holder.peer)) is not None:
                assignments.release(batch, 1, self._forecast.pending.work_of((item,)), now)
                assignments.settle([item], ItemState.ASIDE)
                if not batch.left:
                    self.forget(batch)

    def _set_aside_of(self, holder: Holder, now: float, *, gone: bool) -> list[Effect]:
        assignments = self._assignments
        lost: list[int] = []
        for batch in holder.batches():
            items = assignments.unsettled_items(batch)
            assignments.release(batch, batch.left, batch.left_work, now)
            self.forget(batch)
            assignments.settle(items, ItemState.ASIDE)
            lost += items
        effects: list[Effect] = [Lost(holder.peer, lost, final=True)] if lost else []
        return effects if gone else [*effects, Drop(holder.peer, lost), TakeBack(holder.peer, [])]
