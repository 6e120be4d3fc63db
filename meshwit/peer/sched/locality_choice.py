"""Chooses the next batch of a peer when the location of the items' data is known.

Delay scheduling (Zaharia, Borthakur, Sen Sarma et al. 2010) lets a job wait briefly for a machine that has its data.
Here moving and waiting are compared. Items whose data is on the peer come first, then items whose data is on no working
peer. An item with data elsewhere is chosen only if the peer, after moving the data, would finish it before the peers
with the data finish theirs; then the last one of a group, which those peers would reach last. Before any task has
ended, its length is unknown. Then the peer must have waited as long as moving takes, so that at most twice the
necessary time is lost.
"""

import heapq
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from meshwit.model.ids import PeerId
from meshwit.peer.sched.assignments import Holder, Reason
from meshwit.peer.sched.batch_choice import BatchChoice
from meshwit.peer.sched.data_locality import DataGroup, GroupedPending
from meshwit.peer.sched.forecast import Forecast
from meshwit.peer.sched.initial_shares import shares

_LOOKED_AT_MAX: Final = 16
"""Number of groups compared for one peer: those with the most work."""


class LocalityChoice(BatchChoice):
    """Chooses for one peer at a time, by the location of the data."""

    declines_max = 1_000_000
    """A peer that gets nothing lacks the data, which says nothing about other peers."""

    def __init__(self, forecast: Forecast, pending: GroupedPending, *, shrinking: bool, singly: bool = False) -> None:
        super().__init__(forecast, shrinking=shrinking, singly=singly)
        self._groups = pending
        self._waiting_since: float | None = None

    def ahead(self, holder: Holder) -> int:
        """A peer that must move data always has one batch waiting: the data moves while the slot is busy."""
        moves = not self._singly and bool(self._groups.count) and not self._groups.groups_at(holder.peer)
        return 2 if moves else super().ahead(holder)

    def choose(self, holder: Holder, now: float) -> tuple[Sequence[int], float, Reason] | None:
        if self._waiting_since is None:
            self._waiting_since = now
        if not self._groups.count:
            return None
        working = {each.peer: each for each in self._forecast.working()}
        near = _most_loaded(self._groups.groups_at(holder.peer))
        if near:
            chosen = max(near, key=lambda each: self._others_end(each, working, holder, now))
            if self._forecast.rates.measured:
                found = self._from_front(chosen, holder, now)
            else:  # without rates, the speed of the other peers is unknown
                found = self._groups.take_positions(
                    self._fitting_positions(iter(chosen.positions), *self._size(holder))
                )
            if found is not None:
                return *found, Reason.NEAR
        others = [each for each in self._groups.groups.values() if each.positions and holder.peer not in each.peers]
        for group in others:
            if working.keys().isdisjoint(group.peers):
                found = self._from_front(group, holder, now)
                if found is not None:
                    measured = self._forecast.rates.measured
                    return *found, Reason.SHARE if measured else Reason.LEARNING
        groups = _most_loaded(each for each in others if not working.keys().isdisjoint(each.peers))
        ends = [(self._others_end(each, working, None, now), each) for each in groups]
        found = self._from_elsewhere(sorted(ends, key=lambda each: -each[0]), holder, now)
        return None if found is None else (*found, Reason.FETCHED)

    def at_least_one(self, holders: Iterable[Holder], now: float) -> tuple[Holder, Sequence[int], float] | None:
        """One item for the peer that would finish it first. Needed when no peer has any, since no event would
        follow."""
        position = self._groups.head
        item = self._groups.item_at(position)
        ends = [
            (self._begin(holder, [item], now) + self._forecast.pace_s(holder), holder.index, holder)
            for holder in holders
            if self.has_room(holder, now)
        ]
        return None if not ends else (min(ends)[2], *self._groups.take_positions([position]))

    # --- data here, or on no peer -------------------------------------------------------------------------------

    def _from_front(self, group: DataGroup, holder: Holder, now: float) -> tuple[Sequence[int], float] | None:
        """The first items of a group, as many as fit a batch, unless other peers would have finished them earlier."""
        pace = self._forecast.pace_s(holder)
        work, count_max = self._size(holder)
        taken = self._fitting_positions(iter(group.positions), work, count_max)
        for positions in (taken, taken[:1], group.positions[-1:]):
            if self._is_worthwhile(positions, holder, pace, now):
                return self._groups.take_positions(positions)
        return None

    def _is_worthwhile(self, positions: Sequence[int], holder: Holder, pace: float, now: float) -> bool:
        items = [self._groups.item_at(each) for each in positions]
        work = sum(self._groups.work_of_position(each) for each in positions)
        begin, moving = self._begin(holder, items, now), sum(self._groups.near.move_s.get(each, 0.0) for each in items)
        end = begin + work * pace
        if not self._forecast.rates.measured:
            moving = 0.0  # paces are not in seconds yet
        return self._forecast.needed(holder, end - moving, now)

    def _fitting_positions(self, positions: Iterator[int], work: float, count_max: int) -> list[int]:
        """At least one position, then as many as fit."""
        taken = [next(positions)]
        left = work - self._groups.work_of_position(taken[0])
        for position in positions:
            left -= self._groups.work_of_position(position)
            if left < 0 or len(taken) >= count_max:
                break
            taken.append(position)
        return taken

    def _begin(self, holder: Holder, items: Sequence[int], now: float) -> float:
        """Time at which a slot is free and the data is there."""
        free = self._forecast.free_at(holder, now)[0]
        if not self._forecast.rates.measured:
            return free
        return max(free, self.ready_at(holder, items, now))

    def ready_at(self, holder: Holder, items: Sequence[int], now: float) -> float:
        """Time at which the data of the items would be there, after data that is already on its way."""
        moving = self._forecast.moving_s(holder, items)
        if not moving:
            return now
        return max(now, *(batch.ready_at for batch in holder.queue.values()), now) + moving

    # --- data on other peers ------------------------------------------------------------------------------------

    def _others_end(self, group: DataGroup, working: Mapping[PeerId, Holder], but: Holder | None, now: float) -> float:
        """Time at which the first peer with the data of a group would have finished all pending work there."""
        found = float("inf")
        for peer in group.peers:
            each = working.get(peer)
            if each is not None and each is not but:
                speed = each.slots / self._forecast.pace_s(each)
                found = min(found, self._forecast.free_at(each, now)[0] + self._groups.work_at(each.peer) / speed)
        return found

    def _from_elsewhere(
        self, ends: Sequence[tuple[float, DataGroup]], holder: Holder, now: float
    ) -> tuple[Sequence[int], float] | None:
        """The last items of the group that would end last, if they would end earlier on this peer."""
        if not ends:
            return None
        if not self._forecast.rates.measured:
            return self._unmeasured(ends[0][1], holder, now)
        pace = self._forecast.pace_s(holder)
        for end, group in ends:
            positions = self._profitable_positions(group, end, holder, pace, now)
            if positions and self._is_worthwhile(positions, holder, pace, now):
                return self._groups.take_positions(positions)
        return None

    def _profitable_positions(self, group: DataGroup, end: float, holder: Holder, pace: float, now: float) -> list[int]:
        """Positions from the end of a group, as long as they end earlier here than there."""
        work, count_max = self._size(holder)
        taken: list[int] = []
        items: list[int] = []
        done = 0.0
        for position in reversed(group.positions):
            more = self._groups.work_of_position(position)
            if taken and (done + more > work or len(taken) >= count_max):
                break
            begin = self._begin(holder, [*items, self._groups.item_at(position)], now)
            if begin + (done + more) * pace >= end:
                break
            taken.append(position)
            items.append(self._groups.item_at(position))
            done += more
            end -= more * pace / max(1, holder.slots)
        return taken

    def _unmeasured(self, group: DataGroup, holder: Holder, now: float) -> tuple[Sequence[int], float] | None:
        position = group.positions[-1]
        moving = self._forecast.moving_s(holder, [self._groups.item_at(position)])
        assert self._waiting_since is not None
        if holder.queue or holder.running or now - self._waiting_since < moving:
            return None
        return self._groups.take_positions([position])


def take_local_batches(
    forecast: Forecast, pending: GroupedPending, now: float
) -> Iterator[tuple[Holder, Sequence[int], float]]:
    """Take all pending items: each peer's share by rate, if possible of items whose data it has.

    Yields:
        The peer, its items and their total work.
    """
    plan = [(holder, share.share * pending.work) for holder, share in shares(forecast, now)]
    left = {holder.index: quota for holder, quota in plan}
    for elsewhere in (False, True):
        for holder, _ in plan:
            groups = [
                group
                for group in pending.groups.values()
                if group.positions and (elsewhere or holder.peer in group.peers)
            ]
            for group in sorted(groups, key=lambda each: len(each.peers)):
                while group.positions and left[holder.index] >= 0.5 * pending.work_of_position(group.positions[0]):
                    items, work = pending.take_positions(group.positions[:1])
                    left[holder.index] -= work
                    yield holder, items, work
    while pending.count and plan:
        holder = max(plan, key=lambda each: left[each[0].index])[0]
        last, work = pending.take(pending.head, 0.0, 1)
        left[holder.index] -= work
        yield holder, last, work


def _most_loaded(groups: Iterable[DataGroup]) -> list[DataGroup]:
    return heapq.nlargest(_LOOKED_AT_MAX, groups, key=lambda each: each.work)
