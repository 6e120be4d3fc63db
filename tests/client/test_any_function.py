"""Any function of a program runs as in the program itself: without a peer, and through the running one of its user."""

import os
import shutil
import subprocess
import sys
from contextlib import nullcontext
from pathlib import Path

import pytest

from meshwit.plugins.discovery import installed
from tests.served_engine import ServedEngine

pytestmark = pytest.mark.processes

ROOT = Path(__file__).parents[2]
PROGRAM = Path(__file__).parent / "program"


@pytest.fixture
def program(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The folder of a copy of the program, which changes its files."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setenv("MESHWIT_HOME", str(tmp_path / "home"))
    folder = tmp_path / "program"
    shutil.copytree(PROGRAM, folder)
    (folder / "note.txt").write_text("the program's own file")
    return folder


def printed(program: Path, how: str) -> tuple[list[str], str]:
    """The lines that the program prints, from a fresh copy of its module."""
    shutil.copy(PROGRAM / "beside.py", program)
    variables = {"CASES_VARIABLE": "of the program", "PYTHONPATH": str(ROOT), "PYTHONDONTWRITEBYTECODE": "1"}
    done = subprocess.run(
        [sys.executable, "cases.py", how],
        cwd=program,
        env={**os.environ, **variables},
        capture_output=True,
        text=True,
        timeout=120,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.splitlines(), done.stderr


def run_program(program: Path, text: str, limit_s: float = 60.0) -> subprocess.CompletedProcess[str]:
    (program / "small.py").write_text(text)
    return subprocess.run(
        [sys.executable, "small.py"],
        cwd=program,
        env={**os.environ, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        timeout=limit_s,
    )


@pytest.mark.long
def test_results_match_local_calls(program: Path) -> None:
    expected, _ = printed(program, "plain")
    assert len(expected) > 40 and 'relative file: "the program\'s own file"' in expected
    found, where = printed(program, "meshwit")
    assert where.startswith("without a peer") and found == expected


def test_results_match_through_running_peer(program: Path) -> None:
    """The peer runs in another folder, with other variables, and allows others nothing."""
    expected, _ = printed(program, "plain")
    with ServedEngine(Path(os.environ["MESHWIT_HOME"]), installed()):
        found, where = printed(program, "meshwit")
        assert where.startswith("with a peer") and found == expected
        again, _ = printed(program, "meshwit")  # its module has its first version again
        assert again == expected


TALKING = """
import sys, warnings
import meshwit

def talk(x):
    print("item", x)
    print("two", x, file=sys.stderr)
    if x == 1:
        warnings.warn("careful")
    return x

def fail():
    raise KeyError("no such thing")

with meshwit.Executor() as executor:
    assert list(executor.map(talk, range(3))) == [0, 1, 2]
    executor.submit(fail).result()
"""


@pytest.mark.sample(1)
@pytest.mark.parametrize("by_peer", [False, True])
def test_output_warnings_and_tracebacks_of_tasks_are_shown(program: Path, by_peer: bool) -> None:
    with ServedEngine(Path(os.environ["MESHWIT_HOME"]), installed()) if by_peer else nullcontext():
        done = run_program(program, TALKING)
    assert sorted(done.stdout.splitlines()) == [f"[{x}] item {x}" for x in range(3)]
    lines = done.stderr.splitlines()
    assert {f"[{x}] two {x}" for x in range(3)} <= set(lines)
    assert any(line.endswith("small.py:9: UserWarning: careful") for line in lines)
    assert done.returncode == 1 and "KeyError: 'no such thing'" in done.stderr
    assert 'small.py", line 13, in fail' in done.stderr


LEFT = """
import time
import meshwit

def wait(number):
    open(f"began-{number}", "w").close()
    time.sleep(600)

with meshwit.Executor() as executor:
    executor.map(wait, range(100))
    while not __import__("pathlib").Path("began-0").exists():
        time.sleep(0.01)
    raise KeyboardInterrupt
"""


@pytest.mark.sample(1)
@pytest.mark.parametrize("by_peer", [False, True])
def test_tasks_end_when_ctrl_c_leaves_the_block(program: Path, by_peer: bool) -> None:
    with ServedEngine(Path(os.environ["MESHWIT_HOME"]), installed()) if by_peer else nullcontext():
        done = run_program(program, LEFT)
    assert "KeyboardInterrupt" in done.stderr and done.returncode != 0


SETTINGS = """
import decimal, locale, logging, os, sys, time
import numpy, pandas
import meshwit

def state(_):
    import numpy, pandas
    table = pandas.DataFrame({"a": [1.23456]})
    with numpy.errstate():
        errors = numpy.geterr()["invalid"]
    return (sys.argv, str(decimal.Decimal(1) / 7), locale.setlocale(locale.LC_TIME), sys.getrecursionlimit(),
            str(10**5000)[:2], logging.getLogger().level,
            errors, str(numpy.array([1.23456])), str(table), time.localtime(0).tm_hour)

def check(executor):
    assert all(each == state(0) for each in executor.map(state, range(4)))

sys.set_int_max_str_digits(0)
sys.argv.append("--fast")
with meshwit.Executor() as executor:
    check(executor)
    logging.basicConfig(level=logging.INFO)
    decimal.getcontext().prec = 50
    locale.setlocale(locale.LC_TIME, "C.UTF-8")
    sys.setrecursionlimit(5000)
    numpy.seterr(invalid="raise")
    numpy.set_printoptions(precision=2)
    pandas.set_option("display.float_format", lambda x: f"{x:.1f} of it")
    os.environ["TZ"] = "Asia/Tokyo"
    time.tzset()
    assert state(0)[-1] == 9
    check(executor)
    decimal.getcontext().prec = 28
    pandas.reset_option("display.float_format")
    check(executor)
"""


@pytest.mark.sample(1)
@pytest.mark.skipif(sys.platform == "win32", reason="Windows has no `time.tzset`")
@pytest.mark.parametrize("by_peer", [False, True])
def test_tasks_inherit_process_settings(program: Path, by_peer: bool) -> None:
    with ServedEngine(Path(os.environ["MESHWIT_HOME"]), installed()) if by_peer else nullcontext():
        done = run_program(program, SETTINGS)
    assert done.returncode == 0, done.stderr


NOTEBOOK = """
import os, time
from pathlib import Path
from IPython.core.interactiveshell import InteractiveShell

module = Path("edited.py")
module.write_text("def f(x): return x * 1\\n")
shell = InteractiveShell.instance()
found = shell.user_ns["found"] = []
for factor in (1, 22, 333):
    module.write_text(f"def f(x): return x * {factor}\\n")
    os.utime(module, (time.time(), time.time() + 10 * factor))
    for cell in (
        "%load_ext autoreload",
        "%autoreload 2",
        "import meshwit, edited",
        "found.append((edited.f(1), *meshwit.map(edited.f, [1])))",
    ):
        shell.run_cell(cell).raise_error()
assert found == [(1, 1), (22, 22), (333, 333)], found
"""


LATE_NOTEBOOK = """
import os, time
from pathlib import Path
from IPython.core.interactiveshell import InteractiveShell

Path("edited.py").write_text("def f(x): return x * 1\\n")
shell = InteractiveShell.instance()
shell.run_cell("import meshwit, edited; ex = meshwit.Executor(); ex.submit(edited.f, 1).result()").raise_error()
shell.run_cell("%load_ext autoreload\\n%autoreload 2").raise_error()
Path("edited.py").write_text("def f(x): return x * 22\\n")
os.utime("edited.py", (time.time(), time.time() + 10))
shell.run_cell("assert edited.f(1) == ex.submit(edited.f, 1).result() == 22").raise_error()
"""


@pytest.mark.sample(1)
@pytest.mark.parametrize("text", [NOTEBOOK, LATE_NOTEBOOK], ids=["from the start", "from later on"])
def test_tasks_get_code_loaded_by_notebook(program: Path, text: str) -> None:
    done = run_program(program, text)
    assert done.returncode == 0, done.stderr


NESTED = """
import meshwit

def inner(x):
    return x + 1

def outer(x):
    with meshwit.Executor(2) as executor:
        return sum(executor.map(inner, range(x)))

with meshwit.Executor() as executor:
    print(list(executor.map(outer, range(6))))
"""


@pytest.mark.sample(1)
@pytest.mark.parametrize("by_peer", [False, True])
def test_nested_tasks(program: Path, by_peer: bool) -> None:
    """All worker processes of the peer wait at that time."""
    with ServedEngine(Path(os.environ["MESHWIT_HOME"]), installed()) if by_peer else nullcontext():
        done = run_program(program, NESTED)
    assert done.stdout == "[0, 1, 3, 6, 10, 15]\n", done.stderr


CONF = """
import dataclasses, datetime, enum, functools, os, threading, types
from pathlib import Path
import numpy, pandas

class Mode(enum.Enum):
    FAST = 1
    EXACT = 2

@dataclasses.dataclass
class Shop:
    rate: float = 0.0
    def load(self):
        self.rate += 1

class Limits:
    most = 0

DAY, MODE = datetime.date(2020, 1, 1), Mode.FAST
FACTOR = 1.0
LATE = None
FOLDER = Path("a")
SHOP = Shop()
SPACE = types.SimpleNamespace(size=0)
WEIGHTS = numpy.zeros(3)
LARGE = numpy.zeros(100_000)
TABLE = pandas.DataFrame({"a": [1]})
LEVEL = int(os.environ.get("NO_LEVEL", "1"))
PROCESS = os.getpid()
LOCK, MISSING = threading.Lock(), object()

def state(given=MISSING):
    import user
    return repr((DAY, MODE, FACTOR, LATE, FOLDER, SHOP, SPACE, WEIGHTS, LARGE.sum(), TABLE, LEVEL, Limits.most,
                 user.SHOP, globals().get("NEW"), given is MISSING, PROCESS == os.getpid()))

@functools.cache
def note():
    return Path("note.txt").read_text()
"""
CHANGING = """
import datetime, sys
from pathlib import Path
import meshwit, numpy
import conf, user, unused

unused.SIZES.append(3)

with meshwit.Executor() as executor:
    for n in (2, 3):
        conf.DAY, conf.FACTOR, conf.FOLDER = datetime.date(2024, 1, n), numpy.float64(n), Path(str(n))
        conf.LATE, conf.LARGE, conf.MODE = conf.Shop(n), numpy.full(100_000, n), conf.Mode(4 - n)
        conf.SPACE.size = conf.WEIGHTS[0] = conf.TABLE["b"] = conf.LEVEL = conf.Limits.most = conf.NEW = n
        conf.SHOP.load()
        for found in executor.map(lambda _: conf.state(), range(4)):
            assert found == conf.state(), (found, conf.state())
    assert not executor.submit(lambda: "unused" in sys.modules).result()
    conf.LATE = [conf.LOCK]
    executor.submit(int).result()
"""


@pytest.mark.sample(1)
@pytest.mark.parametrize("by_peer", [False, True])
def test_tasks_see_local_module_values(program: Path, by_peer: bool) -> None:
    (program / "conf.py").write_text(CONF)
    (program / "user.py").write_text("from conf import SHOP")
    (program / "unused.py").write_text("SIZES = list(range(3))")
    with ServedEngine(Path(os.environ["MESHWIT_HOME"]), installed()) if by_peer else nullcontext():
        done = run_program(program, CHANGING)
    assert done.returncode == 0, done.stderr
    [reported] = done.stderr.splitlines()
    assert "conf.LATE" in reported and "cannot pickle" in reported


CACHED = """
import functools, pathlib
import conf, meshwit

@functools.cache
def note():
    return pathlib.Path("note.txt").read_text()

for text in "abc":
    pathlib.Path("note.txt").write_text(text)
    with meshwit.Executor() as executor:
        assert set(executor.map(lambda _: note() + conf.note(), range(8))) == {2 * text}
"""


@pytest.mark.long
def test_a_new_executor_has_empty_caches(program: Path) -> None:
    (program / "conf.py").write_text(CONF)
    done = run_program(program, CACHED)
    assert done.returncode == 0, done.stderr


LOGGING = """
import logging, meshwit, sklearn

def work(x):
    logging.getLogger("shop").info("item %s as %s", x, sklearn.get_config()["transform_output"])
    try:
        1 / x
    except ZeroDivisionError:
        logging.exception("failed")
    print("printed")

logging.basicConfig(filename="log.txt", level=logging.INFO, format="%(name)s %(levelname)s %(message)s")
sklearn.set_config(transform_output="pandas")
list(meshwit.map(work, range(2)))
"""


def test_task_log_records_reach_caller(program: Path) -> None:
    done = run_program(program, LOGGING, limit_s=180)  # under Wine, each import of sklearn takes 20 s
    lines = (program / "log.txt").read_text().splitlines()
    assert {"shop INFO [1] item 1 as pandas", "root ERROR [0] failed", "ZeroDivisionError: division by zero"} < {*lines}
    assert sorted(done.stdout.splitlines()) == ["[0] printed", "[1] printed"]


UNTOUCHED = """
import os, types

class Sampler:
    def __init__(self):
        self.process, self.letters = os.getpid(), set("abcdefgh")

SAMPLER = Sampler()
WEIGHTS = {SAMPLER: 1}
STATE = types.SimpleNamespace(line=None, count=0)

def connect():
    STATE.line = "open"

def look():
    return SAMPLER.process == os.getpid(), WEIGHTS[SAMPLER], STATE.line, STATE.count
"""
COUNTING = """
import os, time, lib, meshwit

def alone():
    os.mkdir("busy")
    time.sleep(0.2)
    os.rmdir("busy")
    return lib.look()

with meshwit.Executor(1, initializer=lib.connect) as executor:
    futures = []
    for _ in range(8):
        lib.STATE.count += 1
        futures.append(executor.submit(alone))
found = [each.result() for each in futures]
assert found == [(True, 1, "open", count) for count in range(1, 9)], found
"""


def test_setting_change_keeps_values_initializer_and_limit(program: Path) -> None:
    (program / "lib.py").write_text(UNTOUCHED)
    done = run_program(program, COUNTING)
    assert done.returncode == 0, done.stderr


SWEEP = """
import os, conf, meshwit

with meshwit.Executor() as executor:
    runs, items = [], list(range(300))
    for gain in range(3):
        conf.GAIN, conf.CHOOSE, os.environ["GAIN"] = gain, [min, max, lambda _: 7][gain], str(gain)
        runs.append(executor.map(lambda _: (gain, conf.GAIN, conf.CHOOSE([1, 2]), os.environ["GAIN"]), items))
    items.clear()
    found = list(zip(*runs))
assert found == [((0, 0, 1, "0"), (1, 1, 2, "1"), (2, 2, 7, "2"))] * 300, set(found)
"""


@pytest.mark.sample(1)
@pytest.mark.parametrize("by_peer", [False, True])
def test_each_map_of_a_sweep_keeps_its_parameters(program: Path, by_peer: bool) -> None:
    (program / "conf.py").write_text("GAIN = 0\nCHOOSE = min\n")
    with ServedEngine(Path(os.environ["MESHWIT_HOME"]), installed()) if by_peer else nullcontext():
        done = run_program(program, SWEEP)
    assert done.returncode == 0, done.stderr


SHARED_ARRAY = """
import numpy, meshwit

array = numpy.ones(1_000_000)
with meshwit.Executor() as executor:
    first = executor.map(numpy.sum, [array] * 40)
    array += 1
    second = executor.map(numpy.sum, [array] * 40)
assert (set(first), set(second)) == ({1e6}, {2e6})
"""


def test_shared_arrays_leave_no_files_without_a_peer(program: Path) -> None:
    done = run_program(program, SHARED_ARRAY)
    assert done.returncode == 0, done.stderr
    cache = Path(os.environ["XDG_CACHE_HOME"])
    assert [each for each in cache.rglob("*") if each.stat().st_size >= 8_000_000] == []


NAMED_LOGS = """
import logging, meshwit, own_log

def work(x):
    logging.getLogger("shop.till").debug("sold %s", x)
    logging.getLogger("other").debug("not wanted")
    own_log.note(x)

logging.getLogger("shop").addHandler(logging.FileHandler("shop.txt"))
logging.getLogger("shop").setLevel(logging.DEBUG)
list(meshwit.map(work, range(2)))
"""
OWN_LOG = """
import logging
logging.getLogger("own").addHandler(logging.FileHandler("own.txt"))

def note(x):
    logging.getLogger("own").warning("noted %s", x)
"""


def test_named_loggers_get_each_record_once(program: Path) -> None:
    (program / "own_log.py").write_text(OWN_LOG)
    done = run_program(program, NAMED_LOGS)
    assert (done.stdout, done.stderr) == ("", "")
    assert sorted((program / "shop.txt").read_text().splitlines()) == ["[0] sold 0", "[1] sold 1"]
    assert sorted((program / "own.txt").read_text().splitlines()) == ["noted 0", "noted 1"]


FILTERS = """
import warnings, meshwit
with warnings.catch_warnings(action="ignore"):
    import dated

class Doubt(UserWarning):
    pass

with meshwit.Executor() as executor:
    with warnings.catch_warnings(action="error"):
        warnings.simplefilter("ignore", Doubt)
        assert executor.submit(lambda: dated.ONE).result() == 1
        assert executor.submit(warnings.warn, "unseen", Doubt).result() is None
        assert type(executor.submit(warnings.warn, "raised").exception()) is UserWarning
    executor.submit(warnings.warn, "shown").result()
"""


def test_warning_filters_apply_in_tasks(program: Path) -> None:
    (program / "dated.py").write_text("import warnings\nwarnings.warn('dated', DeprecationWarning)\nONE = 1\n")
    done = run_program(program, FILTERS)
    assert done.returncode == 0, done.stderr
    assert "shown" in done.stderr and "unseen" not in done.stderr


TWO_MAPS = """
import decimal, meshwit, limits

def digits(_):
    return decimal.getcontext().prec

with meshwit.Executor() as executor:
    earlier = executor.map(digits, range(300))
    decimal.getcontext().prec = 50
    assert set(executor.map(digits, range(300))) == {50}
    assert set(earlier) == {28}
    limits.MOST["a"] = 2
    assert executor.submit(limits.most).result() == limits.most() == (2, 2)
"""


def test_maps_snapshot_settings_and_default_arguments(program: Path) -> None:
    (program / "limits.py").write_text("MOST = {'a': 1}\ndef most(x=MOST, *, y=MOST):\n    return x['a'], y['a']\n")
    done = run_program(program, TWO_MAPS)
    assert done.returncode == 0, done.stderr


MANY_MODULES = """
import importlib, sys, meshwit

def steps_of_a_call(executor):
    steps = []
    executor.submit(int).result()
    sys.setprofile(lambda *_: steps.append(1))
    future = executor.submit(int)
    sys.setprofile(None)
    future.result()
    return len(steps)

import part0
with meshwit.Executor() as executor:
    few = steps_of_a_call(executor)
    for number in range(200):
        importlib.import_module(f"part{number}")
    assert steps_of_a_call(executor) < few + 200
    import part199
    assert executor.submit(part199.now).result() == (1, None, 2)
    part199.RATE = 1.0
    assert repr(executor.submit(part199.now).result()) == "(1.0, None, 2)"
    part199.LATER = "new"
    assert executor.submit(part199.now).result() == (1, "new", 2)
    part199.Shop.size = 3
    assert executor.submit(part199.now).result() == (1, "new", 3)
"""
PART = """
RATE = 1
NAMES = ("a", "b")
class Shop:
    size = 2
def now():
    return RATE, globals().get("LATER"), Shop.size
"""


def test_change_detection_cost_ignores_project_size(program: Path) -> None:
    for number in range(200):
        (program / f"part{number}.py").write_text(PART)
    done = run_program(program, MANY_MODULES)
    assert done.returncode == 0, done.stderr


LARGE_BYTES = """
import meshwit, numpy
with meshwit.Executor() as executor:
    given = bytes(260 << 20), numpy.arange(3.0)
    data, array = executor.submit(lambda data, array: (data, array.__imul__(2)), *given).result()
    assert not executor.here and data == given[0] and list(array) == [0, 2, 4] and array.flags.writeable
"""


@pytest.mark.long
def test_bytes_larger_than_a_message(program: Path) -> None:
    with ServedEngine(Path(os.environ["MESHWIT_HOME"]), installed()):
        done = run_program(program, LARGE_BYTES)
    assert done.returncode == 0, done.stderr
