"""Find where to reopen a finished job: before the first record of work to redo. Adapter.

The next leader starts from the records before that point. It receives later work that is kept (`ResumePlan.kept`)
and records it again.
"""

from collections.abc import Sequence
from typing import NamedTuple

from meshwit.peer.leader.script.resume_plan import ResumePlan
from meshwit.peer.protocol.replication import Versions
from meshwit.peer.protocol.tasks import span
from meshwit.peer.replication.records import (
    AnswerRecord,
    ChangesRecord,
    DecisionRecord,
    EndRecord,
    ResultsRecord,
    StepEndRecord,
)
from meshwit.peer.replication.store.job_store import JobStorage
from meshwit.peer.replication.store.replay import records_of, retry_on_corruption


class Reopening(NamedTuple):
    """How to reopen a job: record counts for the logs that are cut short, and decisions about items to rerun.

    The `changes` beyond the cut are recorded again, since the job's folder keeps them.
    """

    basis: Versions
    decisions: Sequence[DecisionRecord] = ()
    changes: Sequence[ChangesRecord] = ()


def find_reopening(store: JobStorage, job: str, plan: ResumePlan) -> Reopening:
    """Find the reopening point. Raises StoreError."""
    again = {path: [0] for path in plan.stale} | plan.begun | plan.skipped
    decisions = [DecisionRecord(path, span(items), True) for path, items in again.items()]
    basis = retry_on_corruption(job, lambda: _basis(store, job, plan))
    return Reopening(basis, decisions, retry_on_corruption(job, lambda: _list_cut_changes(store, job, basis)))


def _list_cut_changes(store: JobStorage, job: str, basis: Versions) -> list[ChangesRecord]:
    return [
        record.body
        for log, _, stop in store.history(job).view()
        for record in records_of(store, job, log, basis.get(log, stop), stop)
        if isinstance(record.body, ChangesRecord)
    ]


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
