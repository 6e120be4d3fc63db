"""A command reports what happened to its job while its device slept."""

import subprocess
import sys

import psutil
import pytest

from tests.mesh.devices import devices, open_mesh, wait_for
from tests.netlab import require_netlab


@pytest.mark.long
def test_command_receives_events_after_takeover(tmp_path):
    require_netlab()
    (tmp_path / "job.wit").write_text('Job:Main() { Pause(8000); Trace("said elsewhere"); }')
    with devices(3, tmp_path) as (_, made):
        open_mesh(made)
        laptop, other, _ = made
        command = laptop.popen(
            [sys.executable, "-m", "meshwit", "run", str(tmp_path / "job.wit")],
            env=laptop.environment,
            cwd=tmp_path,
            text=True,
            stdin=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
        )
        wait_for(lambda: (jobs := other.get("jobs")) and len(jobs[0]["standbys"]) == 2, "others stand by", *made)
        peer = psutil.Process(laptop.peer.pid)
        asleep = [peer, *peer.children(recursive=True)]
        for process in asleep:
            process.suspend()
        try:
            wait_for(lambda: other.job_states() == {"completed"}, "another device has finished", *made, patience_s=120)
        finally:
            for process in asleep:
                process.resume()
        _, said = command.communicate(timeout=120)
    assert command.returncode == 0 and "said elsewhere" in said, said
