"""Queue a script's pending commands and decide which to start. Core.

Waits, inline calls and steps that a worker already holds start immediately. Other steps go through the step queue.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TypeAlias

from meshwit.lang.runtime.wishes import CallWish, Path, SleepWish, Wish
from meshwit.peer.leader.script.recovered_work import RecoveredWork
from meshwit.peer.leader.steps.step_queue import StepQueue

CountedWish: TypeAlias = tuple[Wish, int]
"""A command, and the number of results recorded when it was issued."""


class MadeWishes:
    """One job's pending commands; its length counts the new ones.

    Args:
        slots_of: total slots of the peers eligible for a command's open step.
        recovered: the previous leader's work, which continues immediately.
    """

    def __init__(self, slots_of: Callable[[Path], int], recovered: RecoveredWork) -> None:
        self._new: dict[Path, CountedWish] = {}
        self._queue = StepQueue(slots_of)
        self._recovered = recovered

    def __len__(self) -> int:
        return len(self._new)

    def add(self, wish: Wish, since: int) -> None:
        """Add a command issued after `since` results."""
        self._new[wish.path] = wish, since

    @property
    def new(self) -> list[Wish]:
        """Commands issued since the last `take`."""
        return [wish for wish, _ in self._new.values()]

    @property
    def due(self) -> bool:
        """True if there are new commands, or a waiting step may start."""
        return bool(self._new) or self._queue.due

    def take(self) -> Iterator[CountedWish]:
        """Yield the commands to start now; each must be open or finished before the next is taken."""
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
        """Remove a completed or withdrawn command."""
        self._new.pop(path, None)
        self._queue.over(path)

    def clear(self) -> None:
        """Remove all commands."""
        self._new.clear()
        self._queue.clear()


def is_inline(wish: Wish) -> bool:
    """True for a call handled in this process, such as reading the time."""
    return isinstance(wish, CallWish) and wish.call.activity.inline
