"""Python calls work in both directions between today's code and f2d1104, though pickles name modules that moved."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.mesh.devices import wait_until_all_know
from tests.netlab import require_netlab
from tests.released.members import members
from tests.released.releases import FOLDER, TODAY, Release, environment

CALLER = """
import functools, logging, os, pathlib, sys, warnings
import meshwit, numpy

worker, worker_code, device = sys.argv[1:]
logging.basicConfig(level=logging.INFO)
logging.getLogger("shop").setLevel(logging.DEBUG)
warnings.simplefilter("ignore", UserWarning)

class Box:
    def __init__(self, value): self.value = value

@functools.singledispatch
def double(value): return 2 * value

@functools.cache
def boxed(value): return Box(double(value))

def place(): return sys.modules["meshwit"].__path__[0], logging.getLogger("shop").level
def caller_name(_=None): return [sys._getframe(depth).f_code.co_name for depth in range(5)]
def fill(array): array.fill(7)

with meshwit.Executor(requires=f'peer == "{worker}"') as executor:
    assert executor.submit(place).result() == (worker_code, logging.DEBUG)
    assert executor.submit(boxed, 4).result().value == 8
    large = executor.submit(lambda array: numpy.add(array, 1, out=array), numpy.ones(500_000)).result()
    assert (large == 2).all() and large.flags.writeable
    assert any("call_all" in each for each in executor.map(caller_name, range(5000))), "no call was grouped"
    if hasattr(executor, "kill_workers"):  # only today's callers can send an object that holds a pool
        held = Box([3, executor, executor.map])
        assert executor.submit(lambda: held.value[0]).result() == 3
    if worker == device:
        assert any("_answer" in executor.submit(caller_name).result() for _ in range(5000)), "no call was direct"
        array = numpy.memmap("array", "u1", "w+", shape=3)
        executor.submit(fill, array).result()
        assert list(array) == [7, 7, 7]
if hasattr(executor, "kill_workers"):
    logging.getLogger("meshwit").addFilter(lambda record: warned.append(record.getMessage()))
    warned = []
    with meshwit.Executor(3, requires=f'peer == "{worker}"') as executor:
        assert list(executor.map(abs, [-1, -2, -3])) == [1, 2, 3]
    assert any("fewer than 3 calls" in each for each in warned), warned
if worker != device:
    pathlib.Path("note").write_text("at home")
    assert set(meshwit.map(lambda _: pathlib.Path("note").read_text(), range(50))) == {"at home"}
"""
SETTINGS = """
import csv, http.client, sys, meshwit
from mpmath import mp, sqrt

def read(): return float(sqrt(10**20 + 1) - 10**10), http.client._MAXHEADERS, csv.excel.delimiter
csv.field_size_limit(7)

if __name__ == "__main__":
    mp.dps, http.client._MAXHEADERS, csv.excel.delimiter = 50, 500, ";"
    for import_main in (False, True):
        with meshwit.Executor(requires=f'peer == "{sys.argv[1]}"', import_main=import_main) as executor:
            print(executor.submit(read).result(), executor.submit(csv.field_size_limit).result())
"""
NAMES = """
import importlib, pickle, sys
for name in sys.argv[1:]:
    module, _, attribute = name.partition(":")
    pickled = pickle.dumps(getattr(importlib.import_module(module), attribute), 0)
    print(":".join(pickled[1:].decode().split()[:2]))
"""
IN_PICKLES = [
    "meshwit.client.joblib_backend:call",
    "meshwit.peer.exec.foreign_files:ForeignFileError",
    *(f"meshwit.peer.exec.grouped_calls:{name}" for name in ("call_all", "FlatCalls", "GroupOutcome")),
    "meshwit.peer.exec.program_settings:set_plot_parameter",
    "meshwit.peer.exec.served_calls:serve",
    *(f"meshwit.peer.exec.task_messages:{name}" for name in ("log_like", "set_level", "filter_warnings")),
    *(f"meshwit.plugins.by_value:{name}" for name in ("new_globals", "set_up_class", "register_all", "_cached")),
    "meshwit.plugins.mapped_arrays:reopened",
    "meshwit.plugins.python:restored",
    "meshwit.plugins.wheels:install_wheel",
]
MOVED_PUBLIC_NAMES = [
    "meshwit.bench.requirement_parser:parse_requirement",
    "meshwit.bench.requirement_tree:Compare",
    "meshwit.bench.requirement_values:Size",
    "meshwit.client.training.group:TrainingError",
    "meshwit.client.training.group:train",
    "meshwit.files.encoding:decode_text",
    "meshwit.model.parameters:ParameterError",
    "meshwit.plugins.image.coding:load_image",
]
"""As 016adeb pickles them, when a user's function refers to them or raises them."""


@pytest.fixture(scope="module")
def code(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Path]:
    return {"old": Release(FOLDER / "f2d1104").unpack(tmp_path_factory.mktemp("released")), "new": TODAY}


@pytest.mark.parametrize("version", [pytest.param("old", marks=pytest.mark.long), "new"])
def test_released_names_are_imported_and_pickled(code: dict[str, Path], version: str) -> None:
    command = [sys.executable, "-c", NAMES, *IN_PICKLES]
    out = subprocess.check_output(command, env=os.environ | environment(code[version]), text=True, timeout=60)
    assert out.split() == IN_PICKLES


@pytest.mark.parametrize("release", [pytest.param("016adeb", marks=pytest.mark.long), None])
def test_moved_public_names_pickle_as_released(release: str | None, tmp_path: Path) -> None:
    source = Release(FOLDER / release).unpack(tmp_path) if release else TODAY
    command = [sys.executable, "-P", "-c", NAMES, *MOVED_PUBLIC_NAMES]
    out = subprocess.check_output(command, env=os.environ | environment(source), text=True, timeout=60)
    assert out.split() == MOVED_PUBLIC_NAMES


@pytest.mark.long
def test_each_version_runs_the_calls_of_the_other(code: dict[str, Path], tmp_path: Path) -> None:
    """First on another device, then through the other version's peer on the same device, as after an upgrade."""
    require_netlab()
    with members(tmp_path, code) as (old, new):
        old.up("--new", "--slots", "1", "--allow-pickle")
        old.wait_until_up()
        new.up("--slots", "1", "--allow-pickle", "--invite", old.asked("invite", "--token")["text"])
        wait_until_all_know([old, new])
        for caller, worker in ((old, new), (new, old)):
            for device in (caller, worker):
                process = device.popen(
                    [sys.executable, "-c", CALLER, worker.name, str(worker.code / "meshwit"), device.name],
                    env=device.environment | environment(caller.code),
                    cwd=tmp_path,
                    stderr=subprocess.PIPE,
                    text=True,
                )
                _, errors = process.communicate(timeout=120)
                assert process.returncode == 0, f"{caller.name} caller on {device.name}: {errors}"


@pytest.mark.long
@pytest.mark.parametrize("release", ["f2d1104", "8f16272"])
def test_settings_of_the_main_file_reach_released_peers(release: str, tmp_path: Path) -> None:
    """The devices belong to two people, so a string stays at home, and its loss is reported."""
    require_netlab()
    pytest.importorskip("mpmath")
    (tmp_path / "main.py").write_text(SETTINGS)
    with members(tmp_path, {"old": Release(FOLDER / release).unpack(tmp_path / "code"), "new": TODAY}) as (old, new):
        old.up("--new", "--slots", "1", "--allow-pickle")
        old.wait_until_up()
        new.up("--slots", "1", "--allow-pickle", "--invite", old.asked("invite", "--token")["text"])
        wait_until_all_know([old, new])
        for device, worker in ((new, old), (old, new), (old, old)):
            process = device.popen(
                [sys.executable, "main.py", worker.name],
                env=device.environment | environment(TODAY),
                cwd=tmp_path,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                text=True,
            )
            printed, errors = process.communicate(timeout=120)
            results = [line for line in printed.splitlines() if line.startswith("(")]
            assert results == ["(5e-11, 500, ',') 131072", "(5e-11, 500, ',') 7"], (device.name, worker.name, errors)
            assert "csv.excel.delimiter" in printed + errors, (device.name, worker.name)
