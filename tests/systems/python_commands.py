"""Between Windows and Linux, a command that starts Python brings its packages, and a missing program is named.

Only `python -m tests.systems windows` collects this file.
"""

import shutil

import pytest

from tests.environments.packages import install
from tests.systems.mixed_mesh import from_each_side, mixed_mesh

SCRIPT = "import sys, reader\nprint(sys.argv[1], sys.platform, reader.read())\n"
RUN_ACTIVATED = """
import os, subprocess, sys
os.environ["PATH"] = os.path.abspath(sys.argv[1]) + os.pathsep + os.environ["PATH"]
sys.exit(subprocess.call([sys.executable, "-m", "meshwit", *sys.argv[2:]]))
"""


@pytest.fixture(scope="module")
def pair():
    with mixed_mesh() as pair:
        yield pair


@from_each_side
def test_the_other_system_gets_the_packages_of_the_commands_interpreter(pair, order):
    caller = pair[::order][0]
    (folder := caller.documents / "with space").mkdir(parents=True)
    assert caller.run_python("-m", "venv", "--without-pip", ".venv", folder=folder).returncode == 0
    packages = next(folder.rglob("site-packages"))
    install(packages, "reader", "1.0", code="read = lambda: __import__('engine').__version__")
    install(packages, "engine", "4.0")
    (folder / "a.py").write_text(SCRIPT)
    if caller.name == "windows":
        programs, other, spellings = ".venv/Scripts", "linux", ("python", "py", r".venv\Scripts\python.exe")
        shutil.copy(folder / programs / "python.exe", folder / programs / "py.exe")  # Wine lacks the launcher
    else:
        programs, other, spellings = ".venv/bin", "win32", ("python3",)
    for python in spellings:
        each = "each", "-k", "--requires", "not home", python, "a.py", ":::", "1", "2"
        done = caller.run_python("-c", RUN_ACTIVATED, programs, *each, folder=folder)
        assert done.stdout == f"1 {other} 4.0\n2 {other} 4.0\n", done.stderr
    single = "exec", "--requires", "not home", spellings[-1], caller.path(folder / "a.py"), "3"
    done = caller.run_python("-c", RUN_ACTIVATED, programs, *single, folder=folder)
    assert done.stdout == f"3 {other} 4.0\n", done.stderr


def test_a_program_that_only_windows_has_is_named_although_the_script_hides_the_failure(pair):
    caller = pair[1]
    (folder := caller.documents / "lacking").mkdir(parents=True)
    assert caller.run_python("-m", "venv", "--without-pip", ".venv", folder=folder).returncode == 0
    shutil.copy(folder / ".venv/Scripts/python.exe", folder / ".venv/Scripts/solver.exe")
    (folder / "a.py").write_text("import os, time\nos.system('solver -V 2>/dev/null')\ntime.sleep(1)")
    each = "each", "python", "a.py", ":::", *"12345678"
    done = caller.run_python("-c", RUN_ACTIVATED, ".venv/Scripts", *each, folder=folder)
    assert "linux is left out: a run lacked the program solver" in done.stderr, done.stderr
