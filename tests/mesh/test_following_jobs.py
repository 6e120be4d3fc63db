"""A command keeps following its job while the job waits for this device or the network is down."""

import subprocess
import sys
import time

import pytest

from tests.mesh.devices import Device, open_mesh, wait_for
from tests.netlab import Netlab, missing

WRITES = 'Job:Held() { Pause(3000); Files.WriteText("held.txt", "there"); }'
pytestmark = pytest.mark.skipif(bool(missing()), reason=missing())


@pytest.mark.long
@pytest.mark.parametrize("is_restarted", [True, False])
def test_run_waits_for_job_needing_local_files(tmp_path, monkeypatch, is_restarted):
    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")
    (tmp_path / "work" / "held.wit").write_text(WRITES)
    with Netlab(2) as lab:
        made = [Device(lab.host(index), tmp_path / f"d{index}", f"d{index}") for index in range(2)]
        desk, other = made
        try:
            open_mesh(made)
            run = desk.popen(
                [sys.executable, "-m", "meshwit", "run", "held.wit"],
                env=desk.environment,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
            )
            wait_for(lambda: "running" in other.job_states(), "the job runs", *made)
            time.sleep(1)  # its record reaches the standby
            desk.kill()
            wait_for(lambda: "held" in other.job_states(), "the other device holds the job", *made)
            if is_restarted:  # otherwise the command becomes the device's peer
                desk.up("--open")
            said, _ = run.communicate(timeout=90)
            assert run.returncode == 0, said
            assert (tmp_path / "work" / "held.txt").read_text() == "there"
        finally:
            for device in made:
                device.stop()


@pytest.mark.long
def test_offline_pause_survives_restart_and_log_marks_gap(tmp_path, monkeypatch):
    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")
    (tmp_path / "work" / "held.wit").write_text(
        'Job:Held() { Loop(600) { Files.WriteText("held.txt", "there"); Pause(100); } }'
    )
    with Netlab(2) as lab:
        made = [Device(lab.host(index), tmp_path / f"d{index}", f"d{index}") for index in range(2)]
        desk, other = made
        try:
            open_mesh(made)
            desk.run_ok("run", "held.wit", "--detach")
            wait_for(lambda: "running" in other.job_states(), "the job runs", *made)
            log = desk.popen(
                [sys.executable, "-m", "meshwit", "logs", "Held", "--follow", "--json"],
                env=desk.environment,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
            )
            assert log.stdout.readline()
            lab.cut(0)
            wait_for(lambda: "held" in other.job_states(), "the other device holds the job", *made)
            wait_for(lambda: desk.alive() == {"d0"}, "the first is alone", *made)
            assert "no other device is reachable" in desk.run("pause", "Held").stderr
            desk.stop()
            assert "the log ends before the job" in log.communicate(timeout=60)[0] and log.returncode
            (tmp_path / "work" / "held.txt").unlink()
            lab.heal(0)
            desk.up("--open")
            wait_for(
                lambda: "it is waiting for you" in desk.read_log() and len(desk.alive()) == 2, "it is offered", *made
            )
            time.sleep(4)  # it would go on within this time
            assert not (tmp_path / "work" / "held.txt").exists()
            resume = "import meshwit; meshwit.control.resume('Held')"
            assert not desk.popen([sys.executable, "-c", resume], env=desk.environment).wait(60)
            wait_for((tmp_path / "work" / "held.txt").exists, "it goes on", *made)
        finally:
            for device in made:
                device.stop()
