"""Jobs behind `Grid.ForEach(…) =>` run whole where a worker process is, if nothing in them needs the leader."""

import pytest
from machine import OFFER, REGISTRY, Machine, compiled

from meshwit.lang.check.checker import compile_script
from meshwit.lang.compiled_script import RunJob
from meshwit.lang.control import Failed
from meshwit.lang.runtime.job_tasks import grid_tasks
from meshwit.lang.runtime.task_packing import activities_in, pack
from meshwit.lang.runtime.task_unpacking import JobRunner
from meshwit.plugins.files import Files
from meshwit.plugins.python import Python
from meshwit.plugins.registry import Registry

SCRIPT = """
Job:Main() {{ Int:k = 3; Array:rs = Grid.ForEach(x in [2, 4, 6]) => One(x, k); }}
Job:Unused() {{ Trace("ä"); }}
Job:One(Int:x, Int:k = 0)
{{
    {body}
}}
Job:Sum(Int:x, Int:y) {{ Int:s = Work.Add(x, y); Return(s); }}
"""
FLOW = """
    Int:n = 0;
    While(n < x) { n = n + Work.Half(2); If(n == 5) { Break; } }
    Try { n = n + Work.Half(x + n); } Catch(String:why) { n = -1; }
    ForEach(y in [10, 20]) { n = n + Sum(x, y); }
    Return(n + k);
"""


FULL = Registry([*REGISTRY.controllers.values(), Files(), Python()]).offer


def task_of(body: str) -> RunJob | None:
    program = compile_script(SCRIPT.format(body=body), FULL)
    return next((task for task, *_ in grid_tasks(program, "Main") if isinstance(task, RunJob)), None)


def test_job_as_task_matches_leader():
    machine = Machine(compiled(SCRIPT.format(body=FLOW)))
    led = Machine(compiled(SCRIPT.format(body=f'Trace("here"); {FLOW}')))
    assert machine.run().variables["rs"] == led.run().variables["rs"] == [41, 49, 44]
    assert len(machine.paths) == 1, "one step, and no call of its own"
    assert len(led.paths) > 10


@pytest.mark.parametrize(
    "body",
    [
        'Trace("x"); Return(x + k);',
        "Pause(1); Return(x + k);",
        "Parallel.Invoke { x = 1; k = 2; } Return(x + k);",
        "Return(Grid.ForEach(y in [x]) => Work.Add(y, k));",
        'Long:n = Files.Size("a"); Return(n + x + k);',
        'Return(Python.Call("math:sqrt", [x]), k);',
        "Return(One(x, k), Unused());",
    ],
)
def test_job_with_local_calls_stays_at_leader(body: str):
    assert task_of(body) is None


def test_task_lists_its_dependencies():
    task = task_of(FLOW)
    assert task is not None
    assert [call.activity.name for call in activities_in(task)] == ["One", "Work.Half", "Work.Add"]
    assert "Unused" not in task.text
    assert {"If", "While", "Try", "Work.Half", "Work.Add", "Int"} <= set(task.names)
    assert pack(task)[0] == "job"


def test_a_failure_names_the_lines_of_the_calls():
    body = "Return(Sum(Half(x), k)); } Job:Half(Int:x) {\n Return(Work.Half(x + 1));"
    machine = Machine(compiled(SCRIPT.format(body=body)))
    task = task_of(body)
    assert task is not None
    run = JobRunner(task.text, "One", OFFER, OFFER.implementation).run
    with pytest.raises(Failed, match="3 is odd") as raised:
        run([2, 0])
    failure = raised.value.failure
    assert machine.interpreter.job.name == "Main"
    assert compiled(SCRIPT.format(body=body)).line_of(failure.span) == 7
    assert failure.called_in == (6,)


def test_random_numbers_are_seeded_per_item():
    """Items that are equal draw different numbers too, wherever their jobs run."""
    script = """
    Job:Main() { Array:rs = Grid.ForEach(x in [1, 1, 1, 2]) => Draw(x); }
    Job:Draw(Int:x) { Double:a = Random.Number(); Double:b = Random.Number(); Return([x, a, b]); }
    """
    first, second = (Machine(compiled(script)) for _ in range(2))
    found = first.run().variables["rs"]
    assert found == second.run().variables["rs"]
    assert len({number for _, *numbers in found for number in numbers}) == 8
    assert [x for x, *_ in found] == [1, 1, 1, 2]
    assert len(first.paths) == 1


def test_infinite_loop_does_not_affect_next_item():
    """Each item has its own count of steps."""
    task = task_of("Int:n = 0; Loop(20000) { n = n + 1; } Return(n + x + k);")
    assert task is not None
    runner = JobRunner(task.text, "One", OFFER, OFFER.implementation)
    assert [runner.run([x, 0]) for x in (1, 2)] == [20001, 20002]
    assert runner._meter.steps < 50_000
