"""Estimates of the items of a Grid step before they run: their work, size and place. Core."""

from collections.abc import Sequence
from typing import Any

from meshwit.lang import compiled_script as ir
from meshwit.lang.runtime.commands import StepCommand
from meshwit.peer.sched.data_locality import DataLocality


class ItemEstimates:
    """Estimates nothing; `ActivityEstimates` does better."""

    def work(self, call: ir.Invoke, item: Any) -> float | None:
        """Work of an item, as the activity estimates it; None if it does not."""
        return None

    def learned_works(self, activity: str, items: Sequence[Any]) -> list[float] | None:
        """Work of each item as measured in an earlier run; None if unknown."""
        return None

    def file_bytes(self, command: StepCommand) -> float:
        """Size of the files that are sent with one item."""
        return 0.0

    def item_bytes(self, items: Sequence[Any]) -> float:
        """Mean size of an item in a message; 0 if unknown."""
        return 0.0

    def near(self, items: Sequence[Any]) -> DataLocality | None:
        """Peers that have the data of the items; None if unknown, or if it does not matter."""
        return None


def expected_works(estimates: ItemEstimates, activity: str, command: StepCommand) -> list[float] | None:
    """Work of each item of a step, estimated or learned; None if neither is known. Long tasks must not start last."""
    return _estimated_works(estimates, command) or estimates.learned_works(activity, command.items)


def _estimated_works(estimates: ItemEstimates, command: StepCommand) -> list[float] | None:
    if not isinstance(command.task, ir.Invoke):
        return None
    if not (len(command.task.arguments) == 1 and isinstance(command.task.arguments[0], ir.Load)):
        return None
    works: list[float] = []
    for item in command.items:
        work = estimates.work(command.task, item)
        if work is None or not 0 < work < float("inf"):
            return None
        works.append(work)
    return works
