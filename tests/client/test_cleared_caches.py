"""Tasks give no old value in silence after `cache_clear()`."""

import subprocess
import sys

import pytest

TARIFF = """
import functools, pathlib

@functools.cache
def rate(_): return int(pathlib.Path("rate.txt").read_text())
def price(count): return count * rate(0)
"""
CHANGE = "pathlib.Path('rate.txt').write_text('7')"
CLEAR = "tariff.rate.cache_clear()"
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

    def ran(*cells, more=""):
        text = "\n\n".join(("import joblib, pathlib, meshwit, tariff", *cells))
        (tmp_path / "rate.txt").write_text("2")
        (tmp_path / "tariff.py").write_text(TARIFF + more)
        (tmp_path / "main.py").write_text(text if request.param == "file" else NOTEBOOK)
        command = [sys.executable, "main.py"]
        done = subprocess.run(command, input=text, cwd=tmp_path, capture_output=True, text=True, timeout=120)
        assert not done.returncode, done.stderr
        return done

    return ran


@pytest.mark.sample(1)
@pytest.mark.parametrize("calls", [MAP, JOBLIB], ids=["map", "joblib"])
def test_the_next_calls_compute_anew(run, calls):
    done = run(calls, CHANGE, CLEAR, calls)
    assert done.stdout == "{2}\n{7}\n" and "cache_clear" not in done.stderr


@pytest.mark.sample(1)
def test_each_call_in_a_parallel_block_computes_anew(run):
    block = 'with joblib.parallel_config("meshwit", here=True), joblib.Parallel(2) as parallel:'
    calls = "print({*parallel(joblib.delayed(tariff.price)(1) for _ in range(40))})"
    assert run("meshwit.register_joblib()", "\n    ".join((block, calls, CHANGE, CLEAR, calls))).stdout == "{2}\n{7}\n"


@pytest.mark.sample(1)
def test_a_module_may_clear_its_cache(run):
    assert run(MAP, CHANGE, "tariff.renew()", MAP, more="def renew(): rate.cache_clear()").stdout == "{2}\n{7}\n"


@pytest.mark.sample(1)
@pytest.mark.parametrize(("function", "between", "told"), [("price", CLEAR, 1), ("rate", CLEAR, 1), ("price", "0", 0)])
def test_an_executor_that_goes_on_warns_once(run, function, between, told):
    call = f"pool.submit(tariff.{function}, 1).result()"
    done = run("pool = meshwit.Executor(here=True)", call, between, call, call)
    assert done.stderr.count(f"`cache_clear()` does not reach the tasks of {function}") == told


@pytest.mark.sample(1)
@pytest.mark.parametrize("function", ["price", "fresh"])
def test_no_warning_for_a_comment_an_unused_function_or_a_task_that_clears(run, function):
    call = f"pool.submit(tariff.{function}, 1).result()"
    more = "def fresh(count): return rate.cache_clear() or price(count)"
    assert "cache_clear" not in run(f"# {CLEAR}\npool = meshwit.Executor(here=True)", call, call, more=more).stderr
