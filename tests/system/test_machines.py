"""Several machines that share one home folder."""

import subprocess
import sys

import pytest

from meshwit.peer.trust.profile_store import Home
from meshwit.system.home import explain_new_identity, machine_folder
from tests.mesh.devices import ROOT
from tests.netlab import require_netlab

pytestmark = pytest.mark.processes

IDENTITY = """
import pathlib, sys
from meshwit.peer.control.runtime_file import home_folder
from meshwit.peer.mesh.saved_state import device_id
from meshwit.peer.trust.profile_store import Home
home = Home(pathlib.Path(sys.argv[1]))
with home.profile() as profile:
    assert home_folder(pathlib.Path(sys.argv[1])) == home.folder == profile.folder.parent.parent
    print(profile.key.public_key.hex(), device_id(home.folder))
"""


@pytest.fixture
def start(tmp_path):
    """Takes a profile on a machine with this name and id. Returns its key and its device id."""
    require_netlab()
    (tmp_path / "etc").mkdir()

    def identify(name, machine_id):
        (tmp_path / "etc" / "machine-id").write_text(machine_id)
        line = f'hostname {name}; mount --bind {tmp_path}/etc /etc; exec "$@"'
        python = [sys.executable, "-c", IDENTITY, tmp_path / "home"]
        command = ["unshare", "--uts", "--mount", "sh", "-ec", line, "sh", *python]
        return subprocess.check_output(command, cwd=ROOT).split()

    return identify


def test_each_machine_keeps_its_own_identity(start):
    den, attic = start("den", "1"), start("attic", "2")
    assert len({*den, *attic}) == 4
    assert (start("attic", "2"), start("den.lab", "1")) == (attic, den)


@pytest.mark.long
def test_clones_on_a_network_disk_are_different_machines(start, tmp_path):
    den = start("den", "1")
    (tmp_path / "home" / "machine").write_text("den\n1\nnetwork\n")
    assert len({*den, *start("attic", "1")}) == 4


@pytest.mark.long
def test_identity_survives_upgrade_rename_and_reinstall(start, tmp_path):
    den = start("den", "1")
    (tmp_path / "home" / "machine").unlink()
    assert start("den", "1") == start("study", "1") == start("study", "2") == den


def test_a_new_identity_is_announced_once(tmp_path, monkeypatch):
    (tmp_path / "machine").write_text("attic\n\nnetwork\n")
    monkeypatch.setenv("MESHWIT_MACHINE", "den")
    assert "belongs to the machine attic" in explain_new_identity(machine_folder(tmp_path))
    with Home(tmp_path).profile():
        assert not explain_new_identity(machine_folder(tmp_path))
