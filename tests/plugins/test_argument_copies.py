"""What copies of arguments cost, and the calls other than plain activities that get them."""

import gc
import os
import sys
import threading

import numpy as np
import psutil
import pytest

from meshwit.lang import control
from meshwit.lang.control import Control
from meshwit.peer.exec.shared_memory import Segments
from meshwit.plugins import Context, Controller, Double, DoubleCollection, Int, Object, activity, composite
from meshwit.plugins.annotations import Body, Each
from meshwit.plugins.argument_copies import copy_value, expect_copies
from meshwit.plugins.array_copies import copy_array
from meshwit.plugins.matrices import Matrix
from meshwit.plugins.python import Python
from meshwit.plugins.registry import Registry
from meshwit.plugins.variables import Variables
from meshwit.system import SYSTEM
from meshwit.testing import scripts_with
from tests.portability import needs_linux

LARGE = 4_000_000
on_linux = needs_linux("counts of pages and descriptors")


def count_private_bytes():
    info = psutil.Process().memory_info()
    return info.rss - info.shared


class Spoilers(Controller):
    @activity(inline=True, copy_arguments=False)
    def Identity(self, values: DoubleCollection) -> Object:
        return id(values)

    @activity(work=lambda values: values.pop())
    def Sum(self, values: DoubleCollection) -> Double:
        return sum(values)

    @activity(streams="rows")
    def Scale(self, rows: Object) -> Double:
        return sum(np.multiply(row, 2, out=row).sum() for row in rows)

    @activity
    def Write(self, matrix: Matrix, row: Int) -> DoubleCollection:
        matrix[row] += 1
        return matrix.sum(), count_private_bytes()

    @activity
    def Idle(self) -> Double:
        return count_private_bytes()

    @composite()
    def Drain(self, rows: Each, body: Body) -> Control:
        for row in rows:
            yield control.Run(body, row.pop())


scripts = scripts_with(Spoilers)


def run(scripts, statements):
    outcome = scripts.run(f"Job:Main() {{ {statements} }}")
    assert outcome.error is None, str(outcome.error)
    return outcome.returned


def test_an_activity_can_waive_its_copies():
    values = [1.0, 2.0]
    assert Registry([Variables(), Spoilers()]).offer.implementation("Spoilers.Identity", 0)(values) == id(values)


def test_an_estimate_of_work_cannot_change_an_item():
    item = [1.0, 2.0]
    assert Registry([Spoilers()]).implementations["Spoilers.Sum", 0].work(item) == 2.0
    assert item == [1.0, 2.0]


@pytest.mark.processes
def test_streamed_items_are_writable(scripts):
    statements = "VectorCollection:v = [[1, 2], [3]]; Return(Spoilers.Scale(v), Spoilers.Scale(v));"
    assert run(scripts, statements) == [12.0, 12.0]


def test_a_control_activity_cannot_change_a_variable(scripts):
    statements = "Array:v = [[1], [2]]; Spoilers.Drain(x in v) { Trace(x); } Return(v);"
    assert run(scripts, statements) == [[[1], [2]]]


def test_a_python_function_cannot_change_a_variable(tmp_path):
    values = [1, 2]
    assert Python().Call(Context(None, [], tmp_path, functions=None), "heapq:heappop", [values]) == 1
    assert values == [1, 2]


def test_a_value_that_is_copied_often_is_released_with_its_step():
    def step():
        pass

    def make():
        return {"rows": [{"n": n} for n in range(50)], "grid": [[n] for n in range(50)], "mixed": [[[0]], *range(50)]}

    value = make()
    references = sys.getrefcount(value)
    expect_copies([value], owner=step)
    for _ in range(3):
        copy = copy_value(value)
        assert copy == make()
        for part in (copy["rows"][1], copy["grid"][1], copy["mixed"][0][0]):
            part.clear()
    del step
    assert sys.getrefcount(value) == references


def test_a_handle_is_passed_as_it_is():
    lock = threading.Lock()
    assert copy_value([lock]) == [lock]


def test_a_value_that_holds_itself_is_refused():
    values = []
    values.append(values)
    with pytest.raises(ValueError, match="nested deeper"):
        copy_value(values)


@pytest.mark.processes
@on_linux
def test_a_worker_copies_only_the_pages_that_it_writes(scripts):
    step = "Array:all = Grid.ForEach(i in Int.Range(0, 5)) => Spoilers.Write(m, i);"
    warm_up = "Spoilers.Write(Matrix(200, 200), 0); Double:idle = Spoilers.Idle();"
    idle, results = run(scripts, f"{warm_up} Matrix:m = Matrix(4000, 2000); {step} Return(idle, all);")
    assert [total for total, _ in results] == [2000] * 5
    assert max(size for _, size in results) - idle < 16 * 2**20


@pytest.fixture(params=["received", "made here", "every second column"])
def large(request, tmp_path):
    """Returns the array, whose next copy is mapped."""
    array = np.arange(float(LARGE)).reshape(-1, 1000)
    if request.param == "received":
        segments = Segments(tmp_path, "test", 2**30, 8)
        [place], _ = segments.place_all([array.data.cast("B")], "reader")
        yield np.frombuffer(segments.view(place, "sender")).reshape(array.shape)[10:]
        return
    array = array if request.param == "made here" else array[:, ::2]
    copy_array(array)
    yield array


def test_no_write_reaches_a_later_copy(large):
    expected = large.copy()
    for write in (lambda copy: copy.fill(-1), lambda copy: copy.put(-1, -1), lambda copy: None) * 2:
        copy = copy_array(large)
        assert not copy.flags.owndata and np.array_equal(copy, expected)
        write(copy)
        del copy
    assert np.array_equal(large, expected)


def test_a_write_by_the_kernel_or_another_thread_reaches_no_later_copy(large, tmp_path):
    (file := tmp_path / "ones").write_bytes(b"\xff" * 8)

    def read_into(copy):
        with file.open("rb", buffering=0) as opened:
            opened.readinto(copy[7])

    for write in (read_into, lambda copy: copy.put(7, -1)):
        copy = copy_array(large)
        assert np.array_equal(copy, large)
        (thread := threading.Thread(target=write, args=(copy,))).start()
        thread.join()
        assert not np.array_equal(copy, large)
        del copy
    assert np.array_equal(copy_array(large), large)


def test_a_copy_that_is_kept_is_not_given_out_again(large):
    kept = copy_array(large)[5:].T
    kept.sum()
    later = copy_array(large)
    kept[0, 0] = -1
    assert np.array_equal(later, large)


@on_linux
def test_reading_again_causes_no_page_faults(large):
    for _ in range(2):
        copy_array(large).sum()
    before = SYSTEM.count_page_faults()
    for _ in range(10):
        copy_array(large).sum()
    assert SYSTEM.count_page_faults() - before < large.nbytes // os.sysconf("SC_PAGE_SIZE") // 16


@on_linux
def test_many_arrays_leave_no_descriptors_behind():
    gc.collect()
    before = psutil.Process().num_fds()
    arrays = [np.full(200_000, float(number)) for number in range(20)]
    copies = [copy_array(each) for each in arrays * 2]
    assert [each[-1] for each in copies] == [*range(20)] * 2
    assert psutil.Process().num_fds() > before
    del arrays, copies
    assert psutil.Process().num_fds() <= before
