"""Programs as analysts write them: they change folders, style plots, query tables and get their own objects back."""

import logging
import os
import subprocess
import sys
from pathlib import Path

import pytest

import meshwit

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


@pytest.mark.parametrize(
    "text",
    [MOVES, OWN_CLASS, STYLE, QUERY, SUBMODULE, DISPLAY],
    ids=["moves", "own class", "style", "query", "submodule", "display"],
)
def test_tasks_find_the_program_as_it_is(tmp_path, text):
    (tmp_path / "helpers.py").write_text("def text(name):\n    with open(name) as file:\n        return file.read()\n")
    done = subprocess.run(
        [sys.executable, "-c", "import meshwit\n" + text], cwd=tmp_path, capture_output=True, text=True, timeout=120,
        env=os.environ | {"PYTHONPATH": str(ROOT), "MESHWIT_HOME": str(tmp_path / "home")},
    )  # fmt: skip
    assert done.returncode == 0, done.stderr


def test_a_script_tells_its_notes_and_what_it_skipped(tmp_path, monkeypatch, caplog):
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
