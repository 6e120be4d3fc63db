"""Functions and activities as `concurrent.futures` knows them, with a peer in this process and worker processes."""

import itertools
import math
import multiprocessing
import os
import platform
import random
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import CancelledError, as_completed
from concurrent.futures import Executor as FuturesExecutor
from pathlib import Path

import numpy
import pytest
import threadpoolctl

import meshwit
from meshwit.bench.memory import usable_memory_bytes
from meshwit.client import session as client
from meshwit.client.executor.executor import import_name
from meshwit.client.executor.map_read_ahead import AHEAD_MAX
from meshwit.client.task_errors import StreamEndedError, TaskError
from tests import importable
from tests.patience import PATIENCE_S

pytestmark = pytest.mark.processes


@pytest.fixture(scope="module", autouse=True)
def session(tmp_path_factory: pytest.TempPathFactory) -> Iterator[meshwit.Session]:
    """Two worker processes, for all tests of the module."""
    with pytest.MonkeyPatch.context() as patched:
        patched.setenv("XDG_CACHE_HOME", str(tmp_path_factory.mktemp("cache")))
        patched.setenv("MESHWIT_HOME", str(tmp_path_factory.mktemp("home")))
        with meshwit.Session(workers=2) as made:
            patched.setattr(client, "_shared", made)
            yield made


@pytest.fixture
def executor() -> Iterator[meshwit.Executor]:
    with meshwit.Executor() as made:
        yield made


# --- calls -------------------------------------------------------------------------------------------------------


def test_function_is_sent_by_name_with_arguments(executor):
    assert isinstance(executor, FuturesExecutor) and executor.here
    futures = [executor.submit(importable.joined, str(x), "b", between="-") for x in range(20)]
    assert [each.result(PATIENCE_S) for each in as_completed(futures, PATIENCE_S)]
    assert [each.result() for each in futures] == [f"{x}-b" for x in range(20)]


def test_map_read_ahead_obeys_buffer_size(executor):
    inputs = iter(range(200))
    for taken, result in enumerate(executor.map(abs, inputs, buffersize=3)):
        assert result == taken and 200 - inputs.__length_hint__() <= taken + 3
    assert taken == 199
    with pytest.raises(ValueError, match="buffersize"):
        executor.map(abs, [], buffersize=0)


def test_signature_matches_standard_executors(executor):
    context = multiprocessing.get_context("spawn")
    with meshwit.Executor(1, context, os.putenv, ("UNUSED", ""), thread_name_prefix="mine") as other:
        assert other.submit(abs, -1).result(PATIENCE_S) == 1
    for wrong in ({"max_tasks_per_child": 0}, {"cores": -1}, {"cores": 1.5}, {"memory": -1}):
        with pytest.raises(ValueError, match=next(iter(wrong))):
            meshwit.Executor(**wrong)
    assert list(executor.map(abs, [-1], chunksize=0)) == [1], "the first release took any, as threads do"


@pytest.mark.sample(1)
@pytest.mark.parametrize(("flags", "result"), [([], "1"), (["-B"], "2222")], ids=["compiled file", "none"])
def test_edit_before_first_call_is_reported(tmp_path, flags, result):
    (tmp_path / "edited.py").write_text("def value(): return 1")
    (tmp_path / "kept.py").write_text("def value(): return 1")
    program = (
        "import edited, kept, meshwit; open('edited.py', 'w').write('def value(): return 2222'); "
        "print(meshwit.Executor(here=True).submit(edited.value).result())"
    )
    environment = {name: text for name, text in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    done = subprocess.run(
        [sys.executable, *flags, "-c", program], cwd=tmp_path, env=environment, capture_output=True, text=True
    )
    assert "edited.py has changed" in done.stderr and "kept.py" not in done.stderr
    assert done.stdout == f"{result}\n"


@pytest.mark.sample(1)
@pytest.mark.parametrize("before", ["", "meshwit.Executor(here=True).submit(abs, 1).result(); "], ids=["new", "kept"])
def test_deleted_modules_run_as_loaded(tmp_path, before):
    (tmp_path / "parts").mkdir()
    (tmp_path / "parts" / "__init__.py").write_text("from .one import ONE")
    (tmp_path / "parts" / "one.py").write_text("ONE = 1")
    (tmp_path / "moved.py").write_text("import parts\ndef value(): return parts.ONE, __file__")
    program = (
        f"import moved, meshwit, pathlib; {before}[each.unlink() for each in pathlib.Path().rglob('*.py')]; "
        "print(meshwit.Executor(here=True).submit(moved.value).result() == moved.value()); from "
        "meshwit.pycall.caller_state.module_archive import MODULES; open('sent.zip', "
        "'wb').write(MODULES.current())"
    )
    environment = {name: text for name, text in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    done = subprocess.run([sys.executable, "-c", program], cwd=tmp_path, env=environment, capture_output=True)
    assert done.stdout.strip() == b"True", done.stderr
    shutil.unpack_archive(tmp_path / "sent.zip", tmp_path / "elsewhere")
    check = [sys.executable, "-c", "import moved; assert moved.value()[0] == 1"]
    subprocess.run(check, cwd=tmp_path / "elsewhere", check=True)


def stay(seconds):
    began = time.time()
    time.sleep(seconds)
    return began, time.time()


def overlap(futures):
    spans = sorted(each.result(PATIENCE_S) for each in futures)
    return any(later[0] < first[1] for first, later in itertools.pairwise(spans))


def test_needs_may_be_numbers_of_any_type(executor):
    needs = executor.options(cores=numpy.int64(1), memory=2e6)._needs.resources
    assert (type(needs.cores), type(needs.memory_bytes)) == (int, int)


def test_scipy_error_state_reaches_tasks(executor):
    special = pytest.importorskip("scipy.special")
    with special.errstate(all="raise"):
        assert isinstance(executor.submit(special.gammaln, 0.0).exception(PATIENCE_S), special.SpecialFunctionError)
    assert executor.submit(special.gammaln, 0.0).result(PATIENCE_S) == numpy.inf


def test_max_workers_spans_all_options():
    with meshwit.Executor(1) as executor:
        assert not overlap([executor.options(retries=x % 2).submit(stay, 0.3) for x in range(4)])


def test_the_next_call_does_not_wait_for_callbacks(tmp_path):
    with meshwit.Executor(1) as executor:
        got = []
        executor.submit(importable.held_until, str(tmp_path / "gate"))
        first = executor.submit(int)
        first.add_done_callback(lambda _: got.append(executor._streams._limit.room))
        (tmp_path / "gate").touch()
        first.result(PATIENCE_S)
    assert got == [1], "its place is free before the callback runs"


def test_cancel_calls_queued_behind_other_options(tmp_path):
    executor = meshwit.Executor(1)
    first = executor.submit(importable.held_until, str(tmp_path / "gate"))
    while not first.running() and not first.done():
        time.sleep(0.01)
    waiting = executor.options(retries=1).submit(int)
    waiting.add_done_callback(lambda _: (tmp_path / "gate").touch())
    executor.shutdown(cancel_futures=True)
    assert waiting.cancelled()


def test_memory_limit_spans_all_executors():
    most = usable_memory_bytes() * 6 // 10
    with meshwit.Executor(memory=most) as one, meshwit.Executor(memory=most - 1) as other:
        assert not overlap([each.submit(stay, 1.5) for each in (one, other)])


def test_local_device_obeys_requirements(executor):
    assert "lacks nothing.like.this" in str(
        executor.options(requires="nothing.like.this").submit(int).exception(PATIENCE_S)
    )
    assert "python" in str(executor.options(requires="python == 2.7").submit(int).exception(PATIENCE_S))
    assert executor.options(requires="os and not nothing.like.this").submit(lambda: 1).result(PATIENCE_S) == 1


def test_next_executor_forgets_removed_module(tmp_path):
    (tmp_path / "helper.py").write_text("VALUE = 1")
    program = (
        "import meshwit, os; read = lambda: __import__('helper').VALUE; "
        "print(meshwit.Executor(here=True).submit(read).result()); os.remove('helper.py'); "
        "print(type(meshwit.Executor(here=True).submit(read).exception()).__name__)"
    )
    done = subprocess.run([sys.executable, "-c", program], cwd=tmp_path, capture_output=True, text=True)
    assert done.stdout.split() == ["1", "ModuleNotFoundError"], done.stderr


def test_an_activity_is_called_by_its_name(executor):
    assert list(executor.submit("Int.Range", 2, 5).result(PATIENCE_S)) == [2, 3, 4]
    assert list(executor.map("Text.Lines", ["one\ntwo", "three"])) == [["one", "two"], ["three"]]


def test_any_type_is_serialized_in_process(executor):
    assert executor.submit(importable.Point.moved, importable.Point(1), 2).result(PATIENCE_S) == importable.Point(3)
    array = numpy.arange(100_000.0)
    assert numpy.array_equal(executor.submit(numpy.negative, array).result(PATIENCE_S), -array)


def test_exception_has_remote_traceback(executor):
    error = executor.submit(importable.broken, 5).exception(PATIENCE_S)
    assert isinstance(error, ZeroDivisionError) and str(error) == "cannot divide 5"
    assert "in broken" in error.__notes__[0] and "plugins" not in error.__notes__[0]


class Refused(Exception):
    """Its constructor takes other arguments than it keeps."""

    def __init__(self, who, why):
        super().__init__(f"{who}: {why}")
        self.who = who


def refuse_with_lock():
    reason = ValueError("it is locked")
    reason.lock = threading.Lock()
    raise reason


def refuse(who):
    raise Refused(who, "no")


def test_exception_with_custom_constructor(executor):
    reason = executor.submit(refuse, "anna").exception(PATIENCE_S)
    assert isinstance(reason, Refused) and (str(reason), reason.who) == ("anna: no", "anna")


def test_unpicklable_exception_is_described(executor):
    error = executor.submit(refuse_with_lock).exception(PATIENCE_S)
    assert isinstance(error, TaskError)
    assert "it is locked" in error.message and "in refuse_with_lock" in error.traceback


def test_unpicklable_result_fails_only_its_call(executor):
    bad, good = executor.submit(importable.lock), executor.submit(math.sqrt, 4)
    assert "cannot pickle" in str(bad.exception(PATIENCE_S))
    assert good.result(PATIENCE_S) == 2.0


def test_only_functions_and_names_are_called(executor):
    with pytest.raises(TypeError, match="int is not a function"):
        executor.submit(3)


@pytest.mark.parametrize(
    ("fn", "name"),
    [
        (math.sqrt, "math:sqrt"),
        (numpy.sqrt, "numpy:sqrt"),
        (numpy.linalg.norm, "numpy.linalg:norm"),
        (importable.Point.moved, "tests.importable:Point.moved"),
        (importable.Point, "tests.importable:Point"),
    ],
)
def test_function_import_names(fn, name):
    assert import_name(fn) == name


def test_unknown_activity_fails_immediately(executor):
    with pytest.raises(ValueError, match="no activity `Text\\.Nothing`"):
        executor.submit("Text.Nothing", 1)
    with pytest.raises(TypeError, match="positional arguments only"):
        executor.submit("Text.Lines", text="a")


# --- futures -----------------------------------------------------------------------------------------------------


def threads_of_libraries(_: object = None) -> set[int]:
    numpy.ones((9, 9)) @ numpy.ones((9, 9))
    return {each["num_threads"] for each in threadpoolctl.threadpool_info()}


def test_a_task_has_as_many_threads_as_cores(executor, monkeypatch):
    for name in list(os.environ):
        if name.endswith(("NUM_THREADS", "MAXIMUM_THREADS")):
            monkeypatch.delenv(name)  # what a user sets is respected
    assert executor.submit(threads_of_libraries).result(PATIENCE_S) == {1}
    assert executor.options(cores=2).submit(threads_of_libraries).result(PATIENCE_S) == {2}
    assert list(executor.map(threads_of_libraries, range(3))) == [{1}] * 3


def test_user_thread_settings_are_respected(executor, monkeypatch):
    assert executor.submit(threads_of_libraries).result(PATIENCE_S)
    monkeypatch.setenv("OMP_NUM_THREADS", "2")
    assert executor.submit(threads_of_libraries).result(PATIENCE_S) == {2}
    monkeypatch.delenv("OMP_NUM_THREADS")


def test_oversized_task_is_refused_with_reason(executor):
    with pytest.raises(StreamEndedError, match="offers 2 of its cores, a task needs 99"):
        executor.options(cores=99).submit(math.sqrt, 4).result(PATIENCE_S)
    with pytest.raises(StreamEndedError, match=r"of memory, a task needs 900\.0 TiB"):
        executor.options(memory="900TiB").submit(math.sqrt, 4).result(PATIENCE_S)


def test_generator_may_reuse_large_array(executor):
    def frames():
        frame = numpy.empty(300_000)
        for number in range(16):
            frame[:] = number
            yield frame

    assert list(executor.map(numpy.max, frames())) == list(range(16))


def test_generator_may_reuse_list_for_activity(executor):
    def words():
        line = [""]
        for number in range(200):
            line[0] = str(number)
            yield line

    assert list(executor.map("Text.Join", itertools.repeat(""), words())) == [str(each) for each in range(200)]


def test_shared_array_is_sent_once_per_version(executor, session):
    array = numpy.ones(500_000)
    store = session._ready.result().blobs.folder
    kept = lambda: [each for each in store.glob("??/*") if each.stat().st_size == array.nbytes]  # noqa: E731
    assert list(executor.map(lambda x, k: x.sum() + k, [array] * 9, range(9))) == [500_000 + k for k in range(9)]
    assert len(kept()) == 1
    array[3] = 11
    assert executor.submit(lambda x: (x.sum(), x.flags.writeable), array).result(PATIENCE_S) == (500_010, True)
    array = numpy.full(500_000, 2.0)  # may lie where the first one was
    assert executor.submit(numpy.sum, array).result(PATIENCE_S) == 1_000_000


def test_array_is_reusable_after_submit(executor):
    array, calls = numpy.zeros(3), []
    for number in range(20):
        array[0] = number
        calls.append(executor.submit(numpy.sum, array))
    assert [each.result(PATIENCE_S) for each in calls] == list(range(20))


def test_arrays_larger_than_a_message(executor):
    size = 9_000_000
    result = executor.submit(lambda x: x * 2, numpy.ones(size)).result(PATIENCE_S)
    result += 1
    assert result.sum() == 3 * size


def test_future_is_cancellable_until_sent(executor, tmp_path):
    gate = tmp_path / "open"
    futures = [executor.submit(importable.held_until, str(gate)) for _ in range(40)]
    assert not futures[-1].running() and futures[-1].cancel()
    begun = threading.Event()
    while not futures[0].running():
        begun.wait(0.01)
    assert not futures[0].cancel()
    gate.touch()
    assert futures[0].result(PATIENCE_S) == str(gate)
    with pytest.raises(CancelledError):
        futures[-1].result(PATIENCE_S)
    assert {each.result(PATIENCE_S) for each in futures[:-1]} == {str(gate)}


def test_shutdown_drains_and_rejects_new_calls():
    executor = meshwit.Executor()
    futures = [executor.submit(importable.double, x) for x in range(50)]
    executor.shutdown()
    assert [each.result(0) for each in futures] == [2 * x for x in range(50)]
    with pytest.raises(RuntimeError, match="shut down"):
        executor.submit(importable.double, 1)


def test_shutdown_can_cancel_unsent_calls(tmp_path):
    executor, gate = meshwit.Executor(), tmp_path / "open"
    futures = [executor.submit(importable.held_until, str(gate)) for _ in range(40)]
    executor.shutdown(wait=False, cancel_futures=True)
    gate.touch()
    assert futures[-1].cancelled()
    executor.shutdown()
    assert all(each.done() for each in futures)


def test_cancel_kills_running_calls(tmp_path):
    executor = meshwit.Executor()
    futures = [executor.submit(importable.held_until, str(tmp_path / "never")) for _ in range(20)]
    while not futures[0].running():
        threading.Event().wait(0.01)
    executor.cancel()
    assert isinstance(futures[0].exception(PATIENCE_S), StreamEndedError)
    assert all(each.done() for each in futures) or futures[-1].cancelled()


def test_a_callback_may_submit_more(executor):
    done: list[int] = []
    over = threading.Event()

    def again(future) -> None:
        done.append(future.result())
        if len(done) < 5:
            executor.submit(importable.double, len(done)).add_done_callback(again)
        else:
            over.set()

    executor.submit(importable.double, 0).add_done_callback(again)
    assert over.wait(PATIENCE_S) and done == [0, 2, 4, 6, 8]


# --- map ---------------------------------------------------------------------------------------------------------


def test_map_gives_results_in_order():
    assert list(meshwit.map(importable.double, range(5000))) == [2 * x for x in range(5000)]
    assert list(meshwit.map(math.pow, [2, 3], [3, 2])) == [8.0, 9.0]
    assert list(meshwit.map(importable.double, [])) == []


def test_map_bounds_read_ahead_of_infinite_input():
    counted = itertools.count()
    results = meshwit.map(importable.double, counted)
    assert list(itertools.islice(results, 1000)) == [2 * x for x in range(1000)]
    assert next(counted) <= 1000 + AHEAD_MAX
    results.close()


@pytest.mark.parametrize("kind", [list, iter])
def test_map_goes_on_behind_a_long_call(executor, tmp_path, kind):
    def call(number):
        (tmp_path / str(number)).touch()
        deadline = time.monotonic() + PATIENCE_S
        while number == 0 and not (tmp_path / "299").exists() and time.monotonic() < deadline:
            time.sleep(0.01)
        return (tmp_path / "299").exists()

    results = list(executor.map(call, kind(range(300))))
    assert results[0] and len(results) == 300


def test_map_times_out_while_it_reads_ahead(executor, tmp_path):
    results = executor.map(importable.held_until, [str(tmp_path / "go"), *[str(tmp_path)] * 300], timeout=0.5)
    with pytest.raises(TimeoutError):
        next(results)
    (tmp_path / "go").touch()


def test_slow_input_does_not_hold_back_a_result(executor, tmp_path):
    gate, read = tmp_path / "go", []

    def inputs():
        yield str(gate)
        for number in range(1, 1000):
            read.append(number)
            if number == 80:  # only read while the consumer waits
                gate.touch()
            if number >= 80:
                time.sleep(1)
            yield str(tmp_path)

    results = executor.map(importable.held_until, inputs())
    assert next(results) == str(gate) and len(read) < 120
    results.close()


@pytest.mark.parametrize("buffersize", [None, 1])
def test_map_that_is_cancelled_keeps_its_running_call(tmp_path, buffersize):
    executor, gate = meshwit.Executor(), tmp_path / "go"

    def call(number):
        (tmp_path / "begun").touch()
        importable.held_until(str(gate))
        return number

    results = executor.map(call, range(1000), buffersize=buffersize)
    importable.held_until(str(tmp_path / "begun"))
    executor.shutdown(wait=False, cancel_futures=True)
    threading.Timer(0.5, gate.touch).start()
    assert next(results) == 0
    with pytest.raises(CancelledError):
        list(results)


def test_map_reads_few_large_items_ahead(monkeypatch):
    monkeypatch.setattr("meshwit.client.executor.executor.AHEAD_SHARE_MAX", 1e-9)
    read = []
    results = meshwit.map(len, (read.append(size) or b"x" * size for size in range(1000, 1030)), here=True)
    assert [(size, len(read) - taken <= 5) for taken, size in enumerate(results)] == [(size, True) for size in read]
    assert len(read) == 30


def test_a_new_executor_forgets_the_seeds_of_earlier_tasks():
    def seed():
        random.seed(0)
        numpy.random.seed(0)
        return os.getpid(), (random.Random(0).random(), numpy.random.RandomState(0).random_sample())

    def draw(_):
        time.sleep(0.05)
        return os.getpid(), (random.random(), numpy.random.random())

    with meshwit.Executor(here=True) as executor:
        process, seeded = next(executor.map(lambda _: seed(), [0]))
    with meshwit.Executor(here=True) as executor:
        drawn = list(executor.map(draw, range(20)))
    assert process not in {each for each, _ in drawn}
    assert not {*seeded} & {number for _, numbers in drawn for number in numbers}


def test_calls_run_without_consumer(tmp_path):
    paths = [tmp_path / f"{number}" for number in range(500)]
    with meshwit.Executor(here=True) as executor:
        executor.map(importable.touch, map(str, paths), range(500))
        late = executor.map(importable.double, range(500))
    assert sum(path.exists() for path in paths) == 500
    assert list(late) == [2 * number for number in range(500)], "results may be taken after the block"


def test_abandoned_infinite_input_warns():
    executor = meshwit.Executor(here=True)
    results = executor.map(importable.double, itertools.count())
    assert next(results) == 0
    with pytest.warns(RuntimeWarning, match="may be endless"):
        executor.shutdown()


def test_exit_waits_for_calls(tmp_path):
    program = f"""
import meshwit
from tests import importable
executor = meshwit.Executor(here=True)
executor.map(importable.touch, [{str(tmp_path)!r} + f"/{{number}}" for number in range(300)], range(300))
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=60, cwd=Path(__file__).parents[2])
    assert len(list(tmp_path.iterdir())) == 300


def test_map_raises_at_failed_item():
    results = meshwit.map(math.sqrt, [4.0, -1.0, 9.0])
    assert next(results) == 2.0
    with pytest.raises(ValueError, match="item 1 of the map"):
        next(results)


# --- streams -----------------------------------------------------------------------------------------------------


def test_stream_accepts_single_and_batched_items(session):
    with session.stream("Text.Lines") as stream:
        one = stream.submit("a\nb")
        assert [each.result(PATIENCE_S) for each in stream.submit_many(["c", "d\ne"])] == [["c"], ["d", "e"]]
        assert one.result(PATIENCE_S) == ["a", "b"]
        assert stream.pending == 0
    with pytest.raises(RuntimeError, match="closed"):
        stream.submit("more")


def test_a_stream_left_by_ctrl_c_is_cancelled(session, tmp_path):
    stream = session.stream("Python.Call", arguments=2)
    future = stream.submit(("tests.importable:held_until", [str(tmp_path / "never")]))
    stream.__exit__(KeyboardInterrupt, KeyboardInterrupt(), None)
    assert future.done()


def test_a_stream_left_by_an_exception_finishes_its_items(session):
    stream = session.stream("Text.Lines")
    futures = stream.submit_many(["a"] * 500)
    stream.__exit__(KeyError, KeyError(), None)
    assert [each.result(0) for each in futures] == [["a"]] * 500


def test_session_close_fails_pending_work(tmp_path: Path):
    with meshwit.Session(workers=1) as session:
        stream = session.stream("Python.Call", arguments=2)
        future = stream.submit(("tests.importable:held_until", [str(tmp_path / "never")]))
    assert isinstance(future.exception(PATIENCE_S), StreamEndedError)
    assert stream.wait(PATIENCE_S)


@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")
@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded:DeprecationWarning")
def test_forked_process_gets_own_peer(executor):
    """Its parent's runs in a thread, which does not exist in the fork."""
    assert executor.submit(math.sqrt, 4).result(PATIENCE_S) == 2
    with multiprocessing.get_context("fork").Pool(1) as pool:
        assert pool.apply_async(_sums, (5,)).get(PATIENCE_S) == [0, 1, 2, 3, 4]


def _sums(count):
    with meshwit.Executor() as own:
        return list(own.map(sum, [[x] for x in range(count)]))


def test_a_requirement_may_name_this_device():
    name = platform.node()
    with meshwit.Executor(here=True, requires=f'peer == "{name}"') as executor:
        assert executor.submit(abs, -7).result() == 7


def test_modules_may_be_loaded_at_any_moment_of_a_call(tmp_path):
    """The garbage collector stands for another thread, to which it may yield."""
    program = """if True:
        import gc, sys, types, meshwit
        def load(phase, search):
            name = f"late_{len(sys.modules)}"
            if sys._getframe(1).f_globals.get("__name__", "").startswith("meshwit."):
                sys.modules[name] = types.ModuleType(name)
        with meshwit.Executor(here=True) as executor:
            sys.modules.update({f"early_{at}": types.ModuleType("early") for at in range(5000)})
            gc.callbacks.append(load)
            print(executor.submit(abs, -7).result())
            gc.callbacks.clear()
    """
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, cwd=tmp_path, timeout=120)
    assert ended.stdout == "7\n", ended.stderr
