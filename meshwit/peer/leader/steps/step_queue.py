"""Queue steps of parallel branches while more of their kind are open than workers can use. Core.

Worker reports cover all open steps, and workers accept a limited number. Each kind therefore opens only enough steps
to keep the slots busy; the rest wait in command order. Kinds do not block each other, since they may run on
different peers.
"""

from collections.abc import Callable, Iterator
from typing import Final

from meshwit.lang.runtime.commands import CallCommand, Path, StepCommand
from meshwit.peer.leader.steps.step_factory import activities_of

OPEN_MIN: Final = 16
"""Minimum limit on open steps per kind. A lower value starves worker processes when calls are short."""
OPEN_PER_SLOT: Final = 4
"""Open steps of a kind for each slot: one runs, one is at the worker process, and two are on their way."""

type QueuedCommand = tuple[CallCommand | StepCommand, int]
"""A command, and the number of results recorded when the script issued it."""
type StepKind = tuple[str, str, int]
"""Outermost activity, requirement and priority of a step."""


class StepQueue:
    """The open and waiting steps of one job.

    Args:
        slots_of: total slots of the peers that may run a command's open step.
    """

    def __init__(self, slots_of: Callable[[Path], int]) -> None:
        self._slots_of = slots_of
        self._kinds: dict[Path, StepKind] = {}
        self._open: dict[StepKind, dict[Path, None]] = {}
        self._waiting: dict[StepKind, dict[Path, QueuedCommand]] = {}

    def add(self, command: CallCommand | StepCommand, since: int) -> None:
        """Add a step requested by the script."""
        kind = self._kinds[command.path] = _kind_of(command)
        self._waiting.setdefault(kind, {})[command.path] = command, since

    @property
    def due(self) -> bool:
        """True if a waiting step may start."""
        return any(self._has_room(kind) for kind in self._waiting)

    def take_due(self) -> Iterator[QueuedCommand]:
        """Yield the steps that may start now; each must be open or finished before the next is taken."""
        for kind in list(self._waiting):
            while kind in self._waiting and self._has_room(kind):
                path, made = next(iter(self._waiting[kind].items()))
                self._drop(self._waiting, kind, path)
                self._open.setdefault(kind, {})[path] = None
                yield made

    def over(self, path: Path) -> None:
        """Remove a step whose command was completed or withdrawn."""
        kind = self._kinds.pop(path, None)
        if kind is not None:
            self._drop(self._open, kind, path)
            self._drop(self._waiting, kind, path)

    def clear(self) -> None:
        """Remove all steps."""
        for collection in (self._kinds, self._open, self._waiting):
            collection.clear()

    def _has_room(self, kind: StepKind) -> bool:
        count = len(self._open.get(kind, ()))
        return count < OPEN_MIN or count < OPEN_PER_SLOT * self._slots_of(next(reversed(self._open[kind])))

    @staticmethod
    def _drop(
        steps: dict[StepKind, dict[Path, None]] | dict[StepKind, dict[Path, QueuedCommand]], kind: StepKind, path: Path
    ) -> None:
        """Remove a step from the open or the waiting ones."""
        of_kind = steps.get(kind)
        if of_kind is not None:
            of_kind.pop(path, None)
            if not of_kind:
                del steps[kind]


def _kind_of(command: CallCommand | StepCommand) -> StepKind:
    if isinstance(command, CallCommand):
        return command.call.activity.name, "", 0
    activities = activities_of(command)
    return activities[0].name if activities else "", command.options.requires, command.options.priority
