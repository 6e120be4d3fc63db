"""What the task loop of a worker process and the file view of its tasks know of each other."""

from collections.abc import Callable
from typing import Any, ClassVar, Final

HOLD_S: Final = 1.0
"""The longest time for which a result waits for others, and for which a status serves further tasks."""
SINGLE_AFTER_CONFLICT: Final = 100
"""After a conflict, this many tasks share nothing with their batches."""


class SlotBatch:
    """The tasks that this process has been given together.

    Attributes:
        current: the batch of the running task; None outside a worker process.
        items: by position. Those of ended tasks are None.
        position: that of the running task.
        held: the position of the latest task whose result may wait for those of the next ones.
        commit: is called before results are sent, from any thread. It returns the errors of the tasks that turn out
            not to count, by position.
    """

    __slots__ = ("commit", "held", "items", "position")
    current: ClassVar[SlotBatch | None] = None

    def __init__(self) -> None:
        self.items: list[Any] = []
        self.position = self.held = -1
        self.commit: Callable[[], dict[int, BaseException]] | None = None
