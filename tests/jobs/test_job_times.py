"""What commands say about the time of a job, on two devices. The figures themselves are tested in the ledger's core."""

import contextlib
import json
import re
import subprocess
import sys

import pytest
from PIL import Image

from meshwit.client.connection.control_client import ControlClient
from meshwit.peer.control import runtime_file
from tests.jobs.item_requests import ask, await_job
from tests.mesh.devices import wait_for
from tests.programs.hosts import Shell, own_devices

pytestmark = pytest.mark.long
SUMMARY = re.compile(r"took \d.*; (about \d.* on|no estimate for) d0 alone")
AWAY = "--requires 'not home'"
SPIN = """
import os, sys, time
os.sched_setaffinity(0, [min(os.sched_getaffinity(0))])
while time.process_time() < float(sys.argv[1]):
    pass
"""
MAPS = {
    "map": "list(meshwit.map(time.sleep, naps))",
    "pool": "with meshwit.Pool() as pool: pool.map(time.sleep, naps)",
    "executor": "with meshwit.Executor() as pool: [pool.submit(time.sleep, nap) for nap in naps]",
    "joblib": """import joblib
meshwit.register_joblib()
joblib.Parallel(-1, backend="meshwit")(map(joblib.delayed(time.sleep), naps))""",
}


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    folder = tmp_path_factory.mktemp("times")
    with own_devices(2, folder, "--slots", "1") as made:
        yield Shell(folder / "work", made[0]), *made


def read_times(device, title):
    job = await_job(device, title)
    with device.host.entered():
        return ControlClient(*next(iter(runtime_file.list_running(device.home)))).call(f"jobs/{job}/times", dict)


@pytest.mark.main_path
def test_an_attached_command(mesh):
    shell, laptop, other = mesh
    closing = shell(f"each --title naps {AWAY} sleep ::: 1 1.1").stderr.splitlines()[-1]
    assert re.fullmatch(r"meshwit: 2 runs in [^;]*: 2 on d1", closing)  # this device has no tasks to compare
    job = await_job(laptop, "naps")
    wait_for(lambda: laptop.job(job)["state"] == "completed", "its end", laptop)
    assert SUMMARY.search(other.run_ok("status", job))
    assert "on d1, work " in (explained := laptop.run_ok("explain", job)) and SUMMARY.match(explained)
    assert sorted(bar[4] for bar in ask(other, f"jobs/{job}/timeline")["bars"]) == [1, 2]


def test_waiting_for_files_in_a_view_is_transfer(mesh):
    shell, laptop, _ = mesh
    shell("head -c 20000000 /dev/urandom >large; echo large >name")
    shell(f"each --title reading {AWAY} 'cksum $(cat {{}})' ::: name")
    (device,) = read_times(laptop, "reading")["devices"]
    assert device["transfer_s"] > 0  # with a single run, all other waiting is start-up


def test_sleep_is_work(mesh):
    shell, laptop, _ = mesh
    shell("each --title asleep --requires home 'sleep {} | cat' ::: 3")
    assert read_times(laptop, "asleep")["alone_s"] > 1  # its CPU time is a hundredth of that


def test_waiting_for_a_core_is_overhead(mesh):
    shell, laptop, _ = mesh
    (shell.folder / "spin.py").write_text(SPIN)
    with contextlib.ExitStack() as rivals:
        for _ in range(4):  # the kernel may divide a core among sessions first
            rival = subprocess.Popen([sys.executable, "-S", "-c", SPIN, "60"], start_new_session=True)
            rivals.enter_context(rival)
            rivals.callback(rival.kill)
        shell("each --title crowded --requires home python -S spin.py ::: 0.3")
    times = read_times(laptop, "crowded")
    (device,) = times["devices"]
    assert 0.3 <= times["alone_s"] < device["work_s"] / 2  # a busy machine only adds to the latter
    assert times["alone_s"] == pytest.approx(device["work_s"] - device["overhead_s"], abs=0.01)


def test_waiting_for_the_view_is_overhead(mesh):
    shell, laptop, _ = mesh
    shell("each --title files --requires home 'mkdir {} && cd {} && seq 8000 | xargs touch' ::: many")
    (device,) = read_times(laptop, "files")["devices"]
    assert device["overhead_s"] > device["work_s"] / 2


@pytest.mark.parametrize("name", MAPS)
def test_a_python_map_is_explained_but_prints_nothing(mesh, name):
    shell, laptop, _ = mesh
    (shell.folder / f"by_{name}.py").write_text(f"import meshwit, time\nnaps = [0.3] * 16\n{MAPS[name]}\n")
    done = shell(f"python by_{name}.py")
    assert (done.stdout, done.stderr) == ("", "")
    job = max(laptop.get("jobs"), key=lambda job: job["started"])["id"]
    wait_for(lambda: laptop.job(job)["state"] == "completed", "its end", laptop)
    first, *lines = laptop.run_ok("explain", job).splitlines()
    assert SUMMARY.match(first) or re.match("took .*, all on d0; about ", first)
    assert any(re.match(r"  on d\d, work [1-9]", line) for line in lines)


def test_a_detached_command(mesh):
    shell, laptop, _ = mesh
    job = shell(f"each --detach {AWAY} sleep ::: 1 1.1").stdout.strip()
    assert "completed in" in shell(f"meshwit attach {job}").stderr
    assert "on d1, work " in (explained := laptop.run_ok("explain", job)) and SUMMARY.search(explained)


@pytest.mark.parametrize("line", ["each %s", "meshwit attach $(each --detach %s)"], ids=["attached", "detached"])
def test_the_closing_line_has_the_gain(mesh, line):
    closing = mesh[0](line % "sleep ::: 2 2 2 2 2 2 2 2").stderr.splitlines()[-1]
    assert re.fullmatch(r"meshwit: 8 runs in [^;]*; about [^;]* on d0 alone[^;]*", closing)


def test_a_script_with_a_step_that_saves_and_one_that_falls_back(mesh):
    shell, laptop, _ = mesh
    for name in ("a.jpg", "b.jpg"):
        Image.new("RGB", (80, 40)).save(shell.folder / name)
    (shell.folder / "proofs.wit").write_text("""Job:Proofs() {
        Grid.ForEach(path in Files.Glob("*.jpg"), ProcessingOptions(Requires: "not home"))
            => Image.Save(Image.Thumbnail(Image.Open(path), 20), "t/" + Files.Name(path));
        Grid.ForEach(path in Files.Glob("*.jpg")) => Files.Copy(path, path + ".old");
        Delayed(2000) { }
    }""")
    fallback = re.compile(r"line 4: .*one call at a time.*Files\.Copy")
    plan = shell("meshwit run --plan proofs.wit").stdout
    assert "line 2, Image.Save" in plan
    done = shell("meshwit run --json proofs.wit")
    report = json.loads(done.stdout)
    assert [device["name"] for device in report["times"]["devices"]] == ["d0", "d1"]
    assert done.stderr.splitlines()[-1].startswith("completed in")
    assert SUMMARY.search(laptop.run_ok("explain", report["id"]))
    assert all(map(fallback.search, (plan, done.stderr, laptop.run_ok("explain", report["id"]))))
    assert len(list(shell.folder.glob("t/*.jpg"))) == 2
    shell(f"meshwit undo {report['id']}")
    assert not list(shell.folder.glob("t/*.jpg"))


def test_status_names_an_overdue_run(mesh):
    shell, laptop, other = mesh
    job = shell("each --detach -j1 --requires home sleep ::: 0.1 0.1 0.1 900").stdout.strip()
    wait_for(lambda: "run 4" in laptop.job(job)["overdue"], "an overdue run", laptop, patience_s=180)
    assert "run 4 (900) is overdue" in other.run_ok("status", job)
    assert "run 4 (900) is overdue" in laptop.run_ok("status")
    laptop.run_ok("cancel", job)
    wait_for(lambda: not laptop.job(job)["overdue"], "the end of the warning", laptop)
