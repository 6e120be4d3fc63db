"""The memory of a family of processes, with the pages that they share counted once."""

from collections.abc import Callable, Collection
from typing import TYPE_CHECKING, Final

from meshwit.system import SYSTEM

if TYPE_CHECKING:
    import psutil

_READINGS_MAX: Final = 3


def shared_total(
    family: Collection[psutil.Process],
    limit: int,
    estimate: Callable[[psutil.Process], int],
    *,
    anonymous: bool = False,
) -> int:
    """The sum of proportional sizes in bytes, using `estimate` for a process that has none. Blocks.

    A process that exits during a reading passes its share on, which then counts twice. So a sum above the `limit`
    is read again.
    """

    def measure(process: psutil.Process) -> int:
        size = SYSTEM.proportional_bytes(process.pid, anonymous=anonymous)
        return estimate(process) if size is None else size

    for _ in range(_READINGS_MAX):
        if (total := sum(map(measure, family))) <= limit:
            break
    return total
