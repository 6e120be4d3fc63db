"""Late peers slow a job, and never fail it."""

from __future__ import annotations

import time

import pytest

from benchmarks.large_mesh import Workloads, start_mesh
from tests.mesh.devices import wait_for
from tests.netlab import Netlab, require_netlab

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def made():
    require_netlab()
    with start_mesh(5, "--mine") as found:
        yield found


def stall(devices, seconds):
    for device in devices:
        Netlab.freeze(device.peer.pid)
    time.sleep(seconds)
    for device in devices:
        Netlab.thaw(device.peer.pid)


@pytest.mark.parametrize("kind", ["map", "each", "script"])
@pytest.mark.parametrize("late", [slice(1, None), slice(0, 1)], ids=["workers", "leader"])
def test_a_job_survives_repeated_stalls(made, kind, late):
    work = Workloads(made, tasks_per_peer=2, seconds=3)
    process = work.shell.start(work.lines[kind])
    wait_for(lambda: "running" in made[0].job_states(), "the job starts")
    for seconds in (2, 2, 2, 7):
        time.sleep(0.7)
        stall(made[late], seconds)
    work.check(kind, work.shell.finish(process).stdout)
    assert not any("is gone" in device.said() for device in made)


def test_a_killed_peer_is_not_taken_for_a_late_one(made):
    made[-1].kill()
    wait_for(lambda: "d4 has stopped" in made[0].said(), "the refused connection is noticed", made[0])
