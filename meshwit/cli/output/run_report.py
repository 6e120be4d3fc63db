"""Print the final report of `meshwit run`: results on stdout, as text or JSON, and job state on stderr."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from typing import Any

from meshwit.cli.output.results import notes, results_json, text_lines
from meshwit.cli.output.terminal import colorize, duration_text, harmless, wants_color
from meshwit.cli.result_options import ShownOptions, result_flags
from meshwit.cli.run_job import FinishedJob
from meshwit.client.errors import ExitCode
from meshwit.client.jobs.result_folders import remember_out
from meshwit.files.edited_inputs import edited_inputs, edited_lines
from meshwit.files.older_files import JobFolder, older_files, older_lines
from meshwit.lang.diagnostic_output import render, to_json
from meshwit.lang.diagnostics import Diagnostic, Severity
from meshwit.lang.program import CheckedJob, Program
from meshwit.outcome import JobError, JobState, Outcome

RUN_TIME_CODE = "WIT500"
"""The diagnostic code of all failures at run time; the checker has codes of its own."""

_EXIT_CODES = {
    JobState.COMPLETED: ExitCode.COMPLETED,
    JobState.FAILED: ExitCode.FAILED,
    JobState.CANCELLED: ExitCode.CANCELLED,
    JobState.HELD: ExitCode.FAILED,
}
_COLORS = {
    JobState.COMPLETED: "green",
    JobState.FAILED: "red",
    JobState.CANCELLED: "yellow",
    JobState.HELD: "yellow",
}


def print_report(
    finished: FinishedJob, program: Program, job: CheckedJob, options: ShownOptions, folder: JobFolder | None = None
) -> ExitCode:
    """Print the results and the state of the job; returns the exit code. `folder` is None on other devices."""
    outcome, incidents = finished.outcome, finished.incidents
    is_whole = outcome.state is JobState.COMPLETED
    older = older_files(folder, incidents.filled) if folder and incidents and is_whole else []
    edited = edited_inputs(folder, incidents.read) if folder and incidents and is_whole else []
    is_cut = False
    if options.as_json:
        record = outcome_json(finished, program, job) | {"older_files": older, "edited_inputs": edited}
        print(json.dumps({"event": "outcome", **record} if options.watch else record, allow_nan=False))
    else:
        lines = list(text_lines(finished.results))
        for line in lines:
            print(line)
        is_cut = not sys.stdout.isatty() and any("…" in line for line in lines)
    sys.stdout.flush()
    if outcome.error is not None and not options.as_json:
        print("\n".join(_error_lines(outcome.error, program, options)), file=sys.stderr)
    says_how = outcome.error is not None and "meshwit resume" in outcome.error.message
    if outcome.state is JobState.HELD and not options.as_json and not says_how:
        print("\n".join(_decision_lines(finished.job_id)), file=sys.stderr)
    for error in finished.results.errors:
        print(f"{colorize('error', 'red', sys.stderr)}: {error}", file=sys.stderr)
    if outcome.state is not JobState.COMPLETED or (incidents is not None and incidents.skipped_count):
        remember_out(finished.job_id, options.out)
    if incidents is not None and (not options.quiet or not options.as_json):
        for line in incidents.missing(None if outcome.error is None else outcome.error.failure):
            print(line, file=sys.stderr)
        if incidents.skipped_count and finished.job_id and outcome.state is JobState.COMPLETED:
            flags = result_flags(options)
            print(f"  compute skipped items again: meshwit resume {finished.job_id}{flags}", file=sys.stderr)
    if not options.quiet:
        if is_cut:
            print("long results are truncated at …; --json prints all of them", file=sys.stderr)
        for note in notes(finished.results):
            print(note, file=sys.stderr)
        if incidents is not None:
            for line in (*incidents.lines(), *older_lines(older), *edited_lines(edited)):
                print(line, file=sys.stderr)
        print(_ending(outcome, finished.elapsed_s), file=sys.stderr)
    code = _EXIT_CODES[outcome.state]
    return ExitCode.FAILED if code is ExitCode.COMPLETED and finished.results.errors else code


def _error_lines(error: JobError, program: Program, options: ShownOptions) -> Iterator[str]:
    """Why the job failed: the statement underlined, the item and its peer; with `--watch` the traceback."""
    failure = error.failure
    where, *details = harmless(str(error)).splitlines()
    if error.line:
        diagnostic = Diagnostic(RUN_TIME_CODE, error.message, failure.span)
        yield render(diagnostic, program.text, program.filename, wants_color(sys.stderr))
    else:
        yield f"{colorize('error', 'red', sys.stderr)}: {where}"
    yield from details
    if failure.traceback and options.watch:
        yield from harmless(failure.traceback).rstrip().splitlines()
    elif failure.traceback:
        yield "  --watch shows the traceback"


def _decision_lines(job: str) -> Iterator[str]:
    """The commands that answer the question of a held job."""
    yield f"  run the item again:  meshwit resume {job} --again"
    yield f"  count it as failed:  meshwit resume {job} --skip"


def _ending(outcome: Outcome, elapsed_s: float) -> str:
    word = "in" if outcome.state is JobState.COMPLETED else "after"
    return f"{colorize(outcome.state.value, _COLORS[outcome.state], sys.stderr)} {word} {duration_text(elapsed_s)}"


def outcome_json(finished: FinishedJob, program: Program, job: CheckedJob) -> dict[str, Any]:
    """The outcome as JSON data."""
    outcome, noted = finished.outcome, finished.incidents
    warnings = (
        [Diagnostic(one.code, one.message, one.span, "", one.help, Severity.WARNING) for one in noted.warnings.values()]
        if noted
        else []
    )
    return {
        "state": outcome.state.value,
        "job": job.name,
        "id": finished.job_id,
        **results_json(finished.results),
        "trace": outcome.trace,
        "error": _error_json(outcome),
        "warnings": [to_json(one, program.text, program.filename) for one in (*program.warnings, *warnings)],
        **(noted.json() if noted else {}),
        "elapsed_s": round(finished.elapsed_s, 3),
    }


def _error_json(outcome: Outcome) -> dict[str, Any] | None:
    if outcome.error is None:
        return None
    failure = outcome.error.failure
    return {
        "code": RUN_TIME_CODE,
        "message": outcome.error.message,
        "line": outcome.error.line,
        "called_in": list(failure.called_in),
        "activity": failure.activity,
        "item": failure.item,
        "item_text": failure.item_text,
        "peer": failure.peer,
        "worker": failure.worker,
        "traceback": failure.traceback,
        "output": failure.output,
    }
