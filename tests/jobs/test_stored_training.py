"""Detached trainings, and the job options of `meshwit train`."""

import json

import pytest

from tests.mesh.devices import wait_for, wait_until_all_know
from tests.programs.hosts import Shell, separate_hosts

pytestmark = pytest.mark.long
COUNTING = """
import os, pathlib, time
state, is_first = pathlib.Path("state"), os.environ["TORCHELASTIC_RESTART_COUNT"] == "0"
if is_first:
    for step in range(1, 10_000):
        if os.environ["RANK"] == "0":
            pathlib.Path("new").write_text(str(step))
            os.replace("new", state)
        time.sleep(0.1)
elif os.environ["RANK"] == "0":
    pathlib.Path("model").write_text(f"{int(state.read_text()) > 0} {open('data/x').read()} {os.environ['RATE']}")
    state.write_text("final")
    print("all done")
"""


@pytest.fixture(scope="module")
def hosts():
    with separate_hosts(2) as found:
        yield found


@pytest.fixture
def shell(hosts, request):
    return Shell(hosts[0] / request.node.name, hosts[1][0])


def start(shell, step, arguments=""):
    (shell.folder / "fit.py").write_text(COUNTING)
    done = shell(f"mkdir data; printf samples >data/x; RATE=7 meshwit train --detach --json fit.py {arguments}")
    state = shell.folder / "state"
    wait_for(lambda: state.exists() and int(state.read_text()) > step, "checkpoints", shell.device)
    return json.loads(done.stdout)["id"], done.stderr


def await_state(device, job, state):
    wait_for(lambda: device.job(job)["state"] == state, f"the job to be {state}", device)


def await_files(shell, job):
    await_state(shell.device, job, "completed")
    shell(f"meshwit result {job}")
    expected = {"data": None, "data/x": b"samples", "model": b"True samples 7", "state": b"final"}
    assert {path: data for path, data in shell.files().items() if path not in ("fit.py", "new")} == expected


def bring_back(devices):
    devices[0].up()
    devices[0].wait_until_up()
    wait_until_all_know(devices)


@pytest.mark.main_path
def test_a_training_restarts_without_its_submitter(shell, hosts):
    home, other = hosts[1]
    job, said = start(shell, 10)
    assert "may be switched off" in said
    assert [view["id"] for view in home.get("jobs") if view["state"] == "running"] == [job]
    wait_for(lambda: int((shell.folder / "state").read_text()) > 70, "more checkpoints", home)
    home.kill()
    await_state(other, job, "completed")
    assert "all done" in other.run_ok("logs", job)
    other.run_ok("result", job, "--out", str(other.folder / "copy"))
    assert (other.folder / "copy/model").read_text() == "True samples 7"
    bring_back(hosts[1])
    await_files(shell, job)


def test_training_with_outside_path_waits_for_submitter(shell, hosts):
    home, other = hosts[1]
    job, said = start(shell, 20, str(hosts[0]))
    assert "keep this device on" in said
    home.kill()
    await_state(other, job, "held")
    assert str(hosts[0]) in other.job(job)["held_question"]
    bring_back(hosts[1])
    await_files(shell, job)


def test_a_cancelled_training_is_resumed(shell):
    job, _ = start(shell, 1)
    shell(f"meshwit cancel {job}")
    await_state(shell.device, job, "cancelled")
    shell(f"meshwit resume {job}")
    await_files(shell, job)


def test_options_and_failures(shell):
    (shell.folder / "t.py").write_text(
        "import os, sys, time\nprint('text')\ntime.sleep(int(sys.argv[1]))\n"
        "sys.exit(os.environ['TORCHELASTIC_RESTART_COUNT'] == '0')"
    )
    done = shell("meshwit train --json --retries 1 --title fit --on-end 'echo $MESHWIT_JOB_STATE >end' t.py 0")
    assert json.loads(done.stdout) == {"state": "completed", "devices": ["d0", "d1"]}
    assert (shell.folder / "end").read_text() == "completed\n"
    assert "timeout" in json.loads(shell("meshwit train --json --timeout 1 t.py 600", 1).stdout)["error"]["message"]
    assert "room for 0" in shell("meshwit train --resource licence t.py 0", 1).stderr
    call = "import meshwit; print(meshwit.train('t.py', 0, detach=True).result().error.message)"
    assert "ended with exit code 1" in shell(f'python -c "{call}"').stdout
