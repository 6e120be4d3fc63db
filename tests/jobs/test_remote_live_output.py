"""Live output from a file view and from a colleague's sandbox."""

import signal

import pytest

from tests.file_view.user_hosts import require_views
from tests.mesh.devices import devices, open_mesh, wait_until_all_know
from tests.netlab import require_netlab
from tests.programs.hosts import Shell, own_devices

pytestmark = pytest.mark.long


def read_first_line(shell, options):
    """What a run on another device prints before it would time out."""
    process = shell.start(f"exec each -u --timeout 60s {options} 'echo early {{}}; sleep 600' ::: line")
    line = process.stdout.readline()
    process.send_signal(signal.SIGINT)
    assert "timed out" not in shell.finish(process, 130).stderr
    return line


def test_live_output_of_a_view(tmp_path):
    require_views()
    with own_devices(2, tmp_path, "--slots", "1") as made:
        shell = Shell(tmp_path / "work", made[0])
        assert read_first_line(shell, "--requires 'file_view and not home'") == "early line\n"


def test_colleagues_need_a_sandbox(tmp_path):
    require_netlab()
    with devices(3, tmp_path) as (_, made):
        open_mesh(made[:2], "--slots", "1")
        made[2].up("--open", "--slots", "1", "--sandbox")
        wait_until_all_know(made)
        shell = Shell(tmp_path / "work", made[0])
        said = shell("each echo ::: 1").stderr
        assert "d1 is left out" in said and "up --sandbox" in said and "runs_code" not in said
        assert read_first_line(shell, "--requires 'not home'") == "early line\n"
