"""Batches in the worker processes, and the reports that their leaders get of them. Core.

The pool knows a batch by a number of this peer; the leader gets its own numbers. Results of a replicated step are
retained until they are durable elsewhere, and nothing is sent while the step has no leader.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import msgspec

from meshwit.codec import Buffer
from meshwit.peer.protocol.tasks import BatchesBegun, TaskResults
from meshwit.peer.worker.effects import Effect, SendToLeader, SubmitBatch
from meshwit.peer.worker.hosted_step import HostedStep, RunningBatch, WaitingBatch
from meshwit.peer.worker.retained_results import RetainedResults


class PoolBatches:
    """Batches by their number in the pool."""

    def __init__(self, retained: RetainedResults) -> None:
        self._retained = retained
        self._steps: dict[int, HostedStep] = {}

    def __len__(self) -> int:
        return len(self._steps)

    def submit(self, step: HostedStep, waiting: WaitingBatch) -> SubmitBatch:
        """Move a batch from its step's queue to the pool."""
        step.queue.remove(waiting)
        step.running[waiting.number] = RunningBatch(waiting.batch.batch, waiting.batch.items.numbers)
        self._steps[waiting.number] = step
        return SubmitBatch(waiting.number, step.number, waiting.batch, waiting.buffers)

    def step_number(self, number: int) -> int:
        """Number in the pool of a batch's step; 0 if the batch is gone."""
        step = self._steps.get(number)
        return 0 if step is None else step.number

    def begun(self, number: int) -> list[Effect]:
        """Report that a worker process began a batch."""
        step = self._steps.get(number)
        if step is None:
            return []
        batch = step.running[number]
        batch.begun = True
        if step.orphaned_at is not None or not batch.wanted:
            return []
        return [SendToLeader(step.leader, BatchesBegun(step.opened.step, [batch.number]))]

    def done(self, number: int, results: TaskResults, buffers: Sequence[Buffer]) -> list[Effect]:
        """Report results of items of a batch; their `step` and `number` are filled in here."""
        step = self._steps.get(number)
        if step is None or not step.running[number].wanted:
            return []
        sent = 0
        if step.replicated:
            step.running[number].settled.update(results.items.numbers)
            if not results.failures:
                sent = step.sent = step.sent + 1
                heard_by = step.term if step.orphaned_at is None else None
                self._retained.add(step.key, (step.opening, sent), results, buffers, heard_by, step.origin)
        if step.orphaned_at is not None:
            return []
        message = msgspec.structs.replace(results, step=step.opened.step, number=sent)
        return [SendToLeader(step.leader, message, buffers)]

    def taken_back(self, number: int, items: Iterable[int]) -> None:
        """Note items that were taken back from the pool; `TaskHost.recalled` follows."""
        step = self._steps.get(number)
        if step is not None and step.replicated:
            step.running[number].settled.update(items)

    def ended(self, number: int, now: float) -> None:
        """Drop a batch that will report nothing more."""
        step = self._steps.pop(number, None)
        if step is not None:
            step.running.pop(number, None)
            step.active_at = now

    def forget(self, step: HostedStep) -> None:
        """Drop the batches of a step that has ended."""
        for number in step.running:
            self._steps.pop(number, None)

    def check(self) -> None:
        """Assert the invariants."""
        for number, step in self._steps.items():
            assert number in step.running
