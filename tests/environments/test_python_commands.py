"""Commands that start Python, between two hosts without a file view, a shared disk or internet.

The caller's interpreter lacks meshwit. The worker d1 has an older `units`, and no Python on its PATH.
"""

import os
import re
import shutil
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from meshwit.client.each.python_commands.calls import find_python_calls
from meshwit.environments.installer import find_uv
from meshwit.named_paths.command_needs import CommandNeeds
from meshwit.programs.portability.program_words import replace_programs
from tests.accounts import COPIES
from tests.environments.packages import FOREIGN, install, layered_python, uv
from tests.file_view.user_hosts import desk_of
from tests.mesh.devices import label_devices
from tests.netlab import require_netlab
from tests.programs.hosts import Shell, own_devices

pytestmark = pytest.mark.processes

OTHER_PYTHON = os.environ.get("MESHWIT_TEST_OTHER_PYTHON")
AWAY = "--requires 'not home'"


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("python3 -u a.py python3", "python -u a.py python3"),
        ("cat x | '.venv/bin/python' -m a; echo 'a; python3 b'", "cat x | python -m a; echo 'a; python3 b'"),
        ("A=1 ./run.py x ./run.py", "A=1 python -u ./run.py x ./run.py"),
        ("timeout 5 python3 a.py", "timeout 5 python3 a.py"),
        ("grep python3 x", None),
        (". .venv/bin/activate; python a.py", None),
    ],
)
def test_only_the_interpreter_is_replaced(tmp_path, monkeypatch, command, expected):
    monkeypatch.chdir(tmp_path)
    Path("run.py").write_text("#!/usr/bin/env -S python3 -u\n")
    calls = find_python_calls(CommandNeeds(command, tmp_path, {}))
    replacements = {call.spelled: call.replacement for call in calls}
    assert (replace_programs(command, replacements) if calls else None) == expected


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    require_netlab()
    folder = tmp_path_factory.mktemp("hosts")
    (index := folder / "index").mkdir()
    (tools := folder / "tools").mkdir()
    for program in Path("/usr/bin").iterdir():
        if not program.name.startswith("python"):
            (tools / program.name).symlink_to(program)

    def prepare(made):
        label_devices(made)
        made[1].python, packages = layered_python(made[1].folder / "venv")
        install(packages, "units", "1.0")
        for device in made:
            device.variables |= {"UV_DEFAULT_INDEX": index.as_uri(), "UV_PYTHON_DOWNLOADS": "never"}
        (made[1].folder / "venv/bin/uv").symlink_to(find_uv())
        made[1].variables["PATH"] = f"{tools}:/usr/sbin:/sbin"

    with own_devices(2, folder, "--slots", "2", prepare=prepare, variables=COPIES) as made:
        yield SimpleNamespace(folder=folder / "work", caller=made[0], worker=made[1])


class Project:
    """A folder with an active environment, which only the caller sees."""

    def __init__(self, lab, name, python=sys.executable):
        self.folder, self.environment = lab.folder / name, lab.folder / f"{name}-env"
        uv("venv", "--no-project", "--python", python, self.environment)
        self.packages = next(self.environment.rglob("site-packages"))
        self.shell = Shell(self.folder, lab.caller)
        self.shell.variables["PATH"] = f"{self.environment / 'bin'}:{self.shell.variables['PATH']}"

    def write(self, path, code):
        (file := self.folder / path).parent.mkdir(parents=True, exist_ok=True)
        file.write_text(code)
        file.chmod(0o755)

    def check(self, command):
        """Compare runs on the worker with a plain loop. Returns what meshwit says."""
        done = self.shell(f"each -k {AWAY} {command} ::: 1 2 3")
        assert done.stdout == self.shell(f"for n in 1 2 3; do {command} $n; done").stdout != "", done.stderr
        return done.stderr


@pytest.fixture
def project(lab, request):
    return Project(lab, re.sub(r"\W", "", request.node.name))


@pytest.mark.long
@pytest.mark.main_path
def test_a_script_brings_its_packages_however_it_is_started(project):
    install(project.packages, "units", "2.0")
    install(project.packages, "model", "1.0", "units", code="import units\nUNITS = units.__version__")
    project.write("sums.py", "#!/usr/bin/env python3\nimport sys, helper\nprint(sys.argv[1], helper.model.UNITS)")
    project.write("helper.py", "import model")
    assert "copying" in project.check("python sums.py")
    for command in ("python3 -u -m sums", "./sums.py", "env python3 sums.py"):
        assert "building" not in project.check(command)
    assert project.shell(f"meshwit exec {AWAY} python -c 'import model; print(model.UNITS)'").stdout == "2.0\n"


LAZY = {
    "optional": "def read():\n    try: return __import__('engine').__version__\n    except ImportError: return 'slow'",
    "at import": "try: import engine, units\nexcept ImportError: units = None\nread = lambda: units.__version__",
    "other version": "read = lambda: __import__('units').__version__",
    "metadata": "from importlib.metadata import version\nread = lambda: version('engine')",
    "plugin": "from importlib.metadata import entry_points\nread = lambda: len(entry_points(group='lab.engines'))",
    "in a pool": (
        "import multiprocessing\ndef work(): return __import__('engine').__version__\n"
        "def read():\n    with multiprocessing.Pool(1) as pool: return pool.apply(work)"
    ),
}


@pytest.mark.long
@pytest.mark.parametrize("kind", LAZY)
def test_lazy_imports_give_the_callers_result(project, kind):
    install(project.packages, "units", "3.0")
    install(
        project.packages, "engine", "4.0", files={"engine-4.0.dist-info/entry_points.txt": "[lab.engines]\ne = engine"}
    )
    install(project.packages, "reader", "1.0", code=LAZY[kind])
    install(project.packages, "window", "1.0", tag=FOREIGN)
    project.write(
        "a.py", "import sys, reader\nif not sys.argv: import window\nif __name__ == '__main__': print(reader.read())"
    )
    project.check("python a.py")


@pytest.mark.long
@pytest.mark.parametrize("place", ["src", "../elsewhere"])
def test_editable_packages_travel(project, place):
    install(project.packages, "deep", "3.0")
    code = "import deep\nfrom importlib import metadata\nVERSIONS = deep.__version__, metadata.version('tools')"
    project.write(f"{place}/tools/__init__.py", code)
    origin = {"tools-4.0.dist-info/direct_url.json": '{"dir_info": {"editable": true}}'}
    install(project.packages, "tools", "4.0", files=origin | {"tools.pth": str((project.folder / place).resolve())})
    shutil.rmtree(project.packages / "tools")
    project.write("a.py", "import tools\nprint(tools.VERSIONS)")
    project.check("python a.py")


@pytest.mark.long
@pytest.mark.parametrize("place", [".venv", "absolute"])
def test_an_interpreter_that_is_named_by_its_path_is_described(project, place):
    environment = project.folder / ".venv" if place == ".venv" else project.folder.with_name("named-env")
    uv("venv", "--no-project", "--python", sys.executable, environment)
    install(next(environment.rglob("site-packages")), "units", "5.0")
    project.write("a.py", f"#!{environment}/bin/python\nimport units\nprint(units.__version__)")
    project.check("./a.py")
    command = f"{place if place == '.venv' else environment}/bin/python a.py"
    project.check(command)
    done = project.shell(f"each --requires home {command} ::: 1 2 3 4 5 6")
    assert done.stdout == "5.0\n" * 6 and not project.shell.count_repeats(), done.stderr
    done = project.shell(f"each --requires home {command.replace('a.py', f'{project.folder}/a.py')} ::: 1 2")
    assert done.stdout == "5.0\n" * 2 and not project.shell.count_repeats(), done.stderr


LABELLING = """
import sys
print(open(sys.argv[1]).read(), sys.argv[1].split("/")[3])
"""


@pytest.mark.long
def test_a_label_from_an_absolute_path_equals_that_of_a_loop(project):
    project.write("a.py", LABELLING)
    for number in range(32):
        project.write(f"../{project.folder.name}-cats/{number:02}.txt", str(number))
    inputs = f"{project.folder}-cats/*.txt"
    done = project.shell(f"each -k python a.py ::: {inputs}")
    label = f"{project.folder}-cats/".split("/")[3]
    assert done.stdout == "".join(f"{number} {label}\n" for number in range(32)), done.stderr


UPDATING = """
import sys, time
from pathlib import Path
name, scratch, names = Path(sys.argv[1]).read_text(), Path(sys.argv[2], "scratch"), Path(sys.argv[2], "names")
scratch.write_text(names.read_text() + name)
time.sleep(0.1)
scratch.replace(names)
"""
REWRITING = """
import sys, time
from pathlib import Path
old = (names := Path(sys.argv[2], "names")).read_text()
time.sleep(0.1)
names.write_text(old + Path(sys.argv[1]).read_text())
"""


@pytest.mark.long
@pytest.mark.parametrize("code", [UPDATING, REWRITING], ids=["replaced", "rewritten"])
@pytest.mark.parametrize("options", ["", "--requires home"])
def test_a_shared_file_behind_an_absolute_path_loses_no_update(project, options, code):
    project.write("a.py", code)
    project.write(f"../{project.folder.name}-out/names", "")
    for name in "abcdefgh":
        project.write(f"{name}.txt", name)
    done = project.shell(f"each {options} python a.py {{}} {project.folder}-out ::: {project.folder}/*.txt")
    assert sorted(Path(f"{project.folder}-out/names").read_text()) == list("abcdefgh"), done.stderr


@pytest.mark.long
@pytest.mark.skipif(not OTHER_PYTHON, reason="needs a second Python")
def test_a_worker_without_the_callers_version_uses_its_own(lab):
    project = Project(lab, "other", OTHER_PYTHON)
    install(project.packages, "units", "6.0")
    project.write("a.py", "import units\nprint(units.__version__)")
    assert "uv cannot download it; using Python" in project.check("python a.py")


@pytest.mark.long
@pytest.mark.parametrize("cause", ["build", "run"])
def test_a_device_that_is_left_out_is_reported_with_its_failure(project, cause):
    install(project.packages, "native", "1.0", tag=FOREIGN)
    failing = "import native" if cause == "build" else "if place != 'd0': sys.exit('no licence here')"
    project.write(
        "a.py", f"import os, sys, time\nplace = os.environ['MESHWIT_TEST_DEVICE']\n{failing}\ntime.sleep(0.5)"
    )
    said = project.shell("each python a.py ::: {1..12}").stderr
    line = "native is not in the package index" if cause == "build" else "no licence here"
    reports = [each for each in said.splitlines() if "left out" in each]
    assert len(reports) == 1 and "d1 is left out" in reports[0] and line in reports[0], said
    assert line in project.shell.explain()


@pytest.mark.long
def test_only_the_device_without_a_view_builds():
    def prepare(desk):
        desk.configure(desk.devices[2], is_bare=False, has_fuse=False)

    with desk_of(3, "--slots", "1", prepare=prepare) as desk:
        shell = desk.shell("work")
        for device in ("d0", "d1", "d2"):
            done = shell(f"""each --requires 'peer == "{device}"' -q python3 -c 'print(6 * 7)' ::: 1""")
            assert done.stdout == "42\n" and ("building" in done.stderr) == (device == "d2"), done.stderr
        shell("each -q python3 -c 'import time; time.sleep(0.5)' ::: 1 2 3 4 5 6")
        assert [any(each.cache.glob("environments/*/*.json")) for each in desk.devices] == [False, False, True]
