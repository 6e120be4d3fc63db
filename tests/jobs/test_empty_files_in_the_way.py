"""A delivery keeps an empty file that the user has made meanwhile, like any other."""

import pytest

from tests.jobs.laptop_mesh import OPTIONS, TOMORROW, LaptopMesh
from tests.programs.hosts import Shell, separate_hosts

pytestmark = pytest.mark.long
SCRIPT = 'Job:Main() { Grid.ForEach(n in ["a", "b"]) => Files.WriteText(n + ".out", "x"); }'


@pytest.fixture(scope="module")
def mesh():
    with separate_hosts(2, *OPTIONS) as (work, devices):
        yield LaptopMesh(devices, lambda name: Shell(work / name, devices[0]))


@pytest.mark.parametrize(
    "line",
    [f"each --detach {TOMORROW} 'printf x > {{}}.out' ::: a b", f"meshwit run --detach {TOMORROW} j.wit"],
    ids=["each", "script"],
)
def test_both_versions_stay(mesh, line):
    shell = mesh.shell()
    (shell.folder / "j.wit").write_text(SCRIPT)
    job = shell(line).stdout.strip()
    mesh.switch_off()
    with mesh.client(mesh.box) as client:
        client.resume_job(job)
    mesh.wait_for_state(job, "completed", mesh.box)
    shell("touch b.out")
    mesh.switch_on()
    mesh.wait_for_delivery(job)
    assert shell("cat a.out; wc -c < b.out; cat b.*.out").stdout == "x0\nx"
