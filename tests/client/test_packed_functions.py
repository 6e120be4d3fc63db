"""Packed functions are remembered exactly as long as nothing that they hold has changed."""

import functools
import math
import types

import pytest

from meshwit.pycall.packed_functions import PackedFunctions

pytestmark = pytest.mark.also_in("lowest")

PROGRAM = """
FACTOR = 2
TABLE = [1]
class Shape: pass
def plain(x): return x * FACTOR + math.pi
def calls(x): return plain(x)
def recursive(x): return recursive(x - 1) if x else 0
def nested(x): return [FACTOR for _ in range(x)]
def defaults(x, y=3): return x + y
def reads_table(x): return TABLE[0]
def makes_shape(x): return Shape()
def changeable_default(x, y=[]): return y
"""


@pytest.fixture
def program():
    module = types.ModuleType("__main__")
    module.math = math
    exec(PROGRAM, vars(module))
    return module


@pytest.fixture
def packer():
    packs = []
    made = PackedFunctions(lambda function: packs.append(function) or len(packs))
    made.packs = packs
    return made


@pytest.mark.parametrize("name", ["plain", "calls", "recursive", "nested", "defaults"])
def test_immutable_function_is_packed_once(program, packer, name):
    assert [packer.packed(vars(program)[name]) for _ in range(3)] == [1, 1, 1]


@pytest.mark.parametrize("name", ["plain", "calls", "nested"])
def test_changed_variable_repacks_function(program, packer, name):
    packer.packed(vars(program)[name])
    program.FACTOR = 3
    assert packer.packed(vars(program)[name]) == 2
    exec("def plain(x): return -x", vars(program))
    assert packer.packed(program.calls) == 3


@pytest.mark.parametrize("name", ["reads_table", "makes_shape", "changeable_default"])
def test_mutable_function_is_always_repacked(program, packer, name):
    assert [packer.packed(vars(program)[name]) for _ in range(3)] == [1, 2, 3]


def test_closures_partials_and_methods_are_packed_each_time(packer):
    held = 5
    for function in (lambda: held, functools.partial(pow, 2), "a b".split):
        first = packer.packed(function)
        assert packer.packed(function) == first + 1


def test_reused_id_is_not_a_cache_hit(program, packer):
    for number in range(200):
        exec(f"def fresh(x): return {number}", vars(program))
        assert packer.packed(program.fresh) == number + 1
