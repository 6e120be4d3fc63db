"""Job calls as tasks: a worker runs the whole job for each item of `Grid.ForEach(x in xs) => OwnJob(x)`.

A job that uses files, messages to watchers, waits or its own steps must stay at the leader, which sends each of its
calls to a suitable device.
"""

from __future__ import annotations

from typing import Final

import msgspec

from meshwit.lang import program as ir
from meshwit.lang.check.job_analysis import names_used, nodes_of
from meshwit.lang.check.shared_variables import children
from meshwit.lang.offer import Activity
from meshwit.lang.runtime.task_packing import task_arrow
from meshwit.lang.syntax.tree import Span

OWN: Final = "meshwit.plugins."


def grid_tasks(program: ir.Program, job: str) -> list[tuple[ir.Expression, Span]]:
    """The tasks of the possible Grid steps of a job and of the jobs it calls, in source order, with their spans.

    Excludes arrows that must run at the leader.
    """
    steps = (
        (step_task(program, node.arrow).call, node.span)
        for node in nodes_of(program, job)
        if isinstance(node, ir.InvokeControl) and node.activity.leader and node.arrow is not None
    )
    return [(task, span) for task, span in steps if task is not None]


def step_task(program: ir.Program, arrow: ir.ArrowPart) -> ir.StepTask:
    """The task of a Grid step."""
    if arrow.task is not None:
        return ir.StepTask(arrow.task, arrow.captured)
    numbered = _uses_randomness(program, arrow.call)
    return ir.StepTask(*task_arrow(arrow.call, lambda call: _whole_job(program, call), numbered=numbered), numbered)


def _uses_randomness(program: ir.Program, call: ir.Expression) -> bool:
    """True if a called job draws unseeded random numbers, which must differ per item."""
    pending = [call]
    while pending:
        node = pending.pop()
        if isinstance(node, ir.InvokeJob) and any(isinstance(one, ir.CallSeed) for one in nodes_of(program, node.job)):
            return True
        pending += children(node)
    return False


def _needs_leader(activity: Activity) -> bool:
    """True if an activity needs the leader, or might, like a third-party control activity.

    One with its own requirements or limits is better scheduled separately, and may never be reached.
    """
    foreign = any(form.control for form in activity.forms) and not activity.controller.startswith(OWN)
    of_leader = activity.local or activity.once or activity.leader or activity.parallel
    special = activity.requires or activity.missing or activity.timeout_s or activity.memory_max_bytes
    return bool(of_leader or foreign or special)


def _whole_job(program: ir.Program, call: ir.InvokeJob) -> ir.RunJob | None:
    """The call as one that a worker process can run by itself; None if it cannot."""
    if call.job not in program.whole_jobs:
        program.whole_jobs[call.job] = _made(program, call.job)
    made = program.whole_jobs[call.job]
    return None if made is None else msgspec.structs.replace(made, arguments=call.arguments, span=call.span)


def _made(program: ir.Program, job: str) -> ir.RunJob | None:
    jobs = {job}
    calls: dict[str, ir.Invoke] = {}
    for node in nodes_of(program, job):
        match node:
            case Activity() if _needs_leader(node):
                return None
            case ir.Invoke(activity=activity):
                calls[activity.name] = msgspec.structs.replace(node, arguments=())
            case ir.InvokeJob(job=called):
                jobs.add(called)
    names = tuple(sorted(names_used(program, job)))
    return ir.RunJob(job, _text_with(program, jobs), (), tuple(calls.values()), names, "Object", (0, 0))


def _text_with(program: ir.Program, jobs: set[str]) -> str:
    """The script reduced to these jobs, preserving source positions."""
    text, end = "", 0
    for name, job in program.jobs.items():
        start, stop = job.span
        text += _blank(program.text[end:start]) + (program.text[start:stop] if name in jobs else "")
        end = stop if name in jobs else start
    return text.rstrip()


def _blank(text: str) -> str:
    return "\n".join(" " * len(line) for line in text.split("\n"))
