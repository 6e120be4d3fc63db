"""Say why a job has no running task, and when it should start. Core.

Workers decide what runs; this module only explains it from the list of jobs, using the same order.
"""

from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

from meshwit.model.display_text import count_text
from meshwit.peer.control.views import JobView

REPORTED_WITHIN_S: Final = 2.5
"""A younger job may be running before its workers have reported it."""


def queue_position(job: JobView) -> tuple[int, float]:
    """The sort key of a person's jobs."""
    return -job.priority, job.started


def with_waiting(jobs: Sequence[JobView], slots_max: Mapping[str, int], busy_slots: int, now: float) -> list[JobView]:
    """Fill in `waiting` and `starts_at`.

    Args:
        jobs: newest first, with their owners and slots.
        slots_max: limits by owner id.
        busy_slots: tasks that run in the mesh, including those of jobs that are not listed.
    """
    running = sorted(
        (job for job in jobs if job.state == "running" and (job.has_tasks or job.slots)), key=queue_position
    )
    earlier_s = {(job.name, job.file): job.elapsed_s for job in reversed(jobs) if job.state == "completed"}
    # On average, one of a job's tasks ends in each such interval.
    next_slot_s = min((pace for job in running if (pace := _item_s(job)) is not None), default=None)
    queues: dict[str, list[JobView]] = {}
    explained = {}
    for job in running:
        ahead = queues.setdefault(job.owner_id, [])
        if job.waiting and not job.slots:  # its leader has no worker for it, so it delays nobody
            continue
        if job.waiting:
            explained[job.id] = msgspec.structs.replace(job, waiting="")
        elif not job.slots and job.elapsed_s >= REPORTED_WITHIN_S:
            used, limit = (
                sum(each.slots for each in running if each.owner_id == job.owner_id),
                slots_max.get(job.owner_id),
            )
            if not job.interactive and any(each.slots for each in ahead):
                more = f" and {count_text(len(ahead) - 1, 'other job')}" if len(ahead) > 1 else ""
                owners = " and ".join(
                    dict.fromkeys(each.owner for each in reversed(ahead))
                )  # links use their host's share
                reason, wait_s = f"behind {ahead[-1].label}{more} of {owners}", _drain_s(ahead, earlier_s)
            elif limit and used >= limit:
                reason, wait_s = f"for one of the {count_text(limit, 'slot')} that {job.owner} may use", next_slot_s
            elif busy_slots:
                reason, wait_s = "for a free slot", next_slot_s
            else:
                reason, wait_s = "for a device that is available and has its files", None
            explained[job.id] = msgspec.structs.replace(
                job, waiting=reason, starts_at=None if wait_s is None else now + wait_s
            )
        if not job.interactive:
            ahead.append(job)
    return [explained.get(job.id, job) for job in jobs]


def _item_s(job: JobView) -> float | None:
    if not job.slots or job.remaining_s is None or job.total <= job.done:
        return None
    return job.remaining_s / (job.total - job.done)


def _drain_s(ahead: Sequence[JobView], earlier_s: Mapping[tuple[str, str], float]) -> float | None:
    """How long these jobs will take: by their forecast, the pace of a running job of that name, or an earlier run."""
    paces = {job.name: pace for job in ahead if (pace := _item_s(job)) is not None}
    total = 0.0
    for job in ahead:
        if job.slots and job.remaining_s is not None:
            total += job.remaining_s
        elif job.name in paces and job.total:
            total += paces[job.name] * (job.total - job.done)
        elif (job.name, job.file) in earlier_s:
            total += earlier_s[job.name, job.file] * (1 - job.done / max(1, job.total))
        else:
            return None
    return total
