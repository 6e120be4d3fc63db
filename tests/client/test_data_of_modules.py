"""A file that changes after a module has read it is told, and counts from a reload on."""

import subprocess
import sys
from pathlib import Path
from types import ModuleType

import pytest

from meshwit.pycall.caller_state.import_readings import files_read_by

PROGRAM = """
import importlib, pathlib, meshwit, tariff

print({*meshwit.map(tariff.price, [1] * 8, here=True)})
pathlib.Path("later.json").write_text("7")
pathlib.Path("rate.json").write_text("7")
list(meshwit.map(tariff.price, [1] * 8, here=True))
importlib.reload(tariff)
print({*meshwit.map(tariff.price, [1] * 8, here=True)})
"""
READINGS = [
    "with open('rate.json') as file:\n    RATE = json.load(file)",
    "FILE = pathlib.Path('rate.json')\nTEXT = FILE.read_text()\nRATE = int(TEXT)",
    "def rate(): return int(pathlib.Path('rate.json').read_bytes())\nRATE = rate()",
    "import os\nRATE = json.load(open(os.environ['TARIFF']))",
    "import places\nRATE = json.load(open(places.FILES['tariff']))",
    "from places import FILE\nRATE = int(FILE.read_text())",
    "KIND = 'rate'\nRATE = json.load(open(f'{KIND}.json'))",
    "RATE = sum(int(each.read_text()) for each in pathlib.Path().glob('r*.json'))",
]


@pytest.mark.sample(2)
@pytest.mark.parametrize("reading", READINGS)
def test_a_file_that_changes_counts_from_a_reload_on(tmp_path, monkeypatch, reading):
    monkeypatch.setenv("TARIFF", "rate.json")
    (tmp_path / "places.py").write_text("import pathlib\nFILE = pathlib.Path('rate.json')\nFILES = {'tariff': FILE}")
    (tmp_path / "rate.json").write_text("2")
    (tmp_path / "later.json").write_text("2")
    reading += "\nLATER = 'later.json'\ndef later(): return open(LATER).read()"
    (tmp_path / "tariff.py").write_text(f"import json, pathlib\n{reading}\ndef price(count): return count * RATE\n")
    (tmp_path / "main.py").write_text(PROGRAM)
    done = subprocess.run([sys.executable, "main.py"], cwd=tmp_path, capture_output=True, text=True, timeout=120)
    assert done.stdout == "{2}\n{7}\n", done.stderr
    assert done.stderr.count("rate.json has changed") == 1 and "later.json" not in done.stderr


@pytest.mark.parametrize(
    ("reading", "found"),
    [
        ("[each.read_text() for each in (HERE / 'data').iterdir()]", ["in.csv"]),
        ("[each.read_text() for each in (HERE / 'data').glob('*.csv')]", ["in.csv"]),
        ("[Path(each).read_text() for each in glob.glob(os.path.join(HERE, 'data', '*.csv'))]", ["in.csv"]),
        ("[Path('data', each).read_text() for each in os.listdir('data')]", ["in.csv"]),
        ("Path('data/in.csv').read_text().startswith('*')", ["in.csv"]),
        ("[each.read_text() for each in HERE.rglob('i*.csv')]", ["in.csv"]),
        ("[Path(each).read_text() for each in glob.glob('**/*.csv', recursive=True)]", ["out.csv", "in.csv"]),
        ("open('out.csv', 'a').close()", []),
    ],
)
def test_results_beside_a_module_are_not_its_data(tmp_path, monkeypatch, reading, found):
    monkeypatch.chdir(tmp_path)
    Path("data").mkdir()
    for name in ("data/in.csv", "out.csv", "tariff.py"):
        Path(name).touch()
    text = f"import glob, os\nfrom pathlib import Path\nHERE = Path(__file__).resolve().parent\nDATA = {reading}"
    module = ModuleType("tariff")
    module.__file__ = str(tmp_path / "tariff.py")
    exec(text, vars(module))
    assert [Path(each).name for each in files_read_by(module, text.encode())] == found
