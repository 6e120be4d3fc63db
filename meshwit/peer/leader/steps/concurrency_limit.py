"""Withholds items of a step from its scheduler, to limit how many are under way. Core."""

from collections import deque
from collections.abc import Callable
from typing import Final, Protocol

from meshwit.peer.sched.effects import Effect
from meshwit.peer.sched.grid import GridScheduler

AHEAD_PER_SLOT: Final = 8
"""Items under way once a step without a limit has needed its gate."""


class StepPace(Protocol):
    """The rules of a step that runs programs. If it `is_ordered`, no item may overtake one that waits."""

    is_ordered: bool

    def limit(self, slots: int) -> int | None:
        """How many items may be under way; None for any number."""

    def find_halt(self, under_way: int) -> tuple[int, str] | None:
        """If the step ends now: the item that caused it, and the error unless that is a success."""


class ItemGate:
    """Releases the items of one step to its scheduler.

    It does nothing until there is a limit, or an item must run alone.
    """

    def __init__(self, scheduler: GridScheduler, pace: StepPace, is_settled: Callable[[int], bool]) -> None:
        self.pace = pace
        self._scheduler, self._is_settled = scheduler, is_settled
        self._waiting: deque[int] | None = None
        self._alone: deque[int] = deque()
        self._has_one_alone = False

    def isolate(self, item: int) -> None:
        """Take an item that has been set aside, to run when no other does."""
        self._alone.append(item)

    def advance(self, slots: int, now: float, *, has_parked: bool) -> list[Effect]:
        """Give the scheduler the items whose turn it is."""
        scheduler, limit, effects = self._scheduler, self.pace.limit(slots), []
        limit = 0 if has_parked and self.pace.is_ordered else limit
        if self._waiting is None:
            if limit is None and not self._alone:
                return []
            self._waiting = deque(scheduler.assignments.free())
            effects = scheduler.set_aside(list(self._waiting), now)
        under_way = scheduler.assignments.unsettled
        self._has_one_alone &= under_way > 0
        if self._alone or self._has_one_alone:
            queue, room, self._has_one_alone = self._alone, 1 - under_way, True
        else:
            queue, room = self._waiting, (AHEAD_PER_SLOT * slots if limit is None else limit) - under_way
        released: list[int] = []
        while queue and len(released) < room:
            if not self._is_settled(item := queue.popleft()):
                released.append(item)
        return effects + scheduler.bring_back(released, now) if released else effects
