"""The `KindDelivery` of scripts: the changes to their folder, and the results that are files."""

from __future__ import annotations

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
from meshwit.client.jobs.result_files import ResultOwner
from meshwit.client.jobs.results import collect
from meshwit.lang.check.checker import compile_script
from meshwit.model.delivery import ScriptDetails
from meshwit.model.display_text import sanitize
from meshwit.outcome import JobState


def deliver(job: RecordedJob, out: Path | None) -> None:
    """See `KindDelivery`. A command that names `out` writes the values itself, as for any script."""
    if job.terms.manifest is not None:
        deliver_folder(job, out)
    elif out is None:
        for _ in job.read_records(changes=True, on_wait=lambda: None):
            pass
    details = job.read_details(ScriptDetails)
    if out is None and details.out and job.state is JobState.COMPLETED and job.is_undelivered():
        _write_values(job, details)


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


def _write_values(job: RecordedJob, details: ScriptDetails) -> None:
    with closing(attach_on_mesh(job.peer, job.id, lambda _: None, only=details.only)) as handle:
        outcome, script, offer = handle.wait(), handle.script, installed_registry().offer
        assert outcome is not None and script is not None
        checked = compile_script(script.text, offer, script.filename).jobs[script.job]
        out, owner = Path(os.fsdecode(details.out)), ResultOwner(job.id, job.find_title())
        if errors := collect(outcome, checked, offer.types, out, details.only, owner).errors:
            raise CommandError(errors[0], code=ExitCode.FAILED)
