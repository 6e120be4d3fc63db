"""The `KindDelivery` of scripts: the changes to their folder, and the results that are files."""

import os
from contextlib import closing
from pathlib import Path

from meshwit.client import console
from meshwit.client.connection.control_client import find_all
from meshwit.client.delivery.folder_delivery import deliver_folder, list_notes
from meshwit.client.delivery.kinds import deliver_home
from meshwit.client.delivery.recorded_job import RecordedJob
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.jobs.compiling import installed_registry
from meshwit.client.jobs.job_placement import attach_on_mesh
from meshwit.client.jobs.result_files import ResultOwner, list_result_files
from meshwit.client.jobs.results import PARTIAL, RETURNED, collect, describe_conflicts, list_written, result_names
from meshwit.lang.check.checker import compile_script
from meshwit.lang.compiled_script import CheckedJob
from meshwit.model.delivery import ScriptDetails
from meshwit.model.display_text import sanitize
from meshwit.outcome import JobState, Outcome
from meshwit.peer.delivery.file_notes import NoteTopic, store_notes
from meshwit.workspace.ahead.losing_terms import describe_overruled


def deliver(job: RecordedJob, out: Path | None) -> None:
    """See `KindDelivery`. A command that names `out` writes the values itself, as for any script."""
    if job.terms.manifest is not None:
        deliver_folder(job, out)
    elif out is None:
        for _ in job.read_records(changes=True, on_wait=lambda: None):
            pass
    details = job.read_details(ScriptDetails)
    has_values = job.state is JobState.COMPLETED or (job.has_had_other_leaders and job.state is not JobState.HELD)
    if out is None and details.out and has_values and job.is_undelivered():
        _fetch_values(job, details)


def report(job: RecordedJob, *, as_json: bool) -> ExitCode:
    """See `KindDelivery`. The command prints the values."""
    for note in list_notes(job):
        console.say(sanitize(f"warning: {note}"))
    return ExitCode.COMPLETED


def deliver_if_sent(job_id: str) -> None:
    """Deliver an ended script of this device, if it was sent ahead. Raises CommandError and PeerError."""
    running, _ = find_all(None)
    for peer in (found.client for found in running):
        if any(view.kind for view in peer.jobs_like(job_id)) and (job := RecordedJob(peer, job_id)).is_home:
            try:
                deliver_home(job)
            except OSError as reason:
                raise CommandError(f"the job's files cannot be written: {reason}", code=ExitCode.FAILED) from None
            report(job, as_json=False)


def _fetch_values(job: RecordedJob, details: ScriptDetails) -> None:
    with closing(attach_on_mesh(job.peer, job.id, lambda _: None, only=details.only)) as handle:
        outcome, script, offer = handle.wait(), handle.script, installed_registry().offer
        assert outcome is not None and script is not None
        checked = compile_script(script.text, offer, script.filename).jobs[script.job]
        write_values(job, details, outcome, checked)


def write_values(job: RecordedJob, details: ScriptDetails, outcome: Outcome, checked: CheckedJob) -> None:
    """Write the result files of a completed job, and name those of its other outcomes. Raises as `deliver`."""
    out, notes, current = Path(os.fsdecode(details.out)), list[str](), set[Path]()
    if outcome.state is JobState.COMPLETED:
        owner = ResultOwner(job.id, job.find_title(), job.find_start())
        results = collect(outcome, checked, {}, out, details.only, owner)
        if results.errors:
            raise CommandError(results.errors[0], code=ExitCode.FAILED)
        notes += describe_conflicts(results)
        current.update(path for files in list_written(results) for path in files.paths)
    if job.has_had_other_leaders:
        for name in details.only or (*result_names(checked), RETURNED):
            found = (path for path in list_result_files(out, name, job.id) if path not in current)
            notes += (describe_overruled(path) for path in found if PARTIAL not in path.relative_to(out).parts[0])
    store_notes(job.state_folder, NoteTopic.RESULTS, notes)
