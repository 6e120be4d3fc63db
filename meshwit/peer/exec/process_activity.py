"""Describe a worker's activity from its progress page, without messaging it."""

from __future__ import annotations

from collections.abc import Sequence

from meshwit.events import Lane
from meshwit.peer.exec.pool_ledger import RunRecord
from meshwit.peer.exec.progress_page import Progress


def lane(
    slot: int,
    worked: tuple[int, float],
    run: RunRecord | None,
    at: Progress | None,
    activity: str,
    numbers: Sequence[int],
) -> Lane:
    """The activity of one slot.

    Args:
        slot: index of the slot.
        worked: number of tasks done so far, and the seconds that they took.
        run: the unfinished run of its worker process, if any.
        at: content of its progress page.
        activity: the activity that the run applies.
        numbers: the item numbers of the run's batch.
    """
    done, busy_s = worked
    if run is None or at is None:
        return Lane(slot, "idle", tasks_done=done, busy_s=busy_s)
    item = None
    if at.serial == run.serial and at.position < len(run.positions) and numbers:
        item = numbers[run.positions[at.position]]
    fraction = None if item is None else at.fraction
    return Lane(slot, "running" if at.serial else "starting", activity, item, done, busy_s, fraction)
