"""Pickles of functions and classes that the receiver cannot import."""

import pickle
import subprocess
import sys

import pytest

import meshwit
from meshwit.pycall.pickling.by_value import dumps_by_value
from meshwit.pycall.pickling.call_pickles import pickled_reason
from tests.selection import skip_as_not_applicable

pytestmark = pytest.mark.processes


def test_constant_slices_pickle_deterministically():
    source = "lambda text: (text[:3], (lambda: text[1::2])(), text in {'a', 'b'})"
    first, second = (dumps_by_value(eval(source, {})) for _ in range(2))
    assert pickle.loads(first)("abcdef") == ("abc", "bdf", False)
    assert first == second


TYPE_PARAMETERS = """
type Pairs[T] = list[tuple[T, T]]
type Tree = int | list[Tree]
class Box[T]:
    def __init__(self, item: T): self.item = item
def apply[**P, *Ts](function: typing.Callable[P, int], *rest: *Ts) -> Tree: return function(*rest)
def check(pairs: Pairs[int] = ()):
    assert apply(abs, Box[int](-1).item) == 1 and typing.get_origin(Pairs.__value__) is list
"""
DEFERRED_ANNOTATIONS = """
class Plain:
    size: int
@dataclasses.dataclass
class Node:
    table: Undefined
    next: Node | None = None
class Link(typing.NamedTuple):
    next: Link | None
def keep(function):
    return functools.wraps(function)(lambda *args: function(*args))
@keep
@functools.cache
def same(x: Undefined) -> Undefined: return x
def check(table: Undefined = 1):
    assert Plain.__annotations__ == {"size": int} and check.__annotations__ == {"table": "Undefined"}
    assert dataclasses.astuple(Node(same(table))) == (1, None) and Link(None).next is None
"""
LAZY_IMPORTS = """
lazy import colorsys
lazy from fractions import Fraction
def check():
    assert Fraction(1, 2) == 0.5 and colorsys.rgb_to_hls(0, 0, 0) == (0, 0, 0)
"""
SEND = """
import dataclasses, functools, sys, threading, typing
from meshwit.pycall.pickling.by_value import dumps_by_value
unrelated = threading.Lock()
{}
sys.stdout.buffer.write(dumps_by_value(check))
"""


@pytest.mark.parametrize(
    ("minor", "source"),
    [(14, TYPE_PARAMETERS), (14, DEFERRED_ANNOTATIONS), (15, LAZY_IMPORTS)],
    ids=["type parameters", "deferred annotations", "lazy imports"],
)
def test_syntax_of_newer_pythons(minor, source):
    if sys.version_info < (3, minor):
        skip_as_not_applicable(f"needs Python 3.{minor}")
    pickle.loads(subprocess.check_output([sys.executable, "-c", SEND.format(source)]))()


UNUSED_OBJECTS = """
import enum
class Unloadable(Exception):
    def __init__(self, a, b): super().__init__(a)
errors, rates = [Unloadable(1, 2)], {"a": [3]}
class Port(enum.Enum):
    A = 1
    def __init__(self, number): self.lock, self.lines, self.double = threading.Lock(), (x for x in ()), 2 * number
def check():
    with Port.A.lock:
        return eval("rates['a'][0]"), Port.A.double
"""


def test_unused_objects_that_cannot_be_sent_are_left_out():
    assert pickle.loads(subprocess.check_output([sys.executable, "-c", SEND.format(UNUSED_OBJECTS)]))() == (3, 2)


def test_trying_to_copy_an_imported_object_does_not_run_its_finalizer(tmp_path):
    finalizer = "def __del__(self, open=open): open('released', 'w')"
    (tmp_path / "conf.py").write_text(f"class Store:\n    {finalizer}\nstores = [Store()]")
    source = "import atexit, os\nfrom conf import stores\ncheck = lambda: stores\natexit.register(os._exit, 0)"
    subprocess.run([sys.executable, "-c", SEND.format(source)], cwd=tmp_path, capture_output=True, check=True)
    assert not (tmp_path / "released").exists()


def test_an_exit_is_a_task_error_for_the_caller():
    error, _ = pickle.loads(pickled_reason(SystemExit(0))[0])
    assert type(error) is meshwit.TaskError and error.__cause__.code == 0
