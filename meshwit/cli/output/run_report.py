"""Print the final report of `meshwit run`: results on stdout, as text or JSON, and job state on stderr."""

import json
import sys
from collections.abc import Iterator

from meshwit.cli.output.results import text_lines
from meshwit.cli.output.terminal import colorize, sanitize, wants_color
from meshwit.cli.result_options import ShownOptions, result_flags
from meshwit.client.errors import ExitCode
from meshwit.client.jobs.report import RUN_TIME_CODE, JobReport
from meshwit.client.jobs.result_folders import remember_out
from meshwit.lang.compiled_script import CheckedJob, CompiledScript
from meshwit.lang.diagnostic_output import render
from meshwit.lang.diagnostics import Diagnostic
from meshwit.outcome import JobError, JobState
from meshwit.reporting.closing_line import JobTime, format_closing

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


def print_report(report: JobReport, script: CompiledScript, job: CheckedJob, options: ShownOptions) -> ExitCode:
    """Print the saved results and the state of a job, and return the exit code."""
    outcome, incidents, results = report.outcome, report.incidents, report.results
    assert results is not None
    is_cut = False
    if options.as_json:
        record = report.as_json(script, job)
        print(json.dumps({"event": "outcome", **record} if options.watch else record, allow_nan=False))
    else:
        lines = list(text_lines(results))
        for line in lines:
            print(line)
        is_cut = not sys.stdout.isatty() and any("…" in line for line in lines)
    sys.stdout.flush()
    if outcome.error is not None and not options.as_json:
        print("\n".join(_error_lines(outcome.error, script, options)), file=sys.stderr)
    says_how = outcome.error is not None and "meshwit resume" in outcome.error.message
    if outcome.state is JobState.HELD and not options.as_json and not says_how:
        print("\n".join(_decision_lines(report.job_id)), file=sys.stderr)
    for error in results.errors:
        print(f"{colorize('error', 'red', sys.stderr)}: {error}", file=sys.stderr)
    if outcome.state is not JobState.COMPLETED or incidents.skipped_count:
        remember_out(report.job_id, options.out)
    if not (options.quiet and options.as_json):
        for line in report.missing():
            print(line, file=sys.stderr)
        if incidents.skipped_count and report.job_id and outcome.state is JobState.COMPLETED:
            flags = result_flags(options)
            print(f"  compute skipped items again: meshwit resume {report.job_id}{flags}", file=sys.stderr)
    if not options.quiet:
        if is_cut:
            print("long results are truncated; --json prints all of them", file=sys.stderr)
        for line in report.notes():
            print(line, file=sys.stderr)
        print(_format_ending(report), file=sys.stderr)
    code = _EXIT_CODES[outcome.state]
    return ExitCode.FAILED if code is ExitCode.COMPLETED and results.errors else code


def _error_lines(error: JobError, script: CompiledScript, options: ShownOptions) -> Iterator[str]:
    """Why the job failed: the statement underlined, the item and its peer; with `--watch` the traceback."""
    failure = error.failure
    where, *details = sanitize(str(error)).splitlines()
    if error.line:
        diagnostic = Diagnostic(RUN_TIME_CODE, error.message, failure.span)
        yield render(diagnostic, script.text, script.filename, wants_color(sys.stderr))
    else:
        yield f"{colorize('error', 'red', sys.stderr)}: {where}"
    yield from details
    if failure.traceback and options.watch:
        yield from sanitize(failure.traceback).rstrip().splitlines()
    elif failure.traceback:
        yield "  --watch shows the traceback"


def _decision_lines(job: str) -> Iterator[str]:
    """The commands that answer the question of a held job."""
    yield f"  run the item again:  meshwit resume {job} --again"
    yield f"  count it as failed:  meshwit resume {job} --skip"


def _format_ending(report: JobReport) -> str:
    state, incidents = report.outcome.state, report.incidents
    return format_closing(
        colorize(state.value, _COLORS[state], sys.stderr),
        JobTime.from_account(report.elapsed_s, incidents.times),
        incidents.describe_written(),
        preposition="in" if state is JobState.COMPLETED else "after",
    )
