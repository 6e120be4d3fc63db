"""Wishes that a script has made and that have not begun: decides which of them begin now. Core.

Waits, calls that this process answers itself, and steps that a worker has already begin at once. Other steps go through
the step queue.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TypeAlias

from meshwit.lang.runtime.wishes import CallWish, Path, SleepWish, Wish
from meshwit.peer.leader.script.recovered_work import RecoveredWork
from meshwit.peer.leader.steps.step_queue import StepQueue

CountedWish: TypeAlias = tuple[Wish, int]
"""A wish, and the count of answers that were recorded when the script made it."""


class MadeWishes:
    """Wishes of one job; its length counts the new ones.

    Args:
        slots_of: slots of all peers that may run the open step of a wish.
        recovered: work of the leader before, which goes on at once.
    """

    def __init__(self, slots_of: Callable[[Path], int], recovered: RecoveredWork) -> None:
        self._new: dict[Path, CountedWish] = {}
        self._queue = StepQueue(slots_of)
        self._recovered = recovered

    def __len__(self) -> int:
        return len(self._new)

    def add(self, wish: Wish, since: int) -> None:
        """Add a wish that was made after `since` answers."""
        self._new[wish.path] = wish, since

    @property
    def new(self) -> list[Wish]:
        """Wishes that the script has made since the last `take`."""
        return [wish for wish, _ in self._new.values()]

    @property
    def due(self) -> bool:
        """True if there are new wishes, or a step that waits may begin."""
        return bool(self._new) or self._queue.due

    def take(self) -> Iterator[CountedWish]:
        """Yield the wishes that begin now; each must be open or over before the next one is taken."""
        made = list(self._new.values())
        self._new.clear()
        for wish, since in made:
            if isinstance(wish, SleepWish) or is_inline(wish) or self._recovered.holders(wish.path):
                yield wish, since
            else:
                self._queue.add(wish, since)
                yield from self._queue.take_due()
        yield from self._queue.take_due()

    def over(self, path: Path) -> None:
        """Remove a wish that was answered or withdrawn."""
        self._new.pop(path, None)
        self._queue.over(path)

    def clear(self) -> None:
        """Remove all wishes."""
        self._new.clear()
        self._queue.clear()


def is_inline(wish: Wish) -> bool:
    """True for a call that this process answers itself, such as one for the time."""
    return isinstance(wish, CallWish) and wish.call.activity.inline
