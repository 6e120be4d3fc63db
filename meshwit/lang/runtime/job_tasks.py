"""Job calls as tasks: a worker runs the whole job for each item of `Grid.ForEach(x in xs) => OwnJob(x)`.

A job that uses messages to watchers, waits, its own steps, or files that `runtime.task_files` cannot predict, stays
at the leader, which sends each of its calls to a suitable device. So does a step that the script's `layout` splits.
Nothing here may depend on what this device has installed: every leader of a job must make the same tasks.
"""

from typing import Final, TypeGuard

import msgspec

from meshwit.lang import compiled_script as ir
from meshwit.lang.check.job_analysis import names_used, nodes_in, nodes_of
from meshwit.lang.check.shared_variables import children
from meshwit.lang.diagnostics import Diagnostic, Severity
from meshwit.lang.offer import Activity
from meshwit.lang.runtime.task_files import name_call, predict_files
from meshwit.lang.runtime.task_packing import activities_in, task_arrow
from meshwit.lang.syntax.tree import Span

OWN: Final = "meshwit.plugins."
FALLBACK_CODE: Final = "WIT907"
_CALLS: Final = (ir.Invoke, ir.InvokeJob)


def grid_tasks(script: ir.CompiledScript, job: str) -> list[tuple[ir.Expression, Span, bool]]:
    """The tasks of the possible Grid steps of a job and of the jobs it calls, in source order, with their spans
    and whether files are sent with them.

    Excludes arrows that must run at the leader.
    """
    steps = _list_steps(script, job)
    return [(task.call, span, task.files is not None) for task, span in steps if task.call is not None]


def list_calls_in_folder(script: ir.CompiledScript, job: str) -> list[ir.Invoke]:
    """Return the calls that work in the job's folder itself, since no Grid step sends their files with its tasks."""
    jobs, calls = [job], []
    for name in jobs:
        nodes = list(nodes_in(script.jobs[name].body))
        sending = (node.arrow for node in filter(_is_step, nodes) if step_task(script, node).files is not None)
        sent = {node.span for arrow in sending for node in nodes_in(arrow) if isinstance(node, _CALLS)}
        for node in nodes:
            if isinstance(node, ir.InvokeJob) and node.span not in sent and node.job not in jobs:
                jobs.append(node.job)
            elif isinstance(node, ir.Invoke) and node.span not in sent and node.activity.local:
                calls.append(node)
    return calls


def list_deferred_writes(script: ir.CompiledScript, job: str) -> list[ir.Invoke]:
    """Return the calls of Grid steps that the leader performs after their tasks, to write their files."""
    writes = (task.files.write[0] for task, _ in _list_steps(script, job) if task.files and task.files.write)
    return [call for call in writes if not call.activity.runs_program]


def list_fallbacks(script: ir.CompiledScript, job: str) -> list[Diagnostic]:
    """Return a warning for each Grid step whose source shows that other devices cannot run its items whole."""
    steps = _list_steps(script, job)
    return [
        describe_fallback(span, task.obstacle, is_step=task.call is not None) for task, span in steps if task.obstacle
    ]


def describe_fallback(span: Span, obstacle: str, *, is_step: bool) -> Diagnostic:
    """Return the warning for a Grid step. `is_step` is true if its items are still tasks, of the leading device."""
    how = "only on the leading device" if is_step else "one call at a time"
    message = f"this Grid step runs each item {how}, because {obstacle}"
    return Diagnostic(FALLBACK_CODE, message, span, severity=Severity.WARNING)


def _list_steps(script: ir.CompiledScript, job: str) -> list[tuple[ir.StepTask, Span]]:
    return [(step_task(script, node), node.span) for node in filter(_is_step, nodes_of(script, job))]


def _is_step(node: object) -> TypeGuard[ir.InvokeControl]:
    return isinstance(node, ir.InvokeControl) and node.activity.leader and node.arrow is not None


def step_task(script: ir.CompiledScript, step: ir.InvokeControl) -> ir.StepTask:
    """The task of a Grid step."""
    assert step.arrow is not None
    task = _whole_task(script, step.arrow)
    if step.span[0] in script.layout.split_steps:
        return ir.StepTask(obstacle="no single device can run all of its calls", split_from=task.call)
    return task


def _whole_task(script: ir.CompiledScript, arrow: ir.ArrowPart) -> ir.StepTask:
    numbered = _uses_randomness(script, arrow.call)
    call, captured = task_arrow(arrow.call, lambda job: _whole_job(script, job), numbered=numbered, with_files=True)
    if call is None:
        return ir.StepTask(None, captured, numbered, obstacle=_explain_leader(script, arrow.call))
    activities = [each.activity for each in activities_in(call)]
    if not any(each.local for each in activities):
        return ir.StepTask(call, captured, numbered)
    is_worth_sending = arrow.task is None or any(each.computes for each in activities)
    if not is_worth_sending:
        return ir.StepTask(arrow.task, arrow.captured)
    files = _explain_unsent(script, activities, numbered=numbered) or predict_files(script, call)
    if isinstance(files, str):
        return ir.StepTask(arrow.task, arrow.captured, obstacle=files)
    return ir.StepTask(call, captured, files=files)


def _explain_unsent(script: ir.CompiledScript, activities: list[Activity], *, numbered: bool) -> str:
    """Say why files cannot follow a task even if their paths are known; empty if they can."""
    if numbered:  # it would draw other random numbers than the script has drawn so far
        return "it uses both files and random numbers without a seed"
    if once := next((each for each in activities if each.once), None):
        return f"it uses files, and `{once.name}` must not run twice"
    if not script.file_tasks or (not script.prepared_writes and any(each.prepares_write for each in activities)):
        return "the job is stored in a format that records each file access separately"
    return ""


def _explain_leader(script: ir.CompiledScript, call: ir.Expression) -> str:
    """Say why the call after an arrow is no task."""
    for node in nodes_in(call):
        if isinstance(node, ir.InvokeControl):
            return f"{name_call(script, node)} is not inside a job of its own"
        for inner in nodes_of(script, node.job) if isinstance(node, ir.InvokeJob) else ():
            if isinstance(inner, ir.Invoke | ir.InvokeControl) and _needs_leader(inner.activity):
                is_tied = inner.activity.local or isinstance(inner, ir.InvokeControl)
                need = "runs only on the leading device" if is_tied else "has its own requirements or limits"
                return f"{name_call(script, inner)} {need}"
    return "it draws random numbers without a seed, outside a job of its own"


def _uses_randomness(script: ir.CompiledScript, call: ir.Expression) -> bool:
    """True if a called job draws unseeded random numbers, which must differ per item."""
    pending = [call]
    while pending:
        node = pending.pop()
        if isinstance(node, ir.InvokeJob) and any(isinstance(one, ir.CallSeed) for one in nodes_of(script, node.job)):
            return True
        pending += children(node)
    return False


def _needs_leader(activity: Activity) -> bool:
    """True if an activity needs the leader, or might, like a third-party control activity.

    One with its own requirements or limits is better scheduled separately, and may never be reached.
    """
    is_plugin_control = any(form.control for form in activity.forms) and not activity.controller.startswith(OWN)
    is_tied = activity.local and not activity.takes_sent_files
    of_leader = is_tied or activity.once or activity.leader or activity.parallel
    requires = activity.requires and not activity.runs_program
    special = requires or activity.timeout_s or activity.memory_max_bytes
    scarce = activity.gpus or activity.gpu_memory_bytes or activity.resources
    return bool(of_leader or is_plugin_control or special or scarce)


def _whole_job(script: ir.CompiledScript, call: ir.InvokeJob) -> ir.RunJob | None:
    """The call as one that a worker process can run by itself; None if it cannot."""
    if call.job not in script.whole_jobs:
        script.whole_jobs[call.job] = _build_job_call(script, call.job)
    made = script.whole_jobs[call.job]
    return None if made is None else msgspec.structs.replace(made, arguments=call.arguments, span=call.span)


def _build_job_call(script: ir.CompiledScript, job: str) -> ir.RunJob | None:
    jobs = {job}
    calls: dict[str, ir.Invoke] = {}
    for node in nodes_of(script, job):
        match node:
            case Activity() if _needs_leader(node):
                return None
            case ir.Invoke(activity=activity):
                calls[activity.name] = msgspec.structs.replace(node, arguments=())
            case ir.InvokeJob(job=called):
                jobs.add(called)
    names = tuple(sorted(names_used(script, job)))
    return ir.RunJob(job, _reduce_script(script, jobs), (), tuple(calls.values()), names, "Object", (0, 0))


def _reduce_script(script: ir.CompiledScript, jobs: set[str]) -> str:
    """The script reduced to these jobs, preserving source positions."""
    text, end = "", 0
    for name, job in script.jobs.items():
        start, stop = job.span
        text += _blank(script.text[end:start]) + (script.text[start:stop] if name in jobs else "")
        end = stop if name in jobs else start
    return text.rstrip()


def _blank(text: str) -> str:
    return "\n".join(" " * len(line) for line in text.split("\n"))
