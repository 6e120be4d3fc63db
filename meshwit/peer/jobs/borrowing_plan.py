"""Finds the files that a script would send to lenders, by running it up to its first computation or change."""

import tempfile
import time
from collections.abc import Iterator, Sequence
from itertools import chain
from pathlib import Path
from typing import Any, Final

from meshwit.blob import Blob
from meshwit.codec import EncodedValue
from meshwit.files.access_log import FileAccess
from meshwit.files.blob_store import BlobStore, user_folder
from meshwit.lang.compiled_script import CompiledScript
from meshwit.lang.runtime.commands import CallCommand, StepCommand
from meshwit.lang.runtime.interpreter import Interpreter
from meshwit.lang.runtime.job_tasks import grid_tasks
from meshwit.lang.runtime.task_packing import activities_in
from meshwit.model.activity_warnings import collect_warnings
from meshwit.model.outsiders import WORK_KINDS
from meshwit.peer.leader.process.runtime import ScriptRuntime
from meshwit.peer.leader.steps.eligibility import why_not_borrowed
from meshwit.peer.leader.steps.step_settings import StepSettings
from meshwit.plugins.context import Context
from meshwit.plugins.programs.script_runs import ScriptRun
from meshwit.plugins.registry import Registry
from meshwit.programs.run_preparation import CallerFolder
from meshwit.reporting.borrowed_work import file_lines

LIMIT_S: Final = 20.0


def borrowing_plan(
    runtime: ScriptRuntime, text: str, filename: str, job: str, arguments: EncodedValue, roots: Sequence[Path]
) -> list[str]:
    """Lines about what each Grid step would disclose; for `ScriptHost.run`."""
    values = runtime.codec.decode(arguments.header, arguments.buffers)
    try:
        return list(_lines(runtime, runtime.compile(text, filename), job, values, roots))
    except (OSError, ValueError) as reason:
        return [f"the files that would leave the mesh cannot be listed: {reason}"]


def _lines(
    runtime: ScriptRuntime, compiled: CompiledScript, job: str, arguments: Sequence[Any], roots: Sequence[Path]
) -> Iterator[str]:
    access_log: list[str] = []
    context = Context(
        runtime.blobs or BlobStore(user_folder()), roots, Path(tempfile.gettempdir()), ledger=access_log.append
    )
    reached = list(_first_steps(Interpreter(compiled, job, arguments), runtime.registry, context))
    yield "lenders can read the script, and the items, variables and results of these steps:"
    for task, span, sends_files in grid_tasks(compiled, job):
        activities, line = [each.activity for each in activities_in(task)], compiled.line_of(span)
        steps = [each for each in reached if each.span == span]
        if reason := why_not_borrowed(activities, StepSettings(sends_files=sends_files), WORK_KINDS):
            yield f"line {line} stays in the mesh: {reason}"
        elif not steps:
            yield f"line {line}: its files depend on earlier work, and can be any in the job's folder"
        else:
            heading, *files = [*file_lines(chain(*(_files_of(each, context) for each in steps)))] or ["no files"]
            yield from (f"line {line}, when first reached: {heading}", *files)
    if any(call.activity.runs_program for task, *_ in grid_tasks(compiled, job) for call in activities_in(task)):
        yield "programs also disclose the names of the folder's other files"
    read = [each[1:] for each in access_log if each[0] in (FileAccess.READ, FileAccess.OPEN)]
    yield from file_lines([*read, *_blob_names(arguments)], "can leave as a part of items and variables")


def _first_steps(script: Interpreter, registry: Registry, context: Context) -> Iterator[StepCommand]:
    """Answer only the calls that list or read files."""
    until = time.monotonic() + LIMIT_S
    while script.ready and time.monotonic() < until:
        for request in script.advance():
            if isinstance(request, StepCommand):
                yield request
            elif isinstance(request, CallCommand):
                activity = request.call.activity
                if activity.effect or activity.computes or not (activity.inline or activity.local):
                    continue
                code = registry.implementations[activity.name, request.call.form]
                arguments = list(request.arguments)
                if code.context_at is not None:
                    arguments.insert(code.context_at, context)
                try:
                    with collect_warnings():
                        script.answer(request.path, code.function(*arguments), None)
                except Exception:  # the run reports it; here the later steps stay unknown
                    continue


def _files_of(step: StepCommand, context: Context) -> set[str]:
    files = set(_blob_names([step.items, step.captured]))
    items = list(chain(*step.items)) if step.grouping else step.items
    if (paths := step.paths) is not None:
        files.update(paths.read_by(items))
        if paths.write_call and paths.write_call.activity.runs_program:
            folder = CallerFolder(context.resolve("."), context.blobs, {})
            for item in items:
                files.update(folder.list_sent(*ScriptRun(*paths.program_arguments(item)).expand(folder))[0])
    return files


def _blob_names(value: object) -> Iterator[str]:
    if isinstance(value, Blob):
        yield value.label
    elif isinstance(value, list | tuple | dict):
        for part in value.values() if isinstance(value, dict) else value:
            yield from _blob_names(part)
