"""The `KindDelivery` of trainings: the changes to their folder."""

import json
import os
from pathlib import Path

from meshwit.client import console
from meshwit.client.delivery.folder_delivery import deliver_folder, list_notes
from meshwit.client.delivery.recorded_job import RecordedJob
from meshwit.client.delivery.recorded_time import read_time
from meshwit.client.errors import ExitCode
from meshwit.model.display_text import sanitize
from meshwit.outcome import JobState
from meshwit.reporting.closing_line import format_closing
from meshwit.workspace.ahead.file_capture import LOGS_PREFIX
from meshwit.workspace.paths import remove_tree


def deliver(job: RecordedJob, out: Path | None) -> None:
    """See `KindDelivery`."""
    deliver_folder(job, out)
    for logs in Path(os.fsdecode(job.terms.folder)).glob(f"{LOGS_PREFIX}{job.id}*") if out is None else ():
        if job.state is JobState.COMPLETED:  # a leading process was killed here
            remove_tree(logs)


def report(job: RecordedJob, *, as_json: bool) -> ExitCode:
    """See `KindDelivery`."""
    for _ in job.read_items():
        pass
    assert job.state is not None
    for note in list_notes(job):
        console.say(sanitize(f"warning: {note}"))
    if as_json:
        print(
            json.dumps({"id": job.id, "state": job.state.value, "error": {"message": job.error} if job.error else None})
        )
    elif job.error:
        console.say(sanitize(f"error: {job.error}"))
    elif job.state is JobState.COMPLETED:
        console.say(format_closing(job.state.value, read_time(job)))
    return {JobState.COMPLETED: ExitCode.COMPLETED, JobState.CANCELLED: ExitCode.CANCELLED}.get(
        job.state, ExitCode.FAILED
    )
