"""Numbers the worker processes of each tenant on a device from 1, whichever of its pools they belong to.

Programs use the number as an index, such as that of a GPU. So a new process gets the lowest one that is free.
"""

import itertools
from collections.abc import Hashable


class WorkerNumbers:
    """The numbers of the processes that may still get a task."""

    def __init__(self) -> None:
        self._held: dict[Hashable, tuple[str, int]] = {}

    def assign(self, process: Hashable, tenant: str) -> int:
        """Return the number of a process, which it keeps until `release`."""
        if process not in self._held:
            taken = {number for owner, number in self._held.values() if owner == tenant}
            self._held[process] = tenant, next(number for number in itertools.count(1) if number not in taken)
        return self._held[process][1]

    def release(self, process: Hashable) -> None:
        """Free the number of a process that is ending, if it has one."""
        self._held.pop(process, None)
