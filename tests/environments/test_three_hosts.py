"""Three hosts with three environments, no shared disk and no internet.

d0 is the caller. d1 has an older `units` and an index in a folder. d2 has neither, and a small disk. With
`MESHWIT_TEST_OTHER_PYTHON`, an interpreter of another version that has meshwit, d2's peer runs under that.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.accounts import COPIES
from tests.environments.packages import FOREIGN, install, install_from_folder, layered_python, publish
from tests.mesh.devices import label_devices, wait_for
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
    return os.environ["MESHWIT_TEST_DEVICE"]
"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    require_netlab()
    folder = tmp_path_factory.mktemp("hosts")
    lab = SimpleNamespace(index=folder / "index", disk=folder / "d2/user/.cache/meshwit/environments")

    def prepare(made):
        label_devices(made)
        made[1].python, lab.packages = layered_python(made[1].folder / "venv")
        install(lab.packages, "units", "1.0", code="FACTOR = 1")
        install(lab.packages, "driver", "7.0")
        lab.index.mkdir()
        for device, index in zip(made, (lab.index.as_uri(), lab.index.as_uri(), "http://127.0.0.1:9/"), strict=True):
            device.variables |= {"UV_DEFAULT_INDEX": index, "UV_HTTP_RETRIES": "0", "UV_PYTHON_DOWNLOADS": "never"}
        made[2].python = OTHER_PYTHON or sys.executable
        made[2].variables["PATH"] = f"{Path(sys.executable).resolve().parent}:{os.environ['PATH']}"
        lab.disk.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=700m", "none", lab.disk], check=True)

    try:
        with own_devices(3, folder, "--slots", "2", prepare=prepare, variables=COPIES) as lab.devices:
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
    return set(device.cache.glob("environments/*/*.json"))


MEASURE = """
def measure(n):
    time.sleep(0.2)
    return place(), sys.version_info[:2], model.scale(int(open("data/x.txt").read()) + n)

seen, count, deadline = set(), 24, time.monotonic() + 200
while len(seen) < 3 and time.monotonic() < deadline:
    places, pythons, values = zip(*meshwit.map(measure, range(count)))
    assert values == tuple(1000 * (5 + n) for n in range(count)) and set(pythons) == {sys.version_info[:2]}
    seen.update(places)
    count += 24  # a device that seems slow gets no part of a short map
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


@pytest.mark.main_path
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
    done = caller.run('import units, driver, window\nunits, window\nprint(on("d1", lambda: driver.__version__))')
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


def test_main_only_package_is_not_required(lab, caller):
    install(caller.packages, "driver", "7.0.1")
    (caller.packages / "charts.py").write_text("import driver\ndef show(): return 'shown'")
    done = caller.run('import driver, charts\nprint(on("d1", lambda: driver.__version__), charts.show())')
    assert (done.stdout, done.stderr) == ("7.0 shown\n", "")


PROBES = {
    "an import": "try:\n    import extra\nexcept Exception:\n    extra = None\nfound = lambda: bool(extra)",
    "an import in a call": "def found():\n    try: return bool(__import__('extra'))\n    except ImportError: return 0",
    "a search": "import importlib.util\nfound = lambda: bool(importlib.util.find_spec('extra'))",
    "an entry point": "from importlib import metadata\nfound = lambda: bool(metadata.entry_points(group='lab.extras'))",
}


@pytest.mark.parametrize("probe", PROBES)
@pytest.mark.parametrize("place", ["module", "package"])
def test_loaded_optional_package_is_sent(lab, probe, place):
    caller = Caller(lab, name := f"{place}{list(PROBES).index(probe)}")
    install(caller.packages, "extra", "1.0", files={"extra-1.0.dist-info/entry_points.txt": "[lab.extras]\ne = extra"})
    if place == "module":
        (lab.shell.folder / f"{name}_probe.py").write_text(PROBES[probe])
    else:
        install(caller.packages, f"{name}_probe", "1.0", code=PROBES[probe])
    code = f"import {name}_probe as probe\n__import__('extra')\nprint(on('d1', lambda: probe.found()))"
    assert caller.run(code).stdout == "True\n"


@pytest.mark.parametrize("version", ["0.1.0", "0.1.1.dev22+g98237"])
def test_a_package_from_a_folder_is_compared_by_its_contents(lab, version):
    name = f"lab{len(version)}"
    caller = Caller(lab, name + "_caller")
    install_from_folder(lab.packages, name, "0.1.0", code="VALUE = 'old'")
    install_from_folder(caller.packages, name, version, code="VALUE = 'new'")
    code = f"import {name}\nprint(on('d1', lambda: {name}.VALUE))"
    assert caller.run(code).stdout == "new\n"
    (lab.shell.folder / "fit.py").write_text(f"import {name}\nprint({name}.VALUE)")
    assert lab.shell(f"""{caller.python} -m meshwit train --requires 'peer == "d1"' fit.py""").stdout == "new\n"


def test_call_waits_for_imported_packages(lab, caller):
    install(caller.packages, "late", "1.0")
    log = lab.index / "begun"
    code = f"""
__import__("late")
def work():
    with open({str(log)!r}, "a") as file:
        file.write("begun")
    import late
on("d1", work)
"""
    caller.run(code)
    assert log.read_text() == "begun"


def test_an_equal_package_from_a_folder_starts_no_build(lab, caller):
    for packages in (lab.packages, caller.packages):
        install_from_folder(packages, "equal", "1.0")
    done = caller.run("import equal\nprint(on('d1', lambda: equal.__version__))")
    assert (done.stdout, done.stderr) == ("1.0\n", "")


@pytest.mark.parametrize("project", ["../editable", "."])
def test_training_gets_imported_and_editable_packages(lab, project):
    caller = Caller(lab, name := f"editable{len(project)}")
    (folder := lab.shell.folder / name / "run").mkdir(parents=True)
    install(caller.packages, "deep", "3.0")
    files = {
        "fit.py": "from models.nets.wide import depth\nimport tools\nprint(depth, tools.VERSION)",
        "models/nets/wide.py": "from .parts import depth",
        "models/nets/parts.py": "try:\n    from deep import __version__ as depth\nexcept ImportError:\n    depth = 0",
        f"{project}/src/tools/__init__.py": "from importlib import metadata\nVERSION = metadata.version('tools')",
    }
    for path, code in files.items():
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        (folder / path).write_text(code)
    origin = {"tools-4.0.dist-info/direct_url.json": '{"dir_info": {"editable": true}}'}
    install(caller.packages, "tools", "4.0", files=origin | {"tools.pth": str((folder / project / "src").resolve())})
    shutil.rmtree(caller.packages / "tools")
    done = Shell(folder, lab.devices[0])(f"""{caller.python} -m meshwit train --requires 'peer != "d2"' fit.py""")
    assert done.stdout == "3.0 4.0\n" * 2, done.stderr
    code = "import tools\nprint(on('d1', lambda: tools.VERSION))"
    assert caller.run(code).stdout == "4.0\n"


@pytest.mark.skipif(not OTHER_PYTHON, reason="needs a second Python")
def test_caller_and_peer_use_different_pythons(caller):
    caller.python = OTHER_PYTHON
    assert caller.run("print(on('d0', lambda: sys.version) == sys.version)").stdout == "True\n"


def test_two_jobs_use_conflicting_versions_at_once(lab):
    code = """
import socket, units
def meet():
    own, other = (5005, 5006) if units.__version__ == "5.0" else (5006, 5005)
    with socket.create_server(("127.0.0.1", own)) as server:
        while True:
            with socket.socket() as client:
                if client.connect_ex(("127.0.0.1", other)) == 0:
                    break
            time.sleep(0.05)
        server.accept()[0].close()
    return units.__version__
print(end=on("d1", meet))
"""
    callers = {version: Caller(lab, f"needs{version[0]}") for version in ("5.0", "6.0")}
    for version, environment in callers.items():
        install(environment.packages, "units", version)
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
        f"native 1.0 may come from the caller's index {lab.index.as_uri()}, which is not configured here",
    ]


def test_a_job_continues_without_a_device_whose_disk_is_full(lab, caller):
    install(caller.packages, "fresh", "1.0")
    code = """
import fresh, logging
warned = []
logging.getLogger("meshwit").addFilter(lambda record: warned.append(record.getMessage()))
for count in range(12, 400, 24):  # a device that seems slow gets no part of a short map
    assert "d2" not in set(pool.map(lambda _: time.sleep(0.2) or fresh and place(), range(count)))
    if warned:
        break
print(*warned)
"""
    for path in filter(Path.is_dir, lab.disk.iterdir()):
        shutil.rmtree(path)
    subprocess.run(["mount", "-o", "remount,size=4m", lab.disk], check=True)
    try:
        assert caller.run(code).stdout.startswith("d2 does not help: it cannot build the environment: the disk is full")
    finally:
        subprocess.run(["mount", "-o", "remount,size=700m", lab.disk], check=True)


def test_inline_metadata_and_training_imports_are_sent(lab, caller):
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
    assert "d2 is left out" in done.stderr and "which is not configured here" in done.stderr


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
