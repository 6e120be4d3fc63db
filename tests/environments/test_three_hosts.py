"""Three hosts with three environments, no shared disk and no internet.

d0 is the caller. d1 has an older `units` and an index in a folder. d2 has neither, and a small disk. With
`MESHWIT_TEST_OTHER_PYTHON`, an interpreter of another version that has meshwit, d2's peer runs under that.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.environments.packages import FOREIGN, install, layered_python, publish
from tests.mesh.devices import wait_for
from tests.netlab import require_netlab
from tests.programs.hosts import Shell, own_devices

pytestmark = pytest.mark.long
OTHER_PYTHON = os.environ.get("MESHWIT_TEST_OTHER_PYTHON")
HEADER = """
import os, sys, time, meshwit
pool = meshwit.Executor()
def on(name, *call):
    return pool.options(requires=f'peer == "{name}"').submit(*call).result(200)
def place():
    return os.environ["MESHWIT_HOME"].split("/")[-2]
"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    require_netlab()
    folder = tmp_path_factory.mktemp("hosts")
    lab = SimpleNamespace(index=folder / "index", disk=folder / "d2/cache/meshwit/environments")

    def prepare(made):
        made[1].python, lab.packages = layered_python(made[1].folder / "venv")
        install(lab.packages, "units", "1.0", code="FACTOR = 1")
        install(lab.packages, "driver", "7.0")
        lab.index.mkdir()
        for each, index in zip(made, (lab.index.as_uri(), lab.index.as_uri(), "http://127.0.0.1:9/"), strict=True):
            each.variables = {"UV_DEFAULT_INDEX": index, "UV_HTTP_RETRIES": "0", "UV_PYTHON_DOWNLOADS": "never"}
        made[2].python = OTHER_PYTHON or sys.executable
        made[2].variables["PATH"] = f"{Path(sys.executable).resolve().parent}:{os.environ['PATH']}"
        lab.disk.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=700m", "none", lab.disk], check=True)

    try:
        with own_devices(3, folder, "--slots", "2", prepare=prepare) as lab.devices:
            lab.shell = Shell(folder / "work", lab.devices[0])
            yield lab
    finally:
        subprocess.run(["umount", "--lazy", lab.disk], check=False)


class Caller:
    """A project with its own environment, which only d0 sees."""

    def __init__(self, lab, name):
        self.shell, self.name = lab.shell, name
        self.python, self.packages = layered_python(lab.shell.folder / f".{name}")

    def start(self, code):
        (self.shell.folder / f"{self.name}.py").write_text(HEADER + code)
        return self.shell.start(f"{self.python} {self.name}.py")

    def run(self, code):
        return self.shell.finish(self.start(code))


@pytest.fixture
def caller(lab, request):
    return Caller(lab, request.node.name)


def built(device):
    return set(device.folder.glob("cache/meshwit/environments/*/*.json"))


MEASURE = """
def measure(n):
    time.sleep(0.2)
    return place(), sys.version_info[:2], model.scale(int(open("data/x.txt").read()) + n)

seen, deadline = set(), time.monotonic() + 200
while len(seen) < 3 and time.monotonic() < deadline:
    places, pythons, values = zip(*meshwit.map(measure, range(24)))
    assert values == tuple(1000 * (5 + n) for n in range(24)) and set(pythons) == {sys.version_info[:2]}
    seen.update(places)
print("worked:", *sorted(seen))
"""
REUSE = """
streams = [pool.options(requires='peer == "d1"', retries=n) for n in range(4)]
print("processes:", len({each.submit(lambda: os.getpid()).result() for each in streams}) <= 2)
"""
RUN_NOTEBOOK = """
import nbclient, nbformat
book = nbformat.v4.new_notebook(cells=[nbformat.v4.new_code_cell(each) for each in {!r}])
nbclient.NotebookClient(book, kernel_name="python3").execute()
print(*(output.get("text", "") for cell in book.cells for output in cell.outputs), sep="")
"""


def test_a_notebook_takes_its_packages_and_data_along(lab, caller):
    install(caller.packages, "units", "2.0", code="FACTOR = 1000")
    install(caller.packages, "model", "1.0", "units", code="import units\ndef scale(x): return x * units.FACTOR")
    install(caller.packages, "later", "4.0")
    (lab.shell.folder / "data").mkdir()
    (lab.shell.folder / "data" / "x.txt").write_text("5")
    before = sorted(lab.packages.glob("*-info"))
    more = 'print("later:", on("d1", lambda: [__import__(each).__version__ for each in ("later", "driver", "units")]))'
    shown = caller.run(RUN_NOTEBOOK.format([HEADER, "import model", MEASURE, more, REUSE])).stdout
    assert "worked: d0 d1 d2" in shown and "later: ['4.0', '7.0', '2.0']" in shown and "processes: True" in shown
    assert "[at d1] copying later 4.0 from the caller" in shown and "does not help" not in shown
    assert sorted(lab.packages.glob("*-info")) == before
    again = caller.run('import model\nprint(on("d1", model.scale, 1), on("d2", model.scale, 2))')
    assert (again.stdout, again.stderr) == ("1000 2000\n", "")
    internal = caller.run("from meshwit.lazy import is_installed\nprint(on('d1', is_installed, 'model'))")
    assert internal.stdout == "False\n"


def test_packages_that_do_not_matter_start_no_build(lab, caller):
    install(caller.packages, "units", "3.0")
    install(caller.packages, "driver", "7.0.1")
    install(caller.packages, "window", "1.0", tag=FOREIGN)
    before = built(lab.devices[1])
    done = caller.run('import units, driver, window\nprint(on("d1", lambda: driver.__version__))')
    assert (done.stdout, done.stderr, built(lab.devices[1])) == ("7.0\n", "", before)
    assert caller.run('import units, window\nprint(on("d1", lambda: units.__version__))').stdout == "3.0\n"


def test_initializers_and_optional_dependencies_follow(caller):
    code = """
from importlib.util import find_spec
def read():
    if not find_spec("engine"):
        raise ImportError("Use pip to install 'engine'.")
    return "read"
"""
    install(caller.packages, "reader", "1.0", code=code)
    install(caller.packages, "engine", "1.0")
    done = caller.run("import reader\npool = meshwit.Executor(initializer=reader.read)\nprint(on('d1', reader.read))")
    assert done.stdout == "read\n"


@pytest.mark.skipif(not OTHER_PYTHON, reason="needs a second Python")
def test_a_caller_may_have_another_python_than_its_own_peer(caller):
    caller.python = OTHER_PYTHON
    assert caller.run("print(on('d0', lambda: sys.version) == sys.version)").stdout == "True\n"


def test_two_jobs_use_conflicting_versions_at_once(lab):
    code = f"""
import units
def meet():
    open({str(lab.index)!r} + "/" + units.__version__, "w").close()
    while not {{"5.0", "6.0"}} <= set(os.listdir({str(lab.index)!r})):
        time.sleep(0.05)
    return units.__version__
print(end=on("d1", meet))
"""
    callers = {version: Caller(lab, f"needs{version[0]}") for version in ("5.0", "6.0")}
    for version, each in callers.items():
        install(each.packages, "units", version)
    running = [each.start(code) for each in callers.values()]
    assert [lab.shell.finish(each).stdout for each in running] == list(callers)


FAILING = """
def attempt(device, name):
    try:
        on(device, __import__, name)
    except Exception as error:
        print(str(error).rpartition("cannot build the environment: ")[2].splitlines()[0])
"""


def test_a_device_that_cannot_build_says_why(lab, caller):
    for name in ("unknown", "native"):
        install(caller.packages, name, "1.0", tag=FOREIGN)
    publish(lab.index, "native", "1.0", tag=FOREIGN)
    attempts = [("d1", "nowhere"), ("d1", "unknown"), ("d1", "native"), ("d2", "native")]
    assert caller.run(f"{FAILING}for each in {attempts}: attempt(*each)").stdout.splitlines() == [
        "No module named 'nowhere'",
        "unknown is not in the package index",
        "native==1.0 has no wheel for this device",
        "the package index cannot be reached",
    ]


def test_a_job_continues_without_a_device_whose_disk_is_full(lab, caller):
    install(caller.packages, "fresh", "1.0")
    code = """
import fresh, logging
warned = []
logging.getLogger("meshwit").addFilter(lambda record: warned.append(record.getMessage()))
for _ in range(100):
    assert "d2" not in set(pool.map(lambda _: time.sleep(0.2) or fresh and place(), range(12)))
    if warned:
        break
print(*warned)
"""
    for each in filter(Path.is_dir, lab.disk.iterdir()):
        shutil.rmtree(each)
    subprocess.run(["mount", "-o", "remount,size=4m", lab.disk], check=True)
    try:
        assert caller.run(code).stdout.startswith("d2 does not help: it cannot build the environment: the disk is full")
    finally:
        subprocess.run(["mount", "-o", "remount,size=700m", lab.disk], check=True)


def test_inline_metadata_and_the_imports_of_a_training_script_follow(lab, caller):
    install(caller.packages, "units", "8.0")
    for version in ("1.0", "2.0"):
        publish(lab.index, "declared", version)
    metadata = '# /// script\n# dependencies = ["declared<2", "meshwit"]\n# ///\n'
    code = "print(*(on(each, lambda: __import__('declared').__version__) for each in ('d0', 'd1')))"
    assert caller.run(metadata + code).stdout == "1.0 1.0\n"
    script = "import declared, units\nprint(declared.__version__, units.__version__)"
    (lab.shell.folder / "fit.py").write_text(metadata + script)
    done = lab.shell(f"{caller.python} -m meshwit train fit.py")
    assert done.stdout == "1.0 8.0\n" * 2, done.stderr
    assert "d2 is left out" in done.stderr and "the package index cannot be reached" in done.stderr


def test_the_owner_can_turn_it_off(lab, caller):
    install(caller.packages, "unwanted", "1.0")
    home, device, _ = lab.devices
    device.stop()
    device.up("--open", "--environments", "off")
    wait_for(
        lambda: "python.environments" not in home.peers()["d1"]["capabilities"] and "d1" in home.alive(), "a restart"
    )
    wait_for(lambda: device.peers().get("d0", {}).get("own"), "one owner")
    assert caller.run(f"{FAILING}attempt('d1', 'unwanted')").stdout == "No module named 'unwanted'\n"
