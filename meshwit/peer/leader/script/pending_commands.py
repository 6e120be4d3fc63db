"""Queue a script's pending commands and decide which to start. Core.

Waits, inline calls and steps that a worker already holds start immediately. Other steps go through the step queue.
"""

from collections.abc import Callable, Iterator

from meshwit.lang.runtime.commands import CallCommand, Path, ScriptCommand, SleepCommand
from meshwit.peer.leader.script.recovered_work import RecoveredWork
from meshwit.peer.leader.steps.step_queue import StepQueue

type CountedCommand = tuple[ScriptCommand, int]
"""A command, and the number of results recorded when it was issued."""


class PendingCommands:
    """One job's pending commands; its length counts the new ones.

    Args:
        slots_of: total slots of the peers eligible for a command's open step.
        recovered: the previous leader's work, which continues immediately.
    """

    def __init__(self, slots_of: Callable[[Path], int], recovered: RecoveredWork) -> None:
        self._new: dict[Path, CountedCommand] = {}
        self._queue = StepQueue(slots_of)
        self._recovered = recovered

    def __len__(self) -> int:
        return len(self._new)

    def add(self, command: ScriptCommand, since: int) -> None:
        """Add a command issued after `since` results."""
        self._new[command.path] = command, since

    @property
    def new(self) -> list[ScriptCommand]:
        """Commands issued since the last `take`."""
        return [command for command, _ in self._new.values()]

    @property
    def due(self) -> bool:
        """True if there are new commands, or a waiting step may start."""
        return bool(self._new) or self._queue.due

    def take(self) -> Iterator[CountedCommand]:
        """Yield the commands to start now; each must be open or finished before the next is taken."""
        made = list(self._new.values())
        self._new.clear()
        for command, since in made:
            if isinstance(command, SleepCommand) or is_inline(command) or self._recovered.holders(command.path):
                yield command, since
            else:
                self._queue.add(command, since)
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


def is_inline(command: ScriptCommand) -> bool:
    """True for a call handled in this process, such as reading the time."""
    return isinstance(command, CallCommand) and command.call.activity.inline
