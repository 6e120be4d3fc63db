"""Writes the recorded changes of a job to its own folder, or the files that it has left to another one."""

import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from meshwit.client import console
from meshwit.client.delivery.kinds import deliver_home
from meshwit.client.delivery.recorded_job import RecordedJob
from meshwit.client.errors import CommandError, ExitCode
from meshwit.files.file_authors import Author
from meshwit.model.delivery import JobKind
from meshwit.model.display_text import count_text
from meshwit.outcome import JobState
from meshwit.peer.delivery.file_notes import NoteTopic, read_notes, store_notes
from meshwit.peer.replication.records import ChangesRecord
from meshwit.workspace.ahead import change_log
from meshwit.workspace.ahead.change_delivery import FolderArrival, export_changes
from meshwit.workspace.ahead.change_log import ChangeLog, LogReader
from meshwit.workspace.ahead.change_sets import ChangeSet, FolderState, RecordedRun, decode_sets
from meshwit.workspace.ahead.losing_terms import list_overruled
from meshwit.workspace.ahead.manifest import load_manifest
from meshwit.workspace.commits.destination import Destination
from meshwit.workspace.entries import StoredContent
from meshwit.workspace.paths import display_path

REPEATS_AT_ONCE: Final = 6000
"""More items would not fit into one request."""


class PartialExportError(CommandError):
    """Reports that the files of a job were written to another folder, except some that only its submitter gets."""


def read_sets(job: RecordedJob) -> Iterator[ChangeSet]:
    """The change sets of a job until it has ended; some may come twice. Raises PeerError and ValueError."""
    for _, record in job.read_records(changes=True, on_wait=lambda: None):
        if isinstance(record.body, ChangesRecord):
            yield from decode_sets(record.body.sets)


def deliver_folder(job: RecordedJob, out: Path | None, on_run: Callable[[RecordedRun], None] = lambda _: None) -> None:
    """As `KindDelivery.deliver`, for a job with a manifest. `on_run` gets each last try that counts, at least once."""
    try:
        if out is None:
            _apply(job, on_run)
        else:
            _export(job, out, on_run)
    except ValueError as reason:
        raise CommandError(f"the files cannot be written: {reason}", code=ExitCode.FAILED) from None


def list_notes(job: RecordedJob) -> list[str]:
    """What the delivery to this device reports about files."""
    if not job.is_home:
        return []
    # A stored delivery may have its notes only in the change log.
    return list(read_notes(job.state_folder)) or _list_conflicts(job)


def _list_conflicts(job: RecordedJob) -> list[str]:
    return [note for logged in LogReader(job.state_folder / change_log.FILE).read() for note in logged.notes]


def _apply(job: RecordedJob, on_run: Callable[[RecordedRun], None]) -> None:
    assert job.terms.manifest is not None
    follows = load_manifest(StoredContent(*job.terms.manifest), job.store).follows
    if follows and any(view.undelivered for view in job.peer.jobs_like(follows)):
        deliver_home(RecordedJob(job.peer, follows))
    folder = Path(os.fsdecode(job.terms.folder))
    log = ChangeLog(job.state_folder / change_log.FILE, folder, job.store)
    destination = Destination(folder, job.store, job.id, job.find_title())
    author, is_each = Author.since(job.id, job.find_start()), job.terms.kind == JobKind.EACH
    arrival = FolderArrival(log, destination, job.store, job.fetch, author, may_reject=is_each)
    repeated: set[int] = set()
    while True:
        for change_set in read_sets(job):
            arrival.add(change_set)
            if (run := change_set.run) and not run.is_retried and change_set.stamp not in log.rejected_sets:
                on_run(run)
        items = sorted({run.item for run in log.rejected.values()} - repeated)[:REPEATS_AT_ONCE]
        if not items or job.state is not JobState.COMPLETED:
            break
        repeated.update(items)
        job.peer.resume_job(job.id, items=items)
    # The sets so far may be those of several leaders. A new read gives only the winner's.
    overruled = list_overruled(log, read_sets(job), job.store) if job.has_had_other_leaders else []
    store_notes(job.state_folder, NoteTopic.CHANGES, [*_list_conflicts(job), *overruled])


def _export(job: RecordedJob, out: Path, on_run: Callable[[RecordedRun], None]) -> None:
    out.mkdir(parents=True, exist_ok=True)
    state, out = FolderState(job.store), out.resolve()
    for change_set in read_sets(job):
        state.add(change_set)
        if change_set.run and not change_set.run.is_retried:
            on_run(change_set.run)
    home = f"see {display_path(job.terms.folder)} on the device that submitted it"
    if state.is_incomplete:
        raise CommandError("the job ran programs in place, so not all of its files are known", home, ExitCode.FAILED)
    destination = Destination(out, job.store, job.id, job.find_title())
    missing = export_changes(state, out, destination, job.store, job.fetch)
    if count := destination.kept_files:
        console.say(f"{count_text(count, 'file')} replaced; to restore: meshwit undo {job.id}")
    if missing:
        files = f"{count_text(len(missing), 'file')}, such as {display_path(missing[0])}"
        message = f"written, except for what is outside the job's folder or was too large to record: {files}"
        raise PartialExportError(message, home, ExitCode.FAILED)
