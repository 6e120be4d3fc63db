"""The location of items' data: groups pending items by the peers that have their data, and estimates the time to move
it.

Used only for steps of a few thousand items with large data. Other steps use the plain base classes, and pay nothing for
it.
"""

from bisect import bisect_left, insort
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING

import msgspec

from meshwit.lazy import lazy_module
from meshwit.model.ids import PeerId
from meshwit.peer.sched.assignments import Holder
from meshwit.peer.sched.config import SchedulerConfig
from meshwit.peer.sched.forecast import Forecast
from meshwit.peer.sched.pending import Pending
from meshwit.peer.sched.rate_model import RateModel

if TYPE_CHECKING:
    import numpy as np
    import numpy.typing as npt
else:
    np = lazy_module("numpy")


class DataLocality(msgspec.Struct, frozen=True):
    """Location of the data of items. Items that are not listed have no known data, and cost nothing to move.

    Attributes:
        peers: by item: the peers that have all its data.
        move_s: by item: seconds to move the data to any other peer.
    """

    peers: Mapping[int, frozenset[PeerId]]
    move_s: Mapping[int, float]


class DataGroup:
    """Pending items whose data is on the same peers.

    Attributes:
        positions: positions of the items, in order.
        work: work of all of them.
    """

    __slots__ = ("peers", "positions", "work")

    def __init__(self, peers: frozenset[PeerId]) -> None:
        self.peers = peers
        self.positions: list[int] = []
        self.work = 0.0


class GroupedPending(Pending):
    """Pending items, also grouped by the location of their data.

    Attributes:
        groups: by the peers that have the data; empty groups stay.
    """

    def __init__(
        self, near: DataLocality, works: npt.NDArray[np.float64] | None, count: int, free: Iterable[int] | None = None
    ) -> None:
        self.near = near
        self.groups: dict[frozenset[PeerId], DataGroup] = {}
        self._at: dict[PeerId, list[DataGroup]] = {}
        super().__init__(works, count, free)

    def groups_at(self, peer: PeerId) -> list[DataGroup]:
        """Groups whose data is on this peer."""
        return [each for each in self._at.get(peer, ()) if each.positions]

    def work_at(self, peer: PeerId) -> float:
        """Pending work whose data is on this peer."""
        return sum(each.work for each in self._at.get(peer, ()))

    def item_at(self, position: int) -> int:
        """The item at a position."""
        return position if self._order is None else int(self._order[position])

    def work_of_position(self, position: int) -> float:
        """The work of the item at a position."""
        return 1.0 if self._sorted is None else float(self._sorted[position])

    def take_positions(self, positions: Sequence[int]) -> tuple[list[int], float]:
        """Take the items at any positions.

        Returns:
            The items, and their total work.
        """
        work = 0.0
        for position in positions:
            work += self.take(position, 0.0, 1)[1]
        return [self.item_at(each) for each in positions], work

    def moving_s(self, peer: PeerId, items: Iterable[int]) -> float:
        """Seconds to move the missing data of these items to a peer."""
        peers, move_s = self.near.peers, self.near.move_s
        return sum(move_s.get(item, 0.0) for item in items if peer not in peers.get(item, ()))

    def _begin_with(self, free: Iterable[int], count: int) -> None:
        super()._begin_with(free, count)
        for start, end in zip(self._starts, self._ends, strict=True):
            self._enter(start, end)

    def _insert(self, start: int, end: int) -> None:
        super()._insert(start, end)
        self._enter(start, end)

    def _cut(self, index: int, start: int, end: int) -> None:
        super()._cut(index, start, end)
        for position in range(start, end):
            group = self._group_of(position)
            del group.positions[bisect_left(group.positions, position)]
            group.work = group.work - self.work_of_position(position) if group.positions else 0.0

    def _enter(self, start: int, end: int) -> None:
        for position in range(start, end):
            group = self._group_of(position)
            insort(group.positions, position)
            group.work += self.work_of_position(position)

    def _group_of(self, position: int) -> DataGroup:
        peers = self.near.peers.get(self.item_at(position), frozenset())
        group = self.groups.get(peers)
        if group is None:
            group = self.groups[peers] = DataGroup(peers)
            for peer in peers:
                self._at.setdefault(peer, []).append(group)
        return group


class MovingForecast(Forecast):
    """A forecast that includes the time to move data."""

    moves = True

    def __init__(self, config: SchedulerConfig, rates: RateModel, pending: GroupedPending) -> None:
        super().__init__(config, rates, pending)
        self._grouped = pending

    def moving_s(self, holder: Holder, items: Iterable[int]) -> float:
        return self._grouped.moving_s(holder.peer, items) * self.slowdown(holder)
