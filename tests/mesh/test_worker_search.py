"""Real peers with a view of two members: a leader finds the others in the directory."""

import json
import os
import subprocess
import sys

import pytest

from tests.mesh.devices import devices, wait_for

pytestmark = pytest.mark.long
SMALL_VIEW = """import functools, sys
if "up" in sys.orig_argv:
    from meshwit.gossip import config
    from meshwit.peer.mesh import directory_advertiser, neighbour_selection
    config.GossipConfig = functools.partial(config.GossipConfig, view_max=2)
    neighbour_selection.wanted_links.__defaults__ = (1,)
    directory_advertiser.WIDE, directory_advertiser.LOOKED_AT_FIRST_S = 1, 0.5
"""
SCRIPT = """Job:Main(String:where) {
    ProcessingOptions:there = ProcessingOptions(Requires: where);
    StringCollection:words = Grid.ForEach(word in ["a", "b"], there) => Text.Upper(word);
}"""


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    """Each device is in its own rack, and joins through the one before. The last has another owner."""
    folder = tmp_path_factory.mktemp("search")
    (folder / "sitecustomize.py").write_text(SMALL_VIEW)
    with devices(8, folder) as (_, made):
        joining = ["--new"]
        for device in made:
            path = os.pathsep.join((str(folder), device.environment.get("PYTHONPATH", "")))
            device.variables |= {"PYTHONPATH": path, "MESHWIT_MULTICAST": "off"}
            device.up(*joining, "--slots", "1", "--property", f"rack={device.name}")
            device.wait_until_up()
            mine = [] if device is made[-2] else ["--mine"]
            joining = ["--invite", device.run_ok("invite", "--token", *mine).strip(), *mine]
        yield made


def strangers(leaders, workers):
    """A leader, and a worker outside its view."""
    return next((leader, worker) for leader in leaders for worker in workers if worker.name not in leader.alive())


def run_each(leader, requires):
    return leader.run("each", "--json", "--requires", requires, "echo", ":::", "a")


def test_programs_run_on_a_device_outside_the_view(mesh):
    leader, worker = strangers(mesh[:-1], mesh[:-1])
    done = run_each(leader, f"rack == '{worker.name}'")
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout)["device"] == worker.name


def test_functions_run_on_a_device_outside_the_view(mesh):
    leader, worker = strangers(mesh[:-1], mesh[:-1])
    code = f"import meshwit; print(*meshwit.map(lambda n: n * n, range(4), requires=\"peer == '{worker.name}'\"))"
    caller = leader.popen([sys.executable, "-c", code], env=leader.environment, stdout=subprocess.PIPE, text=True)
    assert caller.communicate(timeout=120)[0] == "0 1 4 9\n"


def test_a_found_device_of_another_owner_gets_no_programs(mesh):
    leader, foreign = strangers(mesh[:-1], mesh[-1:])
    done = run_each(leader, f"rack == '{foreign.name}'")
    assert done.returncode and not done.stdout
    assert foreign.name in leader.alive()


def test_a_script_finds_a_device_and_fails_when_there_is_none(mesh, tmp_path):
    leader, worker = strangers(mesh, mesh)
    (script := tmp_path / "upper.wit").write_text(SCRIPT)
    command = ("run", str(script), "--json", "--where", f"rack == '{worker.name}'")
    assert json.loads(leader.run_ok(*command))["variables"]["words"] == ["A", "B"]
    worker.kill()
    wait_for(lambda: worker.name not in leader.alive(), "its death is noticed", leader)
    assert json.loads(leader.run(*command).stdout)["state"] == "failed"
