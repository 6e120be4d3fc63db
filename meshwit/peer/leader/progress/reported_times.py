"""Reads the durations in a worker's report for the `TimeLedger`, and bounds them. Core."""

import contextlib
import math
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence
from typing import Any

import msgspec

from meshwit.model.ids import PeerId
from meshwit.peer.leader.progress.time_ledger import ReportOrigin, TaskTime
from meshwit.peer.leader.steps.step_run import StepRun
from meshwit.peer.sched.assignments import GivenBatch
from meshwit.peer.sched.config import SERVED_BYTES_PER_S


class RunTime(msgspec.Struct, frozen=True):
    """The durations in a `RunReply`."""

    seconds: float = 0.0
    stalled_s: float = 0.0
    moved_bytes: int = 0
    own_s: float = 0.0
    core_s: float = 0.0

    @property
    def serving_s(self) -> float:
        """The processor time that the caller's device has spent on the run's files."""
        return max(0, self.moved_bytes) / SERVED_BYTES_PER_S


def read_run_times(numbers: Sequence[int], values: Sequence[Any]) -> dict[int, RunTime]:
    """Return the durations of programs by item, from the values of a stream or the deferred writes of a script."""
    found = {}
    for number, value in zip(numbers, values, strict=False):
        match value:
            case (bytes(reply), list()) | (str(), _, [(bytes(reply), list())]):
                with contextlib.suppress(msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
                    found[number] = msgspec.msgpack.decode(reply, type=RunTime)
    return found


def find_origin(step: StepRun, peer: PeerId, name: str, worker: int, item: int) -> ReportOrigin:
    """Describe the report that begins with an item. Call it before the step records the report."""
    origin = ReportOrigin(name, worker, 0, step.activity, None if step.single else step.number, None)
    batch = step.scheduler.assignments.run_of(item, peer) if item >= 0 else None
    if batch is None:
        return origin
    units = batch.work / len(batch.items)
    units = min(max(1e-9, units), 1e18) if math.isfinite(units) else 1.0
    return origin._replace(slots=batch.owner.slots, given_at=batch.given_at, units=units)


def list_attempts(step: StepRun, items: Iterable[int]) -> list[GivenBatch]:
    """Return the batches that hold any of these items, duplicates included."""
    assignments = step.scheduler.assignments
    numbers: set[int] = set()
    for item in items:
        if 0 <= item < step.total and not step.settled(item):
            numbers.update((assignments.primary_of(item), assignments.duplicates.get(item, -1)))
    return [assignments.batches[number] for number in sorted(numbers) if number in assignments.batches]


def list_task_times(
    numbers: Sequence[int],
    seconds: Sequence[float],
    counted: Collection[int],
    runs: Mapping[int, RunTime],
    key_of: Callable[[int], Hashable],
    seconds_max: float,
) -> list[TaskTime]:
    """Return the durations of a report, which together take at most `seconds_max`."""
    if len(counted) == len(numbers) and not runs:
        return [TaskTime(len(numbers), _bound(sum(seconds), seconds_max))]
    tasks = []
    counted = set(counted)
    for number, reported_s in zip(numbers, seconds, strict=False):
        task_s = _bound(reported_s, seconds_max)
        seconds_max -= task_s
        run = runs.get(number, RunTime(task_s))
        run_s = _bound(run.seconds, task_s)
        stalled_s = _bound(run.stalled_s, run_s)
        task = TaskTime(1, task_s, number in counted, task_s - run_s, stalled_s, key_of(number), run.serving_s)
        if run.core_s > 0:
            own_s = _bound(run.own_s, run_s - stalled_s)
            task = task._replace(overhead_s=run_s - stalled_s - own_s, core_s=_bound(run.core_s, own_s))
        tasks.append(task)
    return tasks


def _bound(seconds: float, seconds_max: float) -> float:
    return max(0.0, min(seconds, seconds_max))  # in this order NaN becomes 0
