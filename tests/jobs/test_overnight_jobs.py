"""Jobs whose later items need modules, programs or folders that the first ones do not. They end on a bare standby."""

import importlib.metadata
import shutil
from typing import NamedTuple

import pytest

from meshwit.environments.package_order import LIMIT_VARIABLE
from tests.accounts import PATH
from tests.environments.packages import copied_python, install
from tests.file_view.user_hosts import desk_of
from tests.jobs.job_kinds import read_files
from tests.jobs.laptop_mesh import OPTIONS, TOMORROW, LaptopMesh
from tests.portability import require_programs

pytestmark = pytest.mark.long
PROMISE = "may be switched off"
TOOLS = {
    # It lets the first two items pass, and holds the others until the submitter's peer is gone.
    "gate": '#!/bin/sh\ncase "$1" in *[12].*) exit;; esac\nwhile [ -e "/proc/${PEER:-none}" ]; do sleep 0.2; done\n',
    "count": '#!/bin/sh\nif [ -s "$1" ]; then wc -l < "$1"; else python3 repair.py "$1"; fi > "$1.out"\n',
}
TEXTS = "for n in 1 2 3; do seq $n > in/$n.txt; done; : > in/4.txt"
IMAGES = "for name in 1.jpg 2.jpg 3.png 4.tiff; do convert -size 40x30 gradient:red-blue -depth 8 in/$name; done"
REPAIR = "import sys, numpy; print('repaired', numpy.loadtxt(['1 2']).sum(), sys.argv[1])"
START = "import importlib, os, sys\npath = sys.argv[1]\nsys.stdout = open(path + '.out', 'w')\n"
MAP = """
import glob, importlib, os, subprocess, sys, meshwit

def measure(path):
    subprocess.run(["gate", path], check=True)
    result = os.path.getsize(path)
    if not path.endswith(".jpg"):
        result = importlib.import_module("P" + "IL.Image").open(path).size
        result = result, open(os.path.join(os.path.expanduser("~/tables"), path[3])).read()
        result = result, subprocess.check_output(["cksum", path])
    with open(path + ".out", "w") as file:
        print(result, file=file)

items = sorted(glob.glob("in/*"))
print(meshwit.map(measure, items, detach=True).id if sys.argv[1:] else list(map(measure, items)))
"""


class Night(NamedTuple):
    """`run` handles the input `{}`. If `submit` is given, it replaces `each`; `alone` then replaces the plain loop."""

    inputs: str
    run: str
    files: dict[str, str]
    submit: str = ""
    alone: str = ""
    caveat: str = ""


NIGHTS = {
    "plugins of a package": Night(
        IMAGES,
        "python t.py {}",
        {"t.py": "import sys, PIL.Image as I\nI.open(sys.argv[1]).convert('RGB').save(sys.argv[1] + '.out', 'JPEG')"},
    ),
    "python as a fallback": Night(TEXTS, "./step.sh {}", {"step.sh": TOOLS["count"], "repair.py": REPAIR}),
    "standard library": Night(
        TEXTS,
        "python t.py {}",
        {
            "t.py": START
            + """
if "4" in path:
    sqlite3, lzma, zoneinfo, ssl, tempfile = map(importlib.import_module, "sqlite3 lzma zoneinfo ssl tempfile".split())
    print(sqlite3.connect(":memory:").execute("select 6 * 7").fetchall(), lzma.compress(b"a"), "é".encode("cp850"))
    print(zoneinfo.ZoneInfo("Asia/Tokyo"), ssl.create_default_context().verify_mode)
    print(tempfile.TemporaryFile().write(b"a"))
"""
        },
    ),
    "another package": Night(
        TEXTS,
        "python t.py {}",
        {
            "t.py": START
            + """
if "4" in path:
    plot = importlib.import_module("matplotlib.pyplot")
    plot.plot([1, 4, 9])
    plot.savefig(path + ".png")
"""
        },
    ),
    "files of the system": Night(
        TEXTS,
        "python t.py {}",
        {
            "t.py": START
            + """
import mimetypes, PIL
if "4" in path:
    font = importlib.import_module("PIL.ImageFont").truetype("DejaVuSans.ttf")
    print(font.getbbox("night"), font.layout_engine, mimetypes.guess_type("a.xlsx"))
"""
        },
    ),
    "ffmpeg as a fallback": Night(
        TEXTS,
        "./step.sh {} > {}.out",
        {"step.sh": "#!/bin/sh\ncase $1 in *4.txt) ffmpeg -v error -f lavfi -i sine=d=0.1 -bitexact -f mp3 -;; esac\n"},
    ),
    "programs of a python script": Night(
        TEXTS,
        "python t.py {}",
        {
            "t.py": START
            + """
import subprocess
if "3" in path:
    print(subprocess.check_output(["gzip", "-nc", path]))
    os.system(f"tac {path} | paste - ~/tables/4 > {path}.late")
"""
        },
    ),
    "folder of a python script": Night(
        TEXTS,
        "python t.py {}",
        {"t.py": START + "if path[3] > '2': print(open(os.path.expanduser(f'~/tables/{path[3]}')).read())"},
    ),
    "plugins of a system package": Night(IMAGES, "convert {} -flip ppm:{}.out", {}),
    "modules of perl": Night(
        TEXTS,
        "perl t.pl {} > {}.out",
        {"t.pl": 'print -s $ARGV[0] || do { require JSON::PP; require Digest::SHA; Digest::SHA::sha1_hex("a") };'},
    ),
    "perl as a fallback": Night(
        TEXTS,
        "./step.sh {} > {}.out",
        {"step.sh": """#!/bin/sh\n[ -s "$1" ] || perl -MJSON::PP -e 'print encode_json([1])'\n"""},
        caveat="`perl`",
    ),
    "script with an installed wrapper": Night(
        TEXTS,
        "count {}",
        {
            "repair.py": REPAIR,
            "job.wit": 'Job:Main() { Grid.ForEach(x in Files.Glob("in/*")) => Program.Run("gate {} && count {}", x); }',
        },
        submit="meshwit run --detach job.wit",
    ),
    "map": Night(IMAGES, "", {"main.py": MAP}, submit="python main.py detached", alone="python main.py"),
}


@pytest.fixture(scope="module")
def desk():
    require_programs("convert", "ffmpeg", "perl")
    with desk_of(2, *OPTIONS) as made:
        of_meshwit = [line for line in importlib.metadata.requires("meshwit") if "extra" not in line]
        made.packages = copied_python(made.home / "env", "pillow", "matplotlib", *of_meshwit)
        (made.home / "bin").mkdir()
        write_files(made.home / "bin", TOOLS)
        made.give()
        made.shell("setup")("mkdir ~/tables; echo three > ~/tables/3; echo four > ~/tables/4")
        yield made


@pytest.fixture(scope="module")
def mesh(desk):
    def make_shell(name):
        shell = desk.shell(name)
        shell.variables |= {"PATH": f"{desk.home}/env/bin:{desk.home}/bin:/usr/bin:{PATH}", LIMIT_VARIABLE: ""}
        return shell

    return LaptopMesh(desk.devices, make_shell)


def write_files(folder, files):
    for name, text in files.items():
        (folder / name).write_text(text)
        (folder / name).chmod(0o755)


def prepare(desk, mesh, night):
    """Return a shell in the job's folder, and the files that a plain loop leaves in a copy of it."""
    shell, alone = mesh.shell(), mesh.shell()
    write_files(shell.folder, night.files)
    desk.give(shell.folder)
    shell(f"mkdir in; {night.inputs}; cp -a . {alone.folder}")
    alone(night.alone or f"set -e; for x in in/*; do {night.run.replace('{}', '$x')}; done")
    shell.variables["PEER"] = str(mesh.laptop.peer.pid)
    return shell, read_files(alone.folder)


def submit_each(shell, night, options=""):
    return shell(night.submit or f"each --detach {options} 'gate {{}} && {night.run}' ::: in/*")


def finish_elsewhere(mesh, job):
    view = mesh.wait(job, lambda view: view["state"] in ("held", "completed", "failed"), mesh.box)
    assert view["state"] == "completed", view["held_question"] or mesh.box.run("logs", job).stdout
    mesh.switch_on()
    mesh.wait_for_delivery(job)


@pytest.mark.main_path
@pytest.mark.parametrize("name", NIGHTS)
def test_a_job_that_allows_switching_off_ends_without_its_submitter(desk, mesh, name):
    shell, expected = prepare(desk, mesh, night := NIGHTS[name])
    submitted = submit_each(shell, night)
    promise = next((line for line in submitted.stderr.splitlines() if PROMISE in line), "")
    assert night.caveat in promise if night.caveat else promise.endswith(PROMISE), submitted.stderr
    mesh.switch_off()
    assert not list(shell.folder.glob("in/[34].*.*"))
    finish_elsewhere(mesh, submitted.stdout.strip())
    assert read_files(shell.folder) == expected


@pytest.mark.parametrize("name", ["files of the system", "another package", "standard library"])
def test_python_needs_no_run_on_the_submitter(desk, mesh, name):
    shell, expected = prepare(desk, mesh, night := NIGHTS[name])
    submitted = submit_each(shell, night, TOMORROW)
    assert PROMISE in submitted.stderr
    mesh.switch_off()
    with mesh.client(mesh.box) as client:
        client.resume_job(job := submitted.stdout.strip())
    finish_elsewhere(mesh, job)
    assert read_files(shell.folder) == expected


@pytest.mark.parametrize(
    ("name", "busy"),
    [("plugins of a package", "mine"), ("modules of perl", "home"), ("plugins of a system package", "home")],
)
def test_a_job_is_protected_while_another_has_the_slots(desk, mesh, name, busy):
    shell, expected = prepare(desk, mesh, night := NIGHTS[name])
    waiting = shell(f"each --detach --requires {busy} 'touch {{}}; gate {{}}' ::: a b c").stdout.strip()
    mesh.wait(waiting, lambda view: view["has_tasks"])
    submitted = submit_each(shell, night)
    assert PROMISE in submitted.stderr
    mesh.switch_off()
    finish_elsewhere(mesh, submitted.stdout.strip())
    assert read_files(shell.folder).items() >= expected.items()


def list_blobs(device):
    return {blob.name: blob.stat().st_size for blob in (device.cache / "blobs").glob("??/*")}


def test_packages_go_once_and_only_with_their_recorded_files(desk, mesh):
    (desk.packages / "PIL/notes.txt").write_text(secret := "a password that no package has installed")
    for round in range(2):
        shell, _ = prepare(desk, mesh, night := NIGHTS["plugins of a package"])
        before = list_blobs(mesh.box)
        assert PROMISE in submit_each(shell, night).stderr
        added = sum(size for name, size in list_blobs(mesh.box).items() if name not in before)
        assert sum(list_blobs(mesh.box).values()) > 100 * 10**6 and (round == 0 or added < 10 * 10**6)
    assert not any(secret.encode() in blob.read_bytes() for blob in (mesh.box.cache / "blobs").glob("??/*"))


@pytest.mark.parametrize("is_imported", [False, True])
def test_what_does_not_fit_is_named_and_waits(desk, mesh, is_imported):
    install(desk.packages, "atlas", "1.0", files={"atlas/north.py": "x = 1", "atlas/maps": ""})
    try:
        with (desk.packages / "atlas/maps").open("wb") as file:
            file.truncate(2 * 10**9)
        desk.give(desk.packages)
        source = START + "import atlas\n" * is_imported + "if '4' in path: importlib.import_module('atlas.north')"
        shell, expected = prepare(desk, mesh, night := Night(TEXTS, "python t.py {}", {"t.py": source}))
        assert (PROMISE in submit_each(shell, night, TOMORROW).stderr) != is_imported
        submitted = submit_each(shell, night)
        assert PROMISE in submitted.stderr and "not sent (atlas: MESHWIT_PACKAGE_LIMIT" in submitted.stderr
        mesh.switch_off()
        job = submitted.stdout.strip()
        assert "atlas" in mesh.wait_for_state(job, "held", mesh.box)["held_question"]
        mesh.switch_on()
        mesh.wait_for_delivery(job)
        assert read_files(shell.folder) == expected
    finally:
        for folder in desk.packages.glob("atlas*"):
            shutil.rmtree(folder)
