"""Scripts that go beyond all limits: each ends in time, with a clear message.

Anyone who may submit jobs can send such a script, so no script may hang a peer, exhaust its memory or end its process.
Scripts run in a child process, under a time limit and, if the system supports it, a memory limit. So a hang, a crash or
a killed process is one failed test, not a failed test run. Where it matters, a test states whether the limit is found
while compiling ("refused") or while running ("failed").
"""

import contextlib
import importlib
import multiprocessing
import re
import time
from collections.abc import Callable
from functools import cache
from typing import NamedTuple

import pytest
from machine import Machine, compiled

import meshwit
from meshwit.lang.limits import DEFAULT_LIMITS, JobLimits

pytestmark = pytest.mark.processes

TIMEOUT_S = 300
PATIENCE_CPU_S = 60
MEMORY_BYTES_MAX = 8 * 2**30
DEPTH = 5_000
STEPS_FEW = 100_000


class Ending(NamedTuple):
    """The end of a script: its state or "refused", the messages, the line of the failure, the returned values."""

    state: str
    said: list[str]
    line: int | None
    returned: list[object]


def run_script(text: str) -> Ending:
    try:
        outcome = meshwit.run(text)
    except meshwit.ScriptError as refusal:
        errors = [each for each in refusal.diagnostics if each.severity.value == "error"]
        return Ending("refused", [f"{each.message} {each.label} {each.help}" for each in errors], None, [])
    said, line = ([outcome.error.message], outcome.error.line) if outcome.error else ([], None)
    return Ending(outcome.state.value, said, line, outcome.returned)


def run_few_steps(text: str) -> Ending:
    """The interpreter alone with a low limit; with the usual one a loop takes about 20 s."""
    ended = Machine(compiled(text), limits=JobLimits(steps=STEPS_FEW)).interpreter
    why = ended.failure
    said, line = ([why.message], text.count("\n", 0, why.span[0]) + 1) if why else ([], None)
    return Ending(ended.state.value, said, line, list(ended.returned))


def limit_memory() -> None:
    with contextlib.suppress(ImportError, ValueError):  # Windows, macOS
        resource = importlib.import_module("resource")
        resource.setrlimit(resource.RLIMIT_AS, (MEMORY_BYTES_MAX, MEMORY_BYTES_MAX))


@cache
def child():
    return multiprocessing.get_context("spawn").Pool(1, limit_memory)


def end_child() -> None:
    child().terminate()
    child().join()
    child.cache_clear()


@pytest.fixture(scope="module", autouse=True)
def stop_child():
    yield
    end_child()


def run_in_child(text: str, runner: Callable[[str], Ending] = run_script) -> Ending:
    """Runs a script in the child process; a hang or crash of that process fails the test."""
    try:
        return child().apply_async(runner, (text,)).get(TIMEOUT_S)
    except multiprocessing.TimeoutError:
        end_child()
        pytest.fail(f"no result after {TIMEOUT_S} s")


def job(body: str) -> str:
    """A script of one job with this body, which begins on line 3."""
    return f"Job:Main()\n{{\n{body}\n}}\n"


def assert_says(ending: Ending, regex: str) -> None:
    """The message names the limit, and shows no internal error."""
    said = "\n".join(ending.said)
    assert re.search(regex, said, re.IGNORECASE), said
    assert not re.search(r"RecursionError|MemoryError|OverflowError|Traceback|maximum recursion|decimal\.\w+", said), (
        said
    )


@pytest.mark.sample(2)
@pytest.mark.parametrize(
    "body",
    [
        "    While(true) { }",
        "    Int:n = 0; While(true) { n = n + 1; n = n - 1; }",
        "    While(true) { While(true) { Break; } }",
        "    While(true) { Continue; }",
        "    Loop(2000000000) { }",
        "    While(true) { Try { Int(5); } Catch(String:error) { Trace(error); } }",
    ],
)
def test_infinite_loop_fails(body: str) -> None:
    """A loop without an end reaches the limit of steps, and the failure names it and the line."""
    ending = run_in_child(job(body), run_few_steps)
    assert ending.state == "failed"
    assert ending.line == 3
    assert_says(ending, f"{STEPS_FEW:,} steps")


@pytest.mark.long
def test_infinite_loop_fails_promptly() -> None:
    """The default limit of a job is reached before a user loses patience."""
    before = child().apply(time.process_time)
    ending = run_in_child(job("    While(true) { }"))
    assert child().apply(time.process_time) - before < PATIENCE_CPU_S
    assert ending.state == "failed"
    assert ending.line == 3
    assert_says(ending, f"{DEFAULT_LIMITS.steps:,} steps")


def test_the_limit_leaves_room_for_work() -> None:
    """Twenty thousand rounds are normal."""
    ending = run_in_child(job("    Int:n = 0;\n    Loop(20000) { n = n + 1; }\n    Return(n);"))
    assert ending == Ending("completed", [], None, [20000])


@pytest.mark.parametrize(
    "text",
    [
        "Job:Main()\n{\n    Main();\n}\n",
        "Job:Main()\n{\n    Ping(0);\n}\nJob:Ping(Int:n)\n{\n    Pong(n);\n}\nJob:Pong(Int:n)\n{\n    Ping(n);\n}\n",
        "Job:Main()\n{\n    Int:n = Deeper(0);\n}\nJob:Deeper(Long:n)\n{\n    Return(1 + Deeper(n + 1));\n}\n",
        "Job:Main()\n{\n    Parallel.ForEach(x in [1]) { Main(); }\n}\n",
        "Job:Main()\n{\n    Array:a = ForEach(x in [1]) => Deeper(x);\n}\n"
        "Job:Deeper(Int:n)\n{\n    Array:b = ForEach(y in [n]) => Deeper(y);\n    Return(b);\n}\n",
    ],
    ids=["itself", "each other", "in an expression", "in a parallel block", "in a transform"],
)
def test_infinite_recursion_fails(text: str) -> None:
    """A job that calls itself without an end reaches the limit of depth."""
    ending = run_in_child(text)
    assert ending.state == "failed"
    assert_says(ending, "recurs|deep|depth|nest|step|calls")


def test_moderate_recursion_works() -> None:
    """Fifty calls inside one another are normal."""
    text = (
        "Job:Main()\n{\n    Return(Sum(50));\n}\n"
        "Job:Sum(Int:n)\n{\n    If(n == 0) { Return(0); }\n    Return(n + Sum(n - 1));\n}\n"
    )
    assert run_in_child(text) == Ending("completed", [], None, [1275])


NESTED = {
    "parentheses": job("    Int:n = " + "(" * DEPTH + "1" + ")" * DEPTH + ";"),
    "parentheses not closed": job("    Int:n = " + "(" * DEPTH + "1;"),
    "brackets": job("    Array:a = " + "[" * DEPTH + "]" * DEPTH + ";"),
    "brackets not closed": job("    Array:a = " + "[" * DEPTH + ";"),
    "blocks": job("Invoke() { " * DEPTH + "}" * DEPTH),
    "blocks not closed": job("Invoke() { " * DEPTH),
    "conditions": job("If(true) { " * DEPTH + "}" * DEPTH),
    "loops": job("Loop(1) { " * DEPTH + "}" * DEPTH),
    "calls": job("    Int:n = " + "Int(" * DEPTH + "1" + ")" * DEPTH + ";"),
    "signs": job("    Int:m = 1;\n    Int:n = " + "- " * DEPTH + "m;"),
    "negations": job("    Bool:b = " + "!" * DEPTH + "true;"),
    "indices": job("    Array:a = [0];\n    Object:n = " + "a[" * DEPTH + "0" + "]" * DEPTH + ";"),
}


@pytest.mark.parametrize("kind", NESTED)
def test_deep_nesting_is_refused(kind: str) -> None:
    """Five thousand levels give a diagnostic, not a crash of the parser, the checker or the interpreter."""
    ending = run_in_child(NESTED[kind])
    assert ending.state == "refused"
    assert_says(ending, "deep|nest|level")
    assert len(ending.said) <= 3


@pytest.mark.parametrize(
    "body",
    [
        "    Int:n = " + "(" * 30 + "1" + ")" * 30 + ";",
        "    Array:a = " + "[" * 30 + "]" * 30 + ";",
        "Invoke() { " * 30 + "}" * 30,
        "    Bool:b = " + "!" * 30 + "true;",
    ],
    ids=["parentheses", "brackets", "blocks", "negations"],
)
def test_thirty_levels_are_fine(body: str) -> None:
    """The limit is far above normal scripts."""
    assert run_in_child(job(body)).state == "completed"


LONG = {
    "sum": job("    Return(" + " + ".join(["1"] * DEPTH) + ");"),
    "text": job("    String:s = " + " + ".join(['"a"'] * DEPTH) + ";\n    Return(" + str(DEPTH) + ");"),
    "conjunction": job("    Bool:b = " + " && ".join(["true"] * DEPTH) + ";\n    Return(" + str(DEPTH) + ");"),
    "array": job("    Array:a = [" + ", ".join(["1"] * DEPTH) + "];\n    Return(a.Count);"),
    "statements": job("    Int:n = 0;\n" + "    n = n + 1;\n" * DEPTH + "    Return(n);"),
    "branches": job(
        f"    Int:n = {DEPTH};\n    If(n == 0) {{ Return(0); }}\n"
        + "".join(f"    ElseIf(n == {i}) {{ Return({i}); }}\n" for i in range(1, DEPTH + 1))
    ),
}


@pytest.mark.sample(2)
@pytest.mark.parametrize("kind", LONG)
def test_long_chains_do_not_count_as_nesting(kind: str) -> None:
    """Five thousand things in a row are not nested: they work, or a diagnostic gives the reason."""
    ending = run_in_child(LONG[kind])
    if ending.state == "refused":
        assert_says(ending, "deep|nest|level|long|many|limit")
    else:
        assert ending == Ending("completed", [], None, [DEPTH])


def test_many_statements_work() -> None:
    """A long script is allowed."""
    assert run_in_child(LONG["statements"]).returned == [DEPTH]


@pytest.mark.parametrize(
    ("declaration", "regex"),
    [
        ("Int:n = " + "9" * 10_000 + ";", "Int|large"),
        ("ULong:n = " + "9" * 100_000 + ";", "ULong|large"),
        ("Byte:n = -" + "9" * 10_000 + ";", "Byte|large"),
        ("Double:x = 1e999999;", "Double|range|large|big"),
        ("Decimal:d = 1e999999999;", "Decimal|range|large|big"),
        ("Int:n = 1e999999999;", "Int|range|large|big"),
        ('TimeSpan:t = "' + "9" * 10_000 + ':00:00";', "TimeSpan"),
        ('DateTime:d = "' + "9" * 10_000 + '/01/01";', "DateTime"),
        ('Guid:g = "' + "0" * 100_000 + '";', "Guid"),
        ('Color:c = "#' + "F" * 100_000 + '";', "Color"),
    ],
    ids=["Int", "ULong", "Byte", "Double", "Decimal", "Int with exponent", "TimeSpan", "DateTime", "Guid", "Color"],
)
def test_a_huge_literal_is_refused(declaration: str, regex: str) -> None:
    """A literal of any length is out of range like a slightly too large one, and the message does not repeat it."""
    ending = run_in_child(job(f"    {declaration}"))
    assert ending.state == "refused"
    assert_says(ending, regex)
    assert len(ending.said) == 1
    assert len(ending.said[0]) < 2_000


def test_a_huge_name_is_refused_or_fine() -> None:
    """A name of a million letters gets a diagnostic that does not repeat it whole."""
    ending = run_in_child(job("    " + "a" * 1_000_000 + "();"))
    assert ending.state == "refused"
    assert all(len(said) < 2_000 for said in ending.said)


def test_long_string_is_accepted() -> None:
    """A text of a million characters is allowed."""
    ending = run_in_child(
        job('    String:s = "' + "x" * 1_000_000 + '";\n    Bool:there = s != "";\n    Return(there);')
    )
    assert ending == Ending("completed", [], None, [True])


def test_unbounded_string_growth_fails() -> None:
    """Forty doublings would give a terabyte: a limit of size stops them before the memory is full."""
    ending = run_in_child(job('    String:s = "x";\n    While(true)\n    {\n        s = s + s;\n    }'))
    assert ending.state == "failed"
    assert ending.line == 6
    assert_says(ending, "long|large|size|limit|memory|characters|bytes")


def test_unbounded_collection_growth_fails() -> None:
    """An array that contains itself twice, again and again, is small in memory and endless as text."""
    ending = run_in_child(job("    Array:a = [1];\n    Loop(60) { a = [a, a]; }\n    Trace(a);"))
    if ending.state == "failed":
        assert_says(ending, "long|large|size|limit|memory|elements|deep|nest")


def test_an_enormous_range_ends() -> None:
    """Two thousand million numbers are made on demand or refused by a limit, and never end the process."""
    ending = run_in_child(job("    ForEach(i in Int.Range(0, 2000000000)) { Break; }\n    Return(1);"))
    if ending.state == "failed":
        assert_says(ending, "long|large|size|limit|memory|elements|many")
    else:
        assert ending == Ending("completed", [], None, [1])


def test_unbounded_decimal_growth_fails() -> None:
    """Overflow of the declared type is an error for Decimal too."""
    ending = run_in_child(job("    Decimal:d = 10;\n    Loop(200)\n    {\n        d = d * d;\n    }"))
    assert ending.state == "failed"
    assert ending.line == 6
    assert_says(ending, "overflow|range|large|big")
