"""The paused and scheduled jobs of each release replay from their records, and end."""

from pathlib import Path

import pytest

from tests.mesh.devices import wait_for
from tests.netlab import require_netlab
from tests.released.members import members
from tests.released.releases import JOBS, TODAY, Release, releases
from tests.released.stored_home import restore_homes
from tests.released.stored_jobs import NAME, ROWS, TEXTS, mount_root

pytestmark = pytest.mark.processes


@pytest.mark.long
@pytest.mark.parametrize("release", releases(), ids=lambda release: release.name)
def test_unfinished_jobs_end(release: Release, tmp_path: Path) -> None:
    require_netlab()
    with members(tmp_path, {NAME: TODAY}) as (device,):
        expected = restore_homes(release.folder / JOBS, tmp_path / "stored", [device])
        work = tmp_path / "stored" / "work"
        for name in (*TEXTS, "rows.csv"):  # only the records have their content now
            (work / name).unlink()
        work.chmod(0o777)  # the device has a user of its own
        mount_root(device, work)
        device.up("--slots", "1")
        device.wait_until_up()
        if scheduled := expected["scheduled"]:
            assert device.job(scheduled)["state"] == "scheduled"

        device.run_ok("resume", expected["paused"])
        found = device.asked("result", expected["paused"], "--wait")["variables"]
        assert (found["counts"], found["doubled"]) == ([1, 2, 3], ["N2", "N4", "N6"])
        if expected["has_table"]:
            assert found["rows"] == [{"n": n, "half": n / 2} for n in range(ROWS)]
        wait_for((work / "after.out").exists, "the job's file has arrived", device)
        if scheduled:
            wait_for(lambda: device.job(scheduled)["state"] == "completed", "the scheduled job has run", device)
            assert device.asked("result", scheduled)["variables"]["words"] == ["A", "B"]
