"""Jobs on two real peers of which each has a library, and a label, that the other lacks."""

import json
import os
import re
import subprocess
from contextlib import contextmanager

import pytest

from tests.mesh.devices import PATIENCE_S, Device, wait_for, wait_until_all_know
from tests.mesh.test_on_loopback import find_free_port
from tests.netlab import ThisMachine
from tests.plugins.test_installed import install
from tests.portability import needs_posix

pytestmark = [pytest.mark.long, needs_posix("pty")]

NET = """
import os, time
from pathlib import Path
from meshwit.plugins import Context, Controller, Int, String, activity

class Net(Controller):
    modules = ("bigframework",)

    @activity
    def Infer(self, number: Int) -> Int:
        import bigframework
        return number * bigframework.FACTOR

    @activity(inline=True)
    def Scale(self, number: Int) -> Int:
        return self.Infer(number)

    @activity(light=True)
    def Shift(self, number: Int) -> Int:
        import bigframework
        return number + bigframework.FACTOR

    @activity(local=True, reads="path", computes=True)
    def Label(self, context: Context, path: String) -> String:
        import bigframework
        file = Path(context.inside_roots(path))
        return f"{file.name}:{file.read_text()}"

    @activity(local=True)
    def Browse(self) -> Int:
        return 0
"""
CAMERA = """
import os, time
from pathlib import Path
from meshwit.plugins import Controller, Int, String, activity

class Camera(Controller):
    modules = ("cameradriver",)

    @activity
    def Take(self, number: Int) -> Int:
        import cameradriver
        return number + 1
"""
LAB = """
import os, time
from pathlib import Path
from meshwit.plugins import Controller, Int, String, activity

class Lab(Controller):
    @activity(requires="site == 'lab'")
    def Inside(self, number: Int) -> Int:
        return number * 2

    @activity(requires="not site")
    def Outside(self, number: Int) -> Int:
        return number + 1

    @activity
    def Await(self, gate: String) -> Int:
        Path(gate + ".reached").touch()
        while not Path(gate).exists():
            time.sleep(0.01)
        return 0

    @activity
    def Open(self, gate: String) -> Int:
        return len(Path(gate).read_text())
"""
NOWHERE = """
from meshwit.plugins import Controller, Int, activity

class Nowhere(Controller):
    modules = ("absentframework",)

    @activity
    def Run(self, number: Int) -> Int:
        return number
"""
EAGER = """
import bigframework
from meshwit.plugins import Controller, Int, activity

class Eager(Controller):
    modules = ("bigframework",)

    @activity
    def Run(self, number: Int) -> Int:
        return number
"""


@contextmanager
def laptop_and_server(folder):
    laptop, server = made = [Device(ThisMachine(), folder / name, name) for name in ("laptop", "server")]
    for device, library in zip(made, ("cameradriver", "bigframework"), strict=True):
        site = device.folder / "site"
        site.mkdir()
        for name, source in {"Net": NET, "Camera": CAMERA, "Lab": LAB, "Nowhere": NOWHERE, "Eager": EAGER}.items():
            install(site, name, source)
        (site / f"{library}.py").write_text("FACTOR = 10\n")
        paths = device.environment["PYTHONPATH"], str(site)
        device.variables |= {"PYTHONPATH": os.pathsep.join(paths), "MESHWIT_MULTICAST": "off"}
    try:
        laptop.up("--new", "--slots", "1", "--port", port := find_free_port())
        laptop.wait_until_up()
        joining = "--peer", f"127.0.0.1:{port}", "--mine", "--plain", "--property", "site=lab"
        server.up(*joining, "--slots", "1", "--port", find_free_port(), typed=True)
        wait_for(lambda: "code:" in server.read_log(), "it asks for a code", server)
        server.type(re.search(r"\d+-[a-z]+-[a-z]+", laptop.run_ok("invite", "--mine"))[0])
        wait_until_all_know(made)
        wait_for(lambda: all(map(has_worker, made)), "each device has the other as a worker", *made)
        yield made
    finally:
        for device in made:
            device.stop()


def has_worker(device):
    return device.get("controllers")


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    with laptop_and_server(tmp_path_factory.mktemp("unlike")) as made:
        yield made


def write(device, body, more=""):
    (script := device.folder / "job.wit").write_text(f"Job:Main() {{ {body} }}\n{more}")
    return str(script)


def run_in_folder(device, *arguments):
    options = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True, "cwd": device.folder}
    process = device.popen([device.python, *arguments], **options)
    out, err = process.communicate(timeout=PATIENCE_S)
    return subprocess.CompletedProcess(arguments, process.returncode, out, err)


def run(device, body, more=""):
    done = run_in_folder(device, "-m", "meshwit", "run", write(device, body, more), "--json")
    assert done.stdout, done.stderr
    return json.loads(done.stdout)


@pytest.mark.main_path
def test_other_device_runs_what_the_submitter_lacks(pair):
    laptop, _ = pair
    for name in "ab":
        (laptop.folder / f"{name}.txt").write_text(name * 2)
    body = """
        Object:grid = Grid.ForEach(i in [1, 2]) => Net.Infer(Net.Scale(i));
        Object:call = Net.Infer(3);
        Object:quick = [Net.Scale(4), Net.Shift(5)];
        Object:called = Grid.ForEach(i in [1, 2]) => Twice(i);
        Object:labels = Grid.ForEach(p in ["a.txt", "b.txt"]) => Net.Label(p);
    """
    report = run(laptop, body, "Job:Twice(Int:i) { Return(Net.Infer(Net.Infer(i))); }")
    labels = report["variables"].pop("labels")
    assert report["variables"] == {"grid": [100, 200], "call": 30, "quick": [40, 15], "called": [100, 200]}
    assert (labels, report["warnings"]) == (["a.txt:aa", "b.txt:bb"], [])


def test_check_plan_and_python_know_the_mesh(pair):
    laptop, _ = pair
    script = write(laptop, "Return(Grid.ForEach(i in [1, 2]) => Net.Infer(i));")
    assert json.loads(laptop.run_ok("check", script, "--json"))["diagnostics"] == []
    assert "Net.Infer: server 100 %" in laptop.run_ok("run", script, "--plan")
    program = "import meshwit; print(meshwit.run(meshwit.compile(open('job.wit').read())).returned)"
    assert run_in_folder(laptop, "-c", program).stdout == "[[10, 20]]\n"


@pytest.mark.parametrize(
    ("call", "command", "module"),
    [
        ("Nowhere.Run(1)", ["run"], "absentframework"),
        ("Nowhere.Run(1)", ["check"], "absentframework"),
        ("Nowhere.Run(1)", ["run", "--detach"], "absentframework"),
        ("Net.Infer(1)", ["run", "--here"], "bigframework"),
        ("Net.Browse()", ["run"], "bigframework"),
    ],
)
def test_call_without_a_device_is_refused(pair, call, command, module):
    laptop, _ = pair
    done = laptop.run(command[0], write(laptop, f"Return({call});"), *command[1:], "--json")
    (error,) = json.loads(done.stdout)["diagnostics"]
    assert (done.returncode, error["code"], error["help"]) == (3, "WIT405", f"pip install {module}")
    assert "restart" not in done.stderr


def test_import_at_the_top_is_explained(pair):
    laptop, _ = pair
    done = laptop.run("run", write(laptop, "Return(Eager.Run(1));"))
    assert done.returncode == 3
    assert "import it inside them" in done.stderr and "not installed here" not in done.stderr


@pytest.mark.main_path
def test_nested_calls_run_on_different_devices(pair):
    body = """
        Object:sites = Grid.ForEach(i in [1, 2]) => Lab.Outside(Lab.Inside(i));
        Object:total = Grid.Sum(i in [1, 2, 3]) => Net.Infer(Camera.Take(i));
        Object:called = Grid.ForEach(i in [1, 2]) => Both(i);
        Object:whole = Grid.ForEach(i in [1, 2]) => Net.Infer(Lab.Inside(i));
    """
    for device in pair:
        report = run(device, body, "Job:Both(Int:i) { Return(Camera.Take(Net.Infer(i))); }")
        assert report["variables"] == {"sites": [3, 5], "total": 90, "called": [11, 21], "whole": [20, 40]}
        assert [(each["code"], each["line"]) for each in report["warnings"]] == [("WIT907", line) for line in (2, 3, 4)]


def test_resume_keeps_the_results_of_separate_calls(pair):
    laptop, _ = pair
    gate = laptop.folder / "resumed"
    body = f"""
        Object:both = Grid.ForEach(i in [1, 2]) => Net.Infer(Camera.Take(i));
        Object:last = Net.Scale(Lab.Open("{gate}"));
    """
    report = run(laptop, body)
    assert report["state"] == "failed"
    gate.write_text("abc")
    laptop.run_ok("resume", report["id"])
    outcome = json.loads(laptop.run_ok("result", report["id"], "--wait", "--json"))
    assert outcome["variables"] == {"both": [20, 30], "last": 30}


@pytest.mark.parametrize("submitter", [0, 1])
def test_standby_replays_calls_that_it_cannot_run(tmp_path, submitter):
    """The device that ran half of the calls is gone, so only the same commands lead past them."""
    with laptop_and_server(tmp_path) as made:
        leader, standby = made[submitter], made[1 - submitter]
        gate = tmp_path / "gate"
        body = f"""
            Object:both = Grid.ForEach(i in [1, 2]) => Lab.Outside(Net.Infer(i));
            Object:called = Grid.ForEach(i in [1, 2]) => Once(i);
            Object:waited = Lab.Await("{gate}");
        """
        script = write(leader, body, "Job:Once(Int:i) { Return(Net.Infer(i)); }")
        job = leader.run_ok("run", script, "--detach").strip()
        wait_for(gate.with_suffix(".reached").exists, "the job reaches its last call", *made)
        wait_for(lambda: standby.job(job), "the standby knows the job", *made)
        leader.stop()
        gate.touch()
        outcome = json.loads(standby.run_ok("result", job, "--wait", "--json", patience_s=PATIENCE_S))
        assert outcome["variables"] == {"both": [11, 21], "called": [10, 20], "waited": 0}


def test_handled_failure_is_not_listed_as_skipped(pair):
    laptop, _ = pair
    report = run(laptop, 'Try { Grid.ForEach(i in [1, 0]) => Net.Infer(2 / i); } Catch { Trace("handled"); }')
    listed = wait_for(lambda: (job := laptop.job(report["id"]))["state"] == "completed" and job, "it ends", laptop)
    assert (report["trace"], report["skipped"], listed["failed"]) == (["handled"], [], 0)
    assert not list(laptop.folder.rglob("*.partial"))


def test_scheduled_job_is_split_when_it_starts(pair):
    laptop, _ = pair
    first = run(laptop, "Return(1);")["id"]
    script = write(laptop, "Object:both = Grid.ForEach(i in [1, 2]) => Net.Scale(Camera.Take(i));")
    job = laptop.run_ok("run", script, "--after", first).strip()
    outcome = json.loads(laptop.run_ok("result", job, "--wait", "--json", patience_s=PATIENCE_S))
    assert outcome["variables"] == {"both": [20, 30]}


def test_detached_job_sends_files_to_the_device_with_the_modules(pair):
    laptop, _ = pair
    (laptop.folder / "c.txt").write_text("cc")
    script = write(laptop, 'Object:labels = Grid.ForEach(p in ["c.txt"]) => Net.Label(p);')
    job = run_in_folder(laptop, "-m", "meshwit", "run", script, "--detach").stdout.strip()
    outcome = json.loads(laptop.run_ok("result", job, "--wait", "--json", patience_s=PATIENCE_S))
    assert outcome["variables"] == {"labels": ["c.txt:cc"]}


def test_executor_calls_an_activity_whose_modules_it_lacks(pair):
    program = "import meshwit\nwith meshwit.Executor() as executor: print(executor.submit('Net.Infer', 4).result())"
    done = run_in_folder(pair[0], "-c", program)
    assert done.stdout == "40\n", done.stderr


def test_single_call_takes_its_file_to_the_device_with_the_modules(pair):
    laptop, _ = pair
    (laptop.folder / "small.txt").write_text("ss")
    (laptop.folder / "large.txt").write_text("l" * 300_000)
    body = """
        Object:small = Net.Label("small.txt");
        Object:large = Text.Length(Net.Label("large.txt"));
        Object:split = Grid.ForEach(p in ["small.txt"]) => Camera.Take(Text.Length(Net.Label(p)));
        Object:absent = "";
        Try { Net.Label("absent.txt"); } Catch(String:error) { absent = error; }
    """
    variables = run(laptop, body)["variables"]
    assert "absent.txt" in variables.pop("absent")
    assert variables == {"small": "small.txt:ss", "large": 300_010, "split": [13]}
