"""The interpreter core: commands have paths, results arrive in any order, and a replay reaches the same point."""

import random

import pytest
from machine import Machine, Outcome, answer, compiled, main

from meshwit.lang.limits import JobLimits
from meshwit.lang.runtime.commands import SleepCommand, StepCommand
from meshwit.lang.runtime.interpreter import Interpreter, InterpreterState
from meshwit.lang.runtime.statement_compiler import STATEMENTS_AT_ONCE

SQUARE = "Job:Square(Int:x) { Int:y = Work.Add(x, 0); Return(y * y % 97); }"
SCRIPTS = {
    "calls": "Int:a = Work.Add(1, 2); Int:b = Work.Add(a, Work.Add(a, a)); Return(b);",
    "loops": """
        Int:s = 0;
        ForEach(i in Int.Range(0, 4)) { Loop(2) { s = Work.Add(s, i); If(s == 7) { Continue; } s = s + 1; } }
        While(s < 90) { s = Work.Add(s, 30); If(s == 60) { Break; } }""",
    "branches": """
        Int:a = 1;
        If(Work.Add(a, 1) == 3) { a = 10; } ElseIf(Work.Add(a, 1) == 2) { a = Work.Add(a, 20); } Else { a = 30; }""",
    "sum over branches": "Int:s = 0; Parallel.ForEach(i in Int.Range(0, 6)) { s = s + Work.Add(i, i); }",
    "last writer": "Int:last = 0; Parallel.ForEach(i in Int.Range(0, 6)) { last = Work.Add(i, 1); }",
    "text in order": """
        String:t = "";
        Parallel.ForEach(i in Int.Range(0, 5)) { Int:d = Work.Add(i, 1); t = t + d; t = t + ","; }""",
    "statements at once": """
        Int:a = 0; Int:b = 0; Int:c = 0;
        Parallel.Invoke { a = Work.Add(1, 1); b = Work.Add(2, 2); c = c + a * b; Loop(2) { c = Work.Add(c, 1); } }""",
    "nested parallel blocks": """
        Int:s = 0; String:t = "";
        Parallel.ForEach(i in Int.Range(0, 3)) {
            Int:mine = 0;
            Parallel.ForEach(j in Int.Range(0, 3)) { mine = mine + Work.Add(i, j); t = t + i + j + " "; }
            Parallel.Invoke { s = s + mine; s = Work.Add(s, mine); }
        }""",
    "called jobs": """
        Int:s = 0;
        Parallel.ForEach(i in Int.Range(0, 4)) { s = s + Square(i + Square(1)); }
        Int:last = Square(Square(2));""",
    "grids": """
        Int:n = 3;
        IntCollection:xs = Grid.ForEach(x in Int.Range(0, 4)) => Work.Add(x, n);
        IntCollection:ys = []; IntCollection:zs = [];
        Parallel.Invoke {
            ys = Grid.ForEach(x in xs) => Work.Add(x, 1);
            zs = Grid.ForEach(x in xs) => Work.Add(x, xs[0]);
        }
        Array:squares = Grid.ForEach(x in ys) => Square(x);""",
    "time": """
        Int:n = 0;
        Parallel.Invoke {
            Timer(10, 30) { n = n + 1; }
            Delay(5) { n = n * 10; }
            Pause(7, "a while");
        }""",
    "held failures": """
        String:log = "";
        Parallel.ForEach(i in Int.Range(0, 5)) {
            Try { Int:h = Work.Half(i); log = log + h; } Catch(String:error) { log = log + "(" + error + ")"; }
        }""",
    "recorded chance": "Guid:a = NewGuid(); Guid:b = NewGuid(); Bool:same = a == b; Return(a);",
}
CUT_SHORT = {
    "the lowest failure is told": """
        String:told = ""; Int:done = 0;
        Try { Parallel.ForEach(i in Int.Range(0, 6)) { Int:h = Work.Half(i); done = done + 1; } }
        Catch(String:error) { told = error; }""",
    "a failure fails the job": "Int:s = 0; Parallel.ForEach(i in Int.Range(0, 6)) { s = s + Work.Half(i); }",
    "break": """
        Int:s = 0;
        Parallel.ForEach(i in Int.Range(0, 6)) { If(Work.Add(i, 0) == 3) { Break; } s = s + i; }""",
    "break out of statements": """
        Int:s = 0; Int:t = 0;
        Loop(3) { Parallel.Invoke { s = s + 1; If(Work.Add(s, 0) == 2) { Break; } t = Work.Add(t, 5); } }""",
    "continue past statements": """
        Int:s = 0; Int:t = 0;
        Loop(3) { Parallel.Invoke { s = s + 1; If(Work.Add(s, 0) == 2) { Continue; } t = Work.Add(t, 5); } }""",
    "return from a branch": """
        Int:s = 0;
        Parallel.ForEach(i in Int.Range(0, 6)) { If(Work.Add(i, 0) == 2) { Return(i, s); } s = s + i; }""",
    "what a later branch did alone never was": """
        Int:a = 1; Int:b = 1;
        Try { Parallel.Invoke { a = Work.Half(3); b = 5; Invoke { b = Work.Add(b, 1); } } }
        Catch(String:error) { Trace(error); }""",
    "nor when another block is around": """
        Int:v = 0; String:log = "";
        Parallel.ForEach(i in Int.Range(0, 3)) {
            Try { Parallel.Invoke { If(Work.Add(i, 0) == 1) { Trace("boom", true); } v = v + 10; } }
            Catch(String:error) { log = log + error + v; }
        }""",
    "a grid that fails beside another": """
        String:told = ""; IntCollection:xs = [];
        Try {
            Parallel.Invoke {
                xs = Grid.ForEach(x in Int.Range(0, 4)) => Work.Half(x);
                xs = Grid.ForEach(x in Int.Range(0, 4)) => Work.Add(x, 1);
            }
        } Catch(String:error) { told = error; }""",
}
ALL = SCRIPTS | CUT_SHORT


def script(name: str) -> str:
    return f"Job:Main() {{ {ALL[name]} }} {SQUARE}"


def in_order(name: str) -> Outcome:
    """The same script without parallel work, with its wishes answered one by one."""
    return Machine(compiled(script(name).replace("Parallel.", ""))).run()


# --- paths, order and replay -------------------------------------------------------------------------------------


@pytest.mark.parametrize("name", ALL)
def test_result_order_does_not_matter(name):
    """Variables, returned values and the failure are those of a run without parallel work."""
    program, expected = compiled(script(name)), in_order(name)
    if name == "recorded chance":
        expected = Machine(program).run()
    for seed in range(40):
        assert Machine(program).run(random.Random(seed)) == expected


@pytest.mark.parametrize("name", SCRIPTS)
def test_command_paths_are_order_independent(name):
    program = compiled(script(name))
    first = Machine(program)
    first.run()
    for seed in range(20):
        machine = Machine(program)
        machine.run(random.Random(seed))
        assert machine.paths == first.paths
        assert not machine.withdrawn


@pytest.mark.parametrize("name", CUT_SHORT)
def test_serial_commands_occur_in_every_order(name):
    """If branches are cut short, some orders ask for more than others, but never for less."""
    program = compiled(script(name))
    needed = set.intersection(*[_asked(program, seed) for seed in range(30)])
    last = Machine(program, known={path: answer for path, answer in _recording(program, 31).items() if path in needed})
    assert not last.running


def _asked(program, seed):
    machine = Machine(program)
    machine.run(random.Random(seed))
    return machine.paths


def _recording(program, seed):
    machine = Machine(program)
    machine.run(random.Random(seed))
    return machine.recorded


@pytest.mark.parametrize("name", ALL)
def test_replay_of_any_prefix_converges(name):
    """Stopped after each answer, a replay has the same waiting wishes and variables, and the same end."""
    program = compiled(script(name))
    for seed in range(4):
        rng = random.Random(seed)
        machine = Machine(program)
        while machine.running:
            replay = Machine(program, known=dict(machine.recorded))
            assert set(replay.pending) == set(machine.pending)
            assert replay.ending() == machine.ending()
            machine.answer(rng.choice(list(machine.pending)))
        replay = Machine(program, known=dict(machine.recorded))
        assert replay.ending() == machine.ending()


@pytest.mark.parametrize("name", ALL)
def test_full_replay_issues_no_commands(name):
    program = compiled(script(name))
    machine = Machine(program)
    machine.run(random.Random(5))
    replay = Machine(program, known=machine.recorded)
    assert not replay.running
    assert replay.ending() == machine.ending()
    assert set(replay.answered) <= set(machine.answered)


def test_replay_continues_in_different_order():
    """The answers that one leader had at any moment are enough for the next one to reach the same end."""
    program, expected = compiled(script("nested parallel blocks")), in_order("nested parallel blocks")
    for seed in range(30):
        rng = random.Random(seed)
        machine = Machine(program)
        for _ in range(rng.randrange(12)):
            machine.answer(rng.choice(list(machine.pending)))
        assert Machine(program, known=machine.recorded).run(rng) == expected


def test_iterations_have_distinct_paths():
    machine = Machine(main("Loop(3) { Loop(2) { Int:x = Work.Add(1, 1); Trace(x); } }"))
    machine.run()
    assert len(machine.paths) == 6


def test_sequential_traces_keep_script_order():
    machine = Machine(main('Int:n = Work.Add(1, 1); Trace("a" + n); Loop(2) { Trace("b"); } Trace("c");'))
    machine.run()
    assert machine.traced == ["a2", "b", "b", "c"]


def test_a_recorded_guid_is_the_same_in_a_replay():
    program = main("Guid:a = NewGuid(); Int:n = Work.Add(1, 1); Return(a, n);")
    machine = Machine(program)
    (path,) = machine.pending
    machine.answer(path)
    replay = Machine(program, known=machine.recorded)
    assert replay.interpreter.variables()["a"] == machine.interpreter.variables()["a"] is not None


def test_unexpected_results_are_ignored():
    """A second answer, or one for an unknown path, changes nothing."""
    machine = Machine(main("Int:a = Work.Add(1, 1); Int:b = Work.Add(a, 1);"))
    (path,) = machine.pending
    machine.answer(path)
    machine.interpreter.resolve(path, 50)
    machine.interpreter.resolve((9, 9, 9), 50)
    assert machine.run().variables == {"a": 2, "b": 3}


# --- parallel blocks ---------------------------------------------------------------------------------------------


def test_branch_calls_are_concurrent():
    """The call need not wait for its turn; adding its result must."""
    machine = Machine(main("Int:s = 0; Parallel.ForEach(i in Int.Range(0, 3)) { s = s + Work.Add(i, 1); }"))
    assert machine.pending_calls() == [("Work.Add", 0, 1), ("Work.Add", 1, 1), ("Work.Add", 2, 1)]
    machine.answer_call("Work.Add", 2, 1)
    machine.answer_call("Work.Add", 1, 1)
    assert machine.interpreter.variables() == {"s": 0}
    machine.answer_call("Work.Add", 0, 1)
    assert machine.ending() == Outcome("completed", {"s": 6}, [], None)


def test_call_on_shared_state_waits_for_turn():
    machine = Machine(main("Int:s = 1; Parallel.ForEach(i in Int.Range(0, 3)) { s = Work.Add(s, i); }"))
    assert machine.pending_calls() == [("Work.Add", 1, 0)]
    assert machine.run().variables == {"s": 4}


def test_independent_branch_does_not_wait():
    """Variables that only one branch uses need no turn."""
    machine = Machine(
        main("""
        Int:a = 0; Int:b = 0;
        Parallel.Invoke { a = Work.Add(1, 1); Invoke { b = Work.Add(2, 2); b = Work.Add(b, 1); } }
        """)
    )
    machine.answer_call("Work.Add", 2, 2)
    machine.answer_call("Work.Add", 4, 1)
    assert machine.interpreter.variables() == {"a": 0, "b": 5}
    assert machine.run().variables == {"a": 2, "b": 5}


def test_branch_steps_are_concurrent():
    machine = Machine(compiled(script("grids")))
    (first,) = machine.pending
    machine.answer(first)
    assert [type(command) for command in machine.pending.values()] == [StepCommand, StepCommand]


def test_later_branches_are_withdrawn_when_one_fails():
    """The lowest failing branch is reported, and wishes of the branches after it are withdrawn."""
    machine = Machine(main("Parallel.ForEach(i in [2, 5, 4, 3]) { Int:h = Work.Half(i); Trace(h); }"))
    machine.answer_call("Work.Half", 3)
    assert machine.running
    machine.answer_call("Work.Half", 5)
    assert machine.pending_calls() == [("Work.Half", 2)]
    assert len(machine.withdrawn) == 1
    machine.answer_call("Work.Half", 2)
    assert machine.ending() == Outcome("failed", {}, [], "5 is odd")


def test_return_cancels_other_branches():
    machine = Machine(main("Parallel.Invoke { If(Work.Add(1, 1) == 2) { Return(1); } Pause(1000); Pause(2000); }"))
    assert [type(command) for command in list(machine.pending.values())[1:]] == [SleepCommand, SleepCommand]
    machine.answer_call("Work.Add", 1, 1)
    assert len(machine.withdrawn) == 2
    assert machine.ending() == Outcome("completed", {}, [1], None)


def test_aborted_block_cancels_inner_blocks():
    machine = Machine(
        main("""
        Parallel.Invoke {
            Int:h = Work.Half(3);
            Parallel.ForEach(i in Int.Range(0, 3)) { Parallel.ForEach(j in Int.Range(0, 2)) { Trace(Work.Add(i, j)); } }
        }
        """)
    )
    assert len(machine.pending) == 7
    machine.answer_call("Work.Half", 3)
    assert len(machine.withdrawn) == 6
    assert machine.ending().message == "3 is odd"


def test_branch_cancelled_while_waiting_stays_cancelled():
    """The turn of the outer block comes long after the branch was dropped."""
    machine = Machine(
        main("""
        Int:s = 0;
        Parallel.ForEach(i in Int.Range(0, 2)) {
            Int:x = Work.Add(i, 10);
            Try { Parallel.Invoke { x = Work.Half(i + x); s = s + 1; } } Catch(String:error) { Trace(error); }
            s = s + x;
        }
        """)
    )
    machine.answer_call("Work.Add", 1, 10)
    machine.answer_call("Work.Half", 12)
    machine.answer_call("Work.Add", 0, 10)
    machine.answer_call("Work.Half", 10)
    assert machine.ending() == Outcome("completed", {"s": 13}, [], None)

    machine = Machine(
        main("""
        Int:s = 0;
        Parallel.ForEach(i in Int.Range(0, 2)) {
            Try { Parallel.Invoke { Trace(Work.Half(i)); s = s + 1; } } Catch(String:error) { Trace(error); }
            s = s + Work.Add(i, 10);
        }
        """)
    )
    machine.answer_call("Work.Half", 1)
    machine.run(random.Random(0))
    assert machine.ending() == Outcome("completed", {"s": 22}, [], None)


def test_first_failure_in_statement_is_reported():
    """This holds although the second call is made early, while the first waits for its turn."""
    body = """
        String:told = ""; Int:s = 1;
        Parallel.ForEach(i in Int.Range(0, 2)) {
            Try { s = Work.Half(s) + Work.Half(i * 2 + 3); } Catch(String:error) { told = told + error + ";"; }
        }
    """
    machine = Machine(main(body))
    assert machine.run(random.Random(1)).variables["told"] == "1 is odd;1 is odd;"


def test_unreached_failed_call_is_ignored():
    """`&&` stops before it."""
    body = """
        Int:s = 1;
        Parallel.ForEach(i in Int.Range(0, 2)) { If(s == 0 && Work.Half(1) == 0) { s = 9; } s = s + 1; }
    """
    assert Machine(main(body)).run(random.Random(1)).variables == {"s": 3}


# --- Grid steps that must run at the leader ------------------------------------------------------------------------


def halving(items: str, options: str = 'ProcessingOptions("Adaptive")'):
    """A step whose call is a job that cannot be sent to others, since it tells the watchers something."""
    step = f"Array:hs = Grid.ForEach(x in {items}, {options}) => Halve(x);"
    return compiled(f"Job:Main() {{ {step} }} Job:Halve(Int:x) {{ Int:h = Work.Half(x); Trace(h); Return(h); }}")


def test_an_item_that_fails_at_the_leader_is_named():
    """Its job cannot be sent to others, but the failing item is named too."""
    machine = Machine(halving("[2, 5, 7]"))
    machine.run(random.Random(2))
    failure = machine.interpreter.failure
    assert (failure.message, failure.item, failure.item_text) == ("5 is odd", 1, "5")


def test_an_item_is_skipped_at_the_leader_too():
    options = 'ProcessingOptions("Adaptive", OnError: "Skip")'
    machine = Machine(halving("[2, 5, 8]", options))
    assert machine.run(random.Random(2)).variables == {"hs": [1, None, 4]}
    assert machine.item_failures == [(1, False)]


def test_item_is_retried_at_leader():
    """Each attempt has wishes of its own."""
    options = 'ProcessingOptions("Adaptive", Retries: 2)'
    machine = Machine(halving("[2, 5]", options))
    assert machine.run().message == "5 is odd"
    assert len(machine.paths) == 4
    assert machine.item_failures == [(1, True), (1, True)]


# --- limits ------------------------------------------------------------------------------------------------------


def test_branch_concurrency_is_limited():
    """The remaining branches start as others end; the order of ends does not matter."""
    program = main("Int:s = 0; Parallel.ForEach(i in Int.Range(0, 1000)) { s = s + Work.Add(1, 0); }")
    machine, rng, most = Machine(program), random.Random(3), 0
    assert len(machine.pending) == 256
    while machine.running:
        most = max(most, len(machine.pending))
        machine.answer(rng.choice(list(machine.pending)))
    assert most == 256
    assert machine.ending().variables == {"s": 1000}


def test_required_branches_bypass_window():
    """With a window of one, branches run one after another."""
    program = main("Int:s = 0; Parallel.ForEach(i in Int.Range(0, 4)) { s = s + Work.Add(i, 0); }")
    machine = Machine(program, limits=JobLimits(branches=1))
    assert machine.pending_calls() == [("Work.Add", 0, 0)]
    assert machine.run().variables == {"s": 6}


def test_step_limit_cannot_be_caught():
    program = main("Try { While(true) { } } Catch(String:error) { Trace(error); }")
    machine = Machine(program, limits=JobLimits(steps=1000))
    assert machine.ending().state == "failed"
    assert "more than 1,000 steps" in machine.ending().message
    assert machine.traced == []


@pytest.mark.parametrize(
    "body",
    [
        "String:u = s + s;",
        'Bool:b = (s + "x") == (s + "x");',
        "Bool:b = list == list;",
        "Object:o = list; Bool:b = o == list;",
        'String:u = "" + list;',
        "ForEach(item in list) { Break(); }",
    ],
)
def test_operations_on_large_values_count_by_their_size(body):
    """Ten statements count as many steps on large values, and as ten on small ones."""
    large = 'String:s = "xxxxxxxx"; Loop(14) { s = s + s; } IntCollection:list = Int.Range(0, 100000);'
    small = 'String:s = "xxxxxxxx"; IntCollection:list = Int.Range(0, 10);'
    script = "Job:Main() {{ {} Loop(10) {{ {} }} }}"
    limits = JobLimits(steps=200)
    assert Machine(compiled(script.format(small, body)), limits=limits).ending().state == "completed"
    ending = Machine(compiled(script.format(large, body)), limits=limits).ending()
    assert "more than 200 steps" in ending.message


def test_step_limit_cancels_pending_commands():
    program = main("Parallel.Invoke { Pause(1000); While(true) { } }")
    machine = Machine(program, limits=JobLimits(steps=1000))
    assert machine.ending().state == "failed"
    assert len(machine.withdrawn) == 1
    assert machine.pending == {}


def test_recursion_depth_is_limited():
    text = "Job:Main(Int:n) { If(n > 0) { Main(n - 1); } Return(n); }"
    limits = JobLimits(job_depth=10)
    assert Machine(compiled(text), 10, limits=limits).ending().state == "completed"
    ending = Machine(compiled(text), 11, limits=limits).ending()
    assert ending.state == "failed"
    assert "more than 10 deep" in ending.message


def test_long_loop_yields():
    """It lets other jobs have a turn, and reaches the same end."""
    program = main("Int:n = 0; Loop(1000) { n = n + 1; }")
    machine = Machine(program, limits=JobLimits(steps_per_turn=100))
    assert machine.turns > 10
    assert machine.ending().variables == {"n": 1000}


def test_large_value_operations_yield():
    """A few statements that each make a large value take as long as a long loop."""
    program = main("IntCollection:xs; " + "xs = Int.Range(0, 64000); " * 10)
    machine = Machine(program, limits=JobLimits(steps_per_turn=1000))
    assert machine.turns >= 10
    assert machine.ending().state == "completed"


def test_large_range_is_built_in_chunks():
    program = main("IntCollection:xs = Int.Range(0, 350000, 1); DoubleCollection:ys = Double.Range(0, 150000);")
    machine = Machine(program, limits=JobLimits(steps_per_turn=1000))
    assert machine.turns >= 5
    variables = machine.ending().variables
    assert variables["xs"] == list(range(350_000))
    assert variables["ys"][99_999:100_001] == [99_999.0, 100_000.0]
    assert (len(variables["ys"]), type(variables["ys"][-1])) == (150_000, float)


def test_yielded_only_when_stopped_early():
    interpreter = Machine(main("Int:n = Work.Add(1, 1);")).interpreter
    assert not interpreter.has_yielded
    assert not interpreter.ready


def test_finished_job_issues_no_commands():
    machine = Machine(main("Return(1);"))
    interpreter = machine.interpreter
    assert interpreter.state is InterpreterState.COMPLETED
    assert interpreter.advance() == []
    assert not interpreter.ready
    assert interpreter.waiting() == []


def test_results_depend_only_on_commands():
    """The test driver itself: its answers do not depend on when it is asked."""
    machine = Machine(main("Int:a = Work.Add(3, 4); Trace(a);"))
    (command,) = machine.calls()
    assert answer(command) == answer(command) == (7, None)


# --- files -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "each", ["Grid.ForEach(x in {}) => Work.Store({});", "Parallel.ForEach(x in {}) {{ Work.Store({}); }}"]
)
def test_two_items_that_write_one_file_are_an_error(each):
    """Only the text of the last one would stay."""
    assert Machine(main(each.format('["a", "b"]', "x"))).run().state == "completed"
    assert Machine(main(each.format('["a"]', '"log"'))).run().state == "completed"

    clash = Machine(main(each.format('["a", "b", "./a"]', "x"))).run()

    assert clash.state == "failed"
    assert clash.message == 'item 0 writes the file "./a" too: give each item a path of its own'


def test_an_item_may_write_its_file_again():
    retried = 'Grid.ForEach(x in ["a"], ProcessingOptions(Retries: 1)) => Twice(x);'
    program = compiled(f"Job:Main() {{ {retried} }} Job:Twice(String:x) {{ Work.Store(x); Work.Store(x); }}")
    assert Machine(program).run().state == "completed"


def test_string_append_costs_only_added_length():
    """2 million characters: each round would count 244 steps at the end if the text was copied."""
    more = "x" * 1000
    grows = f'String:s = ""; Int:i = 0; Loop(2000) {{ s = s + "{more}" + i; i = i + 1; }}'
    ending = Machine(main(grows), limits=JobLimits(steps=20_000)).ending()
    assert ending.variables["s"] == "".join(f"{more}{i}" for i in range(2000))
    copies = f'String:s = ""; Loop(2000) {{ s = "{more}" + s; }}'
    ending = Machine(main(copies), limits=JobLimits(steps=20_000)).ending()
    assert "20,000 steps at the leader: most of them for long values" in ending.message


@pytest.mark.parametrize(
    ("body", "value"),
    [
        ('String:s = "a"; String:t = s; s = s + "b"; s = s + t;', {"s": "aba", "t": "a"}),
        ('String:s = "a"; s = s + s + s.Length;', {"s": "aa1"}),
        ('String:s = "a"; Try { s = s + "b" + 1 / (s.Length - 1); } Catch { s = s + "c"; }', {"s": "ac"}),
        ('String:s = "a"; Parallel.ForEach(i in [1, 2]) { s = s + i; }', {"s": "a12"}),
    ],
)
def test_string_append_does_not_affect_aliases(body: str, value: dict[str, str]):
    assert Machine(main(body)).run().variables == value


@pytest.mark.parametrize(
    "body",
    [
        " ".join(f"IntCollection:x{i} = Int.Range(0, 400);" for i in range(3)),
        "Array:r = ForEach(i in Int.Range(0, 3)) => Int.Range(0, 400);",
        "Array:r = [Int.Range(0, 400), Int.Range(0, 400), Int.Range(0, 400)];",
        "Array:a = Int.Range(0, 400); IntCollection:b = a; IntCollection:c = a;",
        "Array:r = Grid.ForEach(i in Int.Range(0, 3)) => Int.Range(0, 400);",
        "Array:r = Grid.ForEach(i in Int.Range(0, 3)) => Make();",
        "Parallel.ForEach(i in Int.Range(0, 3)) { IntCollection:x = Int.Range(0, 400); Pause(1); Trace(x.Count); }",
        'String:s = "0123456789abcdef"; Loop(11) { s = s + s; }',
    ],
)
def test_job_memory_is_limited(body: str):
    program = compiled(f"Job:Main() {{ Try {{ {body} }} }} Job:Make() {{ Return(Int.Range(0, 400)); }}")
    ending = Machine(program, limits=JobLimits(items_held=1000)).run()
    assert "more than 1,000 values at its leader" in ending.message


def test_released_values_do_not_count():
    body = "IntCollection:x = []; Loop(20) { x = Int.Range(0, 400); Drop(x); }"
    program = compiled(
        f"Job:Main() {{ {body} }} Job:Drop(Array:x) {{ IntCollection:y = Int.Range(0, 100); Trace(y); }}"
    )
    assert Machine(program, limits=JobLimits(items_held=1100)).run().state == "completed"


def test_long_job_is_compiled_in_chunks():
    """Others have a turn between the parts, and the statements run in order."""
    lines = 20 * STATEMENTS_AT_ONCE
    body = "Int:n = 0;" + "".join(f"If(n == {line}) {{ n = n + 1; }}" for line in range(lines))
    machine = Machine(main(body))
    assert machine.ending().variables == {"n": lines}
    assert machine.turns >= 20
    twice = compiled(f"Job:Main() {{ Int:a = Steps(); Int:b = Steps(); }} Job:Steps() {{ {body} Return(n); }}")
    assert Machine(twice).ending().variables == {"a": lines, "b": lines}


def test_loop_beyond_limit_fails_early():
    counts = "Int:n = 0; ForEach(i in Int.Range(0, 600)) { n = n + 1; Trace(n); %s }"
    machine = Machine(main(counts % ""), limits=JobLimits(steps=1000))
    assert (machine.interpreter.state, machine.traced) == (InterpreterState.FAILED, [])
    assert "600 loop iterations" in machine.ending().message
    assert "Grid.ForEach" in machine.ending().message
    machine = Machine(main(counts % "If(n == 3) { Break; }"), limits=JobLimits(steps=1000))
    assert (machine.interpreter.state, machine.traced) == (InterpreterState.COMPLETED, ["1", "2", "3"])


def test_interpreter_bug_ends_job():
    def broken():
        yield from ()
        raise KeyError("slot")

    running = Interpreter(main("Trace(1);"), "Main", [])
    running._root.stack.append(broken())
    running.advance()
    assert running.state is InterpreterState.FAILED
    assert running.failure.message == "bug in meshwit: KeyError: 'slot'"
    assert "broken" in running.failure.traceback
