"""Values leave memory with their last use, without a search for cycles; none that is in use is touched."""

import gc
import sys

import pytest

import meshwit
from meshwit.lang.runtime.interpreter import Interpreter


def finished(text):
    interpreter = Interpreter(meshwit.compile(text), "Main", [])
    while interpreter.ready:
        interpreter.advance()
    assert interpreter.failure is None
    return interpreter


@pytest.mark.parametrize(
    "end",
    ["Return(a);", "If(true) { Return(a); }", "Loop(2) { Try { Return(a); } }", "Array:b = Same(a); Return(b);"],
)
def test_nothing_refers_to_a_returned_value(end):
    gc.disable()
    try:
        interpreter = finished(
            f"Job:Main() {{ Array:a = Int.Range(0, 300000); {end} }} Job:Same(Array:a) {{ Return(a); }}"
        )
        value, alone = interpreter.returned[0], []
        interpreter.release()
        assert sys.getrefcount(value) == sys.getrefcount(alone)
        assert len(value) == 300_000
    finally:
        gc.enable()


def test_long_lists_stay_whole_while_anything_holds_them():
    interpreter = finished("""Job:Main() {
        Array:a = Int.Range(0, 300000);
        Tuple:held = Tuple(a, 1);
        Loop(3) { a = Transform.Reverse(a); a = a + [7]; }
        Return(held.Item1, a, Int.Range(0, 300000) + Int.Range(0, 300000));
    }""")
    assert [len(each) for each in interpreter.returned] == [300_000, 300_003, 600_000]
