"""Calls that take microseconds: a job makes no steps of them."""

import pytest

from meshwit.lang.check.checker import compile_script
from meshwit.lang.runtime.interpreter import Interpreter
from meshwit.lang.runtime.statement_compiler import VALUES_MAX
from meshwit.plugins.discovery import installed


def quick(length: int, call: str) -> bool:
    """Whether a script needs nobody for its only call."""
    text = f'Job:Main(Int:n) {{ Vector:v = Vector(n, "Row"); Object:found = {call}; }}'
    return not Interpreter(compile_script(text, installed().offer), "Main", [length]).advance()


@pytest.mark.parametrize("call", ["Vector.Dot(v, v)", "v + v", "v - v"])
def test_only_small_vectors_are_computed_inline(call: str):
    assert quick(VALUES_MAX // 2, call)
    assert not quick(VALUES_MAX // 2 + 1, call)


def test_heavy_activities_are_always_tasks():
    assert quick(1, 'Json.Parse("[1]")')
    assert not quick(1, "Vector.Dot(VectorSparse(v), v)")
    assert not quick(1, "Matrix.Identity(3)")
