"""A notebook on a mesh of three hosts gets what it gets from ProcessPoolExecutor, and refusals with their reasons."""

import subprocess
import sys

import pytest

from tests.gates import GATED, serve_gates
from tests.mesh.devices import devices, label_devices, open_mesh, wait_for
from tests.netlab import require_netlab

CELLS = """
import datetime, decimal, functools, logging, multiprocessing, os, subprocess, sys, time, warnings
from concurrent.futures import ProcessPoolExecutor, TimeoutError, as_completed, wait
import numpy, pandas, pytest, scipy.optimize
import meshwit

def same(use, **options):
    '''The outcome of a case, which all executors must agree on.'''
    found = []
    forked = functools.partial(ProcessPoolExecutor, mp_context=multiprocessing.get_context("fork"))
    for make in (meshwit.Executor, functools.partial(meshwit.Executor, requires='peer == "d1"'), forked):
        with make(**options) as pool:
            found.append(use(pool))
    assert len(set(map(repr, found))) == 1, found
    return found[0]

def place(_=None):
    time.sleep(0.1)
    return os.environ["MESHWIT_TEST_DEVICE"]

with meshwit.Executor() as executor:
    assert set(executor.map(gated(place), range(30))) == {"d0", "d1"}
--- functions, with the code and the values of the moment
FACTOR = 3
def times(x, by=1):
    time.sleep(0.03)
    return x * FACTOR * by
def factorial(n):
    return 1 if n < 2 else n * factorial(n - 1)
class Shape:
    def __init__(self, side):
        self.side = side
    def area(self):
        return self.side**2 * FACTOR

assert same(lambda pool: list(pool.map(times, range(12)))) == list(range(0, 36, 3))
FACTOR = 5
assert same(lambda pool: list(pool.map(functools.partial(times, by=2), range(12)))) == list(range(0, 120, 10))
assert same(lambda pool: pool.submit(factorial, 5).result()) == 120
assert same(lambda pool: pool.submit(Shape(2).area).result()) == 20
assert same(lambda pool: type(pool.submit(Shape, 2).result())) is Shape
--- concurrent.futures
def prepare(value):
    global PREPARED
    PREPARED = value
def prepared(_):
    return PREPARED
def keywords(**named):
    return named
def timed_out(pool):
    with pytest.raises(TimeoutError):
        pool.submit(time.sleep, 1).result(0.01)
def closed(pool):
    pool.shutdown()
    with pytest.raises(RuntimeError, match="after shutdown"):
        pool.submit(int)

assert same(lambda pool: set(pool.map(prepared, range(9))), max_workers=2, initializer=prepare, initargs=(7,)) == {7}
assert same(lambda pool: pool.submit(keywords, fn=1, timeout=2).result()) == {"fn": 1, "timeout": 2}
assert same(lambda pool: sum(each.result() for each in as_completed(pool.submit(times, x) for x in range(5)))) == 50
assert same(lambda pool: len(wait([pool.submit(times, x) for x in range(5)]).done)) == 5
assert type(same(lambda pool: pool.submit(int, "x").exception())) is ValueError
same(timed_out), same(closed)

def fitted(pool):
    options = dict(workers=pool.map, updating="deferred", seed=1, maxiter=3, polish=False)
    return scipy.optimize.differential_evolution(scipy.optimize.rosen, [(0, 2)] * 2, **options).x.tolist()
same(fitted)
--- data
def doubled(array):
    array *= 2
    return array
def summed(pool, size):
    arrays = list(pool.map(doubled, [numpy.ones(size)] * 4))
    arrays[0] += 1
    return [float(each.sum()) for each in arrays]
def echo(value):
    time.sleep(0.03)
    return value

for size in (5, 2_000_000):
    assert same(lambda pool: summed(pool, size)) == [3 * size, *[2 * size] * 3]
values = [
    numpy.float32(1.5), numpy.arange(6).reshape(2, 3).T, decimal.Decimal("1.10"), datetime.date(2024, 2, 29), {1: (2,)},
    pandas.DataFrame({"when": pandas.date_range("2024", periods=2, tz="UTC"), "kind": pandas.Categorical(["a", "b"])}),
] * 2
assert repr(same(lambda pool: list(pool.map(echo, values)))) == repr(values)
--- prints, warnings, log lines and progress, which ProcessPoolExecutor does not show in a notebook
def talk(x):
    print("says", x)
    warnings.warn("doubts")
    logging.warning("notes")

with meshwit.Executor(requires='peer == "d1"') as executor:
    list(executor.map(talk, [7], progress=True))
--- refusals
def refused(words, *call, on="d1"):
    with meshwit.Executor(requires=f'peer == "{on}"') as executor:
        reason = executor.submit(*call).exception(60)
        if on == "d1":
            assert executor.submit(place).result(60) == "d1", "the executor goes on"
    assert words in f"{type(reason).__name__}: {reason}", repr(reason)
def missing():
    import not_installed_anywhere

refused("meshwit mine", place, on="d2")
refused("cannot pickle", echo, (x for x in ()))
refused("cannot pickle", lambda: (x for x in ()))
refused("not_installed_anywhere", missing)
refused("MemoryError", lambda: numpy.broadcast_to(0.0, (10**8, 10**8)))
--- an expelled device
subprocess.run([sys.executable, "-m", "meshwit", "expel", "d1", "--yes"], check=True, capture_output=True)
with meshwit.Executor() as executor:
    assert set(executor.map(place, range(20))) == {"d0"}
"""
RUN = """
import sys
import nbformat.v4 as made
from nbclient import NotebookClient

notebook = made.new_notebook(cells=[made.new_code_cell("#" + each) for each in sys.stdin.read().split("---")])
NotebookClient(notebook, timeout=200, kernel_name="python3").execute()
print(*(each.get("text", "") for cell in notebook.cells for each in cell.outputs), sep="\\n")
"""


@pytest.mark.long
def test_notebook_matches_process_pool(tmp_path):
    require_netlab()
    with devices(3, tmp_path) as (_, made), serve_gates(made):
        label_devices(made)
        open_mesh(made, "--slots", "2")
        made[0].run_ok("mine", "d1")
        made[1].run_ok("mine", "d0")
        wait_for(lambda: made[0].peers()["d1"]["own"] and made[1].peers()["d0"]["own"], "d1 is d0's", *made)
        notebook = made[0].popen(
            [sys.executable, "-c", RUN],
            cwd=tmp_path,
            text=True,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        said, _ = notebook.communicate(GATED + CELLS, timeout=400)
        assert notebook.returncode == 0, said
    marked = [line for line in said.splitlines() if line.startswith("[0 at d1] ")]
    assert all(any(text in line for line in marked) for text in ("says 7", "doubts", "notes")), said
    assert "1 of 1" in said
