"""Forecasts when an item would end on each peer. Every decision of where a task runs compares these ends.

An item ends once a slot is free, the peer has started, the data has arrived, the work is done and the result has
returned. `rate_model` estimates the work, and `peer_costs` measures the rest. The caller's device, `home`, is what the
job would have without a mesh. So the forecast for any other peer errs on the late side, by as much as it is uncertain.
"""

import heapq
import math
from collections.abc import Iterable
from typing import Final, NamedTuple

from meshwit.peer.sched.assignments import GivenBatch, Holder
from meshwit.peer.sched.config import LINK_BYTES_PER_S, SERVED_BYTES_PER_S, SLOW_LINK_BYTES_PER_S, SchedulerConfig
from meshwit.peer.sched.pending import Pending
from meshwit.peer.sched.rate_model import RateModel

ASSUMED_TASK_S: Final = 5.0
"""The length of a task before any has ended or run for longer. It only says how much a start-up weighs."""
ASSUMED_START_S: Final = 0.5
"""The start-up of a peer that has not had a task yet."""
START_RATIO: Final = 10.0
"""A start-up is expected to go on for this many times as long as it has lasted, since a few take minutes.

So an idle slot waits for a starting peer for at most a tenth of a task.
"""
CAUTION: Final = 0.7
"""The standard errors by which other peers count as slower. If higher, an equally fast peer gets no second round."""
BACKLOG_S: Final = 0.25
"""The inputs that may wait for one link, in its seconds. If lower, it pauses between the leader's decisions."""
_ERROR_MAX: Final = 0.5
"""That of a score. A peer without one must get items too, or it would never be measured."""
_SENT_TOGETHER_MIN: Final = 2
_PREFETCH: Final = 200
_PREFETCH_ROUND_TRIPS: Final = 20
_SMALL_MESH_SLOTS: Final = 16
_BUSY_MARGIN: Final = 0.25
_SUM_S: Final = 0.01
_PASS_S_PER_SLOT: Final = 5e-5


class _Terms(NamedTuple):
    """What one more item takes on a peer. `lead_s` is all of it, from a free slot to the result."""

    lead_s: float
    task_s: float
    link_s: float


class Forecast:
    """Forecast over all peers of a step.

    Attributes:
        holders: the peers, in the order in which they joined.
        home: the caller's device, if it takes part and `SchedulerConfig.weighs_costs`.
        slots: slots of all peers that are not frozen.
        speed: their work per second.
        unsent: the number of items that the caller has announced, and not sent yet.
        moves: it includes the time to move data.
    """

    moves = False

    def __init__(self, config: SchedulerConfig, rates: RateModel, pending: Pending) -> None:
        self.config = config
        self.rates = rates
        self.pending = pending
        self.holders: list[Holder] = []
        self.home: Holder | None = None
        self.slots = self.unsent = 0
        self.speed = 0.0
        self._item_work = pending.work / pending.count if pending.count else 1.0
        self._assumed_scale = 1.0
        self._summed_at = float("-inf")
        self._end = (float("-inf"), 0.0)
        self._terms: dict[Holder, _Terms] = {}
        """A large mesh reuses them until the next `update_totals`."""
        self._busy = (-math.inf, -math.inf)
        """When it was found that all peers together need until at least when."""

    @property
    def pass_s(self) -> float:
        """Minimum interval between scans of all peers; grows with the mesh."""
        return 0.0 if self.slots <= _SMALL_MESH_SLOTS else self.slots * _PASS_S_PER_SLOT

    def working(self) -> Iterable[Holder]:
        """Peers that are not frozen and have slots."""
        return (each for each in self.holders if each.slots and not each.frozen)

    def update_totals(self, now: float, *, force: bool = False) -> None:
        """Update `slots` and `speed`, and what is assumed about items."""
        if force or now > self._summed_at + max(self.pass_s, _SUM_S):
            self._summed_at, self._terms = now, {}
            if self.pending.count and self.pending.work > 0:
                self._item_work = self.pending.work / self.pending.count
            if not self.rates.measured:
                self._assume_scale(now)
            working = list(self.working())
            self.slots = sum(each.slots for each in working)
            self.speed = sum(each.slots / self.pace_s(each) for each in working if self.pays(each, now))

    def _assume_scale(self, now: float) -> None:
        """Convert paces to seconds although only their ratios are known. A running task shows a least length."""
        if reference := self.home or min(self.holders, key=lambda each: each.rate.median_s, default=None):
            running = self.home.running.values() if self.home else ()
            task_s = max([ASSUMED_TASK_S, *(now - batch.since for batch in running)])
            self._assumed_scale = task_s / (self._item_work * self.rates.pace_s(reference.rate))
            for holder in self.holders:
                holder.free_at = None

    # --- the terms ----------------------------------------------------------------------------------------------

    def work_pace_s(self, holder: Holder) -> float:
        """Seconds per unit of work on one slot, without any waiting."""
        pace_s = self.rates.pace_s(holder.rate)
        return pace_s if self.rates.measured else pace_s * self._assumed_scale

    def link_s(self, holder: Holder) -> float:
        """Seconds for which the inputs of one item occupy the link to a peer."""
        if holder is self.home or not (self.config.send_s and (self.config.weighs_costs or holder.path)):
            return 0.0
        return self.config.send_s * self.slowdown(holder) if holder.costs.link_s is None else holder.costs.link_s

    def pace_s(self, holder: Holder) -> float:
        """Seconds per unit of work on one slot, which the link may supply more slowly than it works."""
        return max(self.work_pace_s(holder), holder.slots * self.link_s(holder) / self._item_work)

    def slowdown(self, holder: Holder) -> float:
        """How many times longer data takes to reach a peer than `LINK_BYTES_PER_S` assumes."""
        return 1.0 if holder.path is None else max(1.0, LINK_BYTES_PER_S / holder.path.bytes_per_s)

    def round_trip_s(self, holder: Holder) -> float:
        """The round trip that a peer at another site adds to `SchedulerConfig.delay_s`."""
        return 0.0 if holder.path is None else holder.path.round_trip_s

    def moving_s(self, holder: Holder, items: Iterable[int]) -> float:
        """Seconds to move the missing data of these items to a peer; 0 if nothing is known about data."""
        return 0.0

    def start_s(self, holder: Holder, now: float) -> float:
        """Seconds until a peer is ready."""
        since = holder.costs.starting_since
        if not self.config.weighs_costs or (since is None and holder.costs.proven_at <= now) or holder.is_working(now):
            return 0.0
        waited_s = 0.0 if since is None else now - since
        if (failed_at := holder.costs.failed_at) is not None:
            # Only a task can show that it is ready by now. So it starts afresh after a pause as long as its wait.
            paused_until = max(failed_at, min((batch.given_at for batch in holder.batches()), default=now))
            waited_s = max(now - paused_until, waited_s - 2 * (paused_until - failed_at))
        return max(0.0 if holder is self.home else ASSUMED_START_S, START_RATIO * waited_s)

    def return_s(self, holder: Holder) -> float:
        """Seconds from the end of a task until its result has arrived. At first, it counts as large as its inputs."""
        return self.link_s(holder) if holder.costs.return_s is None else holder.costs.return_s

    def serving_s(self, holder: Holder) -> float:
        """The processor time that the caller's device spends on the data of an item that runs on a peer."""
        return max(holder.costs.serving_s, self.config.item_bytes / SERVED_BYTES_PER_S)

    def pays(self, holder: Holder, now: float) -> bool:
        """False if serving an item to a peer would take the caller's device longer than running it."""
        home, serving_s = self.home, self.serving_s(holder)
        if not serving_s or home is None or home is holder or home.frozen or not home.slots:
            return True
        # Its tasks may seem slower than they are, since serving competes with them for the cores.
        limit_s = serving_s * (home.slots + 1) / home.slots
        if limit_s < self._item_work * self.pace_s(home):
            return True
        late_s = (self.remaining_s(batch, now) / batch.left for batch in home.running.values())  # they may hang
        return limit_s < min(late_s, default=0.0)

    def task_s(self, holder: Holder, work: float) -> float:
        """Seconds that further work would take on a peer, on the late side."""
        caution = 0.0 if self.home in (None, holder) else CAUTION * min(_ERROR_MAX, self.rates.error_of(holder.rate))
        return work * self.work_pace_s(holder) * math.exp(caution)

    # --- slots and links ----------------------------------------------------------------------------------------

    def inputs_at(self, batch: GivenBatch, now: float) -> float:
        """Time at which a batch will have its software and its inputs. Late inputs take as long again."""
        if now < batch.stalled_until:
            return now + batch.stall.waited_s * (START_RATIO if batch.stall.is_startup else 1.0)
        if not batch.started and batch.slot_at < now and self.link_s(batch.owner):
            return max(batch.ready_at, 2 * now - batch.slot_at)
        return batch.ready_at

    def link_free_at(self, holder: Holder, now: float) -> float:
        """Time at which the inputs that are on their way to a peer will have arrived."""
        return max([now, *(self.inputs_at(batch, now) for batch in holder.batches())]) if self.link_s(holder) else now

    def is_link_full(self, holder: Holder, now: float) -> bool:
        """True if further inputs would only delay those that are on their way, and commit more to a slow link."""
        if not (link_s := self.link_s(holder)):
            return False
        if holder.costs.link_s is None:
            link_s = max(link_s, self.config.item_bytes / SLOW_LINK_BYTES_PER_S)
        waiting = holder.list_waiting(now)
        backlog_s = link_s * sum(batch.left for batch in waiting)
        return len(waiting) >= _SENT_TOGETHER_MIN and backlog_s >= BACKLOG_S + self.round_trip_s(holder)

    def prefetches(self, holder: Holder) -> bool:
        """True if tasks are so short that waiting for the next costs more than placing it early."""
        if not holder.rate.count and self.config.weighs_costs and len(self.holders) > 1:
            return False  # the items that wait for a slot let other peers warm up
        if not self.rates.measured or not self.pending.count:
            return True
        wait_s = self.round_trip_s(holder) + self.return_s(holder)
        return self.pace_s(holder) * self._item_work < _PREFETCH * self.config.delay_s + _PREFETCH_ROUND_TRIPS * wait_s

    def remaining_s(self, batch: GivenBatch, now: float) -> float:
        """Remaining seconds of a batch, without batches that wait before it."""
        holder, waiting_s = batch.owner, max(0.0, self.inputs_at(batch, now) - now)
        pace = self.work_pace_s(holder)
        if not batch.started:
            return waiting_s + batch.left_work * pace
        if not self.rates.measured:
            return waiting_s + max(batch.left_work * pace, now - batch.since)
        elapsed = max(0.0, now - batch.since - batch.stall.waited_s)
        if batch.left == 1:
            return waiting_s + max(0.0, self.rates.expected_s(holder.rate, batch.left_work, elapsed) - elapsed)
        ahead = batch.left_work * pace - elapsed
        return ahead if ahead > 0 else pace * batch.left_work / batch.left / 2 - ahead

    def free_at(self, holder: Holder, now: float) -> list[float]:
        """Times at which the slots of a peer become free if it is ready, as a heap; empty without slots."""
        cached = holder.free_at
        if cached is not None and self.pass_s and cached and cached[0] > now:
            return cached
        times = self._list_slot_times(holder, now)
        if len(times) > holder.slots:
            times = sorted(times)[-holder.slots :] if holder.slots else []
        if times and holder.queue:
            self._run_queue(holder, times, now)
        holder.free_at = times
        return times

    def queued_ends(self, holder: Holder, now: float) -> list[tuple[float, GivenBatch]]:
        """Expected end of each waiting batch, in order."""
        if not holder.queue or not (times := self._list_slot_times(holder, now)):
            return [(math.inf, batch) for batch in holder.queue.values()]
        late_s = self.start_s(holder, now) + self.return_s(holder)
        ends = self._run_queue(holder, times, now)
        return [(end + late_s, batch) for end, batch in zip(ends, holder.queue.values(), strict=True)]

    def _list_slot_times(self, holder: Holder, now: float) -> list[float]:
        times = [now + self.remaining_s(batch, now) for batch in holder.running.values()]
        times += [now + self.config.delay_s + self.round_trip_s(holder)] * max(0, holder.slots - len(times))
        heapq.heapify(times)
        return times

    def _run_queue(self, holder: Holder, times: list[float], now: float) -> list[float]:
        """Advance a heap of slots past the waiting batches, and return the ends of those."""
        pace, ends = self.work_pace_s(holder), []
        for batch in holder.queue.values():
            ends.append(max(times[0], self.inputs_at(batch, now)) + batch.left_work * pace)
            heapq.heapreplace(times, ends[-1])
        return ends

    # --- ends ---------------------------------------------------------------------------------------------------

    def end_of(self, holder: Holder, work: float, now: float) -> float:
        """Time at which a peer would end this much work, if it got it now."""
        return self.end_if_ready(holder, work, now) + self.start_s(holder, now)

    def end_if_ready(self, holder: Holder, work: float, now: float) -> float:
        """Like `end_of`, without the peer's start-up."""
        return max(self.free_at(holder, now)[0], self.link_free_at(holder, now)) + self.turnaround_s(holder, work)

    def turnaround_s(self, holder: Holder, work: float) -> float:
        """Seconds from when a slot and the link are free for this much work until the leader has its result."""
        sending_s = self.link_s(holder) * (1 if self.pending.estimated else work)
        return sending_s + self.task_s(holder, work) + self.return_s(holder)

    def soonest_elsewhere(self, holder: Holder, work: float, now: float) -> float:
        """The earliest `end_of` of the other peers."""
        return min((self.end_of(each, work, now) for each in self.working() if each is not holder), default=math.inf)

    def end(self, now: float) -> float:
        """Time at which all would end if pending work could be divided freely over the slots as they become free."""
        if self.pass_s and now < self._end[0] + self.pass_s:
            return self._end[1]
        entries = sorted(
            (time + self.start_s(each, now), 1 / self.pace_s(each))
            for each in self.working()
            for time in self.free_at(each, now)
        )
        speed, level, volume = 0.0, float("inf"), self.pending.work
        for time, rate in entries:
            if time >= level:
                break
            speed += rate
            volume += rate * time
            level = volume / speed
        self._end = (now, level)
        return level

    def needed(self, holder: Holder, end: float, now: float, *, more: int = 0) -> bool:
        """True if the other peers could not finish all items that are left, and `more`, before `end`.

        A peer gets an item if that holds for the item's end there. For equal items this gives the best assignment: item
        n goes to the n-th earliest end (list scheduling by earliest completion, Graham 1966).
        """
        wanted = self.pending.count + self.unsent + more
        if (self.speed - holder.slots / self.pace_s(holder)) * (end - now) < wanted * self._item_work:
            return True
        if self.pass_s and not more:
            # Asking all peers for each item would take too long. Giving an item does not move the end of the step.
            if now >= self._busy[0] + self.pass_s:
                later = end + _BUSY_MARGIN * (end - now)
                self._busy = now, later if not self._can_finish(wanted, later, now) else -math.inf
            if end <= self._busy[1]:
                return True
        return not self._can_finish(wanted, end, now, without=holder)

    def _can_finish(self, count: int, end: float, now: float, without: Holder | None = None) -> bool:
        for holder in self.working():
            if holder is not without:
                count -= self._count_items_by(holder, end, now)
            if count <= 0:
                return True
        return False

    def _count_items_by(self, holder: Holder, end: float, now: float) -> int:
        """The number of further items that a peer could finish before `end`."""
        if (terms := self._terms.get(holder)) is None or not self.pass_s:
            lead_s = self.start_s(holder, now) + self.turnaround_s(holder, self._item_work) + 1e-9
            lead_s = lead_s if self.pays(holder, now) else math.inf
            terms = self._terms[holder] = _Terms(lead_s, self.task_s(holder, self._item_work), self.link_s(holder))
        last_begin, count = end - terms.lead_s, 0
        for free in self.free_at(holder, now) if last_begin > now else ():
            if free < last_begin:
                count += 1 + int((last_begin - free) / terms.task_s)
        if count and terms.link_s:
            return max(0, min(count, 1 + math.floor((last_begin - self.link_free_at(holder, now)) / terms.link_s)))
        return count
