"""Follows a job that was submitted earlier, here or on another device, and prints its results."""

import json
import re
import sys
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NamedTuple

from meshwit.cli.delivered_job import accept_as_delivered, follow_delivered, write_folder
from meshwit.cli.interrupts import Interrupts, watch
from meshwit.cli.job_names import find_job, reattach_hints
from meshwit.cli.output.incidents import Incidents
from meshwit.cli.output.run_report import print_report
from meshwit.cli.output.terminal import one_line, sanitize
from meshwit.cli.output.watching import RecentEventFilter, make_watcher
from meshwit.cli.result_options import ResultOptions, result_flags
from meshwit.cli.run_job import check_names, report_peer_errors
from meshwit.cli.written_files import fetch_written
from meshwit.client import console
from meshwit.client.connection.control_client import ControlClient
from meshwit.client.device.in_process_peer import in_process_peer
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.jobs.compiling import installed_registry
from meshwit.client.jobs.job_names import check_kept, local_job_folder
from meshwit.client.jobs.job_placement import attach_on_mesh
from meshwit.client.jobs.report import build_report
from meshwit.client.jobs.result_files import ResultOwner
from meshwit.client.jobs.results import JobResults, collect, describe_conflicts
from meshwit.lang.check.checker import compile_script
from meshwit.lang.compiled_script import Block, CheckedJob, CompiledScript
from meshwit.lang.diagnostics import ScriptError
from meshwit.lazy import lazy_module
from meshwit.model.delivery import JobKind
from meshwit.model.display_text import list_some
from meshwit.outcome import JobState, Outcome
from meshwit.peer.control.api import JobView
from meshwit.peer.control.runtime_file import home_folder
from meshwit.peer.control.views import SCHEDULED, UNFINISHED
from meshwit.peer.delivery.file_notes import read_notes
from meshwit.peer.delivery.messages import delivery_folder
from meshwit.peer.protocol.job_script import JobScript

_stored_renders = lazy_module("meshwit.client.render.stored_renders")

LED_WITHIN_S = 30.0
RESUMED_WITHIN_S = 12.0
GOES_ON = "unless it was paused, it continues by itself once half of the devices are back, or after five minutes"


class AttachedScript(NamedTuple):
    """The script of a job, compiled here; `job` is None if its controllers are not installed."""

    compiled: CompiledScript
    job: CheckedJob | None


def follow_attached(
    client: ControlClient,
    view: JobView,
    options: ResultOptions,
    home: Path | None = None,
    *,
    resumed: bool = False,
    ambiguity: str = "",
    fetches: bool = False,
    is_awaited: bool = False,
) -> int:
    """Follow the job to its end, then print and write its results. A signal only detaches.

    Args:
        resumed: the job had finished as in `view` and was resumed, keeping earlier results.
        ambiguity: why it may not be the latest, for `--json`.
        fetches: see `write_results`.
        is_awaited: its state counts even if it keeps no results, as it would have a moment before its end.

    Raises:
        CommandError: the job cannot be followed, or a named result does not exist.
    """
    if not is_awaited:
        with report_peer_errors():
            check_kept(view)
    with in_process_peer() as block:
        if view.program or view.kind in ("", JobKind.SCRIPT):
            code: int = _follow(client, view, options, home, resumed=resumed, ambiguity=ambiguity)
        elif (ended := follow_delivered(client, view, options, home, fetches=fetches)) is None:
            code = _report_detached(view, options)
        else:
            code = ended
        block.patient = code is not ExitCode.CANCELLED
    return code


def _follow(
    client: ControlClient, view: JobView, options: ResultOptions, home: Path | None, *, resumed: bool, ambiguity: str
) -> ExitCode:
    began, asked_at = time.monotonic(), time.time()
    with ExitStack() as stack:
        with make_watcher(options) as shown, Interrupts() as interrupts, report_peer_errors():
            watching = Incidents(RecentEventFilter(shown, view.elapsed_s))
            watching.ambiguity = ambiguity
            handle = attach_on_mesh(
                client, view.id, watching, watching.say, only=options.only, brief=not options.as_json, home=home
            )
            stack.callback(handle.close)
            script = read_script(handle.script or JobScript("", view.file, view.name))
            folder = local_job_folder(view, handle.script, client)
            if resumed and not options.quiet:
                watching.say(_report_kept_progress(view, script.compiled))
            if script.job is not None:
                check_names(options.only, script.job)
            outcome = watch(handle, interrupts, watching.lost)
        if outcome is None:
            return _report_detached(view, options)
        for line in () if options.quiet else watching.notes_before(view.elapsed_s, view.id):
            print(line, file=sys.stderr)
        stored_render = home_folder(home) / "renders" / f"{view.id}.json"
        if outcome.state is JobState.COMPLETED and stored_render.exists():
            with report_peer_errors():
                code: ExitCode = _stored_renders.save_stored_render(
                    stored_render, outcome, options.given_out, as_json=options.as_json
                )
            return code
        if view.kind == JobKind.SCRIPT and not view.program and outcome.state is not JobState.HELD:
            write_folder(client, view, options)
        job = script.job or _placeholder_script(view.name, outcome)
        # Whoever names a folder asks for this job's files there, whatever it holds by then.
        since = asked_at if options.given_out is not None else _find_start(client, view)
        owner = ResultOwner(view.id, view.label, since)
        with report_peer_errors():
            errors = fetch_written(client, view, options, owner, has_written=watching.written is not None)
        results = collect(outcome, job, script.compiled.offer.types, options.out, options.only, owner)
        results.errors.extend(errors)
        _report_delivery(client, view, results)
        if options.given_out is not None and not (options.only or results.errors):
            accept_as_delivered(client, view, quiet=options.quiet)
    since_s = time.monotonic() - began if resumed or view.state in UNFINISHED else 0.0
    report = build_report(outcome, watching, folder, results, view.elapsed_s + since_s, view.id)
    return print_report(report, script.compiled, job, options)


def _find_start(client: ControlClient, view: JobView) -> float:
    """A job that was still scheduled has begun since."""
    views = client.jobs_like(view.id) if view.state == SCHEDULED else ()
    return max(one.started for one in (view, *views))


def _report_delivery(client: ControlClient, view: JobView, results: JobResults) -> None:
    """Print the notes of a delivery to this device, except those that the report of the results repeats."""
    repeated = set(describe_conflicts(results, Path.cwd()))
    for note in read_notes(delivery_folder(client.folder, view.id)) if view.kind else ():
        if note not in repeated:
            console.say(f"warning: {note}")


def _report_kept_progress(view: JobView, compiled: CompiledScript) -> str:
    """Note that a resumed job does not start over, though its files and script may have changed."""
    ended = time.strftime("%H:%M", time.localtime(view.started + view.elapsed_s))
    kept = f"results from before {ended} are reused, even if their files have changed since"
    with suppress(OSError, ValueError):
        if Path(compiled.filename).read_text(encoding="utf-8") != compiled.text:
            kept = f"{compiled.filename} has changed, but the job continues with the earlier version; {kept}"
    return sanitize(f"{kept}. To start over, repeat the `meshwit run` command")


def read_script(script: JobScript) -> AttachedScript:
    """Compile the script here, where other controllers may be installed than on its leader."""
    offer = installed_registry().offer
    try:
        compiled = compile_script(script.text, offer, script.filename)
    except ScriptError:
        return AttachedScript(CompiledScript({}, [], script.text, script.filename, offer), None)
    return AttachedScript(compiled, compiled.jobs.get(script.job))


def _placeholder_script(name: str, outcome: Outcome) -> CheckedJob:
    """Stands in for a job that cannot be compiled here: all its variables are results, of unknown type.

    Their names come from another peer and become names of files, so only plain words are accepted.
    """
    names = [each for each in outcome.variables if re.fullmatch(r"\w+", each)]
    return CheckedJob(name, (), Block(()), 0, tuple((each, slot, "") for slot, each in enumerate(names)))


def _report_detached(view: JobView, options: ResultOptions) -> ExitCode:
    if options.as_json:
        print(json.dumps({"state": "no longer following", "id": view.id}))
    lines = [f"{view.label} continues", *reattach_hints(view.id, result_flags(options))]
    print("\n  ".join(lines), file=sys.stderr)
    return ExitCode.CANCELLED


def wait_for_leader(client: ControlClient, view: JobView) -> JobView:
    """Return the job, first waiting if reconnected devices are about to resume it."""
    until = time.monotonic() + (LED_WITHIN_S if view.state == "held" else RESUMED_WITHIN_S)
    if view.state == "interrupted" and _resumes_soon(client, view):
        print(f"{view.label} is interrupted: waiting a moment for it to continue by itself", file=sys.stderr)
    while time.monotonic() < until and _resumes_soon(client, view):
        time.sleep(0.2)
        view = find_job(view.id, client)
    return view


def _resumes_soon(client: ControlClient, view: JobView) -> bool:
    if view.program or view.awaited:
        return False
    if view.state == "held" and not view.to_decide:
        return any(each.state == "alive" and each.name == view.submitter for each in client.peers())
    here = [each.state == "alive" for each in client.peers()] if view.state == "interrupted" else []
    return bool(here) and 2 * sum(here) >= len(here)


def no_leader_error(view: JobView) -> CommandError:
    """The error for a job that is interrupted or held: there is nothing to follow."""
    if view.state == "held":
        hint = decide_hint(view) if view.to_decide else describe_wait(view)
        return CommandError(f"{view.label} is held: {question(view)}", hint, ExitCode.FAILED)
    if view.awaited:
        return CommandError(
            f"{view.label} is interrupted: {describe_awaited(view)}", override_hint(view), ExitCode.FAILED
        )
    hint = view.note if view.program else f"continue it from this device: meshwit resume {view.id}\n{GOES_ON}"
    return CommandError(f"{view.label} is interrupted: it has no leader", hint, ExitCode.FAILED)


def describe_awaited(view: JobView) -> str:
    """Why a job waits for other devices."""
    names = one_line(list_some(view.awaited), 200)
    return f"its tasks have effects outside files, so it waits for {names}, which may have continued it"


def override_hint(view: JobView) -> str:
    """How to end the wait for other devices."""
    return f"reconnect the devices; or continue here, although items may then run twice: meshwit resume {view.id}"


def describe_wait(view: JobView) -> str:
    """Describe what a held job is waiting for when no decision is pending."""
    return f"it continues by itself when {view.submitter} is back"


def question(view: JobView) -> str:
    """The question of a held job."""
    return view.held_question or "an item that must not run twice may already have run"


def decide_hint(view: JobView) -> str:
    """The commands that answer the question."""
    return f"run it again: meshwit resume {view.id} --again\ncount it as failed: meshwit resume {view.id} --skip"
