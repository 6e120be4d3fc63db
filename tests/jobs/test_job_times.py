"""What commands say about the time of a job, on two devices. The figures themselves are tested in the ledger's core."""

import json
import re

import pytest
from PIL import Image

from meshwit.client.connection.control_client import ControlClient
from meshwit.peer.control import runtime_file
from tests.jobs.item_requests import ask, await_job
from tests.mesh.devices import wait_for
from tests.programs.hosts import Shell, own_devices

pytestmark = pytest.mark.long
CLOSING = re.compile(r"took \d.*; (about \d.* on|no estimate for) d0 alone")
AWAY = "--requires 'not home'"


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    folder = tmp_path_factory.mktemp("times")
    with own_devices(2, folder, "--slots", "1") as made:
        yield Shell(folder / "work", made[0]), *made


@pytest.mark.main_path
def test_an_attached_command(mesh):
    shell, laptop, other = mesh
    closing, summary = shell(f"each --title naps {AWAY} sleep ::: 1 1.1").stderr.splitlines()[-2:]
    assert CLOSING.search(closing)
    assert "2 runs in" in summary
    job = await_job(laptop, "naps")
    wait_for(lambda: laptop.job(job)["state"] == "completed", "its end", laptop)
    assert CLOSING.search(other.run_ok("status", job))
    assert "on d1, work " in laptop.run_ok("explain", job)
    assert sorted(bar[4] for bar in ask(other, f"jobs/{job}/timeline")["bars"]) == [1, 2]


def test_waiting_for_files_in_a_view_is_transfer(mesh):
    shell, laptop, _ = mesh
    shell("head -c 20000000 /dev/urandom >large; echo large >name")
    shell(f"each --title reading {AWAY} 'cksum $(cat {{}})' ::: name")
    job = await_job(laptop, "reading")
    with laptop.host.entered():
        client = ControlClient(*next(iter(runtime_file.list_running(laptop.home))))
        (device,) = client.call(f"jobs/{job}/times", dict)["devices"]
    assert device["transfer_s"] > 0  # with a single run, all other waiting is start-up


def test_a_detached_command(mesh):
    shell, laptop, _ = mesh
    job = shell(f"each --detach {AWAY} sleep ::: 1 1.1").stdout.strip()
    assert CLOSING.search(shell(f"meshwit attach {job}").stderr)
    assert "on d1, work " in laptop.run_ok("explain", job)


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
    assert CLOSING.search(done.stderr.splitlines()[-2])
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
