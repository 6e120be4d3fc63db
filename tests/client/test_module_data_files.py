"""Tasks see a changed data file once the module that reads it is reloaded."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.processes

PROGRAM = """
import importlib, pathlib, meshwit, tariff

print({*meshwit.map(tariff.price, [1] * 8, here=True)})
pathlib.Path("rate.json").write_text("7")
list(meshwit.map(tariff.price, [1] * 8, here=True))
importlib.reload(tariff)
print({*meshwit.map(tariff.price, [1] * 8, here=True)})
"""


def test_changed_file_applies_after_reload(tmp_path):
    (tmp_path / "rate.json").write_text("2")
    reading = "RATE = json.loads(pathlib.Path('rate.json').read_text())"
    (tmp_path / "tariff.py").write_text(f"import json, pathlib\n{reading}\ndef price(count): return count * RATE\n")
    (tmp_path / "main.py").write_text(PROGRAM)
    done = subprocess.run([sys.executable, "main.py"], cwd=tmp_path, capture_output=True, text=True, timeout=120)
    assert done.stdout == "{2}\n{7}\n", done.stderr
