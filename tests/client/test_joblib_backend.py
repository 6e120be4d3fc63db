"""The joblib backend: what scikit-learn and joblib compute with it is what they compute alone."""

import inspect
import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import joblib
import numpy
import pytest
from sklearn.compose import make_column_transformer
from sklearn.datasets import make_regression
from sklearn.linear_model import Ridge
from sklearn.model_selection import GridSearchCV
from sklearn.preprocessing import FunctionTransformer

import meshwit
from meshwit.client import session as client
from tests import importable
from tests.selection import skip_as_not_applicable

pytestmark = [pytest.mark.processes, pytest.mark.also_in("lowest")]

ROOT = Path(__file__).parents[2]


@pytest.fixture(scope="module", autouse=True)
def session(tmp_path_factory: pytest.TempPathFactory) -> Iterator[meshwit.Session]:
    """Two worker processes, for all tests of the module."""
    meshwit.register_joblib()
    with pytest.MonkeyPatch.context() as patched:
        patched.setenv("XDG_CACHE_HOME", str(tmp_path_factory.mktemp("cache")))
        patched.setenv("MESHWIT_HOME", str(tmp_path_factory.mktemp("home")))
        with meshwit.Session(workers=2) as made:
            patched.setattr(client, "_shared", made)
            yield made


def test_grid_search_matches_serial():
    x, y = make_regression(80, 5, noise=3.0, random_state=1)
    search = {"alpha": [0.01, 0.1, 1.0, 10.0]}
    alone = GridSearchCV(Ridge(), search, n_jobs=1).fit(x, y)
    with joblib.parallel_config("meshwit"):
        spread = GridSearchCV(Ridge(), search, n_jobs=-1).fit(x, y)

    assert spread.best_params_ == alone.best_params_
    for key in ("mean_test_score", "std_test_score", "rank_test_score"):
        assert numpy.array_equal(spread.cv_results_[key], alone.cv_results_[key])


def test_results_are_in_order():
    with joblib.parallel_config("meshwit", n_jobs=-1):
        found = joblib.Parallel()(joblib.delayed(importable.double)(x) for x in range(300))
    assert found == [2 * x for x in range(300)]


def test_backend_survives_exception():
    with joblib.parallel_config("meshwit", n_jobs=2):
        with pytest.raises(ZeroDivisionError, match="cannot divide"):
            joblib.Parallel()(joblib.delayed(importable.broken)(x) for x in range(20))
        assert joblib.Parallel()(joblib.delayed(importable.double)(x) for x in [1, 2]) == [2, 4]


def test_calls_write_to_a_mapped_array(tmp_path):
    out = numpy.memmap(tmp_path / "out.dat", "i8", "w+", shape=(8,))
    with joblib.parallel_config("meshwit", n_jobs=2):
        joblib.Parallel()(joblib.delayed(numpy.put)(out, place, place + 1) for place in range(8))
    assert out.tolist() == [1, 2, 3, 4, 5, 6, 7, 8]


def test_n_jobs_and_cores_are_honoured(monkeypatch):
    def stay():
        began = time.time()
        time.sleep(0.3)
        return began, time.time()

    with meshwit.Session(workers=4) as four:
        monkeypatch.setattr(client, "_shared", four)
        with joblib.parallel_config("meshwit"):
            spans = joblib.Parallel(n_jobs=2)(joblib.delayed(stay)() for _ in range(12))
        assert max(sum(began <= at < ended for began, ended in spans) for at, _ in spans) <= 2
        with joblib.parallel_config("meshwit"):
            assert [joblib.effective_n_jobs(each) for each in (-1, -2, -9)] == [4, 3, 1]
        with joblib.parallel_config("meshwit", cores=3):
            assert joblib.Parallel(n_jobs=-1)([joblib.delayed(os.getenv)("OMP_NUM_THREADS")]) == ["3"]


@pytest.mark.parametrize("threads", [1, 2])
def test_inner_max_num_threads_limits_numerical_libraries(threads):
    names = "OMP_NUM_THREADS", "NUMBA_NUM_THREADS", "POLARS_MAX_THREADS"
    with joblib.parallel_config("meshwit", inner_max_num_threads=threads):
        assert joblib.Parallel(n_jobs=2)(map(joblib.delayed(os.getenv), names)) == [str(threads)] * 3


def test_a_requirement_counts_for_one_job_too():
    with (
        joblib.parallel_config("meshwit", requires="nothing.like.this"),
        pytest.raises(Exception, match="lacks nothing"),
    ):
        joblib.Parallel(n_jobs=1)([joblib.delayed(int)()])


def test_there_are_as_many_jobs_as_slots():
    with joblib.parallel_config("meshwit"):
        assert joblib.effective_n_jobs(-1) == 2
        assert joblib.effective_n_jobs(3) == 3


def test_n_jobs_of_the_block_decides_for_loops_that_state_none():
    def find_processes(**options):
        return set(joblib.Parallel(**options)(joblib.delayed(os.getpid)() for _ in range(2)))

    with joblib.parallel_config("meshwit"):
        assert os.getpid() not in find_processes()
    with joblib.parallel_config("meshwit", n_jobs=1):
        assert find_processes() == {os.getpid()}
        assert os.getpid() not in find_processes(n_jobs=-1)


def test_steps_of_scikit_learn_that_ask_for_no_parallelism_can_stay_in_the_process():
    step = FunctionTransformer(lambda column: column * 0 + os.getpid())
    columns = make_column_transformer((step, [0]), (step, [1]))
    with joblib.parallel_config("meshwit", n_jobs=1):
        assert columns.fit_transform(numpy.ones((1, 2))).tolist() == [[os.getpid()] * 2]


def test_interrupt_in_a_call_is_raised_as_one():
    def interrupt():
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        joblib.Parallel(2, "meshwit")([joblib.delayed(interrupt)()])


def count_start(name):
    sys.starts = [*getattr(sys, "starts", []), name]


def read_starts(parallel):
    """The processes of a loop, each with the initializers that it has run."""
    read = joblib.delayed(lambda: (os.getpid(), *getattr(sys, "starts", ())))
    return set(parallel(read() for _ in range(4)))


def test_initializer_of_a_block_runs_once_in_each_process_and_nowhere_else():
    with joblib.parallel_config("meshwit", n_jobs=2, initializer=count_start, initargs=["a"]):
        found = set().union(*(read_starts(joblib.Parallel()) for _ in range(3)))
    assert len(found) <= 2 and {each[1:] for each in found} == {("a",)}
    assert {each[1:] for each in read_starts(joblib.Parallel(2, "meshwit"))} == {()}


def test_options_of_a_loop_override_those_of_its_block():
    if "backend_kwargs" not in inspect.signature(joblib.Parallel).parameters:
        skip_as_not_applicable("`Parallel` takes options for its backend since joblib 1.5")
    with joblib.parallel_config("meshwit", n_jobs=2, initializer=count_start, initargs=["a"]):
        assert len(found := read_starts(joblib.Parallel(batch_size=1, initargs=["b"], maxtasksperchild=1))) == 4
        assert {each[1:] for each in found} == {("b",)}
        assert {each[1:] for each in read_starts(joblib.Parallel())} == {("a",)}


def test_batch_size_lasts_for_one_parallel_block():
    with joblib.parallel_config("meshwit", n_jobs=2) as config:
        backend = config["backend"]
        with joblib.Parallel() as parallel:
            backend.batch_completed(1, 1e-6)
            assert backend.compute_batch_size() == 2
            parallel([joblib.delayed(int)()])
            backend.start_call()
            assert backend._effective_batch_size > 1
        assert backend.compute_batch_size() == 1


@pytest.mark.long
def test_joblib_suite_passes(tmp_path):
    """`joblib_plugin` selects the tests, and lists those that must fail."""
    options = "-q", "-p", "tests.client.joblib_plugin", "-p", "no:cacheprovider", "-W", "ignore", "-c", os.devnull
    done = subprocess.run(
        [sys.executable, "-m", "pytest", *options, "--rootdir", tmp_path, "--pyargs", "joblib.test.test_parallel"],
        cwd=ROOT,
        env={**os.environ, "MESHWIT_HOME": str(tmp_path / "home"), "XDG_CACHE_HOME": str(tmp_path / "cache")},
        capture_output=True,
        text=True,
        timeout=600,
    )
    assert done.returncode == 0, done.stdout[-4000:]
    assert int(re.search(r"(\d+) passed", done.stdout)[1]) > 130
