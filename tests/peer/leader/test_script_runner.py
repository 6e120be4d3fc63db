"""A script leaves the leader's loop before it works on a long value."""

import pytest
from meshwit.peer.leader.script.script_runner import ScriptRunner

import meshwit
from meshwit.lang.runtime.interpreter import Interpreter


@pytest.mark.parametrize("made", ["Int.Range(0, count)", "Random.Numbers(count)"])
@pytest.mark.parametrize(("count", "leaves"), [(1000, False), (100_000, True)])
def test_a_long_value_is_not_used_on_the_loop_by_the_statement_that_makes_it(made, count, leaves):
    program = meshwit.compile(f"Job:Main(Int:count) {{ Return(Transform.Median({made})); }}")
    script = ScriptRunner(Interpreter(program, "Main", [count]), [count])
    while script.ready and script.advance(0) is not None:
        pass
    assert script.is_over is not leaves
