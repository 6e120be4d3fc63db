"""Forecasts when slots become free and when the step will end, from rates and reports."""

from __future__ import annotations

import heapq
from collections.abc import Iterable
from typing import Final

from meshwit.model.outsiders import is_outsider
from meshwit.peer.sched.assignments import GivenBatch, Holder
from meshwit.peer.sched.config import LINK_BYTES_PER_S, SchedulerConfig
from meshwit.peer.sched.pending import Pending
from meshwit.peer.sched.rate_model import RateModel

_PREFETCH: Final = 200
_PREFETCH_ROUND_TRIPS: Final = 20
_SMALL_MESH_SLOTS: Final = 16
_SUM_S: Final = 0.01
_PASS_S_PER_SLOT: Final = 5e-5
RETURN_S_MIN: Final = 0.05
"""A result that is less late than this shows a busy device rather than a transfer."""
PATIENCE_S: Final = 5.0
"""Time without any result after which idle peers get items although others seem to be quicker."""


class Forecast:
    """Forecast over all peers of a step.

    Attributes:
        holders: the peers, in the order in which they joined.
        slots: slots of all peers that are not frozen.
        speed: their work per second.
        moves: it includes the time to move data.
    """

    moves = False

    def __init__(self, config: SchedulerConfig, rates: RateModel, pending: Pending) -> None:
        self.config = config
        self.rates = rates
        self.pending = pending
        self.holders: list[Holder] = []
        self.slots = 0
        self.speed = 0.0
        self._item_work = pending.work / pending.count if pending.count else 1.0
        self._summed_at = float("-inf")
        self._end = (float("-inf"), 0.0)

    @property
    def delay_s(self) -> float:
        """Seconds from a decision to the start of a task; 0 until paces are calibrated in seconds."""
        return self.config.delay_s if self.rates.measured else 0.0

    @property
    def pass_s(self) -> float:
        """Minimum interval between scans of all peers; grows with the mesh."""
        return 0.0 if self.slots <= _SMALL_MESH_SLOTS else self.slots * _PASS_S_PER_SLOT

    def update_totals(self, now: float, *, force: bool = False) -> None:
        """Update `slots` and `speed`."""
        if force or now > self._summed_at + max(self.pass_s, _SUM_S):
            self._summed_at = now
            working = [each for each in self.holders if not each.frozen]
            self.slots = sum(each.slots for each in working)
            self.speed = sum(each.slots / self.pace_s(each) for each in working if not each.is_burden)

    def pace_s(self, holder: Holder) -> float:
        """Seconds per unit of work on one slot. At another site, the link may supply the slots more slowly."""
        pace_s = holder.rate.median_s * self.rates.mean_factor
        if holder.path is None or not self.rates.measured:
            return pace_s
        if self.pending.count and self.pending.work > 0:
            self._item_work = self.pending.work / self.pending.count
        return max(pace_s, holder.slots * self.config.send_s * self.slowdown(holder) / self._item_work)

    def slowdown(self, holder: Holder) -> float:
        """How many times longer data takes to reach a peer than on a local link."""
        return 1.0 if holder.path is None else max(1.0, LINK_BYTES_PER_S / holder.path.bytes_per_s)

    def round_trip_s(self, holder: Holder) -> float:
        """The round trip that a peer at another site adds to `delay_s`."""
        return holder.path.round_trip_s if holder.path is not None and self.rates.measured else 0.0

    def moving_s(self, holder: Holder, items: Iterable[int]) -> float:
        """Seconds to move the missing data of these items to a peer; 0 if nothing is known about data."""
        return 0.0

    def prefetches(self, holder: Holder) -> bool:
        """True if tasks are so short that waiting for the next costs more than placing it early."""
        if not self.rates.measured or not self.pending.count:
            return True
        task_s = self.pace_s(holder) * self.pending.work / self.pending.count
        wait_s = self.round_trip_s(holder) + holder.return_s
        return task_s < _PREFETCH * self.config.delay_s + _PREFETCH_ROUND_TRIPS * wait_s

    def note_return(self, batch: GivenBatch | None, task_s: float, now: float) -> None:
        """Learn from the result of a single task how long results travel. A first one also includes start-up."""
        if batch is None or not batch.started or len(batch.items) > 1 or is_outsider(batch.owner.peer):
            return
        if (holder := batch.owner).rate.whole.count >= holder.slots:
            late_s = now - batch.since - task_s - self.round_trip_s(holder)
            holder.return_s = late_s if late_s > RETURN_S_MIN else 0.0

    def working(self) -> Iterable[Holder]:
        """Peers that are not frozen and have slots."""
        return (each for each in self.holders if each.slots and not each.frozen)

    def remaining_s(self, batch: GivenBatch, now: float) -> float:
        """Remaining seconds of a batch, without batches that wait before it."""
        pace = self.pace_s(batch.owner)
        if not batch.started:
            return batch.left_work * pace
        elapsed = max(0.0, now - batch.since)
        if not self.rates.measured:
            # Paces are not in seconds yet. After a while without results, estimates from earlier, shorter runs are
            # unreliable, and idle peers would wait needlessly.
            return batch.left_work * pace if elapsed < PATIENCE_S else max(batch.left_work * pace, elapsed)
        if batch.left == 1:
            return max(0.0, self.rates.expected_s(batch.owner.rate, batch.left_work, elapsed) - elapsed)
        ahead = batch.left_work * pace - elapsed
        return ahead if ahead > 0 else pace * batch.left_work / batch.left / 2 - ahead

    def free_at(self, holder: Holder, now: float) -> list[float]:
        """Times at which the slots of a peer become free, as a heap; empty without slots."""
        cached = holder.free_at
        if cached is not None and self.pass_s and cached and cached[0] > now:
            return cached
        running = [now + self.remaining_s(batch, now) for batch in holder.running.values()]
        idle = holder.slots - len(running)
        if idle > 0:
            running += [now + self.delay_s + self.round_trip_s(holder)] * idle
            heapq.heapify(running)
        else:
            running = sorted(running)[-holder.slots :] if holder.slots else []
        if running and holder.queue:
            pace = self.pace_s(holder)
            for batch in holder.queue.values():
                begin = running[0] if running[0] > batch.ready_at else batch.ready_at
                heapq.heapreplace(running, begin + batch.left_work * pace)
        holder.free_at = running
        return running

    def queued_ends(self, holder: Holder, now: float) -> list[tuple[float, GivenBatch]]:
        """Expected end of each waiting batch, in order."""
        times = [now + self.remaining_s(batch, now) for batch in holder.running.values()]
        times += [now + self.delay_s + self.round_trip_s(holder)] * max(0, holder.slots - len(times))
        if not times:
            return [(float("inf"), batch) for batch in holder.queue.values()]
        heapq.heapify(times)
        pace = self.pace_s(holder)
        ends = []
        for batch in holder.queue.values():
            end = max(times[0], batch.ready_at) + batch.left_work * pace
            heapq.heapreplace(times, end)
            ends.append((end + holder.return_s, batch))
        return ends

    def end(self, now: float) -> float:
        """Time at which all would end if pending work could be divided freely over the slots as they become free."""
        if self.pass_s and now < self._end[0] + self.pass_s:
            return self._end[1]
        entries = sorted((time, 1 / self.pace_s(each)) for each in self.working() for time in self.free_at(each, now))
        speed, level, volume = 0.0, float("inf"), self.pending.work
        for time, rate in entries:
            if time >= level:
                break
            speed += rate
            volume += rate * time
            level = volume / speed
        self._end = (now, level)
        return level

    def soonest_elsewhere(self, holder: Holder, work: float, now: float) -> float:
        """Earliest time at which another peer could finish a task of this much work, if it got it now."""
        return min(
            (self.free_at(each, now)[0] + work * self.pace_s(each) for each in self.working() if each is not holder),
            default=float("inf"),
        )

    def needed(self, holder: Holder, end: float, now: float) -> bool:
        """True if the other peers could not finish all pending items by `end`, when this peer would finish its next
        one.

        For equal items this gives the best assignment: item n goes to the n-th earliest end (list scheduling by
        earliest completion, Graham 1966).
        """
        others = self.speed - holder.slots / self.pace_s(holder)
        if others * (end - now) < self.pending.work:
            return True
        mean = self.pending.work / self.pending.count
        wanted = self.pending.count
        for other in self.working():
            if other is holder or other.is_burden:
                continue
            task_s = mean * self.pace_s(other)
            for free in self.free_at(other, now):
                if (time := free + other.return_s) + task_s < end:
                    wanted -= int((end - time) / task_s - 1e-9)
            if wanted <= 0:
                return False
        return True
