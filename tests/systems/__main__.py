"""Tests meshwit as on another system. Needs root on Debian for x64, and except for `android` also micromamba.

Builds that system's Python, or reuses the one in `MESHWIT_TEST_SYSTEMS`. Then runs `scenarios.py` with it as a peer,
for Windows also the files of `ACROSS_SYSTEMS`, and a part of the test suite with it as the interpreter.
Arguments after `--` select other tests for that interpreter, and skip the scenarios.

`booted` builds a whole Debian machine instead, and runs `booted/scenarios.py`. Arguments after `--` go to pytest, as
in `-k power`.
"""

import argparse
import os
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.mesh.devices import ROOT
from tests.netlab import Netlab, missing
from tests.systems.guests import GUESTS, WINE_ENDED, build_folder

HERE = Path(__file__).parent
TEST_TOOLS = ("pytest", "pytest-trio", "hypothesis", "pip")
DURATIONS = ("--durations", "10")
ACROSS_SYSTEMS = ("like_loop.py", "python_commands.py", "path_spellings.py", "readme_examples.py")
SHORT_SUITE = (
    "tests/system",
    "tests/test_whole_files.py",
    "tests/client/test_windows_conventions.py",
    "tests/workspace/test_copies_across_systems.py",
    "tests/workspace/test_outside_copies.py",
    "tests/workspace/test_sent_folders.py",
    "tests/workspace/test_new_folders.py",
    "tests/programs/test_differing_tools.py",
    "tests/bench/test_load.py",
    "tests/peer/exec/test_shared_memory.py",
    "tests/peer/trust/test_trust_keys.py",
)


def build(system: str, *, full: bool) -> int:
    """Build or update the Python of a system. Returns the exit code.

    It has the version of this Python, because only then can the two run each other's Python calls.
    """
    programs = ["imageio-ffmpeg"] if system == "windows" else []
    command = [HERE / "build.sh", system, build_folder(system), *TEST_TOOLS, *programs]
    variables = {"EXTRAS": "test" if full else "", "PYTHON_VERSION": sysconfig.get_python_version()}
    return subprocess.call(command, env=os.environ | variables)


def run_scenarios(system: str, *, full: bool) -> int:
    """Run the mixed mesh up to the first failure, after which each test could wait for long. Returns the exit code."""
    across = (*ACROSS_SYSTEMS, *["everyday_use.py", "updating.py"] * full) if system == "windows" else ()
    files = [HERE / name for name in ("scenarios.py", *across)]
    command = [sys.executable, "-m", "pytest", "-vx", *DURATIONS, *files, "-m", "" if full else "not long"]
    return subprocess.call(command, env=os.environ | {"MESHWIT_TEST_GUEST": system}, cwd=ROOT)


def run_suite(system: str, arguments: list[str]) -> int:
    """Run pytest with the Python of a system, on a network of its own. Returns the exit code."""
    with tempfile.TemporaryDirectory() as folder, Netlab(1) as lab:
        guest = GUESTS[system](lab.host(0), Path(folder) / "guest", "guest")
        environment = {name: value for name, value in guest.environment.items() if not name.startswith("MESHWIT_")}
        command = [guest.python, "-m", "pytest", "-q", *DURATIONS, "-p", "no:cacheprovider", *arguments]
        try:
            guest.boot()
            return guest.host.popen(command, env=environment, cwd=ROOT, stdin=subprocess.DEVNULL).wait()
        except pytest.exit.Exception as error:
            print(error, file=sys.stderr)
            return error.returncode
        finally:
            guest.cut_power()


def run_booted(arguments: list[str], *, full: bool) -> int:
    """Build the disk of the booted machine, and run its scenarios. Returns the exit code."""
    if code := subprocess.call([HERE / "booted" / "build.sh", build_folder("booted")]):
        return code
    command = [sys.executable, "-m", "pytest", "-v", HERE / "booted" / "scenarios.py", "-m", "", *arguments]
    return subprocess.call(command, env=os.environ | {"MESHWIT_TEST_FULL_FILM": "1" if full else ""}, cwd=ROOT)


def repeat_if_wine_ends(run: Callable[[], int]) -> int:
    """Run tests, and once more if Wine's server ended during them. Returns the exit code."""
    if (code := run()) != WINE_ENDED:
        return code
    print("running these tests again, because Wine's server ended", file=sys.stderr)
    return run()


def main() -> int:
    """Run what the arguments ask for. Returns the first exit code that is not 0."""
    parser = argparse.ArgumentParser("python -m tests.systems", description=__doc__)
    parser.add_argument("system", choices=[*GUESTS, "booted"])
    parser.add_argument("--full", action="store_true", help="install all extras, render, and run the whole suite")
    split = sys.argv.index("--") if "--" in sys.argv else len(sys.argv)
    options, selected = parser.parse_args(sys.argv[1:split]), sys.argv[split + 1 :]
    if reason := missing():
        parser.error(reason)
    if options.system == "booted":
        return run_booted(selected, full=options.full)
    if options.system != "android" and (code := build(options.system, full=options.full)):
        return code
    if selected:
        return repeat_if_wine_ends(lambda: run_suite(options.system, selected))
    code = repeat_if_wine_ends(lambda: run_scenarios(options.system, full=options.full))
    if options.system == "android":  # the tests themselves use what the imitation denies
        return code
    arguments = ["-n", "2", "--dist", "loadfile"] if options.full else list(SHORT_SUITE)
    suite_code = repeat_if_wine_ends(lambda: run_suite(options.system, arguments))
    return code or suite_code


if __name__ == "__main__":
    sys.exit(main())
