"""Programs as analysts write them: they change folders, style plots, query tables and get their own objects back."""

import logging
import os
import subprocess
import sys
from pathlib import Path

import pytest

import meshwit

pytestmark = pytest.mark.processes

ROOT = Path(__file__).parents[2]
MOVES = """
import os, helpers
from pathlib import Path
for month in ("jan", "feb"):
    os.mkdir(month)
    Path(month, "data.txt").write_text(month)

def read():
    return helpers.text("data.txt")

os.chdir("jan")
with meshwit.Executor() as executor:
    for month in ("jan", "feb"):
        os.chdir(f"../{month}")
        assert executor.submit(read).result() == month
        assert meshwit.run('Job:Main() { Return(Files.ReadText("data.txt")); }').returned == [month]
"""
OWN_CLASS = """
VAT = 0.25
class Order:
    count = 2
    def gross(self):
        return 100 * (1 + VAT)

with meshwit.Executor() as executor:
    future = executor.submit(Order)
    Order.count, VAT = 5, 0.5
    assert (future.result().gross(), Order.count) == (150, 5)
    VAT = 0.75
    assert executor.submit(Order.gross, Order()).result() == Order().gross() == 175
"""
STYLE = """
import matplotlib, numpy as np

def style():
    return matplotlib.rcParams["figure.dpi"], len(matplotlib.rcParams["axes.prop_cycle"])

with meshwit.Executor() as executor:
    with matplotlib.rc_context({"figure.dpi": 300, "axes.prop_cycle": matplotlib.cycler(color=np.ones((3, 4)))}):
        assert [executor.submit(style).result() for _ in range(2)] == [(300, 3)] * 2
    assert executor.submit(style).result() == style()
"""
QUERY = """
import pandas as pd

def cheap(table):
    return len(table.query("price < @LIMIT"))

with meshwit.Executor() as executor:
    for LIMIT in (2, 4):
        assert executor.submit(cheap, pd.DataFrame({"price": range(9)})).result() == LIMIT

    import duckdb
    sales, scale = pd.DataFrame({"price": range(9)}), abs
    assert executor.submit(lambda: duckdb.sql("select sum(price) from sales").fetchall()).result() == [(36,)]
    assert executor.submit(lambda: eval("scale(-2) ~ x".split("~")[0])).result() == 2
"""
SUBMODULE = """
import xml.dom.minidom

def tags(texts):
    return [xml.dom.minidom.parseString(each).firstChild.tagName for each in texts]

assert list(meshwit.map(tags, [["<a/>"]])) == [["a"]]
"""
DISPLAY = """
import builtins
builtins.display = repr
assert list(meshwit.map(lambda x: display(x), [7])) == [None]
"""
BOUND = """
import functools, numpy as np, helpers

class Simulation:
    def __init__(self, size):
        self.steps, self.field = 0, np.zeros(size)
    def run(self, _):
        self.steps += 1
        self.field += 1
        return self.steps, self.field[-1]
    __call__ = run

with meshwit.Executor() as executor:
    assert {executor.submit(Simulation(3).run, 0).result() for _ in range(12)} == {(1, 1)}
    assert set(executor.map(Simulation(500_000), range(12))) == {(1, 1)}
    assert set(executor.map(functools.partial(Simulation.run, Simulation(3)), range(3000))) == {(1, 1)}
    assert set(executor.map(functools.partial(helpers.count, []), range(3000))) == {1}
"""
REUSED = """
def settings():
    one = {}
    for one["n"] in range(300):
        yield one

assert list(meshwit.map(lambda each: each["n"], settings())) == list(range(300))
assert list(meshwit.map(lambda pair: pair[1]["n"], ((0, each) for each in settings()))) == list(range(300))
"""
IN_PLACE = """
import random, numpy as np, helpers
for each in helpers.RUNS:
    each.size = 9
helpers.find("a").size = 8
random.Random(1).shuffle(helpers.ORDER)
np.add(helpers.WEIGHTS, 1, out=helpers.WEIGHTS)
print(helpers.PROCESS)
assert list(meshwit.map(helpers.now, [0])) == [helpers.now(0)] == [(9, 8, helpers.ORDER, 1)]
assert list(meshwit.map(lambda _: helpers.PROCESS, [0])) != [helpers.PROCESS]
"""
ALIAS = """
import helpers

def scenario(weight):
    weights = helpers.WEIGHTS
    same = weights
    same[:] = weight
    return list(meshwit.map(lambda _: helpers.WEIGHTS.max(), [0]))

assert [scenario(2), scenario(3)] == [[2], [3]]
"""
DISPATCH = """
import functools

@functools.singledispatch
def size(value):
    return 1

@size.register
def _(values: list):
    return sum(map(size, values))

assert list(meshwit.map(size, ["a", [1, [2, 3]]])) == [1, 3]
"""
DELETED = """
class Model:
    extra = 1

with meshwit.Executor(1) as executor:
    assert executor.submit(getattr, Model, "extra", 0).result() == 1
    del Model.extra
    assert executor.submit(getattr, Model, "extra", 0).result() == 0
"""
ON_IMPORT = """
from pathlib import Path
Path("conf.py").write_text("RATE = 100\\nVAT = 19\\nSTEPS = []\\nNORTH = {'vat': 1}\\nALL = {'north': NORTH}")
Path("prices.py").write_text('''
import conf, dataclasses
conf.RATE *= 2
GROSS = 100 + conf.VAT
def twice():
    return 2 * (100 + conf.VAT)
TWICE = twice()
@dataclasses.dataclass
class Price:
    vat: int = conf.VAT
conf.STEPS.append("discount")
def now(_, vat=conf.VAT):
    return conf.RATE, conf.STEPS, conf.VAT, vat, GROSS, TWICE, Price().vat, conf.ALL["north"]["vat"]
''')
import conf, prices
conf.VAT = 7
conf.NORTH["vat"] = 2
assert prices.now(0) == (200, ["discount"], 7, 19, 119, 238, 19, 2)
assert list(meshwit.map(prices.now, range(4))) == [prices.now(0)] * 4
conf.VAT = 19
assert list(meshwit.map(prices.now, range(4))) == [prices.now(0)] * 4
"""
IMPORTED_BY_TASKS = """
from pathlib import Path

def read(_):
    import late
    return late.VALUE

for value in (1, 222):
    Path("late.py").write_text(f"VALUE = {value}")
    with meshwit.Executor() as executor:
        assert list(executor.map(read, range(4))) == [value] * 4
"""
EDITED = """
import importlib, logging, pathlib, helpers
logged = []
logging.getLogger("meshwit").addFilter(lambda record: logged.append(record.getMessage()))
assert list(meshwit.Executor().map(helpers.count, [[]], [0])) == [1]
pathlib.Path("helpers.py").write_text("import time\\ndef count(*_): return time.sleep(0.05) or 22")
assert set(meshwit.Executor().map(helpers.count, [[]] * 24, range(24))) == {1}
assert len(logged) == 1 and "helpers.py has changed" in logged[0], logged
importlib.reload(helpers)
with meshwit.Executor(max_tasks_per_child=1) as executor:
    assert executor.submit(helpers.count).result() == 22
    pathlib.Path("helpers.py").write_text("def count(*_): return 333")
    assert executor.submit(helpers.count).result() == 22, "a process that starts after the edit"
"""
TAKEN_BEFORE = """
import importlib, logging, pathlib
logged = []
logging.getLogger("meshwit").addFilter(lambda record: logged.append(record.getMessage()))
pathlib.Path("top.py").write_text("from helpers import count")
import helpers, top
list(meshwit.map(abs, [1]))
pathlib.Path("helpers.py").write_text("def count(*_): return 22")
importlib.reload(helpers)
list(meshwit.map(abs, [1]))
assert logged == ["top has the old helpers.count, and tasks get the new one: reload top too"], logged
"""
ALIASED = """
import pathlib
pathlib.Path("package").mkdir()
pathlib.Path("package/__init__.py").write_text("THREE = 3")
pathlib.Path("package/real.py").write_text("from . import THREE")
pathlib.Path("shim.py").write_text("import sys; from package import real; sys.modules[__name__] = real")
import shim
assert meshwit.Executor().submit(lambda: __import__("shim").THREE).result() == 3
"""
HELPERS = """
import os, types, numpy as np
RUNS = [types.SimpleNamespace(size=1)]
NAMED = dict(a=types.SimpleNamespace(size=1))
ORDER = list(range(9))
WEIGHTS = np.zeros(2)
PROCESS = [os.getpid()]

def find(name):
    return NAMED[name]
def now(_):
    return RUNS[0].size, NAMED["a"].size, ORDER, WEIGHTS[0]
def count(seen, item):
    seen.append(item)
    return len(seen)
def text(name):
    with open(name) as file:
        return file.read()
"""
PROGRAMS = {
    "moves": MOVES,
    "own class": OWN_CLASS,
    "style": STYLE,
    "query": QUERY,
    "submodule": SUBMODULE,
    "display": DISPLAY,
    "bound": BOUND,
    "reused": REUSED,
    "in place": IN_PLACE,
    "alias": ALIAS,
    "dispatch": DISPATCH,
    "deleted": DELETED,
    "on import": ON_IMPORT,
    "imported by tasks": IMPORTED_BY_TASKS,
    "edited": EDITED,
    "aliased": ALIASED,
    "taken before a reload": TAKEN_BEFORE,
}


@pytest.mark.sample(3)
@pytest.mark.parametrize("text", PROGRAMS.values(), ids=PROGRAMS)
def test_tasks_see_caller_state(tmp_path, text):
    (tmp_path / "helpers.py").write_text(HELPERS)
    done = subprocess.run(
        [sys.executable, "-c", "import meshwit\n" + text],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=120,
        env=os.environ | {"PYTHONPATH": str(ROOT), "MESHWIT_HOME": str(tmp_path / "home")},
    )
    assert done.returncode == 0, done.stderr


def test_script_reports_warnings_and_skips(tmp_path, monkeypatch, caplog):
    monkeypatch.chdir(tmp_path)
    script = """Job:Main()
    {
        StringCollection:names = Files.Glob("*.csv") + ["gone.txt"];
        StringCollection:texts = Grid.ForEach(name in names, ProcessingOptions(OnError: "Skip")) =>
            Files.ReadText(name);
    }"""
    with caplog.at_level(logging.WARNING, "meshwit"):
        assert meshwit.run(script, here=True).state == "completed"
    assert 'Files.Glob: no file matches "*.csv"' in caplog.text
    assert "1 item failed and was skipped" in caplog.text and "gone.txt" in caplog.text


def test_a_job_may_have_a_parameter_called_here():
    assert meshwit.run("Job:Main(Int:here) { Return(here); }", here=3).returned == [3]
