"""`meshwit.Pool`, beyond what CPython's tests in `pool_conformance` cover."""

import itertools
import multiprocessing
import os
import queue
import threading
import time
from concurrent.futures import CancelledError

import pytest

import meshwit
from tests.file_view.user_hosts import desk_of

pytestmark = pytest.mark.processes


@pytest.fixture(scope="module")
def pool():
    with meshwit.Pool(here=True) as made:
        yield made


@pytest.mark.parametrize("size", [0, -1])
def test_invalid_size_is_refused(size):
    with pytest.raises(ValueError, match="at least 1"):
        meshwit.Pool(size)


def test_failure_does_not_stop_the_other_calls(pool, tmp_path):
    with pytest.raises(ZeroDivisionError):
        pool.map(lambda number: (tmp_path / str(1 / number)).touch(), range(100))
    assert len(list(tmp_path.iterdir())) == 99
    values = pool.imap(lambda number: 1 / number, range(3))
    with pytest.raises(ZeroDivisionError):
        next(values)
    assert list(values) == [1, 0.5]


def test_value_that_cannot_be_sent_fails_only_its_call(pool):
    with pytest.raises(Exception, match="pickle"):
        pool.apply(lambda: (each for each in "ab"))
    assert pool.apply(lambda: lambda: 42)() == 42


def test_items_may_depend_on_earlier_values(pool):
    items = queue.SimpleQueue()
    values = pool.imap_unordered(abs, iter(items.get, None))
    with pytest.raises(multiprocessing.TimeoutError):
        values.next(0)
    items.put(-1)
    items.put(next(values) - 3)
    items.put(None)
    assert list(values) == [2]


@pytest.mark.parametrize(("method", "size"), [("imap", 1), ("imap", 3), ("imap_unordered", 1)])
def test_large_items_are_read_only_as_calls_end(pool, tmp_path, method, size):
    class Huge(str):
        nbytes = 1 << 50

    def read_items():
        for number in range(60):
            assert number - len(os.listdir(tmp_path)) < 4 * size
            yield Huge(tmp_path / str(number))

    assert (
        list(getattr(pool, method)(lambda path: time.sleep(0.01) or os.mkdir(path), read_items(), size)) == [None] * 60
    )


def test_callbacks_may_submit_and_raise(pool):
    later = []
    pool.apply_async(abs, [-2], callback=lambda value: later.append(pool.apply_async(str, [value])) or 1 / 0).wait()
    assert later[0].get() == "2"


def test_processes_are_replaced():
    with meshwit.Pool(1, maxtasksperchild=1, here=True) as pool:
        assert pool.apply(os.getpid) != pool.apply(os.getpid)


def test_terminating_ends_all_waits():
    with meshwit.Pool(1, here=True) as pool:
        result, endless = pool.apply_async(time.sleep, [600]), pool.imap(time.sleep, itertools.repeat(600))
    with pytest.raises(CancelledError):
        result.get()
    with pytest.raises(CancelledError):
        next(endless)
    for thread in threading.enumerate():
        if thread.name == "meshwit-imap":
            thread.join()


PROGRAM = """
def prepare(value):
    global offset
    offset = value

def work(number, factor=1):
    return number * factor + offset + len(open("input").read() if number < 3 else "")

offset = None
if __name__ == "__main__":
    with Pool(initializer=prepare, initargs=[100]) as pool:
        print(pool.map(work, range(5)), sum(pool.map(work, range(10_000))), pool.starmap(work, [(1, 2), (3, 4)], 2))
        late = pool.imap_unordered(work, iter(range(7)), 3)
        pool.close()
        pool.join()
    print(sorted(late))
"""


@pytest.mark.long
@pytest.mark.main_path
def test_program_prints_the_same_on_another_device():
    with desk_of(2, "--slots", "1") as desk:
        shell = desk.shell("job")
        (shell.folder / "plain.py").write_text(f"from multiprocessing import Pool{PROGRAM}")
        away = PROGRAM.replace("Pool(", "Pool(requires='not home', ")
        (shell.folder / "mesh.py").write_text(f"from meshwit import Pool{away}")
        assert shell("echo text > input; python mesh.py").stdout == shell("python plain.py").stdout
