"""Late peers slow a job, and never fail it."""

import time

import psutil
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
    assert not any("is gone" in device.read_log() for device in made)


def test_an_item_is_not_blamed_for_three_late_peers(made):
    def find_runner():
        waiting = [device for device in made[1:] if device not in late]
        return next(
            (d for d in waiting if any(p.nice() == 19 for p in psutil.Process(d.peer.pid).children(True))), None
        )

    shell, late = Workloads(made).shell, []
    call = "meshwit.map(lambda n: os.nice(19) and time.sleep(8) or n, [42], requires='not home')"
    process = shell.start(f'python -c "import meshwit, os, time; print(*{call})"')
    try:
        for _ in range(3):
            late.append(wait_for(find_runner, "another peer runs the item"))
            time.sleep(0.5)
            Netlab.freeze(late[-1].peer.pid)
        assert shell.finish(process).stdout == "42\n"
    finally:
        for device in late:
            Netlab.thaw(device.peer.pid)
    assert "is gone" not in made[0].read_log()


def test_a_killed_peer_is_not_taken_for_a_late_one(made):
    made[-1].kill()
    wait_for(lambda: "d4 has stopped" in made[0].read_log(), "the refused connection is noticed", made[0])
