"""`meshwit update` between real installations."""

import subprocess
from pathlib import Path

import pytest

from meshwit.updates.own_wheel import own_wheel
from tests.mesh.devices import wait_for
from tests.mesh.test_installing import create_environment
from tests.netlab import require_netlab
from tests.programs.hosts import Shell, own_devices


@pytest.mark.long
@pytest.mark.main_path
def test_update_during_job_and_rollback(tmp_path, monkeypatch):
    require_netlab()
    monkeypatch.chdir(tmp_path)
    wheel = own_wheel()
    Path(wheel.name).write_bytes(wheel.data)

    def install(made):
        for device in made:
            create_environment(device)
            device.variables |= {"PYTHONPATH": "", "PIP_NO_INDEX": "1", "PIP_NO_COMPILE": "0"}
            command = [device.python, "-m", "pip", "install", "-qI", "--no-deps", wheel.name]
            subprocess.run(command, env=device.environment, check=True)

    with own_devices(2, tmp_path, prepare=install) as (first, second):
        here, there = (
            next(device.folder.glob("venv/lib/*/site-packages/meshwit/peer/startup.py")) for device in (first, second)
        )
        assert "d1 is up to date" in first.run_ok("update")
        here.write_text(good := here.read_text() + "# newer\n")
        shell = Shell(tmp_path / "work", first)
        numbers = "n=0; until [ -e ../enough ]; do echo $((++n)); sleep 1; done"
        job = shell.start(f"({numbers}) | tee ../all | each 'sleep 3; echo {{}} >> {tmp_path.name}.log'")
        wait_for(lambda: any("d1" in each["peers"] for each in first.get("jobs")), "both work", patience_s=120)
        assert "d1 now runs" in first.run_ok("update", patience_s=600) and there.read_text() == good
        Path("enough").touch()
        shell.finish(job)
        shell("sort -n *.log | diff - ../all")
        here.write_text(good + "raise RuntimeError('broken on purpose')\n")
        done = first.run("update", patience_s=600)
        assert done.returncode == 1 and "rolled back" in done.stderr and "on purpose" in done.stderr, done.stderr
        assert there.read_text() == good and second.peer.poll() is None and "d1" in first.alive()
