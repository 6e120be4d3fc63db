"""A controller is upgraded or edited while peers run, and no job fails or mixes builds."""

import json
import subprocess
from pathlib import Path

import pytest

from tests.environments.packages import layered_python, publish
from tests.mesh.devices import Device, wait_for, wait_until_all_know
from tests.mesh.job_sites import wait_for_exit
from tests.netlab import require_netlab
from tests.programs.hosts import own_devices

CONTROLLER = '''
import time
from pathlib import Path
from meshwit.plugins import Controller, Int, String, activity

FACTOR = int(Path(__file__).with_name("factor.txt").read_text())


class Lab(Controller):
    @activity
    def Scale(self, number: Int, gate: String) -> Int:
        """Waits while the gate exists, and fails if it has a text."""
        while gate and Path(gate).exists():
            assert not Path(gate).read_text()
            time.sleep(0.01)
        return FACTOR * number

    @activity(inline=True)
    def Factor(self) -> Int:
        return FACTOR


class Net(Controller):
    modules = ("bigframework",)
'''
SCRIPT = """
Job:Main(String:gate = "", String:where = "peer")
{
    IntCollection:scaled = Grid.ForEach(i in Int.Range(0, 12), ProcessingOptions(Requires: where))
        => Lab.Scale(i, gate);
    Int:factor = Lab.Factor();
}
"""
POINTS = "[meshwit.controllers]\nlab = lab:Lab\nnet = lab:Net\n"
ON_D1 = ("--where", "peer == 'd1'")


def wheel(folder: Path, version: str, factor: int) -> str:
    files = {f"lab-{version}.dist-info/entry_points.txt": POINTS, "lab/factor.txt": str(factor)}
    return str(publish(folder / f"index-{factor}", "lab", version, code=CONTROLLER, files=files))


def results(factor: int) -> dict[str, object]:
    return {"scaled": [factor * number for number in range(12)], "factor": factor}


def variables(output: str) -> dict[str, object]:
    found = json.loads(output)
    assert found["state"] == "completed", found
    return {name: found["variables"][name] for name in results(0)}


def start(device: Device, *arguments: str) -> subprocess.Popen[str]:
    command = [device.python, "-m", "meshwit", *arguments]
    return device.popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def read_until(process: subprocess.Popen[str], text: str) -> None:
    lines = []
    while text not in (line := process.stderr.readline()):
        assert line, lines
        lines.append(line)


@pytest.fixture
def script(tmp_path):
    (tmp_path / "scale.wit").write_text(SCRIPT)
    return str(tmp_path / "scale.wit")


@pytest.fixture
def pair(tmp_path):
    """Two devices of one person with installations of their own. Only the second has the module `bigframework`."""
    require_netlab()

    def prepare(made):
        for device in made:
            device.python, packages = layered_python(device.folder / "venv")
        (packages / "bigframework.py").touch()

    with own_devices(2, tmp_path, prepare=prepare) as made:
        yield made


@pytest.mark.long
def test_an_installation_refuses_or_waits_for_jobs(pair, script, tmp_path):
    first, second = pair
    done = first.run("install", wheel(tmp_path, "0.1.1", 1), patience_s=300)
    assert (done.returncode, done.stdout) == (0, "Lab 0.1.1 is ready on d0, d1\nNet 0.1.1 is ready on d1\n"), (
        done.stderr
    )
    assert "d0 can submit jobs with Net, but not run it: it lacks the module bigframework" in done.stderr

    (gate := tmp_path / "gate").touch()
    job = second.run_ok("run", script, "--gate", str(gate), *ON_D1, "--detach").strip()
    upgrade = wheel(tmp_path, "0.2.0", 2)
    refused = first.run("install", upgrade)
    assert refused.returncode == 1 and f"{job}  Main (running, submitted on d1)" in refused.stderr, refused.stderr
    second.run_ok("pause", job)
    waiting = start(first, "install", upgrade, "--wait")
    read_until(waiting, f"waiting for {job}  Main (paused")
    following = start(second, "result", job, "--wait", "--json")
    resuming = start(second, "resume", job)
    gate.unlink()
    assert variables(wait_for_exit(following, *pair)[1]) == results(1)
    assert wait_for_exit(resuming, *pair)[0] == wait_for_exit(waiting, *pair)[0] == 0
    assert variables(first.run_ok("run", script, *ON_D1, "--json")) == results(2)
    assert "The results of Lab.Factor were computed again" in second.run_ok("result", job, "--json")

    plan = first.run_ok("run", script, "--every", "day", "--at", "03:00", "--detach").strip()
    refused = first.run("install", wheel(tmp_path, "0.3.0", 3))
    assert refused.returncode == 1 and f"{plan}  Main (scheduled" in refused.stderr, refused.stderr


@pytest.mark.long
def test_a_job_submitted_during_an_installation_waits_for_it(pair, script, tmp_path):
    first, second = pair
    first.run_ok("install", wheel(tmp_path, "0.1.0", 1), patience_s=300)
    (gate := tmp_path / "gate").touch()
    slow = f"import os, time\nwhile os.path.exists({str(gate)!r}):\n    open({f'{gate}.reached'!r}, 'w').close()\n"
    files = {"lab-0.2.0.dist-info/entry_points.txt": POINTS, "lab/factor.txt": "2"}
    upgrade = publish(tmp_path, "lab", "0.2.0", code=f"{slow}    time.sleep(0.01)\n{CONTROLLER}", files=files)
    installing = start(first, "install", str(upgrade))
    wait_for(Path(f"{gate}.reached").exists, "the new package is being tried", *pair)
    run = start(second, "run", script, "--where", "peer == 'd0'", "--json")
    read_until(run, "waiting, since lab is being installed")
    gate.unlink()
    assert wait_for_exit(installing, *pair)[0] == 0
    assert variables(wait_for_exit(run, *pair)[1]) == results(2)


@pytest.mark.long
def test_a_job_waits_for_a_busy_device_to_load_the_new_version(pair, script, tmp_path):
    first, second = pair
    first.run_ok("install", wheel(tmp_path, "0.1.0", 1), patience_s=300)
    (other := tmp_path / "other.wit").write_text("Job:Main() { Pause(3600000); }")
    busy = second.run_ok("run", str(other), "--detach").strip()
    installing = start(first, "install", wheel(tmp_path, "0.2.0", 10), "--wait")
    read_until(installing, "waiting until d1 is idle")
    assert variables(first.run_ok("run", script, "--json")) == results(10)
    assert "was installed since this peer started" in second.run("run", script, "--detach").stderr

    run = start(first, "run", script, *ON_D1)
    read_until(run, "d1: restarts to load lab 0.2.0 once it is idle")
    second.run_ok("cancel", busy)
    code, out, err = wait_for_exit(run, *pair)
    assert code == 0 and "110]" in out, out + err
    assert "Lab 0.2.0 is ready on d0, d1" in wait_for_exit(installing, *pair)[1]


@pytest.mark.long
def test_a_device_that_missed_a_build_is_left_out_until_it_catches_up(pair, script, tmp_path):
    first, second = pair
    first.run_ok("install", wheel(tmp_path, "0.1.0", 1), patience_s=300)
    (gate := tmp_path / "gate").write_text("fail")
    failed = json.loads(first.run("run", script, "--gate", str(gate), "--json").stdout)["id"]
    second.stop()
    wait_for(lambda: "d1" not in first.alive(), "d1 is gone", *pair)
    first.run_ok("install", rebuilt := wheel(tmp_path, "0.1.0", 10), patience_s=300)
    second.up()
    wait_until_all_know(pair)
    wait_for(lambda: first.peers()["d1"]["route"], "they are linked", *pair)

    done = first.run("run", script)
    assert "d1 was left out of Lab.Scale: it has another build of lab 0.1.0" in done.stderr
    for said in (done.stderr, first.run("peers").stderr, first.run("doctor").stdout):
        assert "d1" in said and "another build of lab" in said and "meshwit install" in said, said
    assert variables(first.run_ok("run", script, "--json")) == results(10)
    assert variables(second.run_ok("run", script, "--json")) == results(1)

    gate.write_text("")
    job = first.run_ok("run", script, "--gate", str(gate), "--detach").strip()
    assert first.job(job)["standbys"] == []
    assert "Lab 0.1.0 is ready on d0, d1" in first.run_ok("install", rebuilt, patience_s=300)
    gate.unlink()
    assert variables(first.run_ok("result", job, "--wait", "--json")) == results(10)
    assert variables(first.run_ok("run", script, *ON_D1, "--json")) == results(10)
    assert "another build" not in first.run("peers").stderr

    resumed = first.run("resume", failed)
    assert resumed.returncode == 0 and "but it has another build of lab 0.1.0" in resumed.stderr, resumed.stderr


@pytest.mark.long
def test_each_run_uses_the_latest_edit_of_an_editable_package(pair, script, tmp_path):
    first, _ = pair
    first.run_ok("install", wheel(tmp_path, "0.1.0", 1), patience_s=300)
    (packages,) = first.folder.glob("venv/lib/*/site-packages")
    (source := tmp_path / "source").mkdir()
    first.stop()
    (packages / "lab").rename(source / "lab")
    (packages / "lab.pth").write_text(f"{source}\n")
    (packages / "lab-0.1.0.dist-info/RECORD").write_text("lab.pth,,\n")
    first.up()
    first.wait_until_up()
    wait_for(lambda: first.peers().get("d1", {}).get("route"), "they are linked", *pair)
    assert variables(first.run_ok("run", script, *ON_D1, "--json")) == results(1)

    for factor in (2, 3):
        (source / "lab/factor.txt").write_text(str(factor))
        done = first.run("run", script, "--json")
        assert variables(done.stdout) == results(factor)
        assert "alone" not in done.stderr

    module = source / "lab/__init__.py"
    module.write_text(module.read_text().replace("def Factor", "def Renamed"))
    (renamed := tmp_path / "renamed.wit").write_text("Job:Main() { Return(Lab.Renamed()); }")
    assert first.run_ok("run", str(renamed)) == "returned = 3\n"
    module.write_text(module.read_text().replace("def Renamed", "def Factor"))
    refused = first.run("run", script, *ON_D1)
    assert "d1 has another build of lab 0.1.0" in refused.stderr and "meshwit install" in refused.stderr

    (packages / "lab-0.1.0.dist-info/direct_url.json").write_text('{"dir_info": {"editable": true}}')
    assert "keeps its editable" in first.run("install", wheel(tmp_path, "0.1.0", 3), patience_s=300).stderr
    assert variables(first.run_ok("run", script, *ON_D1, "--json")) == results(3)

    (busy := tmp_path / "busy.wit").write_text("Job:Main() { Pause(600000); }")
    first.run_ok("run", str(busy), "--detach")
    (source / "lab/factor.txt").write_text("4")
    done = first.run("run", script, "--json")
    assert variables(done.stdout) == results(4)
    assert "lab/factor.txt of lab was changed since this peer started: this process runs the job alone" in done.stderr
