"""What programs and libraries expect of the standard pools beyond their documented methods."""

import asyncio
import functools
import multiprocessing
import multiprocessing.pool
import os
import pickle
import time
import types
from concurrent.futures import BrokenExecutor, ProcessPoolExecutor, ThreadPoolExecutor
from multiprocessing import reduction

import pytest

import meshwit
from meshwit.client import session as client
from meshwit.client.executor.pool_sizes import oversubscribe
from meshwit.peer.exec.worker_numbers import WorkerNumbers
from meshwit.peer.protocol.stream_needs import StreamNeeds
from meshwit.requirements.resources import Resources
from tests.accounts import COPIES
from tests.file_view.user_hosts import desk_of
from tests.patience import PATIENCE_S

pytestmark = pytest.mark.processes

SLOTS = 3
needs_inheritance = pytest.mark.skipif(not hasattr(reduction, "sendfds"), reason="needs to send file descriptors")


@pytest.fixture(scope="module", autouse=True)
def session(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patched:
        patched.setenv("XDG_CACHE_HOME", str(tmp_path_factory.mktemp("cache")))
        patched.setenv("MESHWIT_HOME", str(tmp_path_factory.mktemp("home")))
        with meshwit.Session(workers=SLOTS) as made:
            patched.setattr(client, "_shared", made)
            yield made


@pytest.fixture(scope="module")
def pool(session):
    with meshwit.Pool() as made:
        yield made


def make_meeting(folder, count):
    """Return a function that waits until it has been called `count` times, and then describes its process."""

    def meet(item):
        (folder / str(item)).touch()
        deadline = time.monotonic() + PATIENCE_S
        while len(os.listdir(folder)) < count:
            assert time.monotonic() < deadline, f"only {os.listdir(folder)} have begun"
            time.sleep(0.01)
        process = multiprocessing.current_process()
        return process._identity, process.name

    return meet


# --- pools inside of what is sent -------------------------------------------------------------------------------------


def test_method_of_the_pool_fails_only_the_task_that_calls_it(pool):
    toolbox = types.SimpleNamespace(score=abs, map=functools.partial(pool.map))
    assert toolbox.map(lambda number: toolbox.score(number), [-1]) == [1]
    with pytest.raises(RuntimeError, match="its caller's `Pool`"):
        pool.apply(lambda: toolbox.map(abs, [-1]))


@pytest.mark.parametrize("make", [meshwit.Executor, ThreadPoolExecutor, multiprocessing.pool.ThreadPool])
def test_object_that_holds_a_pool_can_be_sent_and_returned(pool, make):
    class Model:
        def scale(self, number):
            return self.factor * number, self

        def scale_all(self):
            return self.workers.map(abs, [1])

    with make(1) as workers:
        model = Model()
        model.workers, model.factor = workers, 3
        [(value, copy)] = pool.map(model.scale, [2])
        assert (value, copy.factor) == (6, 3)
        with pytest.raises(RuntimeError, match=f"its caller's `{make.__name__}`"):
            pool.apply(Model.scale_all, [model])


def test_initializer_may_get_a_pool(pool):
    with meshwit.Pool(1, lambda held: os.environ.update(HELD=held["name"]), [{"pool": pool, "name": "a"}]) as other:
        assert other.apply(os.getenv, ["HELD"]) == "a"


def test_pool_is_not_replaced_in_a_program_s_own_pickles(pool):
    with pytest.raises(NotImplementedError):
        pickle.dumps(pool)


# --- class and size ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("ours", "standard"), [(meshwit.Pool, multiprocessing.pool.Pool), (meshwit.Executor, ProcessPoolExecutor)]
)
def test_class_derives_from_the_standard_one_and_inherits_no_method(ours, standard):
    assert issubclass(ours, standard)
    methods = {name for name, value in vars(standard).items() if isinstance(value, types.FunctionType)}
    assert {name for name in methods - vars(ours).keys() if not name.startswith("_")} == set()


@pytest.mark.parametrize(("options", "size"), [({}, SLOTS), ({"processes": 7}, 7), ({"cores": 2}, 1)])
def test_size_is_where_libraries_look_for_it(options, size):
    with meshwit.Pool(**options) as pool:
        assert pool._processes == len(pool._pool) == pool.size == size
    assert pool.size == size and "closed" in repr(pool)


def test_killing_the_workers_ends_their_calls(tmp_path):
    executor = meshwit.Executor()
    future = executor.submit(make_meeting(tmp_path, 2), 0)
    executor.kill_workers()
    executor.shutdown()
    assert future.cancelled() or "cancelled" in str(future.exception())


# --- more processes than slots, and their numbers ---------------------------------------------------------------------


@pytest.mark.parametrize("size", [2, 2 * SLOTS + 1])
@pytest.mark.parametrize("make", [meshwit.Pool, meshwit.Executor])
def test_as_many_processes_run_as_asked_and_are_numbered_from_one(tmp_path, make, size):
    with make(size) as workers:
        found = sorted(workers.map(make_meeting(tmp_path, size), range(size)))
    assert found == [((number,), f"MeshwitProcess-{number}") for number in range(1, size + 1)]


def test_device_that_cannot_bear_that_many_processes_says_so(capsys):
    with meshwit.Executor(10**7) as executor:
        assert executor.submit(abs, -1).result() == 1
    assert capsys.readouterr().err.count("calls at a time") == 1


def test_replacement_gets_the_number_of_the_process_that_has_ended():
    with meshwit.Pool(1, maxtasksperchild=1) as pool:
        found = pool.map(lambda _: (os.getpid(), multiprocessing.current_process()._identity), range(3))
    assert len(set(found)) == 3 and {identity for _, identity in found} == {(1,)}


def test_each_tenant_has_its_own_numbers():
    numbers = WorkerNumbers()
    assert [numbers.assign(*each) for each in ("a1", "b1", "c2", "a1", "d1")] == [1, 2, 1, 1, 3]
    numbers.release("b")
    assert numbers.assign("e", "1") == 2


@pytest.mark.parametrize("resources", [Resources(cores=1), Resources(memory_bytes=1), Resources(gpus=1)])
def test_calls_that_reserve_resources_share_no_slot(resources):
    assert oversubscribe(StreamNeeds(), 9, 4, None).resources.tasks_per_slot == 3
    assert oversubscribe(StreamNeeds(resources=resources), 9, 4, None) is None


ON_TWO_DEVICES = """
import multiprocessing
import meshwit

def keep(given):
    global barrier
    barrier = given

def wait(given):
    (given or barrier).wait(60)
    return multiprocessing.current_process()._identity[0]

if __name__ == "__main__":
    spawn = multiprocessing.get_context("spawn")
    with meshwit.Pool(2, keep, [spawn.Barrier(2)]) as pool:
        print(sorted(pool.map(wait, [None] * 2)))
    with spawn.Manager() as manager, meshwit.Pool(5) as pool:
        print(sorted(pool.map(wait, [manager.Barrier(5)] * 5)))
"""
AWAY = """
import multiprocessing, socket, time
import meshwit

def meet(item):
    '''A call cannot see the files of others, but it can see their sockets, which stay until the processes end.'''
    global kept
    kept = socket.socket(socket.AF_UNIX)
    kept.bind(f"\\0meeting {item}")
    kept.listen()
    for other in range(3):
        while socket.socket(socket.AF_UNIX).connect_ex(f"\\0meeting {other}"):
            time.sleep(0.01)
    return multiprocessing.current_process()._identity[0]

with meshwit.Pool(3, requires="not home") as pool:
    print(sorted(pool.map_async(meet, range(3)).get(60)))
"""


@pytest.mark.long
def test_calls_that_must_stay_at_home_get_all_their_processes_there():
    with desk_of(2, "--slots", "1") as desk:
        shell = desk.shell("job")
        (shell.folder / "main.py").write_text(ON_TWO_DEVICES)
        assert shell("python main.py").stdout == "[1, 2]\n[1, 2, 3, 4, 5]\n"


@pytest.mark.long
@pytest.mark.parametrize("variables", [{}, COPIES], ids=["view", "copies"])
def test_another_device_shares_its_slot_too(variables):
    with desk_of(2, "--slots", "1", variables=variables) as desk:
        shell = desk.shell("job")
        (shell.folder / "main.py").write_text(AWAY)
        assert shell("python main.py").stdout == "[1, 2, 3]\n"


# --- locks ------------------------------------------------------------------------------------------------------------


@needs_inheritance
@pytest.mark.parametrize(("name", "arguments"), [("RLock", ()), ("Event", ()), ("Value", ("i", 0))])
def test_error_for_an_object_of_the_fork_context_says_what_to_type(name, arguments):
    made = getattr(multiprocessing.get_context("fork"), name)(*arguments)
    with meshwit.Pool(1, id, [made]) as pool, pytest.raises(BrokenExecutor) as caught:
        pool.map(abs, [1])
    assert f'`multiprocessing.get_context("spawn").{name}(...)`' in str(caught.value)
    assert "keeps all calls on this device" in str(caught.value)


@needs_inheritance
def test_error_for_a_lock_outside_of_initargs_says_where_it_belongs(pool):
    with pytest.raises(RuntimeError) as caught:
        pool.apply(id, [multiprocessing.get_context("spawn").Lock()])
    assert "pass it in `initargs`" in caught.value.__notes__[-1]


# --- exceptions that are no `Exception` -------------------------------------------------------------------------------


class Abort(BaseException):
    def __init__(self, code, stage):
        super().__init__(code, stage)
        self.stage = stage


@pytest.mark.parametrize("error", [KeyboardInterrupt(), asyncio.CancelledError("late"), Abort(3, "fit")], ids=repr)
def test_handlers_of_the_original_class_and_of_task_error_both_apply(pool, error):
    def throw(error):
        raise error

    with pytest.raises(type(error)) as caught:
        pool.apply(throw, [error])
    assert isinstance(caught.value, meshwit.TaskError) and caught.value.args == error.args
    assert vars(error).items() <= vars(caught.value).items()
