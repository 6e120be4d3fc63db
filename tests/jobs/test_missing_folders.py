"""A job waits while its folder is renamed or its drive is absent, and `undo` knows what has yet to arrive."""

import contextlib
import os
import tempfile

import pytest

from tests.jobs.laptop_mesh import OPTIONS, TOMORROW, LaptopMesh
from tests.programs.hosts import Shell, separate_hosts

pytestmark = pytest.mark.long
EACH = f"each --detach {TOMORROW} 'tr a-z A-Z < {{}} > {{}}.up' ::: a b"
SCRIPT = 'Job:Up() { Grid.ForEach(n in ["a", "b"]) => Files.WriteText(n + ".up", Text.Upper(Files.ReadText(n))); }'


@pytest.fixture(scope="module")
def mesh():
    with separate_hosts(2, *OPTIONS) as (work, devices):
        yield LaptopMesh(devices, lambda name: Shell(work / name, devices[0]))


def run_without_laptop(mesh, shell, line, state):
    job = shell(f"echo a > a; echo b > b; {line}").stdout.strip()
    mesh.switch_off()
    with mesh.client(mesh.box) as client:
        client.resume_job(job)
    mesh.wait_for_state(job, state, mesh.box)
    return job


@pytest.mark.parametrize(("ignored", "state"), [("", "completed"), ("b", "held")])
def test_a_job_waits_for_its_renamed_folder(mesh, ignored, state):
    shell = mesh.shell()
    job = run_without_laptop(mesh, shell, f"echo {ignored} > .meshwitignore; {EACH}", state)
    renamed = shell.folder.rename(shell.folder.with_suffix(".renamed"))
    mesh.switch_on()
    mesh.wait(job, lambda view: "waits for its folder" in view["note"])
    assert "waits for its folder" in mesh.laptop.run("resume" if ignored else "result", job).stderr
    assert mesh.laptop.job(job)["state"] == state
    renamed.rename(shell.folder)
    mesh.wait(job, lambda view: not view["note"])
    mesh.wait_for_delivery(job)
    assert shell("cat *.up").stdout == "A\nB\n"


def test_nothing_is_delivered_beneath_an_absent_drive(mesh):
    shell, laptop = mesh.shell(), mesh.laptop

    def restart(disks):
        if laptop.peer is not None:
            mesh.switch_off()
        laptop.account.replaced = disks
        mesh.switch_on()

    with drive_of(laptop) as drive:
        restart({str(shell.folder): drive})
        job = run_without_laptop(mesh, shell, f"cd $PWD; echo a > a; echo b > b; {EACH}", "completed")
        beneath = shell.files()
        restart({})
        mesh.wait(job, lambda view: "not mounted" in view["note"])
        assert "not mounted" in shell(f"meshwit result {job}", code=1).stderr and shell.files() == beneath
        restart({str(shell.folder): drive})
        mesh.wait_for_delivery(job)
        assert shell("cd $PWD; cat *.up").stdout == "A\nB\n"
        restart({})


@contextlib.contextmanager
def drive_of(device):
    """Yield a folder of the device's user that is on another file system than its home."""
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
        os.chown(folder, device.account.user, device.account.user)
        yield folder


@pytest.mark.parametrize(
    "line", [EACH, f"echo '{SCRIPT}' > up.wit; meshwit run up.wit {TOMORROW}"], ids=["each", "run"]
)
def test_fetching_the_results_ends_the_wait(mesh, line):
    shell, other = mesh.shell(), mesh.shell()
    job = run_without_laptop(mesh, shell, line, "completed")
    renamed = shell.folder.rename(shell.folder.with_suffix(".renamed"))
    mesh.switch_on()
    mesh.wait(job, lambda view: view["undelivered"])
    assert other(f"meshwit result {job} --out . >&2; cat *.up").stdout == "A\nB\n"
    for device in mesh.devices:
        mesh.wait(job, lambda view: not view["undelivered"], device)
    renamed.rename(shell.folder)
    assert shell(f"meshwit result {job} >&2; cat *.up").stdout == "A\nB\n"


def test_undo_fails_while_the_job_can_change_more(mesh):
    shell = mesh.shell()
    job = shell("each --detach -j1 'sleep {}; touch {}' ::: 0 600").stdout.strip()
    mesh.wait(job, lambda view: view["done"])
    assert "has not ended" in shell(f"meshwit undo {job}", code=1).stderr
    shell(f"meshwit cancel {job}")
    mesh.wait_for_state(job, "cancelled")
    assert "was undone" in shell(f"meshwit resume {job}", code=2).stderr


@pytest.mark.parametrize("option", ["", "--joblog log"])
def test_undo_mentions_only_the_users_job_log(mesh, option):
    report = mesh.shell()(f"each --title once {option} touch ::: a && meshwit undo once").stderr
    assert ("job log" in report) == bool(option)
