"""Runs one job of a script, by the peer of this device or in this process, shows its progress and collects its
results."""

import sys
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from typing import TYPE_CHECKING, Final

from meshwit.cli.interrupts import InterruptibleJob, Interrupts, follow
from meshwit.cli.output.incidents import Incidents
from meshwit.cli.output.print_diagnostics import format_diagnostic
from meshwit.cli.output.terminal import wants_color
from meshwit.cli.output.watching import Watcher, make_watcher
from meshwit.cli.parameters import list_parameters, read_parameters, read_parameters_file
from meshwit.cli.run_options import RunOptions
from meshwit.client import console
from meshwit.client.connection.activity_notice import Notice, first_running
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.jobs.job_placement import (
    BlobFolderError,
    JobRequest,
    detach_on_mesh,
    plan_on_mesh,
    start_on_mesh,
    start_unchecked,
)
from meshwit.client.jobs.report import JobReport, build_report
from meshwit.client.jobs.result_files import ResultOwner
from meshwit.client.jobs.results import RETURNED, collect, result_names
from meshwit.client.jobs.script_sources import ScriptSource
from meshwit.lang.compiled_script import CheckedJob, CompiledScript
from meshwit.lang.gc_pause import startup_imports
from meshwit.lang.hints.name_suggestions import did_you_mean
from meshwit.lang.types import ScriptType
from meshwit.lazy import lazy_module
from meshwit.model.display_text import sanitize
from meshwit.outcome import JobState, Outcome
from meshwit.peer.control.api import PeerError
from meshwit.reporting.changed_files import JobFolder

if TYPE_CHECKING:
    from meshwit.client import session as local_session
    from meshwit.client.jobs import compiling
    from meshwit.lang import parameter_binding
    from meshwit.lang.check import job_analysis
else:  # the bulk of the imports; not needed when the running peer checks and leads the job
    local_session, job_analysis = lazy_module("meshwit.client.session"), lazy_module("meshwit.lang.check.job_analysis")
    parameter_binding, compiling = (
        lazy_module("meshwit.lang.parameter_binding"),
        lazy_module("meshwit.client.jobs.compiling"),
    )

_script_delivery = lazy_module("meshwit.client.delivery.script_delivery")
_stream_needs = lazy_module("meshwit.peer.protocol.stream_needs")


class LazyResultTypes(Mapping[str, ScriptType]):
    """Result types by name, omitting those that do not affect display, to avoid loading controllers."""

    PLAIN: Final = frozenset(("Bool", "Int", "Long", "Double", "String", "Object", "Array", "Tuple"))

    def __getitem__(self, name: str) -> ScriptType:
        if name.removesuffix("Collection") in self.PLAIN:
            raise KeyError(name)
        return compiling.installed_registry().offer.types[name]

    def __iter__(self) -> Iterator[str]:
        return iter(compiling.installed_registry().offer.types)

    def __len__(self) -> int:
        return len(compiling.installed_registry().offer.types)


def pick_job(script: CompiledScript, name: str) -> CheckedJob:
    """The job of that name, or the first. Raises CommandError."""
    try:
        return parameter_binding.named_job(script, name or None)
    except parameter_binding.ParameterError:
        hint = did_you_mean(name, script.jobs) or f"available: {', '.join(script.jobs)}"
        raise CommandError(f"{script.filename} has no job `{name}`", hint) from None


def run_job(script: CompiledScript, job: CheckedJob, options: RunOptions) -> JobReport:
    """Run the job to its end.

    Raises:
        CommandError: the job cannot be started with these options, or the peer that led it is gone.
        ScriptError: the peer finds errors in the script that are not errors here.
    """
    types = script.offer.types
    request = _request(script, job, options)
    check_names(options.only, job)
    began, asked_at = time.monotonic(), time.time()
    with ExitStack() as stack:
        with report_parameter_errors(job, types), _watch(options) as (watching, interrupts):
            handle = _start(stack, request, options, watching)
            outcome = follow(handle, interrupts, watching.say, watching.lost, lambda: watching.is_protected)
        _await_files(getattr(handle, "id", ""), outcome, watching)
        elapsed_s = time.monotonic() - began
        # Written before the stack is closed: the store of the job's leader holds the bytes.
        owner = _name_owner(getattr(handle, "id", "") or getattr(handle, "job_id", ""), job, options, asked_at)
        results = collect(outcome, job, types, options.out, options.only, owner)
    return build_report(outcome, watching, JobFolder(options.roots[0]), results, elapsed_s, getattr(handle, "id", ""))


def run_unchecked(source: ScriptSource, options: RunOptions) -> tuple[JobReport, CompiledScript, CheckedJob] | None:
    """Run a script without parameters by the running peer, which checks it; None if it was not started.

    Raises what `run_job` raises.
    """
    if options.alone or options.arguments or options.params is not None or options.only or first_running() is None:
        return None
    began, asked_at = time.monotonic(), time.time()
    with _watch(options) as (watching, interrupts):
        started = start_unchecked(source, options.job, options.submit_fields, watching, watching.say)
        if started is None:
            return None
        handle, script, job = started
        with closing(handle):
            for warning in script.warnings if not (options.as_json or options.quiet) else ():
                watching.say(f"{format_diagnostic(warning, source, wants_color(sys.stderr))}\n")
            outcome = follow(handle, interrupts, watching.say, watching.lost, lambda: watching.is_protected)
    _await_files(handle.id, outcome, watching)
    elapsed_s = time.monotonic() - began
    results = collect(
        outcome, job, LazyResultTypes(), options.out, owner=_name_owner(handle.id, job, options, asked_at)
    )
    return build_report(outcome, watching, JobFolder(options.roots[0]), results, elapsed_s, handle.id), script, job


def _await_files(job: str, outcome: Outcome, watching: Incidents) -> None:
    """Bring home what other devices have written, if they have led the job while this one slept or was cut off."""
    if watching.has_moved and outcome.state is not JobState.HELD:
        with report_peer_errors():
            _script_delivery.deliver_if_sent(job)


def _name_owner(job_id: str, job: CheckedJob, options: RunOptions, asked_at: float) -> ResultOwner:
    return ResultOwner(job_id, options.queue.title or job.name, asked_at)


@contextmanager
def _watch(options: RunOptions) -> Iterator[tuple[Incidents, Interrupts]]:
    """Within the block, show the job, handle interrupts and convert peer errors to command errors."""
    with make_watcher(options) as shown, Interrupts() as interrupts, report_peer_errors():
        watches, reads = options.watch and not options.as_json, not (options.quiet or options.as_json)
        yield Incidents(shown, names_left_out=watches, names_earlier_runs=reads), interrupts


def submit_detached(script: CompiledScript, job: CheckedJob, options: RunOptions) -> str:
    """Have a peer lead the job without following it, and return its id. Raises what `run_job` raises."""
    if options.alone:
        raise CommandError("--detach needs a peer that runs the job", "use it without --here and --workers")
    request = _request(script, job, options)
    check_names(options.only, job)
    with report_parameter_errors(job, script.offer.types), report_peer_errors():
        left = detach_on_mesh(request)
    if left is None:
        hint = "start one: meshwit up"
        raise CommandError("no peer is running on this device that could take the job", hint, ExitCode.FAILED)
    return left


def _request(script: CompiledScript, job: CheckedJob, options: RunOptions) -> JobRequest:
    """The job with its parameters from the command line and the file. Raises CommandError."""
    types = script.offer.types
    try:
        _stream_needs.parse_needs(options.queue)
        _stream_needs.parse_timeout(options.queue)
    except ValueError as reason:
        raise CommandError(str(reason)) from None
    params: dict[str, object] = {}
    if options.params is not None:
        params |= read_parameters_file(options.params, job.parameters, types)
    params |= read_parameters(options.arguments, job.parameters, types)
    explain = (lambda _: None) if options.quiet else console.say
    return JobRequest(script, job, (), params, options.submit_fields, options.alone, explain, out=options.out)


@contextmanager
def report_parameter_errors(job: CheckedJob, types: Mapping[str, ScriptType]) -> Iterator[None]:
    """Turns an error in a parameter into an error of the command, which lists all parameters."""
    try:
        yield
    except parameter_binding.ParameterError as reason:
        raise CommandError(str(reason), "\n".join(list_parameters(job.parameters, types))) from None


def _start(stack: ExitStack, request: JobRequest, options: RunOptions, watching: Watcher) -> InterruptibleJob:
    """Start the job, by the peer of this device or here. Its leader lives until the stack is closed."""
    if (remote := start_on_mesh(request, watching, watching.say)) is not None:
        stack.callback(remote.close)
        return remote
    script, job = request.script, request.job
    notice = Notice(job_analysis.activities_used(script, job.name))
    stack.callback(notice.end)
    with startup_imports():
        new_session = local_session.Session  # imports the engine
    session = new_session(
        workers=options.workers,
        roots=options.roots,
        task_time_limit_s=options.time_limit_s,
        task_memory_max_bytes=options.memory_limit_bytes,
    )
    try:
        stack.enter_context(session)
    except OSError as reason:
        raise CommandError(f"cannot work on this device: {reason}", code=ExitCode.FAILED) from None
    return session.start(
        script, job.name, params=request.params, on_event=watching, options=options.queue, brief=not options.as_json
    )


def plan_job(script: CompiledScript, job: CheckedJob, options: RunOptions) -> list[str]:
    """A human-readable plan of each peer's share. Raises as `run_job`."""
    request = _request(script, job, options)
    with report_parameter_errors(job, script.offer.types), report_peer_errors():
        lines = plan_on_mesh(request)
        if lines is not None:
            return lines
        request.bind()
    why = "as asked" if options.alone else "no peer is running here, see meshwit up"
    return [f"everything runs on this device alone ({why})"]


def check_names(only: tuple[str, ...], job: CheckedJob) -> None:
    """Raises CommandError for a name that is not a result of the job."""
    names = [*result_names(job), RETURNED]
    for name in only:
        if name not in names:
            raise CommandError(f"--only: {job.name} has no result `{name}`", f"available: {', '.join(names)}")


@contextmanager
def report_peer_errors() -> Iterator[None]:
    """Turns errors of the peer into errors of the command."""
    try:
        yield
    except BlobFolderError as error:
        raise CommandError(str(error), code=ExitCode.FAILED) from None
    except PeerError as error:
        raise CommandError(sanitize(error.message), sanitize(error.hint), ExitCode.FAILED) from None
