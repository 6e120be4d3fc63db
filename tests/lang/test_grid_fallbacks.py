"""A Grid step whose items are not distributed whole says so, with its line and the call that causes it."""

import pytest

from meshwit.lang.check.checker import compile_script
from meshwit.lang.diagnostics import Diagnostic
from meshwit.lang.runtime.commands import CallCommand, StepCommand
from meshwit.lang.runtime.interpreter import Interpreter
from meshwit.lang.runtime.job_tasks import list_fallbacks
from meshwit.plugins.discovery import installed

STEP = 'Grid.ForEach(p in ["a", "b"]) => One(p);'
SAVE = 'Image.Save(Image.Open(p), p + ".jpg");'


def compile_step(body, step=STEP):
    """The step is in line 2, and the body of its job in line 4."""
    return compile_script(f"Job:Main() {{\n{step}\n}} Job:One(String:p) {{\n{body}\n}}", installed().offer)


def start(script, kind):
    return [request for request in Interpreter(script, "Main", []).advance() if isinstance(request, kind)]


@pytest.mark.parametrize(
    "body", [SAVE, 'Video.Save(Video.Open(p), p + ".mp4");', 'Table.Write(p + ".csv", Table.Read(p));']
)
def test_saving_is_one_step_except_in_the_records_of_older_releases(body):
    script = compile_step(body)
    assert [type(request) for request in start(script, object)] == [StepCommand]
    older = script.with_file_tasks(True, prepared_writes=False)
    assert [type(request) for request in start(older, object)].count(CallCommand) == 2
    assert start(older, Diagnostic)[0].code == "WIT907"


@pytest.mark.parametrize(
    ("body", "cause"),
    [
        (f"Trace(p); {SAVE}", "`Trace` in line 4"),
        (f'If(p != "") {{ {SAVE} }}', "`Image.Save` in line 4"),
        (f"{SAVE} Return(Int(p));", "`Image.Save` in line 4"),
        ("Return(Image.Open(Files.ReadText(p)));", "`Image.Open` in line 4"),
        ('Files.Copy(p, p + ".old");', "`Files.Copy` in line 4"),
        ("Return(Files.ReadText(p) + Random.Number());", "random"),
    ],
)
def test_causes_in_the_source_are_planned_and_reported(body, cause):
    script = compile_step(body)
    (warning,) = start(script, Diagnostic)
    assert (warning.code, script.line_of(warning.span)) == ("WIT907", 2)
    assert cause in warning.message
    assert list_fallbacks(script, "Main") == [warning]


@pytest.mark.parametrize(
    ("step", "body", "cause"),
    [
        (STEP, "Image.Save(Image.Open(p), p);", '"a"'),
        (STEP, 'Image.Save(Image.Open(p), "./t/" + p);', '"./t/a"'),
        (f"Parallel.ForEach(n in [1, 2, 3]) {{ {STEP} }}", SAVE, "parallel"),
        (STEP.replace("ForEach", "Sum"), f"{SAVE} Return(1);", "sum"),
    ],
)
def test_causes_at_run_time_are_reported_once(step, body, cause):
    (warning,) = start(compile_step(body, step), Diagnostic)
    assert warning.code == "WIT907"
    assert cause in warning.message


@pytest.mark.parametrize(
    "step",
    [STEP.replace(', "b"', ""), STEP.replace("Grid.", ""), 'Grid.ForEach(p in ["a", "b"]) => Files.ReadText(p);'],
)
def test_no_warning_where_distribution_would_gain_nothing(step):
    assert not start(compile_step("Trace(p); Return(p);", step), Diagnostic)
