"""`attach`, `result` and `resume` for a job whose results are written by its kind, such as a render."""

import os
from contextlib import closing
from pathlib import Path

from meshwit.cli.interrupts import Interrupts, watch
from meshwit.cli.output.incidents import Incidents
from meshwit.cli.output.watching import RecentEventFilter, make_watcher
from meshwit.cli.result_options import ResultOptions
from meshwit.cli.run_job import report_peer_errors
from meshwit.client import console
from meshwit.client.connection.control_client import ControlClient
from meshwit.client.delivery.kinds import deliver_home, find_delivery
from meshwit.client.delivery.recorded_job import RecordedJob
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.jobs.job_placement import attach_on_mesh
from meshwit.client.jobs.results import RETURNED
from meshwit.lazy import lazy_module
from meshwit.model.activity_warnings import LOST_CODE
from meshwit.model.delivery import JobKind
from meshwit.model.display_text import sanitize
from meshwit.outcome import JobState
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.views import JobView
from meshwit.peer.delivery.missing_folders import describe_missing_folder

_map_delivery = lazy_module("meshwit.client.executor.map_delivery")


def follow_delivered(
    client: ControlClient, view: JobView, options: ResultOptions, home: Path | None, *, fetches: bool
) -> int | None:
    """Follow a job to its end, and write its results. Returns the exit code; None if the user stopped following."""
    with make_watcher(options) as shown, Interrupts() as interrupts, report_peer_errors():
        watching = Incidents(RecentEventFilter(shown, view.elapsed_s))
        with closing(attach_on_mesh(client, view.id, watching, watching.say, only=[RETURNED], home=home)) as handle:
            outcome = watch(handle, interrupts, watching.lost)
    if outcome is None:
        return None
    if outcome.state is JobState.HELD:
        raise CommandError(f"{view.label} is held: {outcome.error and outcome.error.message}", code=ExitCode.FAILED)
    losses = (note.text for note in watching.notes if note.code == LOST_CODE and note.at < view.elapsed_s)
    for line in () if options.quiet else (*losses, *watching.borrowed.lines()):
        console.say(sanitize(line))
    job = write_results(client, view, options.given_out, fetches=fetches, quiet=options.quiet)
    if options.given_out is not None:
        accept_as_delivered(client, view, quiet=options.quiet)
    return find_delivery(job.terms.kind).report(job, as_json=options.as_json)


def accept_as_delivered(client: ControlClient, view: JobView, *, quiet: bool) -> None:
    """After all results were written to another folder: stop waiting for a destination that cannot take them."""
    if not any(now.undelivered for now in client.jobs_like(view.id)):
        return
    job = RecordedJob(client, view.id)
    if (
        job.is_home
        and job.terms.folder
        and (describe_missing_folder(job.terms) or (view.undelivered and not view.is_arriving))
    ):
        job.confirm_elsewhere()
        if not quiet:
            folder = os.fsdecode(job.terms.folder)
            console.say(sanitize(f"it no longer waits for {folder}; to write there later: meshwit result {job.id}"))


def write_folder(client: ControlClient, view: JobView, options: ResultOptions) -> None:
    """Make sure that the changes of an ended script have reached its folder, or write them to `--out`."""
    me = client.mesh().me
    is_own = view.submitter_id in {me.id, *(member.id for member in client.peers() if member.own)}
    is_wanted = view.submitter_id == me.id or options.given_out is not None
    try:
        has_folder = is_own and is_wanted and RecordedJob(client, view.id).terms.manifest is not None
    except PeerError:  # its results have expired, which the report says
        return
    if has_folder:
        write_results(client, view, options.given_out, fetches=False, quiet=options.quiet)


def write_results(client: ControlClient, view: JobView, out: Path | None, *, fetches: bool, quiet: bool) -> RecordedJob:
    """Write the results of a job that has ended. Raises CommandError and PeerError.

    Args:
        fetches: on another device than the submitter's, the current folder is the default for `out`, unless the
            job's files could have any name.
    """
    job = RecordedJob(client, view.id)
    destination = os.fsdecode(job.terms.folder)
    is_destination = out is None or (out.is_dir() and os.path.isdir(destination) and out.samefile(destination))
    try:
        if job.terms.kind == JobKind.MAP and (fetches or out is not None):  # first, since its files may fail
            _map_delivery.save_values(job, out or Path())
            job.rewind()
        if job.is_home and destination and is_destination:
            deliver_home(job)
            note = "" if out is not None or _is_current(destination) else f"its files are in {destination}"
        elif out is not None or (fetches and job.terms.manifest is None):
            find_delivery(job.terms.kind).deliver(job, out or Path())
            note = ""
        else:
            note = destination and f"its files go to {destination} on {view.submitter}; --out FOLDER writes them here"
    except OSError as reason:
        raise CommandError(f"the results cannot be written: {reason}", code=ExitCode.FAILED) from None
    if note and not quiet:
        console.say(sanitize(note))
    return job


def _is_current(folder: str) -> bool:
    return os.path.isdir(folder) and os.path.samefile(folder, os.curdir)
