"""Finds the calls that cannot run because the modules of their controller are missing (WIT405).

The checker accepts such calls, so that a script compiles to the same job on every device. Whoever starts or checks a
job asks here, with the controllers that other devices can run. These cannot help with what only the leader does:
control activities, and any use of files other than reading a declared one.
"""

from collections.abc import Container, Iterable, Iterator
from typing import Final

from meshwit.lang import compiled_script as ir
from meshwit.lang.check.findings import clip
from meshwit.lang.check.job_analysis import names_used, nodes_of
from meshwit.lang.diagnostics import Diagnostic, ScriptError
from meshwit.lang.offer import Activity
from meshwit.lang.runtime.job_tasks import list_calls_in_folder, list_deferred_writes
from meshwit.lang.syntax.parser import DEFAULT_LIMITS

MISSING_CODE: Final = "WIT405"


def list_lacking(script: ir.CompiledScript, job: str = "") -> list[Activity]:
    """The activities whose modules this device lacks, of a job and those it calls; by default of all jobs."""
    if not any(activity.missing for activity in script.offer.activities.values()):
        return []
    names = {name for each in _select_jobs(script, job) for name in names_used(script, each)}
    return [found for name in sorted(names) if (found := script.offer.activities.get(name)) and found.missing]


def find_missing_modules(script: ir.CompiledScript, elsewhere: Container[str], job: str = "") -> list[Diagnostic]:
    """Return an error for each call that no device can run, in source order.

    Args:
        elsewhere: the references of the controllers that other devices can run.
        job: the job to look at, with those that it calls; by default all jobs.
    """
    jobs = _select_jobs(script, job) if list_lacking(script, job) else ()
    found = {error.span: error for each in jobs for error in _find_in_job(script, each, elsewhere)}
    return [found[span] for span in sorted(found)][: DEFAULT_LIMITS.diagnostics]


def require_modules(script: ir.CompiledScript, elsewhere: Container[str], job: str = "") -> None:
    """Raise ScriptError with the errors of `find_missing_modules`, if there are any."""
    if errors := find_missing_modules(script, elsewhere, job):
        raise ScriptError(errors, script.text, script.filename)


def _select_jobs(script: ir.CompiledScript, job: str) -> Iterable[str]:
    return [job] if job else script.jobs


def _find_in_job(script: ir.CompiledScript, job: str, elsewhere: Container[str]) -> Iterator[Diagnostic]:
    with_files = {call.span for call in (*list_calls_in_folder(script, job), *list_deferred_writes(script, job))}
    for node in nodes_of(script, job):
        if not isinstance(node, ir.Invoke | ir.InvokeControl) or not node.activity.missing:
            continue
        activity, start = node.activity, node.span[0]
        if activity.controller not in elsewhere:
            label = ""
        elif isinstance(node, ir.InvokeControl):
            label = "other devices cannot run it, because it controls the script"
        elif node.span in with_files and not activity.only_reads_file:
            label = "other devices cannot run it, because it works on files on this one"
        else:
            continue
        span = (start, start + len(activity.name)) if script.text.startswith(activity.name, start) else node.span
        message = f"`{activity.name}` cannot run here: something it needs is not installed"
        yield Diagnostic(MISSING_CODE, clip(message), span, label, clip(activity.missing))
