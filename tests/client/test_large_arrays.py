"""Large arrays reach their recipient through shared memory, and still behave like copies."""

import gc
import os
import warnings

import numpy as np
import psutil
import pytest

import meshwit
from meshwit.peer.exec.shared_memory import segments_max
from meshwit.pycall.pickling.array_buffers import VIEWED_BYTES_MIN
from meshwit.system import private_mappings

pytestmark = pytest.mark.processes

SIZE = VIEWED_BYTES_MIN // 8
needs_mappings = pytest.mark.skipif(not private_mappings.is_supported(), reason="this system copies arrays")


@pytest.fixture(scope="module")
def executor():
    with meshwit.Executor(here=True) as opened:
        yield opened


def make_arrays(executor, values):
    return list(executor.map(lambda value: np.full(SIZE, float(value)), values))


def test_writes_stay_private(executor):
    def increment(array):
        array += 1
        return array, array[:]

    arrays = [np.full((SIZE, 2), float(number), order="F") for number in range(12)]
    for number, (first, second) in enumerate(list(executor.map(increment, arrays))):
        first += 1
        assert [set(np.unique(array) - number) for array in (arrays[number], second, first)] == [{0}, {1}, {2}]
        assert first.flags.f_contiguous


def test_a_task_may_keep_its_argument_and_reuse_its_result(executor):
    def remember(array):
        kept = vars(os).setdefault("kept_arrays", [])
        kept.append((array, array[0]))
        assert all((earlier == value).all() for earlier, value in kept)
        return np.negative(array, out=vars(os).setdefault("reused_array", np.empty(SIZE)))

    results = list(executor.map(remember, [np.full(SIZE, float(number)) for number in range(20)]))
    assert all((result == -number).all() for number, result in enumerate(results))


def test_retry_after_kill_gets_original_array(executor, tmp_path):
    def die_once(array):
        array += 1
        if not (tmp_path / "died").exists():
            (tmp_path / "died").touch()
            psutil.Process().kill()
        return array

    earlier = make_arrays(executor, [7] * 6)
    assert (executor.submit(die_once, np.zeros(SIZE)).result() == 1).all()
    make_arrays(executor, range(12))
    assert (np.array(earlier) == 7).all()


@needs_mappings
@pytest.mark.parametrize("count", [300, pytest.param(2000, marks=pytest.mark.long)])
def test_held_results_use_a_limited_number_of_descriptors(executor, count):
    gc.collect()
    mapped, descriptors = len(private_mappings.list_mappings()), psutil.Process().num_fds()
    results = make_arrays(executor, range(count))
    assert all((result == number).all() and result.flags.writeable for number, result in enumerate(results))
    assert len(private_mappings.list_mappings()) <= segments_max() // 2
    assert psutil.Process().num_fds() - descriptors <= 2 * segments_max()
    del results
    executor.submit(int).result()
    gc.collect()
    assert len(private_mappings.list_mappings()) <= mapped


@needs_mappings
def test_a_forked_child_keeps_results_that_its_parent_drops(executor):
    results, (read_end, write_end) = make_arrays(executor, [7] * 8), os.pipe()
    assert private_mappings.list_mappings()
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):  # of a fork with threads
        child = os.fork()
    if not child:
        os.close(write_end)
        os.read(read_end, 1)
        os._exit(0 if all((result == 7).all() for result in results) else 1)
    try:
        results.clear()
        for _ in range(3):
            make_arrays(executor, [0] * 100)
    finally:
        os.write(write_end, b".")
        os.close(read_end)
        os.close(write_end)
    assert os.waitpid(child, 0)[1] == 0
