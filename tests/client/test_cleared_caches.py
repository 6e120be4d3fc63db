"""Each call of `meshwit.map` and of joblib starts with empty caches."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.processes

TARIFF = """
import functools, pathlib

@functools.cache
def rate(_): return int(pathlib.Path("rate.txt").read_text())
def price(count): return count * rate(0)
"""
CHANGE = "pathlib.Path('rate.txt').write_text('7')"
MAP = "print({*meshwit.map(tariff.price, [1] * 40, here=True)})"
JOBLIB = """meshwit.register_joblib()
with joblib.parallel_config("meshwit", here=True):
    print({*joblib.Parallel(2)(joblib.delayed(tariff.price)(1) for _ in range(40))})"""
NOTEBOOK = """
import sys, IPython
shell = IPython.InteractiveShell.instance()
for cell in sys.stdin.read().split("\\n\\n"):
    shell.run_cell(cell + ";", store_history=True).raise_error()
"""


@pytest.fixture(params=["file", "cells"])
def run(request, tmp_path, monkeypatch):
    monkeypatch.setenv("IPYTHONDIR", str(tmp_path))

    def ran(*cells):
        text = "\n\n".join(("import joblib, pathlib, meshwit, tariff", *cells))
        (tmp_path / "rate.txt").write_text("2")
        (tmp_path / "tariff.py").write_text(TARIFF)
        (tmp_path / "main.py").write_text(text if request.param == "file" else NOTEBOOK)
        command = [sys.executable, "main.py"]
        done = subprocess.run(command, input=text, cwd=tmp_path, capture_output=True, text=True, timeout=120)
        assert not done.returncode, done.stderr
        return done

    return ran


@pytest.mark.sample(1)
@pytest.mark.parametrize("calls", [MAP, JOBLIB], ids=["map", "joblib"])
def test_next_calls_recompute(run, calls):
    done = run(calls, CHANGE, calls)
    assert done.stdout == "{2}\n{7}\n"


@pytest.mark.sample(1)
def test_parallel_block_calls_recompute(run):
    block = 'with joblib.parallel_config("meshwit", here=True), joblib.Parallel(2) as parallel:'
    calls = "print({*parallel(joblib.delayed(tariff.price)(1) for _ in range(40))})"
    assert run("meshwit.register_joblib()", "\n    ".join((block, calls, CHANGE, calls))).stdout == "{2}\n{7}\n"
