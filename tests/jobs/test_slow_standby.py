"""A job has ended for its user while its standby is still storing that end."""

import json
import subprocess

import pytest

from tests.jobs.item_requests import ask
from tests.mesh.devices import wait_for
from tests.portability import require_programs
from tests.programs.hosts import Shell, separate_hosts

pytestmark = pytest.mark.long
SLOW_DISK = "strace -qq -f -o /dev/null -e trace=fsync,fdatasync -e inject=fsync,fdatasync:delay_enter={}ms -p {}"


@pytest.fixture(scope="module")
def hosts():
    require_programs("strace")
    with separate_hosts(2, "--functions", "time") as found:
        yield found


@pytest.fixture
def shell(hosts, tmp_path, delay_ms):
    """A folder on the first device. Each sync of the second device takes `delay_ms` longer."""
    work, (leader, standby) = hosts
    with subprocess.Popen(SLOW_DISK.format(delay_ms, standby.peer.pid).split()) as tracer:
        yield Shell(work / tmp_path.name, leader)
        has_traced = tracer.poll() is None
        tracer.terminate()
    assert has_traced


@pytest.mark.parametrize("delay_ms", [300])
def test_a_map_is_done_once_it_has_returned_its_results(shell):
    (shell.folder / "main.py").write_text("""
import json, meshwit
def is_done_after_result(n):
    job = meshwit.map(abs, [n], name=f"done {n}", detach=True)
    return job.result() == [n] and job.done()
print(json.dumps([is_done_after_result(n) for n in range(15)]))
""")
    assert json.loads(shell("python main.py").stdout) == [True] * 15


@pytest.mark.parametrize("delay_ms", [1500])
@pytest.mark.parametrize("place", [0, 1], ids=["leader", "standby"])
def test_a_job_can_be_resumed_as_soon_as_it_is_cancelled(shell, hosts, place):
    leader, device = hosts[1][0], hosts[1][place]
    (shell.folder / "naps.wit").write_text(f"""Job:Naps{place}() {{
        Grid.ForEach(seconds in [600, 600]) => Python.Call("time:sleep", [seconds]);
    }}""")
    job = shell("meshwit run naps.wit --detach").stdout.strip()
    wait_for(lambda: leader.job(job)["standbys"], "the job has a standby")
    leader.run_ok("cancel", job)
    wait_for(lambda: device.job(job)["state"] == "cancelled", "the end")
    assert ask(device, f"jobs/{job}/resume") == job
    wait_for(lambda: device.job(job)["state"] == "running", "the job runs again", device)
    device.run_ok("cancel", job)
