"""Programs that work with a `ProcessPoolExecutor` under `spawn`. Prints one line of JSON with the outcome of each.

`like_spawn.py spawn` uses that executor, `like_spawn.py meshwit [REQUIREMENT [CASE ...]]` that of meshwit.
"""

import abc
import asyncio
import contextvars
import dataclasses
import enum
import functools
import json
import multiprocessing
import os
import pickle
import sys
import threading
import traceback
import typing
from concurrent.futures.process import BrokenProcessPool, ProcessPoolExecutor
from multiprocessing.shared_memory import SharedMemory

LIMIT = 7
OFFSET = 0
GUARD = threading.Lock()
UserId = typing.NewType("UserId", int)
CASES = {}


def case(function):
    CASES[function.__name__] = function
    return function


class Planet(enum.Enum):
    MARS = (0.6, 3.3)
    RED = MARS

    def __init__(self, mass, radius):
        self.mass = mass


class Status(enum.IntEnum):
    OK = 200, "fine"

    def __new__(cls, code, phrase):
        member = int.__new__(cls, code)
        member._value_, member.phrase = code, phrase
        return member


class Access(enum.Flag):
    NONE = 0
    READ = 1
    WRITE = 2
    BOTH = 3


class Square:
    side = 3

    @functools.cached_property
    def area(self):
        return self.side**2

    @functools.singledispatchmethod
    def kind(self, value):
        return "other"

    @kind.register
    def _(self, value: int):
        return "int"


@dataclasses.dataclass(slots=True)
class User:
    id: UserId


class Secret:
    __slots__ = ("__value",)

    def __init__(self, value):
        self.__value = value

    def reveal(self):
        return self.__value


class Pair(typing.NamedTuple):
    left: int
    right: int = 2


class Row(typing.TypedDict):
    size: int


class Format(abc.ABC):
    known = {}

    def __init_subclass__(cls):
        Format.known[cls.suffix] = cls

    @abc.abstractmethod
    def read(self): ...


class Csv(Format):
    suffix = "csv"

    def read(self):
        return "rows"


def use_enums(planet):
    return planet.mass, list(Planet.__members__), Status(200).phrase, Access(3).name, Planet.RED


@case
def enums(executor):
    assert executor.submit(use_enums, Planet.MARS).result() == (0.6, ["MARS", "RED"], "fine", "BOTH", Planet.MARS)


def use_descriptors(square):
    return square.area, square.kind(1), square.kind("")


@case
def descriptors(executor):
    assert executor.submit(use_descriptors, Square()).result() == (9, "int", "other")


@case
def slots(executor):
    assert executor.submit(User, 1).result() == User(1)
    assert executor.submit(Secret, 2).result().reveal() == 2


def use_records():
    return Pair(1), Row(size=1), typing.get_type_hints(Row), list(typing.get_type_hints(User))


@case
def records(executor):
    assert executor.submit(use_records).result() == (Pair(1, 2), {"size": 1}, {"size": int}, ["id"])


def read_format(suffix):
    return Format.known[suffix]().read()


@case
def registry_of_subclasses(executor):
    assert executor.submit(read_format, "csv").result() == "rows"
    assert executor.submit(Csv().read).result() == "rows"


def use_globals():
    class Inner:
        most = LIMIT

    with GUARD:
        return Inner.most


@case
def global_lock_and_class_body(executor):
    assert executor.submit(use_globals).result() == 7


def square(x):
    return x * x + OFFSET


def look_up(name):
    return globals()[name](3), eval("square(LIMIT)")


@case
def computed_names(executor):
    assert executor.submit(look_up, "square").result() == (9, 49)


def round_trip(value):
    return pickle.loads(pickle.dumps(value)), pickle.loads(pickle.dumps(square)) is square


@case
def pickle_in_task(executor):
    assert executor.submit(round_trip, Pair(3)).result() == (Pair(3), True)


def set_offset(value):
    global OFFSET
    OFFSET = value


def negate(x):
    return Pair(-x)


def use_pool(method, function):
    with multiprocessing.get_context(method).Pool(1, set_offset, (10,)) as pool:
        return pool.map_async(square, range(4)).get(60), pool.map_async(function, [1]).get(60)


@case
def pool_in_task(executor):
    for method in multiprocessing.get_all_start_methods():
        assert executor.submit(use_pool, method, negate).result() == ([10, 11, 14, 19], [Pair(-1)]), method


def put(queue, value):
    queue.put(value)


@case
def manager(executor):
    with multiprocessing.get_context("spawn").Manager() as made:
        queue = made.Queue()
        executor.submit(put, queue, 1).result()
        assert queue.get_nowait() == 1


def keep(*given):
    global SHARED
    SHARED = given


def use_shared(index):
    lock, queue, total, array = SHARED
    with lock:
        total.value += index
    array[index] = index
    queue.put(index)


@case
def shared_initargs(_):
    context = multiprocessing.get_context("spawn")
    _, queue, total, array = given = context.Lock(), context.Queue(), context.Value("i"), context.RawArray("i", 12)
    with new_executor(initializer=keep, initargs=given) as executor:
        list(executor.map(use_shared, range(12)))
        assert sorted(queue.get(timeout=60) for _ in array) == list(array) == list(range(12))
    assert total.value == 66


def throw(error):
    raise error


@case
def exit_and_base_exceptions(executor):
    error = executor.submit(sys.exit, 3).exception()
    assert isinstance(error, SystemExit) and error.code == 3
    for kind in (KeyboardInterrupt, asyncio.CancelledError):
        error = executor.submit(throw, kind()).exception()
        assert type(error.__cause__ if sys.argv[1] == "meshwit" else error) is kind, error


def count_call(memory):
    memory.buf[0] += 1
    sys.calls = getattr(sys, "calls", 0) + 1
    return sys.calls


@case
def only_shared_memory_outlives_an_executor(_):
    memory = SharedMemory(create=True, size=1)
    for _ in range(3):
        with new_executor() as executor:
            assert executor.submit(count_call, memory).result() == 1
    assert memory.buf[0] == 3
    memory.unlink()


class Shape:
    @classmethod
    def kinds(cls):
        return [kind.__name__ for kind in cls.__subclasses__()]


class Circle(Shape):
    pass


class Line(Shape):
    pass


class Ring(Circle):
    pass


class Refused(ArithmeticError):
    pass


def list_subclasses():
    return Line.__name__, Shape.kinds(), Circle.kinds(), "Refused" in str(ArithmeticError.__subclasses__())


@case
def subclasses(executor):
    assert executor.submit(Shape.kinds).result() == ["Circle", "Line"]
    assert executor.submit(list_subclasses).result() == list_subclasses()


class Reader:
    known: typing.ClassVar = {}

    def __init_subclass__(cls, *, suffix):
        cls.suffix, Reader.known[suffix] = suffix, cls.__name__


class Table(Reader, suffix="csv"):
    pass


def describe_format(kind):
    class Later(Reader, suffix="new"):
        pass

    return kind.suffix, Reader.known


@case
def class_keywords(executor):
    assert executor.submit(describe_format, Table).result() == ("csv", {"csv": "Table", "new": "Later"})


DEPTH = contextvars.ContextVar("depth", default=3)
MODE = contextvars.ContextVar("mode")
MODE.set("fast")


def read_context():
    return DEPTH.get(), MODE.get()


@case
def context_variables(executor):
    assert executor.submit(read_context).result() == (3, "fast")


class Metre:
    pass


def name_hint(unit: Metre = None):
    return typing.get_type_hints(name_hint)["unit"].__name__


@case
def string_annotations(executor):
    assert executor.submit(name_hint).result() == "Metre"


def describe_process():
    parent = multiprocessing.parent_process()
    parent.join(0)
    return parent.is_alive(), parent.pid == os.getppid(), multiprocessing.current_process().name == "MainProcess"


@case
def parent_process(executor):
    assert executor.submit(describe_process).result() == (True, True, False)


@case
def dead_process(executor):
    assert isinstance(executor.submit(os._exit, 1).exception(), BrokenProcessPool)


def new_executor(**options):
    if sys.argv[1] == "spawn":
        return ProcessPoolExecutor(1, multiprocessing.get_context("spawn"), **options)
    return __import__("meshwit").Executor(requires="".join(sys.argv[2:3]), **options)


def main():
    outcomes = {}
    with new_executor() as executor:
        for name in sys.argv[3:] or CASES:
            try:
                outcomes[name] = CASES[name](executor) or "passed"
            except Exception:
                outcomes[name] = traceback.format_exc()
    print(json.dumps(outcomes))


if __name__ == "__main__":
    main()
