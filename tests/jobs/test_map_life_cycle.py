"""A map over files ends while its submitter is off, and delivers the files of a plain loop."""

import json
import platform
import subprocess
import sys

import msgspec
import pytest

from meshwit.environments.descriptions import PackagePin
from meshwit.peer.delivery.stored_callers import PackageSurvey
from tests.environments.packages import install_from_folder
from tests.file_view.user_hosts import desk_of
from tests.jobs import test_life_cycle as events
from tests.jobs.job_kinds import JobKind, read_files
from tests.jobs.laptop_mesh import OPTIONS, TOMORROW, LaptopMesh
from tests.mesh.devices import wait_for

pytestmark = pytest.mark.long
PROGRAM = """
import glob, os, sys, time, meshwit

CALLS = []

def shout(path):
    # After its first calls, each process waits until the submitter's peer is gone.
    CALLS.append(path)
    while len(CALLS) > 2 and os.path.exists("/proc/" + os.environ.get("PEER", "none")):
        time.sleep(0.2)
    text = {read}
    os.makedirs("out", exist_ok=True)
    with open("out/" + os.path.basename(path), "w") as file:
        file.write(text.upper())
    {more}
    return len(text)

items = sorted(glob.glob({pattern}))
if sys.argv[1] == "loop":
    print(list(map(shout, items)))
else:
    options = dict(zip((word[2:] for word in sys.argv[2::2]), sys.argv[3::2]))
    print(meshwit.map(shout, items, name=sys.argv[1], detach=True, {keywords} **options).id)
"""
PLAIN = {
    "read": "open(path).read()",
    "more": 'with open("log", "a") as log: print(path, file=log)',
    "pattern": '"in/*"',
    "keywords": "",
}


class FileMap(JobKind):
    """Its folder also holds hidden files, which are sent only if something names or uses them."""

    scheduled_advice = "cannot know"

    def __init__(self, scratch, peer, variables="", **parts):
        self._source, self._variables = PROGRAM.format(**PLAIN | parts), f"PEER={peer} {variables}"
        super().__init__(scratch, 10)

    def make_inputs(self, folder):
        (folder / "shout.py").write_text(self._source)
        for name in ("in", ".extra"):
            (folder / name).mkdir()
            for number in range(self.count):
                (folder / name / f"{number:02}").write_text(f"{name} {number}\n" * (1 + 40_000 * (number == 7)))

    def run_alone(self, folder):
        self.values = json.loads(subprocess.check_output([sys.executable, "shout.py", "loop"], cwd=folder))

    def submit(self, title, options=""):
        return f"{self._variables} python shout.py {title} {options}"

    def fetch_values(self, shell, job):
        return json.loads(shell(f"""python -c 'import meshwit; print(meshwit.fetch("{job}"))'""").stdout)


@pytest.fixture(scope="module")
def desk():
    with desk_of(2, *OPTIONS) as made:
        yield made


@pytest.fixture(scope="module")
def mesh(desk):
    return LaptopMesh(desk.devices, desk.shell)


@pytest.fixture
def place(desk, mesh, tmp_path):
    def make(**parts):
        shell = mesh.shell()
        kind = FileMap(tmp_path, mesh.laptop.peer.pid, **parts)
        kind.place(shell.folder)
        desk.give(shell.folder)
        return kind, shell

    return make


def submitter_killed(mesh, kind, shell):
    submitted = shell(kind.submit(shell.folder.name))
    job = submitted.stdout.strip()
    assert "may be switched off" in submitted.stderr
    mesh.switch_off()
    assert len(list(shell.folder.glob("out/*"))) < kind.count
    view = mesh.wait(job, lambda view: view["state"] in ("held", "completed", "failed"), mesh.box)
    logs = mesh.box.run("logs", job).stdout
    assert view["state"] == "completed" and "uses no file view" not in logs, logs
    # Fetching the values must not count as the delivery of the files.
    assert (
        json.loads(mesh.box.run("result", job, "--json", "--out", str(mesh.box.user_home / job)).stdout)["values"]
        == kind.values
    )
    mesh.switch_on()
    return job


FOLDER_ITEMS = """
import pathlib, sys, time, meshwit

def read(folder):
    time.sleep(1)
    return [file.open().read(1) for file in pathlib.Path(folder).glob("*")]

meshwit.map(read, sys.argv[1:], detach=True).cancel()
"""
OWN_EXTRA = 'open(".extra/" + path[-2:]).read()'
CASES = {
    "killed": (submitter_killed, {}),
    "scheduled": (events.scheduled_with_submitter_off, {"read": OWN_EXTRA, "keywords": 'inputs=[".extra/*"],'}),
    "first-calls": (
        submitter_killed,
        {"read": 'os.popen(f"rev {path} .extra/01").read()', "pattern": 'os.path.abspath("in/*")', "more": ""},
    ),
    "hdf5": (submitter_killed, {"read": '__import__("h5py").is_hdf5(path) or open(path).read()'}),
    "copies": (submitter_killed, {"variables": "MESHWIT_FILE_VIEW=off", "more": ""}),
}


@pytest.mark.parametrize("case", CASES)
@pytest.mark.main_path
def test_the_map_ends_without_its_submitter(mesh, place, case):
    event, parts = CASES[case]
    kind, shell = place(**parts)
    job = event(mesh, kind, shell)
    mesh.wait_for_delivery(job)
    assert read_files(shell.folder) == kind.inputs | kind.outputs
    assert kind.fetch_values(shell, job) == kind.values
    if case == "killed":
        assert shell(kind.submit(shell.folder.name)).stdout.strip() == job, "finished calls were computed again"
        copied = kind.fetch(shell, job)
        assert copied.pop(f"map-{job}.pickle") and copied == kind.outputs


def test_status_says_whether_a_map_is_protected(mesh, place):
    kind, shell = place()
    job, _ = mesh.start_midway(shell, kind.submit(shell.folder.name))
    with mesh.client(mesh.laptop) as client:
        client.pause_job(job)
    mesh.wait(job, lambda view: view["protection"].startswith("protected:"))
    assert "d0 may be switched off" in shell(f"meshwit status {job}").stdout


def test_calls_wait_for_files_that_were_not_sent(mesh, place):
    kind, shell = place(read=OWN_EXTRA)
    submitted = shell(kind.submit(shell.folder.name))
    assert "may be switched off" not in submitted.stderr and "inputs=" in submitted.stderr
    mesh.switch_off()
    mesh.wait_for_state(job := submitted.stdout.strip(), "held", mesh.box)
    mesh.switch_on()
    assert kind.fetch_values(shell, job) == kind.values
    assert read_files(shell.folder) == kind.inputs | kind.outputs


@pytest.mark.parametrize("parts", [{"pattern": 'os.path.abspath("in/*")'}, {"keywords": 'requires="home",'}])
def test_a_scheduled_map_that_needs_its_submitter_says_so(place, parts):
    kind, shell = place(**parts)
    submitted = shell(kind.submit(shell.folder.name, TOMORROW))
    assert "may be switched off" not in submitted.stderr and "keep this device on" in submitted.stderr
    pending = f"""python -c 'import meshwit; print(meshwit.fetch_items("{shell.folder.name}").pending)'"""
    assert json.loads(shell(pending).stdout) == list(range(kind.count))


@pytest.mark.parametrize(
    ("setup", "last_item"),
    [
        ("truncate -s 30G $OUTSIDE/unsent", "$OUTSIDE/unsent"),
        ("mkdir $OUTSIDE/a; truncate -s 30G $OUTSIDE/a/unsent", "$OUTSIDE"),
        ("truncate -s 30G unsent", "unsent"),
        ("truncate -s 30G $OUTSIDE/unsent; mkdir $OUTSIDE-link; ln -s $OUTSIDE $OUTSIDE-link/a", "$OUTSIDE-link"),
        ("truncate -s 30G $OUTSIDE/unsent; ln -s $OUTSIDE/unsent in/9/", "in/9"),
        ("for folder in in/*; do echo 1 > $folder/.unsent; done", ""),
    ],
    ids=["file", "folder", "inside", "linked folder", "link", "hidden"],
)
def test_a_map_whose_items_name_what_is_not_sent_says_so(mesh, setup, last_item):
    shell = mesh.shell()
    (shell.folder / "main.py").write_text(FOLDER_ITEMS)
    prepare = f"OUTSIDE=$PWD-unsent; mkdir -p $OUTSIDE $(seq -f in/%g 200); {setup}"
    messages = shell(f"{prepare}; python main.py in/* {last_item}").stderr
    assert "keep this device on" in messages and "unsent" in messages


ATTACHED = """
import os, sys, time, meshwit
sys.path.append("site-packages")
import lab

def scale(n):
    while n > 1 and os.path.exists("/proc/" + os.environ["PEER"]):
        time.sleep(0.2)
    return n * lab.GAIN

meshwit.map(scale, range(6), name="attached")
print(next(job.id for job in meshwit.jobs() if job.state == "running"))
"""


def has_amended_job(device):
    """Look at the device's own disk, since its peer would answer with the leader's copy of a job."""
    return (
        subprocess.run(["grep", "-rqs", "--include=jobs.sqlite*", "is_late", device.home], check=False).returncode == 0
    )


@pytest.mark.parametrize("size", [10, 6 * 10**6], ids=["at once", "later"])
def test_an_attached_map_takes_its_packages_along(desk, mesh, size):
    shell = mesh.shell()
    install_from_folder(shell.folder / "site-packages", "lab", "1.0", code=f"GAIN = 100  # {'x' * size}")
    (shell.folder / "main.py").write_text(ATTACHED)
    desk.give(shell.folder)
    job = shell(f"PEER={mesh.laptop.peer.pid} python main.py").stdout.strip()
    with mesh.client(mesh.laptop) as client:
        wait_for(lambda: client.call(f"jobs/{job}/sending", dict).get("stored"), "a standby")
    if size > 10**6:
        wait_for(lambda: has_amended_job(mesh.box), "the wheels", *mesh.devices, patience_s=90)
    mesh.switch_off()
    mesh.wait_for_state(job, "completed", mesh.box)
    fetched = mesh.box.run("result", job, "--json", "--out", str(mesh.box.user_home / job))
    assert json.loads(fetched.stdout)["values"] == [0, 100, 200, 300, 400, 500]


LATE_IMPORT = """
import importlib, os, sys, time, meshwit
sys.path.append("site-packages")

def scale(n):
    while n > 1 and os.path.exists("/proc/" + os.environ["PEER"]):
        time.sleep(0.2)
    return n * importlib.import_module("lab").GAIN if n > 3 else n

print(meshwit.map(scale, range(6), detach=True).id)
"""


def run_late_import(desk, mesh, atlas_bytes, variables=""):
    """Finish the map without its submitter, which also has a large unused package. Returns its id and messages."""
    shell = mesh.shell()
    (packages := shell.folder / "site-packages").mkdir()
    install_from_folder(packages, "lab", "1.0", code="GAIN = 100")
    install_from_folder(packages, "atlas", "1.0", code=f"# {'x' * atlas_bytes}")
    (shell.folder / "main.py").write_text(LATE_IMPORT)
    (shell.folder / ".meshwitignore").write_text("site-packages/\nwheels/\n")
    desk.give(shell.folder)
    submitted = shell(f"PEER={mesh.laptop.peer.pid} MESHWIT_FILE_VIEW=off {variables} python main.py")
    assert "may be switched off" in submitted.stderr, submitted.stderr
    mesh.switch_off()
    job = submitted.stdout.strip()
    view = mesh.wait(job, lambda view: view["state"] in ("held", "completed"), mesh.box)
    assert view["state"] == "completed", view["held_question"]
    return job, submitted.stderr


def test_a_detached_map_without_a_view_takes_along_packages_that_it_has_not_imported(desk, mesh):
    job, messages = run_late_import(desk, mesh, 2 * 10**6, "MESHWIT_PACKAGE_LIMIT=1MB")
    assert "not sent (atlas: MESHWIT_PACKAGE_LIMIT" in messages
    fetched = mesh.box.run("result", job, "--json", "--out", str(mesh.box.user_home / job))
    assert json.loads(fetched.stdout)["values"] == [0, 1, 2, 3, 400, 500]


def shrink_last_disk(desk):
    """That device also has no view, so it needs wheels."""
    (blobs := desk.devices[-1].cache / "blobs").mkdir()
    desk.configure(desk.devices[-1], disks={str(blobs): "60M"}, has_fuse=False)


def test_only_devices_that_lack_packages_decide_how_many_fit():
    with desk_of(3, *OPTIONS, prepare=shrink_last_disk) as desk:
        (mesh := LaptopMesh(desk.devices, desk.shell)).switch_on()
        with mesh.client(mesh.laptop) as client:
            pin, arch = PackagePin("atlas", "1.0", ("py3-none-any",), 30 * 10**6), client.mesh().me.capabilities["arch"]

            def find_room(view_arch):
                survey = PackageSurvey(platform.python_version(), [pin], view_arch)
                return client.call("package-room", int, msgspec.to_builtins(survey))

            assert find_room(arch) < 15 * 10**6 < 60 * 10**6 < find_room("")


@pytest.mark.parametrize("atlas_mb", [30, 17], ids=["half of the disk", "too large to lay out"])
def test_a_standby_with_a_small_disk_gets_the_wheels_that_fit_and_the_others_are_named(atlas_mb):
    with desk_of(2, *OPTIONS, prepare=shrink_last_disk) as desk:
        _, messages = run_late_import(desk, LaptopMesh(desk.devices, desk.shell), atlas_mb * 10**6)
    assert "not sent (atlas: a disk is too full" in messages
