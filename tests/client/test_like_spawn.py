"""What works with a `ProcessPoolExecutor` under `spawn` works with meshwit's executor."""

import json
import os
import subprocess
import sys
from concurrent.futures import Future
from functools import cache
from multiprocessing import reduction
from pathlib import Path

import pytest

from meshwit.pycall.pickling_errors import annotate_pickling_error
from tests.client.program import like_spawn

pytestmark = [pytest.mark.processes, pytest.mark.also_in("lowest")]

ROOT = Path(__file__).parents[2]


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    """Runs Python without a peer, once for each list of arguments."""
    folder = tmp_path_factory.mktemp("program")
    variables = os.environ | {"MESHWIT_HOME": str(folder), "XDG_CACHE_HOME": str(folder), "PYTHONPATH": str(ROOT)}

    @cache
    def run(*arguments):
        done = subprocess.run(
            [sys.executable, *arguments], cwd=folder, env=variables, capture_output=True, text=True, timeout=300
        )
        assert done.returncode == 0, done.stderr
        return done

    return run


@pytest.mark.parametrize("case", like_spawn.CASES)
@pytest.mark.parametrize("executor", ["meshwit", pytest.param("spawn", marks=pytest.mark.long)])
def test_matches_spawn(run, executor, case):
    if case == "shared_initargs" and not hasattr(reduction, "sendfds"):
        pytest.skip("this system cannot send file descriptors")
    outcome = json.loads(run(like_spawn.__file__, executor).stdout)[case]
    assert outcome == "passed", outcome


PLUGINS = {
    "host": "FORMATS = []",
    "unused": "import host\nhost.FORMATS.append('unused')",
    "used": "import host\nhost.FORMATS.append('used')\nLEVEL = 1",
    "unrelated": "LEVEL = 2",
}
IMPORTING = """
import sys
sys.path.append(sys.argv[1])
import meshwit, host, unused, used, unrelated, own, shapes

class Circle(shapes.Shape):
    pass

def formats():
    return host.FORMATS, "unrelated" in sys.modules, "own" in sys.modules

with meshwit.Executor() as executor:
    print(executor.submit(formats).result(), used.LEVEL + unrelated.LEVEL, executor.submit(shapes.count).result())
"""


def test_main_module_side_effects_apply(run, tmp_path):
    (packages := tmp_path / "site-packages").mkdir()
    for name, code in PLUGINS.items():
        (packages / f"{name}.py").write_text(code)
    (tmp_path / "own.py").write_text("with open(__file__ + '.log', 'a') as log: log.write('ran')")
    (tmp_path / "shapes.py").write_text("class Shape: pass\ndef count(): return len(Shape.__subclasses__())")
    (tmp_path / "p.py").write_text(IMPORTING)
    assert run(str(tmp_path / "p.py"), str(packages)).stdout == "(['unused', 'used'], False, False) 3 1\n"
    assert (tmp_path / "own.py.log").read_text() == "ran"


HINTS = """
import meshwit, pandas

@pandas.api.extensions.register_dataframe_accessor("geo")
class Geo:
    def __init__(self, frame):
        pass

with meshwit.Executor() as executor:
    print(executor.submit(lambda: pandas.DataFrame().geo).exception().__notes__[0])
"""


@pytest.mark.long
def test_errors_name_a_missing_registration(run):
    pytest.importorskip("pandas")
    assert "`DataFrame.geo`" in run("-c", HINTS).stdout


def test_a_future_that_cannot_be_sent_is_explained():
    """Executors wait for such an argument, but a named map must store it."""
    assert "`result()`" in annotate_pickling_error(TypeError(), abs, (Future(),)).__notes__[0]


STREAMS = """
import logging, os, sys, meshwit

def write(x):
    if x % 1000 == 0:
        print("out", x)
        os.write(2, b"err %d" % x)

with meshwit.Executor() as executor:
    list(executor.map(write, range(3000)))  # in groups
    for x in range(2970, 3001):  # direct calls
        executor.submit(write, x).result()
    logging.basicConfig(stream=sys.stdout, format="%(message)s")
    executor.submit(logging.warning, "record").result()
"""


def test_streams_stay_separate_on_every_route(run):
    done = run("-c", STREAMS)
    assert sorted(done.stdout.splitlines()) == ["[0] out 0", "[1000] out 1000", "[2000] out 2000", "out 3000", "record"]
    assert sorted(done.stderr.splitlines()) == ["[0] err 0", "[1000] err 1000", "[2000] err 2000", "err 3000"]


LOGURU = """
import meshwit
from loguru import logger

def configure():
    logger.remove()
    logger.add("run.log", format="{message}")

configure()
with meshwit.Executor(initializer=configure) as executor:
    list(executor.map(lambda x: logger.info(x), "abc"))
print(*sorted(open("run.log").read().split()))
"""


def test_initializer_configures_package_logger(run):
    pytest.importorskip("loguru")
    done = run("-c", LOGURU)
    assert (done.stdout, done.stderr) == ("a b c\n", "")


NOTES = """
import random, types, meshwit

LARGE = bytes(2 << 20)
trial = types.SimpleNamespace(x=1, sampler=random.Random(1))
with meshwit.Executor() as executor:
    assert list(executor.map(lambda trial: trial.x, [trial] * 3)) == [1, 1, 1]
    print(executor.submit(lambda: eval("LARGE")).exception().__notes__[0])
"""


def test_a_global_that_was_not_sent_is_explained(run):
    assert run("-c", NOTES).stdout.startswith("the program has a global `LARGE`")


def test_a_generator_within_an_argument_causes_no_warning(run):
    assert run("-c", NOTES).stderr == ""


MODIFYING_INITIALIZER = """
import multiprocessing, sqlite3, sys, types, meshwit, numpy

settings, handles, model = {"gain": 1}, {}, types.SimpleNamespace(layers=[[]])
weights, unit = numpy.zeros((300, 300), order="F"), ["m", sys.stderr]

class Limits:
    top, names = 0, []

def prepare(gain):
    settings["gain"] = weights[0, 0] = Limits.top = report.gain = gain
    handles["database"] = sqlite3.connect(":memory:", check_same_thread=False)
    model.layers[0].append(unit[0])
    Limits.names.append("a")

def report(_):
    return settings, list(handles), model.layers, float(weights.sum()), Limits.top, Limits.names, report.gain

if __name__ == "__main__":
    for make_pool in (multiprocessing.get_context("spawn").Pool, meshwit.Pool):
        with make_pool(1, prepare, (10,)) as pool:
            print(pool.map(report, range(2)))
    with meshwit.Executor(1, initializer=prepare, initargs=(10,)) as executor:
        print(list(executor.map(report, range(2))))
        unit[0] = "km"
        print(executor.submit(lambda: unit[0]).result())
"""


def test_calls_see_what_an_initializer_has_modified_in_place(run, tmp_path):
    (script := tmp_path / "modifying.py").write_text(MODIFYING_INITIALIZER)
    expected, of_pool, of_executor, only_read = run(str(script)).stdout.splitlines()
    assert of_pool == of_executor == expected
    assert only_read == "km"
