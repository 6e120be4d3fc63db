"""Steps that change files of a device happen once, though its network or its peer goes away in the middle of a job."""

import time

import pytest

from tests.mesh.devices import Device, open_mesh, wait_for
from tests.netlab import Netlab, missing

STEPS = 1000
APPENDS = f"""
Job:Append()
{{
    Files.WriteText("lines.txt", "");
    ForEach(i in Int.Range(0, {STEPS}))
    {{
        Files.WriteText("lines.txt", Files.ReadText("lines.txt") + i + "\\n");
    }}
    Pause(2000);
    Files.WriteText("last.txt", "by the job");
}}
"""
pytestmark = pytest.mark.skipif(bool(missing()), reason=missing())


def restart(device: Device) -> None:
    """As its owner does. No command may come before the new peer is up, since it would be a peer itself."""
    device.run_ok("down")
    device.log.rename(device.folder / "earlier.txt")
    device.up("--open")
    device.wait_until_up()


@pytest.mark.long
def test_file_steps_are_not_repeated(tmp_path, monkeypatch):
    work = tmp_path / "work"
    work.mkdir()
    monkeypatch.chdir(work)
    (work / "append.wit").write_text(APPENDS)
    written = work / "lines.txt"

    def lines():
        return written.read_text().splitlines() if written.exists() else []

    with Netlab(3) as lab:
        made = [Device(lab.host(index), tmp_path / f"d{index}", f"d{index}") for index in range(3)]
        desk = made[0]
        try:
            open_mesh(made)
            id = desk.run_ok("run", "append.wit", "--detach").strip()
            wait_for(lambda: len(lines()) > STEPS / 10, "the job has begun", *made)
            lab.cut(0)
            wait_for(lambda: "held" in made[1].job_states(), "the others hold the job for want of the files", *made)
            lab.heal(0)
            if len(lines()) < STEPS:
                restart(desk)
            wait_for(lambda: desk.job(id).get("state") == "completed", "the job is completed", *made, patience_s=90)
            assert lines() == [str(number) for number in range(STEPS)]

            (work / "last.txt").write_text("by its owner")
            restart(desk)
            time.sleep(5)  # a job that was interrupted would go on by now
            assert (work / "last.txt").read_text() == "by its owner"
            assert "completed" in desk.run_ok("status", id)
        finally:
            for device in made:
                device.stop()


@pytest.mark.long
@pytest.mark.parametrize("count", [1, 2], ids=["alone", "with a standby"])
def test_a_killed_peer_repeats_its_last_write_at_most(tmp_path, monkeypatch, count):
    """It writes the same once more: what it had read for that is on record."""
    work = tmp_path / "work"
    work.mkdir()
    monkeypatch.chdir(work)
    steps = 400
    (work / "append.wit").write_text(APPENDS.replace(str(STEPS), str(steps)))
    written = work / "lines.txt"

    with Netlab(count) as lab:
        made = [Device(lab.host(index), tmp_path / f"d{index}", f"d{index}") for index in range(count)]
        desk = made[0]
        try:
            open_mesh(made)
            id = desk.run_ok("run", "append.wit", "--detach").strip()
            for size in (100, 300):
                wait_for(lambda size=size: written.exists() and written.stat().st_size > size, "lines come", *made)
                desk.kill()
                desk.log.rename(desk.folder / f"before {size}.txt")
                desk.up("--open")
                desk.wait_until_up()
            wait_for(lambda: desk.job(id).get("state") == "completed", "the job is completed", *made, patience_s=120)
            assert written.read_text().splitlines() == [str(number) for number in range(steps)]
        finally:
            for device in made:
                device.stop()


@pytest.mark.long
def test_new_run_warns_about_conflicting_interrupted_run(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "wait.wit").write_text('Job:Main(Int:n) { While(!Files.Exists("go")) { Pause(100); } }')
    with Netlab(1) as lab:
        desk = Device(lab.host(0), tmp_path / "desk", "desk")
        try:
            open_mesh([desk])
            id = desk.run_ok("run", "wait.wit", "--detach", "--n", "1").strip()
            desk.run_ok("pause", id)
            restart(desk)
            (tmp_path / "go").touch()
            assert f"meshwit cancel {id}" in desk.run("run", "wait.wit", "--n", "1").stderr
            assert f"meshwit cancel {id}" in desk.run("run", "wait.wit", "--n", "2").stderr
            desk.run_ok("cancel", id)
            assert "interrupted run" not in desk.run("run", "wait.wit", "--n", "1").stderr
        finally:
            desk.stop()


@pytest.mark.long
def test_paused_job_finds_its_files_after_restart(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "wait.wit").write_text('Job:Main() { While(!Files.Exists("go")) { Pause(100); } }')
    with Netlab(2) as lab:
        made = [Device(lab.host(index), tmp_path / f"d{index}", f"d{index}") for index in range(2)]
        desk, other = made
        try:
            open_mesh(made)
            id = desk.run_ok("run", "wait.wit", "--detach").strip()
            desk.run_ok("pause", id)
            restart(desk)
            wait_for(lambda: "paused" in desk.job_states(), "the other leads the paused job", *made)
            (tmp_path / "go").touch()
            desk.run_ok("resume", id)
            wait_for(lambda: other.job(id).get("state") == "completed", "the job is completed", *made)
        finally:
            for device in made:
                device.stop()
