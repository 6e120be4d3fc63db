"""Where a job that has ended is opened again: before the first record of work that is done again. Adapter.

The next leader begins with the records before that place. Later work that stays is handed to it (`ResumePlan.kept`),
and it records that anew.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from meshwit.peer.leader.script.resume_plan import ResumePlan
from meshwit.peer.protocol.replication import Versions
from meshwit.peer.protocol.tasks import span
from meshwit.peer.replication.job_store import JobStorage
from meshwit.peer.replication.records import AnswerRecord, DecisionRecord, EndRecord, ResultsRecord, StepEndRecord
from meshwit.peer.replication.replay import records_of, undamaged


class Reopening(NamedTuple):
    """How a job is opened again: counts of records that its next leader begins with, where these are not all, and
    decisions about items that run again."""

    basis: Versions
    decisions: Sequence[DecisionRecord] = ()


def reopening_of(store: JobStorage, job: str, plan: ResumePlan) -> Reopening:
    """Find the place. Raises StoreError."""
    again = {path: [0] for path in plan.stale} | plan.begun | plan.skipped
    decisions = [DecisionRecord(path, span(items), True) for path, items in again.items()]
    return Reopening(undamaged(job, lambda: _basis(store, job, plan)), decisions)


def _basis(store: JobStorage, job: str, plan: ResumePlan) -> Versions:
    history = store.history(job)
    skipped = {path: set(items) for path, items in plan.skipped.items()}
    for log, first, stop in history.view():
        for number, record in enumerate(records_of(store, job, log, first, stop), first):
            match record.body:
                case ResultsRecord(path=path, parts=parts) if path in skipped:
                    is_first = any(not skipped[path].isdisjoint(part.items.numbers) for part in parts)
                case AnswerRecord(path=path) | StepEndRecord(path=path):
                    is_first = path in plan.failed or path in plan.stale or path in skipped
                case body:
                    is_first = isinstance(body, EndRecord)
            if is_first:
                return {other: 0 for other in history.versions if other[0] >= log[0]} | {log: number}
    return {}
