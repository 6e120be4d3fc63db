"""Short calls of a map are grouped, which changes only their speed."""

import os
import threading
import time
from contextlib import nullcontext
from itertools import islice

import numpy as np
import pytest

import meshwit
from meshwit.client.executor import call_durations, map_read_ahead
from meshwit.codec import Codec
from meshwit.plugins.discovery import installed
from tests.patience import PATIENCE_S
from tests.served_engine import ServedEngine

pytestmark = pytest.mark.processes

COUNT = 600
LONG_S = 0.2


@pytest.fixture(scope="module", params=["without a peer", "with one"], autouse=True)
def peer(request, tmp_path_factory):
    home = tmp_path_factory.mktemp("home")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("MESHWIT_HOME", str(home))
        patch.setattr(map_read_ahead, "SHORT_S", 60.0)  # all calls count as short, however busy the machine is
        patch.setattr(call_durations, "SHORT_S", LONG_S / 2)
        patch.setattr(call_durations, "GROUP_S", 60.0)
        with ServedEngine(home, installed()) if request.param == "with one" else nullcontext():
            yield


@pytest.mark.parametrize("workers", [None, 1])
def test_later_calls_are_grouped(workers):
    def caller(x):
        return x, os.sys._getframe(1).f_code.co_name

    with meshwit.Executor(workers) as executor:
        found = list(executor.map(caller, range(COUNT)))
        assert list(executor.map(pow, range(COUNT), [2] * COUNT)) == [x * x for x in range(COUNT)]
    assert [x for x, _ in found] == list(range(COUNT))
    assert found[0][1] != found[70][1] == "call_all"


def test_calls_share_neither_arguments_nor_results():
    kept = np.zeros(2)

    def work(x, given):
        given.append(x)
        kept[:] = x
        return given, kept

    found = list(meshwit.map(work, range(COUNT), [[]] * COUNT))
    assert [(given, array[0]) for given, array in found] == [([x], x) for x in range(COUNT)]
    assert found[70][1].flags.writeable


def test_failure_and_output_belong_to_their_item(tmp_path, capsys):
    def work(x):
        with open(tmp_path / "notes", "a") as notes:
            notes.write(f"{x}\n")
        if x == 68:
            print("two\nlines")
        return 1 / (x - 70)

    found = []
    with meshwit.Executor() as executor, pytest.raises(ZeroDivisionError) as raised:
        found.extend(executor.map(work, range(COUNT)))
    assert len(found) == 70
    assert "item 70 of the map" in raised.value.__notes__
    assert "call_all" not in raised.value.__notes__[0]
    made = (tmp_path / "notes").read_text().split()
    assert len(made) == len(set(made))
    assert [(line[:3], line.split()[-1]) for line in capsys.readouterr().out.splitlines()] == [
        ("[68", "two"),
        ("[68", "lines"),
    ]


def test_calls_behind_slow_call_run_once_after_exit(tmp_path):
    def work(x):
        time.sleep(0.3 if x in (70, 500) else 0)
        (tmp_path / str(x)).touch(exist_ok=False)
        return x

    with meshwit.Executor() as executor:
        results = executor.map(work, range(COUNT))
        first = list(islice(results, 40))
    assert len(list(tmp_path.iterdir())) == COUNT
    assert [*first, *results] == list(range(COUNT))


@pytest.mark.sample(1)
def test_a_call_that_kills_its_process_fails_alone():
    found = []
    with pytest.raises(meshwit.TaskError):
        found.extend(meshwit.map(lambda x: os._exit(1) if x == 70 else x, range(COUNT)))
    assert found == list(range(70))


@pytest.mark.sample(1)
def test_calls_behind_group_survive_peer_stop(tmp_path, monkeypatch):
    def work(x):
        while x == 70 and not (tmp_path / "gate").exists():
            time.sleep(0.01)
        time.sleep(0.2 if x == 70 else 0)
        return x

    monkeypatch.setenv("MESHWIT_HOME", str(tmp_path))
    with ServedEngine(tmp_path, installed()):
        executor = meshwit.Executor()
        results = executor.map(work, range(100))
        first = list(islice(results, 33))
        executor.shutdown(wait=False)
    (tmp_path / "gate").touch()
    assert [*first, *results] == list(range(100))


def test_a_call_that_is_being_sent_survives_peer_stop(tmp_path, monkeypatch):
    is_taken, has_stopped, encode = threading.Event(), threading.Event(), Codec.encode

    def encode_slowly(codec, value):
        if value and threading.current_thread().name == "meshwit stream":
            is_taken.set()
            has_stopped.wait()
            time.sleep(1)  # for the reading thread to notice
        return encode(codec, value)

    monkeypatch.setenv("MESHWIT_HOME", str(tmp_path))
    with ServedEngine(tmp_path, installed()):
        executor = meshwit.Executor()
        assert list(executor.map(lambda x: x, range(2))) == [0, 1]
        monkeypatch.setattr(Codec, "encode", encode_slowly)
        results = executor.map(lambda x: x, range(2), timeout=PATIENCE_S)
        assert is_taken.wait(PATIENCE_S)
    has_stopped.set()
    assert list(results) == [0, 1]
    executor.shutdown()


def make_task(data=b""):
    """Return a function that tells whether it is called in a group."""

    def task(value, sleep_s=0):
        time.sleep(sleep_s)
        return 1 // (value + 1) + value + len(data[:0]), os.sys._getframe(1).f_code.co_name == "call_all"

    return task


def count_grouped(results):
    assert [value for value, _ in results] == [1, *range(1, len(results))]
    return sum(is_grouped for _, is_grouped in results)


@pytest.fixture
def pool():
    with meshwit.Pool(2) as made:
        yield made


def run_until_grouped(run, task, count=COUNT):
    assert any(count_grouped(list(run(task, range(count)))) == count for _ in range(10))


def test_a_function_with_large_data_is_grouped_too():
    with meshwit.Pool(2, here=True) as pool:
        run_until_grouped(pool.map, make_task(bytearray(1 << 17)))


def test_a_pool_groups_calls_once_they_have_proved_short(pool):
    task, delivered = make_task(), []
    assert count_grouped(pool.map(task, range(COUNT))) == 0
    run_until_grouped(pool.map, task)
    results = pool.starmap_async(task, [(value, 0) for value in range(COUNT)], callback=delivered.append).get()
    assert count_grouped(results) > COUNT // 2 and delivered == [results]
    assert count_grouped(pool.map(task, range(COUNT), chunksize=1)) == count_grouped(pool.map(task, range(4))) == 0
    assert count_grouped(pool.starmap(task, [(0,), *((value, 0) for value in range(1, COUNT))])) == 0


def test_an_executor_groups_the_first_calls_of_a_later_map():
    with meshwit.Executor(2) as executor:
        run_until_grouped(executor.map, make_task(), 40)


def test_calls_that_have_become_long_leave_their_groups(pool):
    run_until_grouped(pool.map, task := make_task())
    calls = [(value, LONG_S) for value in range(16)]
    assert 0 < count_grouped(pool.starmap(task, calls)) <= 8
    assert [count_grouped(pool.starmap(task, calls)) for _ in range(2)] == [0, 0]


@pytest.mark.parametrize("failing", [0, 200])
def test_an_error_in_a_group_of_a_pool_stops_no_other_call(pool, tmp_path, failing):
    def write(value, is_real=False):
        if is_real:
            (tmp_path / str(1 / (value - failing))).touch(exist_ok=False)
        return value or 1, os.sys._getframe(1).f_code.co_name == "call_all"

    run_until_grouped(pool.map, write)
    errors = []
    result = pool.starmap_async(write, [(value, True) for value in range(COUNT)], error_callback=errors.append)
    with pytest.raises(ZeroDivisionError) as raised:
        result.get()
    assert errors == [raised.value] and len(os.listdir(tmp_path)) == COUNT - 1
