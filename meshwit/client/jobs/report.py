"""What users learn about a finished job, in one value for the terminal, JSON and the Python log."""

from collections.abc import Iterator
from typing import Any, NamedTuple

import msgspec

from meshwit.client.jobs.results import JobResults, notes, results_json
from meshwit.lang.compiled_script import CheckedJob, CompiledScript
from meshwit.lang.diagnostic_output import to_json
from meshwit.lang.diagnostics import Diagnostic, Severity
from meshwit.outcome import JobState, Outcome
from meshwit.reporting.changed_files import JobFolder, edited_inputs, edited_lines, older_files, older_lines
from meshwit.reporting.incidents import JobIncidents

JSON_LISTS_THEM = ": --json lists them"
RUN_TIME_CODE = "WIT500"
"""The diagnostic code of all failures at run time; the checker has codes of its own."""


class JobReport(NamedTuple):
    """A job that has ended, in any state.

    Attributes:
        older: files from earlier runs among its output.
        edited: its inputs that have changed since it read them.
        results: its saved results; None for a Python caller, which takes the values from `outcome`.
        job_id: empty for a job that ran in this process alone.
    """

    outcome: Outcome
    incidents: JobIncidents
    older: list[str]
    edited: list[str]
    results: JobResults | None
    elapsed_s: float
    job_id: str

    def missing(self, more: str = JSON_LISTS_THEM) -> Iterator[str]:
        """Lines about items that have no result; `more` follows a truncated list."""
        error = self.outcome.error
        return self.incidents.missing(None if error is None else error.failure, more)

    def notes(self, more: str = JSON_LISTS_THEM) -> Iterator[str]:
        """Lines about conflicts, retries, warnings and stale files."""
        if self.results is not None:
            yield from notes(self.results)
        yield from self.incidents.lines()
        yield from older_lines(self.older, more=more)
        yield from edited_lines(self.edited, more=more)

    def as_json(self, script: CompiledScript, job: CheckedJob) -> dict[str, Any]:
        """The object that `--json` prints."""
        warnings = [
            Diagnostic(one.code, one.message, one.span, "", one.help, Severity.WARNING)
            for one in self.incidents.warnings.values()
        ]
        return {
            "state": self.outcome.state.value,
            "job": job.name,
            "id": self.job_id,
            **({} if self.results is None else results_json(self.results)),
            "trace": self.outcome.trace,
            "error": _error_json(self.outcome),
            "warnings": [to_json(one, script.text, script.filename) for one in (*script.warnings, *warnings)],
            **self.incidents.json(),
            "elapsed_s": round(self.elapsed_s, 3),
            "times": msgspec.to_builtins(self.incidents.times),
            "older_files": self.older,
            "edited_inputs": self.edited,
        }


def build_report(
    outcome: Outcome,
    incidents: JobIncidents,
    folder: JobFolder | None,
    results: JobResults | None = None,
    elapsed_s: float = 0.0,
    job_id: str = "",
) -> JobReport:
    """Build the report of a job. `folder` is None unless the job was submitted on this device."""
    older, edited = [], []
    if folder is not None and outcome.state is JobState.COMPLETED:
        older, edited = older_files(folder, incidents.filled), edited_inputs(folder, incidents.read)
    return JobReport(outcome, incidents, older, edited, results, elapsed_s, job_id)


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
