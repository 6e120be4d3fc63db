"""The scheduler of one Grid step: which item runs where, so that every machine finishes at the same moment.

Theory of operation. Items are pending until a peer with room gets a batch of them: `batch_assignment` chooses the peer,
`batch_choice` the items. From reports, `learning` measures the pace and the costs of each peer, and `forecast` says
when an item would end there. `stragglers` takes back, duplicates or moves items that would end too late by that
forecast, and takes all items from a silent peer. `assignments` records who has which item and decides nothing. The
three strategies differ in `batch_choice` alone:

- **Balanced** gives each peer its share by rate at once (`initial_shares`); what turns out wrong is taken back later.
- **Queued** gives batches of equal length, one ahead for each slot.
- **Adaptive** gives batches that shrink towards the end (weighted factoring).

Nothing here knows a clock, a network or an activity. It never raises on what a peer reports: reports on items that
are not the peer's are counted (`strays`) and otherwise ignored, except that the first result of an item is welcome
from anybody who was given it.
"""

import math
from collections.abc import Callable, Collection, Sequence, Set
from typing import TYPE_CHECKING, Final, Literal

from meshwit.lazy import lazy_module
from meshwit.model.ids import PeerId
from meshwit.model.network_path import NetworkPath
from meshwit.peer.sched.assignments import GivenBatch, Holder, ItemState, Reason, StepAssignments
from meshwit.peer.sched.batch_assignment import BatchAssignment
from meshwit.peer.sched.batch_choice import BatchChoice
from meshwit.peer.sched.config import SchedulerConfig
from meshwit.peer.sched.data_locality import DataLocality, GroupedPending, MovingForecast
from meshwit.peer.sched.effects import Assign, Drop, Effect, Share, StepDone, TakeBack
from meshwit.peer.sched.forecast import Forecast
from meshwit.peer.sched.initial_shares import assign_opening_batches, shares
from meshwit.peer.sched.item_reports import ItemReports
from meshwit.peer.sched.learning import (
    NO_COSTS,
    TaskCosts,
    expire_measurements,
    has_only_first_tasks,
    learn_begin,
    learn_costs,
    learn_pace,
    learn_return,
    learn_stall,
)
from meshwit.peer.sched.locality_choice import LocalityChoice, take_local_batches
from meshwit.peer.sched.peer_costs import Stall
from meshwit.peer.sched.pending import Pending
from meshwit.peer.sched.rate_model import ObservedPace, RateModel, RatePrior
from meshwit.peer.sched.stragglers import Stragglers
from meshwit.peer.sched.warm_ups import WarmUps

if TYPE_CHECKING:
    import numpy as np
    import numpy.typing as npt
else:
    np = lazy_module("numpy")

Strategy = Literal["Balanced", "Queued", "Adaptive"]
STRATEGIES: Final = ("Balanced", "Queued", "Adaptive")
_WASTE_TOLERANCE: Final = 0.03
"""Work is an estimate; the true amount is known only later."""
_SILENCE_LOOKS: Final = 4
_WORDS: Final = {
    Reason.SHARE: "it had capacity, and the item was next",
    Reason.LONGEST: "the item was the longest left, and this peer would finish it in time",
    Reason.FITS: "the item was the longest that this peer would finish before the end of the step",
    Reason.END_GAME: "the others would have finished it later",
    Reason.AGAIN: "it came back from another peer, and this one had capacity",
    Reason.DUPLICATE: "a second run, since the first was expected to end last and this peer was free",
    Reason.MOVED: "moved, since it would have delayed the step on its first peer, and little work was lost",
    Reason.NEAR: "it has the item's data",
    Reason.FETCHED: "it lacks the data, but moving it takes less time than waiting for a peer that has it",
    Reason.LEARNING: "the first items go to all peers, to measure how long they take",
    Reason.ELSEWHERE: "the item failed on another peer, and is tried here before it counts as failed",
    Reason.REPEATED: "a lender had it, and its result is verified or replaced here",
    Reason.REQUEUED: "a person requeued it",
    Reason.ADOPTED: "it already had the item when this leader took over",
    Reason.HOME: "the caller's device had a free slot, and no other peer was clearly faster",
    Reason.RECALLED: "it would end the item sooner than the peer on which it was waiting",
    Reason.TRIAL: "it had been idle, and its speed is measured again",
}


class GridScheduler:
    """Schedules the items 0, 1, 2, ... of one step.

    Attributes:
        strategy: `Balanced`, `Queued` or `Adaptive`.
        assignments: records which peer has which item.
    """

    def __init__(
        self,
        strategy: str,
        count: int,
        works: Sequence[float] | None = None,
        *,
        complete: bool = True,
        config: SchedulerConfig | None = None,
        once: bool = False,
        has_side_effects: bool = False,
        singly: bool = False,
        known: Collection[int] = (),
        near: DataLocality | None = None,
    ) -> None:
        """Create a scheduler; it assigns nothing before `start`.

        Args:
            strategy: `Balanced`, `Queued` or `Adaptive`.
            count: number of items known so far.
            works: the estimated work of each item, positive; None without estimates.
            complete: no more items will be appended.
            config: settings; by default the usual ones.
            once: no item may run twice: items are assigned singly, and those of a lost peer are set aside.
            has_side_effects: see `Stragglers`.
            singly: an item is assigned only to a free slot, so that none waits while another peer has one.
            known: items that are already finished.
            near: location of the items' data; only for a complete step.

        Raises:
            ValueError: an unknown strategy, not exactly one estimate per item, or a finished item that does not exist.
        """
        if strategy not in STRATEGIES:
            raise ValueError(f"there is no strategy {strategy!r}: {', '.join(STRATEGIES)}")
        self.strategy = strategy
        self.config = config or SchedulerConfig()
        self.assignments = StepAssignments(count, known)
        self._works = None if works is None else _check_works(works, count)
        self._count = count
        self._known = self.assignments.finished
        self._complete = complete
        self._started = self._done = False
        self._rates = RateModel(self.config.window)
        free = self.assignments.free() if self.assignments.finished else None
        shrinking = strategy == "Adaptive"
        self._grouped = None if near is None or not complete else GroupedPending(near, self._works, count, free)
        placement: BatchChoice
        if self._grouped is None:
            self._pending = Pending(self._works, count, free)
            self._forecast = Forecast(self.config, self._rates, self._pending)
            placement = BatchChoice(self._forecast, shrinking=shrinking, singly=singly or once)
        else:
            self._pending = self._grouped
            self._forecast = MovingForecast(self.config, self._rates, self._grouped)
            placement = LocalityChoice(self._forecast, self._grouped, shrinking=shrinking, singly=singly or once)
        self._stragglers = Stragglers(self._forecast, self.assignments, once=once, has_side_effects=has_side_effects)
        self._reports = ItemReports(self._forecast, self.assignments, self._stragglers)
        self._assignment = BatchAssignment(self._forecast, self.assignments, placement, self._stragglers)
        self._warm_ups = WarmUps(self._forecast, self.assignments)
        self._stragglers.total_work = self._pending.work
        self._holders: dict[PeerId, Holder] = {}
        self._silence_at = float("-inf")

    # --- events -------------------------------------------------------------------------------------------------

    def start(self, now: float) -> list[Effect]:
        """Assign the first items to the peers that have joined."""
        self._started = True
        self._silence_at = now + self.config.silence_min_s / _SILENCE_LOOKS
        self._forecast.update_totals(now, force=True)
        effects: list[Effect] = []
        if self.strategy == "Balanced" and not self._stragglers.once:
            grouped = self._grouped
            given = (
                assign_opening_batches(self._forecast, now)
                if grouped is None
                else take_local_batches(self._forecast, grouped, now)
            )
            for holder, items, work in given:
                effects.append(self._assignment.give(holder, items, work, Reason.SHARE, now))
        return effects + self._scan_all_peers(now)

    def forbid_duplicates(self) -> None:
        """Treat the items as having side effects from now on."""
        self._stragglers.has_side_effects = True

    def note_unguarded(self, peer: PeerId) -> None:
        """A task on this peer may connect without a claim."""
        if peer in self._holders:
            self._holders[peer].is_guarded = False

    def claim(self, peer: PeerId, batch: int, item: int, now: float) -> list[Effect]:
        """An attempt is about to connect. It may if `assignments.claims` has its batch afterwards."""
        given = self.assignments.run_of(item, peer) if self.assignments.is_held_by(item, peer) else None
        is_current = given is not None and self.assignments.states[item] == ItemState.HELD
        return self._stragglers.claim(given, item, now) if given and is_current and given.number == batch else []

    def take_lost_claims(self) -> list[int]:
        """Return the items that have become pending again although they had connected, since their peers were lost."""
        items, self._stragglers.lost_claims = self._stragglers.lost_claims, []
        return items

    def expect_items(self, count: int) -> None:
        """Note how many more items the caller is going to append."""
        self._forecast.unsent = count

    def expect_silence(self, seconds: float) -> None:
        """Allow for workers that send nothing for this long."""
        self._stragglers.expect_silence(seconds)

    def await_overdue(self) -> None:
        """Do not duplicate an item merely because it is overdue."""
        self._stragglers.duplicates_overdue = False

    def generous_task_s(self, peer: PeerId) -> float:
        """A duration that a task rarely exceeds on a peer, or else on the fastest one; 0 before any has ended."""
        holders = [self._holders[peer]] if peer in self._holders else self._holders.values()
        work = self._stragglers.total_work / max(1, self._count)
        lengths = (
            min(self._rates.generous_s(holder.rate, work), 2 * work * self._forecast.pace_s(holder))
            for holder in holders
        )
        return min(lengths, default=0.0) if self._rates.measured else 0.0

    @property
    def speed(self) -> float:
        """The work that all peers together do in a second; 0 until it has been measured."""
        return self._forecast.speed if self._forecast.rates.measured else 0.0

    def configure(self, config: SchedulerConfig) -> None:
        """Use these settings for further decisions."""
        self.config = self._forecast.config = config

    def append(self, count: int, works: Sequence[float] | None, now: float) -> list[Effect]:
        """Add items; they need estimates exactly if the first ones had them. Raises ValueError otherwise."""
        if (works is None) != (self._works is None) and self._count:
            raise ValueError("either all items of a step have estimates of their work, or none")
        if not self.assignments.unsettled:
            expire_measurements(self._forecast, self._mean_work, now, is_new_round=True)
        self._forecast.unsent = max(0, self._forecast.unsent - count)
        start = self._count
        self._count += count
        self.assignments.extend(count)
        if works is None:
            self._pending.add_range(start, self._count)
        else:
            more = _check_works(works, count)
            self._works = more if self._works is None else np.concatenate((self._works, more))
            self._pending = self._forecast.pending = Pending(self._works, self._count, self.assignments.free())
        self._stragglers.total_work += float(count) if works is None else float(sum(works))
        return self._scan_all_peers(now)

    def close(self, now: float) -> list[Effect]:
        """End the input: no more items will come."""
        self._complete, self._forecast.unsent = True, 0
        return self._end()

    def adopt(self, peer: PeerId, items: Sequence[int], begun: bool, now: float) -> int | None:
        """Record items that a peer already holds for a previous leader; those that are pending become its own.

        Returns:
            The number of their batch; None if there is no such peer, or none of them is pending.
        """
        holder = self._holders.get(peer)
        states = self.assignments.states
        found = [item for item in dict.fromkeys(items) if 0 <= item < len(states) and states[item] == ItemState.PENDING]
        if holder is None or self._done or not found:
            return None
        for item in found:
            self._pending.remove(item)
        work = self._pending.work_of(found)
        batch = self._assignment.book(holder, found, work, Reason.ADOPTED, now)
        if begun:
            self.assignments.begun(batch, now)
        self._forecast.update_totals(now, force=True)
        return batch.number

    def peer_joined(
        self,
        peer: PeerId,
        slots: int,
        prior: RatePrior,
        now: float,
        path: NetworkPath | None = None,
        *,
        is_home: bool = False,
    ) -> list[Effect]:
        """A peer offers slots for this step. `is_home` marks the leader's device, which has the items' data."""
        effects = self.peer_left(peer, now) if peer in self._holders else []
        holder = self.assignments.join(peer, slots, self._rates.add(prior), now)
        holder.path = path
        self._holders[peer] = holder
        self._forecast.holders.append(holder)
        if is_home and self.config.weighs_costs:
            self._forecast.home = holder
        return effects + self._scan_all_peers(now)

    def path_changed(self, peer: PeerId, path: NetworkPath | None) -> None:
        """Use a new measurement of the link to a peer from now on."""
        if (holder := self._holders.get(peer)) is not None and holder.path != path:
            holder.path, holder.free_at = path, None

    def slots_changed(self, peer: PeerId, slots: int, now: float) -> list[Effect]:
        """A peer offers another number of slots; running tasks continue."""
        holder = self._holders.get(peer)
        if holder is None or (holder.slots == slots and slots):
            return []  # a peer without slots may still hold adopted batches
        holder.slots = slots
        holder.fill_slots(now)
        effects: list[Effect] = []
        if slots == 0:
            effects = self._give_back_queue(holder)
        return effects + self._scan_all_peers(now)

    def peer_left(self, peer: PeerId, now: float) -> list[Effect]:
        """A peer is gone. Its unreported items go to other peers, or with `once` are set aside."""
        holder = self._holders.pop(peer, None)
        if holder is None:
            return []
        effects = self._stragglers.give_up(holder, now, gone=True)
        abandoned = self.assignments.abandoned
        for item in [item for item, ghost in abandoned.items() if ghost is holder]:
            del abandoned[item]
        self._forecast.holders.remove(holder)
        self._rates.remove(holder.rate)
        if holder is self._forecast.home:
            self._forecast.home = None
        return effects + self._scan_all_peers(now)

    def heard(self, peer: PeerId, now: float) -> list[Effect]:
        """A heartbeat of a peer, without a report."""
        holder = self._holders.get(peer)
        if holder is None or self._done:
            return []
        return self._scan_all_peers(now) if self._note_activity(holder, now, reported=False) else []

    def batch_started(self, peer: PeerId, batch: int, now: float) -> list[Effect]:
        """A peer has begun a batch."""
        holder = self._holders.get(peer)
        given = self.assignments.batches.get(batch)
        if holder is None or given is None or given.owner is not holder:
            return []
        woke = self._note_activity(holder, now)
        was_link_full = self._forecast.is_link_full(holder, now)
        learn_begin(self._forecast, given, now)
        self.assignments.begun(given, now)
        if woke:
            return self._scan_all_peers(now)
        return self._effects_after_report(holder, now) if was_link_full else []

    def finished(
        self, peer: PeerId, items: Sequence[int], seconds: Sequence[float], now: float, costs: TaskCosts = NO_COSTS
    ) -> list[Effect]:
        """A peer has finished items; `seconds` is the time that each took there."""
        holder = self._holders.get(peer)
        if holder is None or self._done:
            self._reports.strays += len(items)
            return []
        self._note_activity(holder, now)
        effects: list[Effect] = []
        if len(items):  # a report is empty if it only shows the end of a recall
            if batch := self.assignments.run_of(items[0], peer):
                learn_costs(self._forecast, batch, seconds, costs, now)
            holder.costs.add_result(now)
        fresh = self._reports.settle(holder, items, ItemState.FINISHED, now, effects)
        if len(fresh) == len(items):
            taken: Sequence[float] = seconds
        else:
            index = {item: place for place, item in enumerate(items)}
            taken = [seconds[index[item]] for item in fresh]
        if fresh:
            self._stragglers.longest_s = max(self._stragglers.longest_s, max(taken, default=0.0))
            learn_pace(self._forecast, holder, costs.deduct_from(taken), self._pending.works_of(fresh))
        return self._spare_first_tasks(effects, now) + self._effects_after_report(holder, now)

    def stalled(self, peer: PeerId, item: int, stall: Stall, now: float) -> list[Effect] | None:
        """A running item waits for files. Returns None if it should go on; otherwise its worker must end it."""
        batch = self.assignments.run_of(item, peer) if self.assignments.is_held_by(item, peer) else None
        if batch is None or self._done:
            return None
        holder = batch.owner
        learn_stall(self._forecast, batch, stall, now)
        if (taker := self._stragglers.choose_restart(batch, item, now)) is None:
            return None
        self._stragglers.note_restart(item)
        if stall.is_startup:
            holder.costs.add_failed_start(now, now)
        self._reports.put_back(holder, [item], now)
        return self._give_to_other(item, self._holders.keys() - {taker.peer}, Reason.RECALLED, now)

    def failed(self, peer: PeerId, items: Sequence[int], again: bool, now: float) -> list[Effect]:
        """Items failed on a peer. With `again` they are retried, otherwise set aside."""
        holder = self._holders.get(peer)
        if holder is None or self._done:
            return []
        self._note_activity(holder, now)
        holder.costs.add_result(now)
        effects: list[Effect] = []
        if again:
            self._reports.put_back(holder, items, now)
        else:
            self._reports.settle(holder, items, ItemState.ASIDE, now, effects)
        return effects + self._effects_after_report(holder, now)

    def try_elsewhere(
        self, peer: PeerId, items: Sequence[int], unfit: Callable[[int], Set[PeerId]], now: float
    ) -> list[Effect]:
        """Reassign each item that failed on a peer to the eligible peer that would end it first, if any.

        Args:
            unfit: returns the peers to exclude for an item, such as those where it failed.
        """
        holder = self._holders.get(peer)
        if holder is None or self._done:
            return []
        self._note_activity(holder, now)
        holder.costs.add_result(now)
        self._reports.put_back(holder, items, now)
        effects: list[Effect] = []
        for item in items:
            effects += self._give_to_other(item, unfit(item), Reason.ELSEWHERE, now)
        return effects + self._effects_after_report(holder, now)

    def requeue(self, item: int, unfit: Set[PeerId], now: float) -> list[Effect]:
        """Stop all attempts at an item, and give it to another peer if one is fit."""
        if self._done or self.assignments.states[item] != ItemState.HELD:
            return []
        holders = [holder for holder in self._holders.values() if self.assignments.run_of(item, holder.peer)]
        for holder in holders:
            self._reports.put_back(holder, [item], now)
        effects: list[Effect] = [Drop(holder.peer, [item]) for holder in holders]
        effects += self._give_to_other(item, unfit | {holder.peer for holder in holders}, Reason.REQUEUED, now)
        return effects + self._scan_all_peers(now)

    def _give_to_other(self, item: int, unfit: Set[PeerId], reason: Reason, now: float) -> list[Effect]:
        others = [each for each in self._forecast.working() if each.peer not in unfit]
        if not others or self.assignments.states[item] != ItemState.PENDING:
            return []
        work = self._pending.work_of((item,))
        other = min(others, key=lambda each: self._forecast.end_of(each, work, now))
        self._pending.remove(item)
        given = self._assignment.give(other, [item], work, reason, now)
        # The item stays there, since its first peer may be free. A requeued one stays only if it can start at once.
        batch = self.assignments.batches[given.batch]
        batch.is_pinned = reason is not Reason.REQUEUED or len(other.running) < other.slots
        if reason is Reason.RECALLED:
            self._stragglers.note_recalled(batch)
        return [given]

    def is_overdue(self, batch: GivenBatch, now: float) -> bool:
        """See `Stragglers.is_overdue`."""
        return self._stragglers.is_overdue(batch, now)

    def room_for_repeats(self, unfit: Collection[PeerId], avoided: Collection[PeerId]) -> tuple[PeerId, int] | None:
        """The peer that should `repeat` items next, and how many; None while all have enough waiting."""
        forecast, work = self._forecast, self._mean_work

        def rank(holder: Holder) -> tuple[bool, float]:
            return holder.peer in avoided, (holder.held_work / holder.slots + work) * forecast.pace_s(holder)

        best = min((each for each in forecast.working() if each.peer not in unfit), key=rank, default=None)
        if best is None or len(best.queue) > 2 * best.slots:
            return None
        fitting = int(self.config.batch_s / max(1e-9, work * forecast.pace_s(best))) if best.rate.count else 1
        return best.peer, max(1, min(fitting, self.config.batch_items_max))

    def repeat(self, peer: PeerId, items: Sequence[int], now: float) -> list[Effect]:
        """Run settled items again on a peer. They move only if that peer leaves, freezes or loses its slots."""
        self._done = False
        self.assignments.reopen(items)
        batch = self._assignment.book(self._holders[peer], items, self._pending.work_of(items), Reason.REPEATED, now)
        batch.is_pinned = True
        return [Assign(peer, batch.number, items)]

    def observed_s(self, peer: PeerId, items: Sequence[int], claimed: Sequence[float], now: float) -> list[float]:
        """The durations that a peer claims for items, limited to what this side has seen. Call before `finished`."""
        seconds = []
        for item, claim in zip(items, claimed, strict=True):
            least = most = self._forecast.pace_s(self._holders[peer]) * self._pending.work_of((item,))
            if batch := self.assignments.run_of(item, peer):
                most = now - batch.given_at
                least = (now - batch.since if batch.started else most) / len(items)
            seconds.append(min(most, max(least, claim)))  # in this order, NaN loses
        return seconds

    def has_other(self, unfit: Set[PeerId]) -> bool:
        """True if a peer outside `unfit` can accept items now."""
        return any(each.peer not in unfit for each in self._forecast.working())

    def has_batches(self, peer: PeerId) -> bool:
        """True if a peer runs items, or has some waiting."""
        return peer in self._holders and bool(self._holders[peer].batches())

    def runs_elsewhere(self, item: int, peer: PeerId) -> bool:
        """True if an item also runs on another peer."""
        batch = self.assignments.run_of(item, peer) if self.assignments.duplicates else None
        return batch is not None and self.assignments.other_run(item, batch) is not None

    def on_taken_back(self, peer: PeerId, items: Sequence[int], now: float) -> list[Effect]:
        """Handle the unstarted items that a peer returns after `TakeBack`."""
        holder = self._holders.get(peer)
        if holder is None or self._done:
            return []
        self._note_activity(holder, now)
        self._stragglers.note_answer(holder, items)
        for batch in holder.batches():
            if batch.slot_at < now and batch.items[0] in items:
                learn_return(self._forecast, batch, now)
        self._reports.put_back(holder, items, now)
        effects: list[Effect] = []
        if wandered := [item for item in items if self._stragglers.has_wandered(item) and item in self._pending]:
            unfit = {peer} | {each.peer for each in self._forecast.holders if not self._stragglers.is_ready(each)}
            for item in wandered:
                effects += self._give_to_other(item, unfit, Reason.RECALLED, now)
        return effects + self._scan_all_peers(now)

    def set_aside(self, items: Sequence[int], now: float) -> list[Effect]:
        """Give up items, wherever they are: they do not run again, and no result of them is accepted."""
        if self._done:
            return []
        return self._reports.set_aside(items, now) + self._scan_all_peers(now)

    def bring_back(self, items: Sequence[int], now: float) -> list[Effect]:
        """Make items that were set aside pending again."""
        self._done = False
        self.assignments.reopen(items)
        for item in items:
            self.assignments.states[item] = ItemState.PENDING
        self._pending.put(items)
        return self._scan_all_peers(now)

    def tick(self, now: float) -> list[Effect]:
        """Time has passed."""
        if self._done:
            return []
        effects: list[Effect] = []
        if now >= self._silence_at:
            due = [(self._stragglers.silent_after(each), each) for each in self._forecast.holders]
            later = now + self.config.silence_min_s / _SILENCE_LOOKS
            self._silence_at = min((when for when, _ in due if when > now), default=later)
            self._silence_at = min(self._silence_at, later)
            for holder in [each for when, each in due if when <= now]:
                holder.frozen = True
                effects += self._stragglers.give_up(holder, now, gone=False)
                self._forecast.update_totals(now, force=True)
        if self._stragglers.pairs:
            effects += self._spare_first_tasks(self._stragglers.limit_waste(now), now)
        return effects + self._warm_ups.take_due_drops(now) + self._scan_all_peers(now)

    def next_deadline(self) -> float | None:
        """Latest time for the next `tick`; None while nothing is in progress."""
        if self._done or not self._started:
            return None
        due = self._warm_ups.next_drop_at
        if self.assignments.batches:
            return min(due, self._assignment.next_look, self._silence_at)
        return due if due < math.inf else None

    # --- queries ------------------------------------------------------------------------------------------------

    def plan(self, now: float = 0.0) -> list[Share]:
        """The intended shares of the pending items, in the order in which peers joined."""
        return [share for _, share in shares(self._forecast, now)]

    def explain(self, item: int) -> list[str]:
        """Explain where an item ran, in one sentence per assignment."""
        return reasons(self.assignments, self._pending, item)

    @property
    def strays(self) -> int:
        """Number of reports on items that the reporting peer did not have."""
        return self._reports.strays

    @property
    def waste(self) -> float:
        """Work of losing runs, as a share of the step's work."""
        return (self._stragglers.wasted + self._reports.overtaken) / max(1e-12, self._stragglers.total_work)

    @property
    def done(self) -> bool:
        """True if the step has ended."""
        return self._done

    @property
    def pending_count(self) -> int:
        """Number of items that no peer has."""
        return self._pending.count

    @property
    def unsettled(self) -> int:
        """Number of items neither finished nor set aside."""
        return self.assignments.unsettled

    def rates(self) -> dict[PeerId, float]:
        """Estimated work per second and slot (median), for each present peer that has finished items."""
        return {each.peer: 1 / each.rate.median_s for each in self._forecast.holders if each.rate.count}

    def seen(self) -> dict[PeerId, ObservedPace]:
        """Like `rates`, but based only on finished items. It is stored for later steps."""
        forecast = self._forecast  # later steps find the software loaded
        holders = (each for each in forecast.holders if forecast.home in (None, each) or not has_only_first_tasks(each))
        found = {each.peer: self._rates.seen(each.rate) for each in holders}
        return {peer: each for peer, each in found.items() if each is not None}

    def check(self) -> None:
        """Check the invariants: each item in one state, one duplicate at most, waste within its limit."""
        self.assignments.check(self._pending.count)
        for item in self._pending:
            assert self.assignments.states[item] == ItemState.PENDING
        for copy in self._stragglers.pairs.values():
            assert self.assignments.batches[copy.twin].twin == copy.number
        assert self._stragglers.asked <= set(self.assignments.batches)
        chosen = self._stragglers.wasted / max(1e-12, self._stragglers.total_work)
        assert chosen <= self.config.waste_max + _WASTE_TOLERANCE, chosen

    # --- inside -------------------------------------------------------------------------------------------------

    def _note_activity(self, holder: Holder, now: float, *, reported: bool = True) -> bool:
        """Note a sign of life; True if the peer was believed frozen."""
        silent_s, holder.heard_at = now - holder.heard_at, now
        holder.reported |= reported
        if not holder.frozen:
            return False
        holder.frozen = False
        self._stragglers.expect_silence(silent_s)
        self._forecast.update_totals(now, force=True)
        return True

    def _give_back_queue(self, holder: Holder) -> list[Effect]:
        items: list[int] = []
        for batch in holder.queue.values():
            batch.is_pinned = True
            self._stragglers.asked.add(batch.number)
            items += self.assignments.unsettled_items(batch)
        return [TakeBack(holder.peer, items)] if items else []

    def _effects_after_report(self, holder: Holder, now: float) -> list[Effect]:
        """Effects after a report: more items for that peer, and sometimes a scan of all peers."""
        ended = self._end()
        if ended:
            return ended
        effects, look = self._assignment.assign_to_reporter(holder, now)
        return effects + self._scan_all_peers(now) if look else effects

    def _scan_all_peers(self, now: float) -> list[Effect]:
        ended = self._end()
        if ended or not self._started or self._done:
            return ended
        return self._spare_first_tasks(self._assignment.assign_to_all(self._mean_work, now), now)

    @property
    def _mean_work(self) -> float:
        return self._stragglers.total_work / max(1, self._count - self._known)

    def _spare_first_tasks(self, effects: list[Effect], now: float) -> list[Effect]:
        """Apply `warm_ups`. The only drops among the effects must be those of losing runs."""
        if self._complete or self._stragglers.has_side_effects or self._forecast.home is None:
            return effects
        return self._warm_ups.spare_first_tasks(effects, now)

    def _end(self) -> list[Effect]:
        if self._done or not self._complete or self.assignments.unsettled or not self._started:
            return []
        self._done = True
        return [StepDone()]


def _check_works(works: Sequence[float], count: int) -> npt.NDArray[np.float64]:
    found = np.asarray(works, np.float64)
    if found.shape != (count,) or not bool(np.all((found > 0) & np.isfinite(found))):
        raise ValueError(f"{count} items need as many estimates of their work, all above 0")
    return found


def reasons(assignments: StepAssignments, pending: Pending, item: int) -> list[str]:
    """One sentence for each assignment of the item; then its present place, if it is not finished."""
    if not 0 <= item < len(assignments.states):
        return [f"there is no item {item}"]
    numbers = assignments.given(item)
    texts = [_describe_assignment(assignments, number) for number in numbers]
    if item in pending:
        texts.append("waiting for a peer")
    elif assignments.states[item] == ItemState.ASIDE:
        texts.append("set aside: it is not run again")
    elif assignments.states[item] == ItemState.FINISHED and not numbers:
        texts.append("its result was known before")
    return texts


def _describe_assignment(assignments: StepAssignments, number: int) -> str:
    reason = Reason(assignments.batch_reason[number])
    peer = assignments.peers[assignments.batch_peer[number]]
    expected = assignments.batch_expected[number]
    length = f", expected to take {expected:.3g} s" if not math.isnan(expected) else ""
    return f"given to {peer} in batch {number}{length}: {_WORDS[reason]}"
