"""A caller's functions run on all devices of its owner, and on no others."""

import json
import re
import shutil
import subprocess
import sys
import zipfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.accounts import COPIES, pin_default_folders, with_copies, with_view_and_copies
from tests.gates import GATED, UNTIL_REFUSED, serve_gates
from tests.mesh.devices import Device, devices, label_devices, open_mesh, wait_for
from tests.netlab import require_netlab
from tests.programs.hosts import own_devices, permanent_folder

pytestmark = pytest.mark.processes

PROGRAM = Path(__file__).parents[1] / "client" / "program"
START = (
    GATED
    + UNTIL_REFUSED
    + """
import io, json, os, sys, time
from pathlib import Path

import beside, meshwit

def place():
    time.sleep(0.1)
    return os.environ["MESHWIT_TEST_DEVICE"]

def show(function, count):
    with meshwit.Executor() as executor:
        print(json.dumps(list(executor.map(function, range(count)))))

def show_refused(function, count):
    with meshwit.Executor() as executor:
        print(json.dumps(map_until_refused(executor, function, range(count))))
"""
)


@pytest.fixture(scope="module")
def mesh(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Device]]:
    """Three devices: the first two are one person's, the third is nobody's."""
    require_netlab()
    with devices(3, tmp_path_factory.mktemp("own")) as (_, made):
        label_devices(made)
        open_mesh(made, "--slots", "2")
        made[0].run_ok("mine", "d1")
        made[1].run_ok("mine", "d0")
        wait_for(lambda: made[0].peers()["d1"]["own"] and made[1].peers()["d0"]["own"], "d1 is d0's", *made)
        yield made


@pytest.fixture
def three(mesh: list[Device], overrides: dict[str, str], monkeypatch: pytest.MonkeyPatch) -> Iterator[list[Device]]:
    monkeypatch.setattr(mesh[0], "variables", mesh[0].variables | overrides)
    with serve_gates(mesh):
        yield mesh


@pytest.fixture
def permanent_home(three: list[Device]) -> Iterator[None]:
    """In the temporary folder, the other devices would rightly find that they share the caller's files."""
    with permanent_folder() as home:
        home.chmod(0o777)
        three[0].variables |= pin_default_folders(three[0].user_home) | {"HOME": str(home)}
        yield


@pytest.fixture
def program(tmp_path: Path) -> Path:
    folder = tmp_path / "program"
    shutil.copytree(PROGRAM, folder)
    (folder / "note.txt").write_text("the program's own file")
    return folder


def printed(device: Device, folder: Path, *arguments: str) -> tuple[list[str], str]:
    process = device.popen(
        [sys.executable, *arguments],
        env=device.environment | {"CASES_VARIABLE": "of the program"},
        cwd=folder,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    out, err = process.communicate(timeout=120)
    assert process.returncode == 0, out + err
    return out.splitlines(), err


def results(device: Device, folder: Path, text: str) -> tuple[list, str]:
    """What `show` prints in a program, and its other messages."""
    (folder / "small.py").write_text(START + text)
    lines, messages = printed(device, folder, "small.py")
    return json.loads(lines[-1]), messages  # before come the texts of tasks


@with_view_and_copies
def test_functions_run_on_all_owner_devices(three, program):
    found, _ = results(three[0], program, "show(gated(lambda x: (x, beside.version(x), place())), 30)")
    assert [each[:2] for each in found] == [[x, 1] for x in range(30)]
    assert {each[2] for each in found} == {"d0", "d1"}


@pytest.mark.long
@pytest.mark.parametrize(
    ("overrides", "device"),
    [
        pytest.param({}, "d0", id="view at home"),
        pytest.param({}, "d1", id="view"),
        pytest.param(COPIES, "d0", id="copies at home"),
        pytest.param(COPIES, "d1", id="copies"),
    ],
)
def test_results_match_local_calls(three, program, device):
    expected, _ = printed(three[0], program, "cases.py", "plain")
    shutil.copy(PROGRAM / "beside.py", program)
    assert printed(three[0], program, "cases.py", "meshwit", f'peer == "{device}"')[0] == expected


@pytest.mark.sample(1)
@pytest.mark.parametrize("before", ["", "show(beside.version, 1)"], ids=["compiled file", "kept source"])
@with_view_and_copies
def test_devices_run_code_loaded_by_caller(three, program, before):
    text = f"""
sys.dont_write_bytecode = False
Path("fresh.py").write_text("def value(): return 1")
import fresh
{before}
Path("fresh.py").write_text("def value(): return 2222")
show(gated(lambda x: (fresh.value(), place())), 30)
"""
    found, messages = results(three[0], program, text)
    assert {tuple(each) for each in found} == {(1, "d0"), (1, "d1")}
    assert "fresh.py has changed" in messages


def test_other_owner_refusal_has_hint(three, program):
    text = """
error = meshwit.Executor(requires='peer == "d2"').submit(lambda: 1).exception()
print(json.dumps(str(error)))
"""
    message, _ = results(three[0], program, text)
    assert "meshwit mine" in message and "CallPickled" not in message, message


@with_copies
@pytest.mark.long
def test_aborted_call_leaves_no_state(three, program):
    text = """
def draw(x):
    vars(time).setdefault("figure", []).append(x)
    where = place()
    if x < 100:
        io.FileIO(os.path.abspath("note.txt")).close()
    return len(vars(time).pop("figure")), where

with meshwit.Executor() as executor:
    list(executor.map(gated(draw), range(12)))
show(gated(lambda x: draw(100)), 30)
"""
    found, messages = results(three[0], program, text)
    assert "d1 does not help" in messages
    assert {tuple(each) for each in found} == {(1, "d0"), (1, "d1")}


MASKED = """
def use(x):
    try:
        io.FileIO(os.path.abspath("note.txt")).close()
    except Exception:
        raise SystemExit("never here")
"""
DELETE = """
import shutil
HOME = os.path.expanduser("~/meshwit-test-%d" % os.getpid())
for x in range(10):
    os.makedirs(f"{HOME}/{x}", exist_ok=True)
def use(x):
    shutil.rmtree(f"{HOME}/{x}")
"""


MAPPED = """
import numpy as np, tempfile
OUT = np.memmap(tempfile.mkstemp()[1], "f8", "w+", shape=(10,))
def use(x):
    OUT[x] = 1
"""


FILMED = """
import av
HOME = os.path.expanduser("~/meshwit-test-%d" % os.getpid())
os.makedirs(HOME, exist_ok=True)
def use(x):
    with av.open(f"{HOME}/{x}.mkv", "w") as film:
        film.add_stream("mpeg4", 24)
"""
PARTITIONED = """
import pandas as pd
HOME = os.path.expanduser("~/meshwit-test-%d" % os.getpid())
os.makedirs(HOME, exist_ok=True)
def use(x):
    pd.DataFrame({"month": [x], "sum": [1]}).to_parquet(HOME, partition_cols=["month"])
"""
HIDDEN = """
def use(x):
    os.path.exists(os.path.expanduser("~/.meshwit-test-settings"))
"""
BESIDE = """
Path("near.py").write_text(
    "from pathlib import Path\\n"
    "K = 100 if (Path(__file__).parent / 'near.json').exists() else 1\\n"
    "def names(): return sorted(each.name for each in Path(__file__).parent.glob('*.json'))\\n"
)
Path("near.json").touch()
import near
def use(x):
    assert (near.K, near.names()) == (100, ["near.json"])
"""
ABOVE = """
Path("../tariff.txt").touch()
Path("near.py").write_text("from pathlib import Path\\ndef root(): return Path(__file__).resolve().parents[1]\\n")
import near
def use(x):
    assert (%s / "tariff.txt").exists()
"""
PLANNED = """
import polars, pyarrow.dataset
HOME = os.path.expanduser(f"~/meshwit-test-{os.getpid()}")
os.makedirs(HOME, exist_ok=True)
Path(HOME, "a.csv").write_text("a\\n1\\n")
rows = %s
def use(x):
    rows()
"""
CAUGHT = """
def use(x):
    try:
        io.FileIO(os.path.abspath("note.txt")).close()
    except:
        pass
"""
LETTERED = """
from PIL import ImageFont
def use(x):
    try:
        ImageFont.truetype("../letters-of-this-device.ttf", 20)
    except OSError:
        pass
"""


BOTH = """
def both(x):
    here = place()
    use(x)
    return here

%s
import shutil
shutil.rmtree(os.path.expanduser(f"~/meshwit-test-{os.getpid()}"), ignore_errors=True)
"""


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    "text",
    [
        MASKED,
        MAPPED,
        CAUGHT,
        PLANNED % "polars.scan_csv(HOME + '/a.csv').collect",
        PLANNED % "pyarrow.dataset.dataset(HOME, format='csv').count_rows",
    ],
)
@with_copies
def test_functions_with_paths_that_cannot_be_redirected_run_at_caller(three, program, permanent_home, text):
    """On another device the same names lead to other files, or to none."""
    found, messages = results(three[0], program, text + BOTH % "show_refused(both, 10)")
    assert found == ["d0"] * 10
    assert messages.count("d1 does not help with a function that") == 1


@pytest.mark.long
@pytest.mark.parametrize(
    "text", [DELETE, FILMED, PARTITIONED, LETTERED, HIDDEN, BESIDE, ABOVE % "Path('..')", ABOVE % "near.root()"]
)
@with_copies
def test_functions_using_other_folders_run_anywhere(three, program, permanent_home, text):
    found, messages = results(three[0], program, text + BOTH % "show(gated(both), 10)")
    assert "d1" in found and "does not help" not in messages, messages


@pytest.mark.long
@with_view_and_copies
def test_absolute_paths_match_caller(three, program):
    found, _ = results(
        three[0],
        program,
        """
def full(x):
    place()
    return os.path.abspath("note.txt")

show(gated(full), 10)
""",
    )
    assert found == [str(program / "note.txt")] * 10


@with_copies
@pytest.mark.long
def test_returned_temporary_files_are_at_caller(three, program):
    found, _ = results(three[0], program, "import tempfile\nshow(gated(lambda x: (place(), tempfile.mkdtemp())), 10)")
    for _, folder in found:
        Path(folder).rmdir()
    assert {where for where, _ in found} == {"d0"}


@pytest.mark.long
@with_view_and_copies
def test_local_module_settings_match_caller(three, program):
    (program / "tools.py").write_text("RATE = 3\nNAMES = {'a': 1}\n\ndef price(x):\n    return x * RATE, NAMES['a']\n")
    found, _ = results(
        three[0],
        program,
        """
import tools
def job(x):
    return place(), tools.price(x)

with meshwit.Executor() as executor:
    assert {each[1] for each in executor.map(gated(job), [2] * 8)} == {(6, 1)}
    tools.RATE, tools.NAMES["a"] = 50, 7
    changed = list(executor.map(gated(job), [2] * 20))
    tools.RATE = 3
    assert {each[1] for each in executor.map(gated(job), [2] * 8)} == {(6, 7)}
print(json.dumps(changed))
""",
    )
    assert {where for where, _ in found} == {"d0", "d1"}
    assert all(price == [100, 7] for _, price in found)


@pytest.mark.long
@with_copies
def test_file_reading_module_pins_only_its_users(three, program):
    (program / "rates.py").write_text("import io, os\nFACTOR = 1\nNOTE = io.FileIO(os.path.abspath('note.txt')).read()")
    text = """
import rates
rates.FACTOR = 2
with meshwit.Executor() as executor:
    used = map_until_refused(executor, lambda x: (rates.FACTOR, place()), range(10))
with meshwit.Executor() as executor:
    print(json.dumps([used, list(executor.map(gated(lambda x: place()), range(30)))]))
"""
    (used, places), messages = results(three[0], program, text)
    assert ({tuple(each) for each in used}, {*places}) == ({(2, "d0")}, {"d0", "d1"})
    assert f"a function that uses the file {program}/note.txt" in messages


@pytest.mark.long
def test_settings_and_initializers_larger_than_a_message(three, program):
    (program / "tools.py").write_text("DATA = None\n")
    found, _ = results(
        three[0],
        program,
        """
import numpy, tools
tools.DATA = numpy.ones(2_500_000)
def prepare(given):
    global GIVEN
    GIVEN = given
with meshwit.Executor(initializer=prepare, initargs=(2 * tools.DATA,), requires='peer == "d1"') as executor:
    print(json.dumps(executor.submit(lambda: (place(), tools.DATA.sum(), GIVEN.sum())).result(60)))
""",
    )
    assert found == ["d1", 2_500_000, 5_000_000]


@pytest.mark.long
def test_process_settings_apply_everywhere(three, program):
    found, _ = results(
        three[0],
        program,
        """
import calendar, decimal
calendar.setfirstweekday(6)
decimal.getcontext().prec = 5
os.environ["TZ"] = "Asia/Tokyo"
time.tzset()
show(gated(lambda x: (place(), str(decimal.Decimal(1) / 7), time.localtime(0).tm_hour, calendar.firstweekday())), 30)
""",
    )
    assert {where for where, *_ in found} == {"d0", "d1"}
    assert all(each[1:] == ["0.14286", 9, 6] for each in found)


@pytest.mark.long
@with_view_and_copies
def test_temporary_files_and_packages_are_used_everywhere(three, program):
    text = """
import tempfile, warnings

def use(x):
    import numpy.testing, email.mime.text, zoneinfo
    warnings.warn("a warning reads its own source")
    assert zoneinfo.ZoneInfo("Europe/Paris")
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "a").write_text("x")
        assert os.path.exists(folder + "/a") and os.listdir(folder) == ["a"]
    return place()

show(gated(use), 30)
"""
    found, messages = results(three[0], program, text)
    assert set(found) == {"d0", "d1"}, messages


@pytest.mark.sample(1)
@pytest.mark.parametrize("name", ["SETTING", "PYTEST_CURRENT_TEST"])
@with_view_and_copies
def test_variables_have_current_values(three, program, name):
    """Also where the peers were started with other values, as with the second of these."""
    text = """
with meshwit.Executor() as executor:
    found = []
    for value in "ab":
        os.environ["SETTING"] = value
        found += set(executor.map(gated(lambda _: (place(), os.environ["SETTING"])), range(20)))
print(json.dumps(sorted(found)))
""".replace("SETTING", name)
    assert results(three[0], program, text)[0] == [["d0", "a"], ["d0", "b"], ["d1", "a"], ["d1", "b"]]


def test_exceptions_are_preserved(three, program):
    text = """
@gated
def refuse(x):
    raise KeyError(place()[:1], x)

with meshwit.Executor() as executor:
    futures = [executor.submit(refuse, x) for x in range(8)]
print(json.dumps([(type(each.exception()).__name__, each.exception().args) for each in futures]))
"""
    assert results(three[0], program, text)[0] == [["KeyError", ["d", x]] for x in range(8)]


@with_copies
def test_missing_package_excludes_device_with_reason(three, program):
    """The package lies where installed ones do, and only the program finds it."""
    packages = program / "site-packages"
    packages.mkdir()
    (packages / "only_here.py").write_text("def double(x):\n    return 2 * x\n")
    text = """
sys.path.append("site-packages")
import only_here

def double(x):
    return place(), only_here.double(x)

show_refused(double, 10)
"""
    found, messages = results(three[0], program, text)
    assert found == [["d0", 2 * x] for x in range(10)]
    assert re.search("d1 does not help: .*No module named 'only_here'", messages)


@with_copies
@pytest.mark.long
def test_package_version_mismatch_excludes_device(three, program):
    """Each program finds the version that lies on its own path; the device's own path comes first elsewhere."""
    for place, version in ((program / "site-packages", "2.0"), (three[1].folder / "site-packages", "1.0")):
        place.mkdir(exist_ok=True)
        (place / "firm.py").write_text(f"__version__ = '{version}'\ndef tax(x):\n    return x * {version}\n")
    text = f"""
sys.path.append("site-packages")
import firm

def tax(x):
    if place() == "d1":
        sys.path.append({str(three[1].folder / "site-packages")!r})
    import firm
    return firm.tax(x)

show_refused(tax, 12)
"""
    found, messages = results(three[0], program, text)
    assert found == [2.0 * x for x in range(12)]
    assert "d1 does not help" in messages and "has firm 1.0, not 2.0" in messages


CELLS = """
import os, time, warnings
from concurrent.futures import as_completed
import numpy, pandas
import beside, meshwit
executor = meshwit.Executor(requires=os.environ["REQUIRES"])
FACTOR = 3
def times(x):
    time.sleep(0.05)
    return x * FACTOR
def places(_):
    time.sleep(0.1)
    return os.environ["MESHWIT_TEST_DEVICE"]
with meshwit.Executor() as anywhere:
    print(sorted(set(anywhere.map(gated(places), range(20)))))
---
print(list(executor.map(times, range(6))) == list(map(times, range(6))))
---
FACTOR = 5
print(list(executor.map(times, range(6))))
---
def times(x):
    return -x
print(list(executor.map(times, range(6))))
---
class Shape:
    def __init__(self, side):
        self.side = side
    def area(self):
        return beside.doubled(self.side)
print([each.result() for each in [executor.submit(Shape(n).area) for n in range(4)]])
print(all(isinstance(each, Shape) for each in executor.map(lambda each: each, [Shape(1)] * 6)))
---
table = pandas.DataFrame({"a": range(9), "when": pandas.date_range("2024-01-01", periods=9)})
parts = executor.map(lambda part: part.assign(b=part.a * 2), [table[at : at + 3] for at in (0, 3, 6)])
print(pandas.concat(parts).equals(table.assign(b=table.a * 2)))
---
array = executor.submit(numpy.arange, 5).result()
array += 1
print(array)
---
def talk(x):
    print("says", x)
print(list(executor.map(talk, [7])))
---
def refuse(x):
    raise ValueError(x)
try:
    executor.submit(refuse, 1).result()
except ValueError as reason:
    print(repr(reason), reason.__notes__[0].splitlines()[-2].strip())
---
class Never:
    def __reduce__(self):
        raise TypeError("stays here")
try:
    executor.submit(str, Never()).result()
except TypeError as reason:
    print(reason)
---
executor.shutdown()
print("ended")
"""
PRINTED = [
    "['d0', 'd1']",
    "True",
    "[0, 5, 10, 15, 20, 25]",
    "[0, -1, -2, -3, -4, -5]",
    "[0, 2, 4, 6]\nTrue",
    "True",
    "[1 2 3 4 5]",
    "[0 at DEVICE] says 7\n[None]",
    "ValueError(1) raise ValueError(x)",
    "stays here",
    "ended",
]


@pytest.mark.sample(1)
@pytest.mark.parametrize("device", ["d1", "d0"])
def test_notebook_works_unchanged(three, program, device):
    three[0].variables["REQUIRES"] = f'peer == "{device}"'
    (program / "notebook.py").write_text(f"""
import json
import nbformat.v4 as made
from nbclient import NotebookClient

cells = {(GATED + CELLS).split("---")!r}
notebook = made.new_notebook(cells=[made.new_code_cell(each) for each in cells])
NotebookClient(notebook, timeout=60, kernel_name="python3").execute()
print(json.dumps(["".join(one.get("text", "") for one in cell.outputs).strip() for cell in notebook.cells]))
""")
    (line,), _ = printed(three[0], program, "notebook.py")
    assert [re.sub(r"\n+", "\n", each).replace(f"at {device}]", "at DEVICE]") for each in json.loads(line)] == PRINTED


@pytest.mark.long
def test_shared_temporary_file_needs_no_warning(tmp_path, program):
    def use_one_account(made):
        made[1].account.user = made[0].account.user

    text = """
import tempfile

def write(x):
    with tempfile.NamedTemporaryFile():
        file = Path(tempfile.gettempdir(), f"left-{os.getpid()}")
        file.touch()
    return file

with meshwit.Executor(requires='peer == "d1"') as executor:
    for file in set(executor.map(write, range(6))):
        file.unlink()
"""
    with own_devices(2, tmp_path, prepare=use_one_account, variables=COPIES) as made:
        assert printed(made[0], program, "-c", START + text)[1] == ""


@pytest.mark.long
@with_view_and_copies
def test_a_module_that_is_written_later_reaches_other_devices(three, program):
    text = """
with meshwit.Executor(requires='peer == "d1"') as executor:
    executor.submit(int).result()
    Path("late.py").write_text("def one(): return 1")
    import late
    print(executor.submit(late.one).result())
"""
    assert printed(three[0], program, "-c", START + text) == (["1"], "")


BY_NAME = """
import numpy as np
def kinds(executor):
    calls = [(np.ones, 3), (np.float32, 1.5), (np.linalg.svd, np.eye(2)), (np.fill_diagonal, np.eye(2), 3)]
    return [executor.submit(*call) for call in calls]

with meshwit.Executor() as executor:
    futures = kinds(executor)
there = meshwit.Executor(requires='peer == "d1"')
futures += [there.submit(np.ones, 3), there.submit(np.float32, 1.5)]
found = [each.result(60) for each in futures]
assert found[0].flags.writeable and found[4].flags.writeable
by_columns = np.asfortranarray(np.arange(6.0).reshape(2, 3))
assert there.submit(np.ravel, by_columns, "K").result(60).tolist() == [0, 3, 1, 4, 2, 5]
assert np.isfortran(there.submit(np.asfortranarray, np.ones((2, 3))).result(60))
with meshwit.Executor() as executor:
    wrong = [executor.submit(np.ones, -1) for _ in range(100)]
    executor.submit(lambda: __import__("time").sleep(2))
assert all(type(each.exception(0)) is ValueError for each in wrong), {repr(each.exception(0)) for each in wrong}
found += [each.submit(np.linalg.inv, np.zeros((2, 2))).exception(60) for each in (meshwit.Executor(), there)]
print(json.dumps([type(each).__name__ for each in found]))
"""


AS_AT_HOME = """
import numpy as np
Path("own.txt").write_text("7 8")
with meshwit.Executor() as executor:
    assert {tuple(each) for each in executor.map(np.loadtxt, ["own.txt"] * 40)} == {(7, 8)}
    list(executor.map(np.save, [f"saved-{x}.npy" for x in range(40)], [np.ones(2)] * 40))
    assert len(list(Path().glob("saved-*.npy"))) == 40
    import scipy.io
    os.makedirs("out", exist_ok=True)
    there = executor.options(requires='peer == "d1"')
    error = there.submit(scipy.io.mmwrite, "out/m.mtx", np.eye(2)).exception(60)
    assert "uses the file out/m.mtx" in str(error), error
    with np.errstate(divide="raise"):
        raised = [executor.submit(np.log, 0.0) for _ in range(20)]
    raised += [executor.options(requires='peer == "d1"').submit(np.save, "lost.npy", np.ones(2))]
    raised += [executor.options(requires="gpu.cuda and site == 'nowhere'").submit(lambda: 1)]
print(json.dumps(sorted({type(each.exception(60)).__name__ for each in raised})))
"""


@pytest.mark.long
def test_allowed_function_keeps_files_settings_and_requirements(tmp_path, program):
    require_netlab()
    with devices(2, tmp_path) as (_, made):
        label_devices(made)
        open_mesh(made, "--functions", "numpy,scipy")
        found, _ = results(made[0], program, AS_AT_HOME)
    assert found == ["FloatingPointError", "StreamEndedError", "TaskError"]


@pytest.mark.long
def test_allowed_function_keeps_value_types(tmp_path, program):
    require_netlab()
    with devices(2, tmp_path) as (_, made):
        label_devices(made)
        open_mesh(made, "--functions", "numpy")
        found, _ = results(made[0], program, BY_NAME)
    assert found == ["ndarray", "float32", "SVDResult", "NoneType", "ndarray", "float32", "LinAlgError", "TaskError"]


@pytest.mark.long
@with_view_and_copies
def test_main_module_state_works_remotely(three, program):
    cases = "enums", "slots", "computed_names", "pickle_in_task", "pool_in_task", "exit_and_base_exceptions"
    lines, _ = printed(three[0], program, "like_spawn.py", "meshwit", 'peer == "d1"', *cases)
    assert json.loads(lines[-1]) == dict.fromkeys(cases, "passed"), "".join(json.loads(lines[-1]).values())


@pytest.mark.long
@with_view_and_copies
def test_multiprocessing_state_runs_at_home(three, program):
    text = """
import multiprocessing
if __name__ == "__main__":
    with meshwit.Executor(initializer=id, initargs=(multiprocessing.get_context("spawn").Lock(),)) as executor:
        print(json.dumps(map_until_refused(executor, lambda _: place(), range(12))))
"""
    assert results(three[0], program, text)[0] == ["d0"] * 12
    text = """
import multiprocessing
if __name__ == "__main__":
    with multiprocessing.Manager() as manager:
        seen = manager.dict()
        show_refused(lambda x: seen.setdefault(x, place()), 12)
        assert len(seen) == 12
"""
    found, messages = results(three[0], program, text)
    assert found == ["d0"] * 12
    assert "d1 does not help with a function that uses shared state" in messages


@with_copies
@pytest.mark.long
def test_a_refusal_in_a_thread_or_a_child_ends_the_call(three, program):
    text = """
import multiprocessing, queue, threading

def nested(n):
    return sum(meshwit.Executor().map(abs, range(n)))

def in_thread(_):
    answers = queue.Queue()
    threading.Thread(target=lambda: answers.put(io.FileIO(os.path.abspath("note.txt")))).start()
    return answers.get()

def in_child(method):
    with multiprocessing.get_context(method).Pool(1) as pool:
        return pool.apply(Path("note").with_suffix(".txt").exists)

for function, argument in (in_thread, None), (in_child, "fork"), (in_child, "spawn"):
    with meshwit.Executor(requires='peer == "d1"') as executor:
        print(str(executor.submit(function, argument).exception()).splitlines()[0])
show(gated(lambda _: nested(4)), 6)
"""
    lines, messages = printed(three[0], program, "-c", START + text)
    assert all("uses the file note.txt" in line.replace(f"{program}/", "") for line in lines[:3]), lines
    assert json.loads(lines[3]) == [6] * 6 and "Traceback" not in messages


@pytest.mark.long
@with_view_and_copies
def test_modules_of_a_zipapp_reach_other_devices(three, program):
    main = """
import app.core, meshwit
print(*meshwit.Executor(requires='peer == "d1"').map(app.core.price, range(3)))
"""
    with zipfile.ZipFile(program / "shop.pyz", "w") as archive:
        archive.writestr("__main__.py", main)
        archive.writestr("app/__init__.py", "")
        archive.writestr("app/core.py", "def price(x):\n    from app.rates import RATE\n    return x * RATE")
        archive.writestr("app/rates.py", "RATE = 5")
    assert printed(three[0], program, "shop.pyz")[0] == ["0 5 10"]
