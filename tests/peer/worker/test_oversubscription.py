"""Tasks that share slots take no more of a device than others do."""

from collections import Counter

import pytest

from meshwit.model.job_options import JobTicket
from meshwit.requirements.resources import Resources
from tests.peer.worker.host_harness import ADA, BOB, HostHarness


def open_sharing(hosting, processes_max=100, **fields):
    hosting.open(ADA, resources=Resources(tasks_per_slot=3), **fields)
    step = hosting.host.find(ADA, 1)
    hosting.host.slot_grants.oversubscribe(step, processes_max)
    step.is_counted = True
    hosting.assign(ADA, 1, *([item] for item in range(20)))
    hosting.advance(0)


@pytest.mark.parametrize(
    ("slots", "fields", "tasks"),
    [(4, {}, 12), (4, {"processes_max": 9}, 8), (4, {"cores": 2}, 2), (4, {"memory_bytes": 1}, 4), (2, {}, 2)],
)
def test_a_step_runs_as_many_tasks_as_it_is_granted(slots, fields, tasks):
    hosting = HostHarness(4)
    hosting.host.slot_grants.limit(slots)
    open_sharing(hosting, **fields)
    assert hosting.granted() == {(ADA, 1): tasks}
    assert len(hosting.feed(50)) == tasks and hosting.host.free_slots == 0


def test_a_competing_job_keeps_its_slots():
    hosting = HostHarness(4)
    hosting.open(BOB, job="other", ticket=JobTicket(BOB, submitted_at=1.0))
    hosting.assign(BOB, 1, *([item] for item in range(100, 120)))
    open_sharing(hosting, ticket=JobTicket(ADA, submitted_at=1.0))
    assert Counter(leader for leader, _ in hosting.feed(50)) == {ADA: 6, BOB: 2}
    hosting.finish(0)
    assert hosting.feed(50) == [(ADA, (6,))]
