"""Named maps work between today's code and the programs and peers of 2013aef."""

import pytest

from tests.file_view.user_hosts import desk_of
from tests.jobs.job_kinds import read_files
from tests.jobs.laptop_mesh import OPTIONS, LaptopMesh
from tests.jobs.test_map_life_cycle import FileMap
from tests.released.releases import FOLDER, Release

pytestmark = pytest.mark.long
PROGRAM = """
import sys, uuid, meshwit

def draw(n):
    import rates
    return rates.RATE, uuid.uuid4().hex

print(*next(meshwit.map(draw, [1], name=sys.argv[1], requires=sys.argv[1])))
"""
STORED_VIEW = """
import sys
from meshwit.client.executor.named_maps import MapResults, RecordedJob, running_peer
print(MapResults(RecordedJob(running_peer(), sys.argv[1])).details.program.view)
"""


@pytest.fixture(scope="module")
def desk():
    with desk_of(2, *OPTIONS) as made:
        yield made


@pytest.fixture(scope="module")
def old_code(desk):
    return Release(FOLDER / "2013aef").unpack(desk.base / "site-packages")


def check_reuse(shell, line):
    (shell.folder / "main.py").write_text(PROGRAM)
    first = shell(f"echo RATE=1 > rates.py; {line}").stdout
    assert shell(line).stdout == first
    assert shell(f"echo RATE=22 > rates.py; {line}").stdout.startswith("22 ")


@pytest.mark.parametrize("place", ["home", "not home"])
def test_a_released_caller_reuses_the_results_of_todays_workers(desk, old_code, place):
    check_reuse(desk.shell(place), f"PYTHONPATH={old_code} python main.py '{place}'")


def test_a_released_fetch_does_not_give_up_the_files(desk, old_code, tmp_path):
    mesh = LaptopMesh(desk.devices, desk.shell)
    kind, shell, elsewhere = FileMap(tmp_path, mesh.laptop.peer.pid), mesh.shell(), desk.shell("elsewhere")
    kind.place(shell.folder)
    desk.give(shell.folder)
    job = shell(kind.submit("files")).stdout.strip()
    mesh.switch_off()
    mesh.wait_for_state(job, "completed", mesh.box)
    mesh.box.variables["PYTHONPATH"] = elsewhere.variables["PYTHONPATH"] = str(old_code)
    mesh.switch_off(mesh.box)
    mesh.box.up(*OPTIONS)
    mesh.box.wait_until_up()
    mesh.wait_for_state(job, "completed", mesh.box)
    mesh.box.run_ok("result", job, "--out", str(mesh.box.user_home / job))
    # Without its folder, the delivery cannot come before the fetch.
    unplugged = shell.folder.rename(desk.home / "unplugged")
    mesh.switch_on()
    assert kind.fetch_values(elsewhere, job) == kind.values
    unplugged.rename(shell.folder)
    mesh.wait(job, lambda view: not view["undelivered"])
    assert read_files(shell.folder) == kind.inputs | kind.outputs
    assert elsewhere(f"python -c '{STORED_VIEW}' {job}").stdout == "None\n", "a released leader would serve its disk"


def test_a_released_worker_runs_todays_map(desk, old_code):
    mesh = LaptopMesh(desk.devices, desk.shell)
    mesh.box.variables["PYTHONPATH"] = str(old_code)
    mesh.switch_off(mesh.box)
    mesh.switch_on()
    check_reuse(desk.shell("old worker"), "python main.py 'mine and not home'")
