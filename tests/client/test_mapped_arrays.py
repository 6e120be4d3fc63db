"""Tasks write to the file of a mapped array, as processes of the program's own would."""

import pickle
import sys

import numpy as np
import pytest

import meshwit
from meshwit.pycall.pickling.mapped_arrays import PROGRAM_FILE, reduced

pytestmark = pytest.mark.processes


@pytest.fixture
def mapped(tmp_path):
    return np.memmap(tmp_path / "out.dat", "f8", "w+", 64, (6, 4))


def fill(array, value):
    array[...] = value


def test_tasks_write_to_the_array_and_to_parts_of_it(mapped):
    rows = [mapped[0], mapped[1:3, ::2], mapped[::-1].T[1:, 1]]
    with meshwit.Executor(here=True) as executor:
        list(executor.map(fill, rows, (1, 2, 3)))
        executor.submit(lambda: fill(mapped[5], 4)).result()
    expected = np.zeros((6, 4))
    for row, value in zip(
        (expected[0], expected[1:3, ::2], expected[::-1].T[1:, 1], expected[5]), (1, 2, 3, 4), strict=True
    ):
        row[...] = value
    assert np.array_equal(mapped, expected)


def test_a_task_gets_a_memmap_that_it_can_flush(mapped):
    def flush(array):
        return array.flush(), array[1:].flush(), str(array.filename)

    with meshwit.Executor(here=True) as executor:
        assert executor.submit(flush, mapped[2]).result() == flush(mapped[2])


def test_read_only_memmap_is_sent_as_data(mapped, tmp_path):
    mapped[:] = 7
    mapped.flush()
    for mode in ("r", "c"):
        make, arguments = reduced(np.memmap(tmp_path / "out.dat", "f8", mode, 64, (6, 4)))[:2]
        assert np.array_equal(make(*arguments), mapped)
        assert str(tmp_path) not in repr(arguments)


def test_worker_reports_opening_caller_file(mapped):
    heard = []
    sys.addaudithook(lambda event, arguments: heard.append(arguments) if event == PROGRAM_FILE else None)
    make, arguments = reduced(mapped[2:])
    make(*pickle.loads(pickle.dumps(arguments)))[...] = 9
    assert heard == [(str(mapped.filename),)]
    assert mapped[2:].min() == 9 and mapped[:2].max() == 0
