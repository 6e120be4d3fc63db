"""`meshwit undo`: reverse what a job did to files."""

import contextlib
import json
import os
import time
from pathlib import Path
from typing import Annotated

import click

from meshwit.blob import size_text
from meshwit.cli.command_line import Argument, CommandLine, Option
from meshwit.cli.local_peer import AsJson, report_errors
from meshwit.client import console
from meshwit.client.connection.control_client import find_all
from meshwit.client.errors import CommandError, ExitCode
from meshwit.model.display_text import count_text, one_line
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.views import RUNS, UNFINISHED
from meshwit.workspace.commits import undo as journals
from meshwit.workspace.commits.job_reversal import describe_obstacle, undo_job
from meshwit.workspace.commits.journal import FolderJournal, recover
from meshwit.workspace.commits.journal_folders import folder_key

app = CommandLine()


@app.command()
def undo(
    job: Annotated[str, Argument(metavar="JOB", help="Job id, id prefix or title. Without one, lists jobs.")] = "",
    dry_run: Annotated[bool, Option("--dry-run", help="Count the files, and change nothing.")] = False,
    forget: Annotated[bool, Option("--forget", help="Delete what is kept for the job, to free the space.")] = False,
    as_json: AsJson = False,
) -> None:
    """Restore the files that a job replaced, moved or deleted, and remove those that it created.

    Files that were changed afterwards stay as they are, and so do those that were overwritten in place without being
    named. The command then says what is missing, and exits with 1. Run it on the device that started the job; it needs
    no peer.
    """
    with report_errors(as_json):
        try:
            _repair_headers()
            recover()
            journals.prune()
            if not job:
                if forget or dry_run:
                    raise CommandError("name the job", "`meshwit undo` lists them")
                _list_jobs(as_json=as_json)
            elif forget and not dry_run:
                _forget(_find_journals(job), as_json=as_json)
            else:
                _reverse(_find_journals(job), dry_run=dry_run, as_json=as_json)
        except BrokenPipeError:
            raise
        except OSError as reason:
            message = f"{reason.filename}: {reason.strerror}" if reason.filename else str(reason)
            raise CommandError(message, "run the command again to continue") from None


def _repair_headers() -> None:
    """A power cut may have emptied the header of a journal. Its name still shows whether it is for this folder."""
    for journal, _ in journals.list_jobs():
        if not journal.has_header and journal.path.suffix == f".{folder_key(Path.cwd())}":
            FolderJournal.create(Path.cwd(), journal.header.job, "", journal.path)


def _list_jobs(*, as_json: bool) -> None:
    rows = []
    for journal, started in journals.list_jobs():
        job, title, kept = journal.header.job, journal.header.title, journals.count_kept_bytes(journal)
        rows.append(
            {
                "id": job,
                "title": title,
                "folder": os.fsdecode(journal.header.folder),
                "started": started,
                "kept_bytes": kept,
            }
        )
        if not as_json:
            when = time.strftime("%Y-%m-%d %H:%M", time.localtime(started))
            what = one_line(
                f"{title or 'a job'} in {journal.folder}" if journal.has_header else describe_obstacle(journal), 300
            )
            console.show(f"{job}  {when}  {size_text(kept):>9} kept  {what}{' (undone)' * journal.is_undone}")
    if as_json:
        console.show(json.dumps({"jobs": rows}))
    elif not rows:
        console.say(f"no job has changed files on this device in the last {journals.KEPT_DAYS} days")


def _find_journals(job: str) -> list[FolderJournal]:
    """As in other commands, a title stands for the latest job that has it."""
    known = [journal for journal, _ in journals.list_jobs()]
    titled = list(dict.fromkeys(one.header.job for one in known if one.header.title.casefold() == job.casefold()))
    ids = {*titled[-1:], *(journal.header.job for journal in known if journal.header.job.startswith(job))}
    if len(ids) > 1:
        raise CommandError(f"`{job}` may be any of {len(ids)} jobs", "`meshwit undo` lists their ids")
    if not ids:
        message = f"no changes of the job {job} are recorded on this device"
        raise CommandError(message, "`meshwit undo` lists the jobs that can be undone")
    if len(titled) > 1:
        console.say(f"this is {titled[-1]}, the latest of {len(titled)} such jobs; `meshwit undo` lists the others")
    found = [journal for journal in known if journal.header.job in ids]
    if all(journal.has_header and not journal.has_folder for journal in found):
        raise CommandError(describe_obstacle(found[0]))
    return found


def _describe_pending(job: str) -> list[str]:
    """Ask the running peers, if there are any, whether the job will change further files."""
    running, unusable = find_all()
    if unusable:
        return [f"the job may not have ended, but {unusable[0].error.message}; {unusable[0].error.hint}"]
    with contextlib.suppress(PeerError):
        for peer in running:
            for view in peer.client.jobs_like(job):
                if view.state in UNFINISHED and not (view.program and view.state not in RUNS):
                    return [f"the job has not ended; run `meshwit cancel {job}`, and then this command again"]
                if view.undelivered and view.submitter_id == peer.mesh.me.id:
                    return ["some results of the job have yet to arrive; run this command again when they have"]
    return []


def _forget(found: list[FolderJournal], *, as_json: bool) -> None:
    size = sum(map(journals.count_kept_bytes, found))
    for journal in found:
        journals.forget_job(journal)
    if as_json:
        console.show(json.dumps({"id": found[0].header.job, "freed_bytes": size}))
    else:
        console.say(f"freed {size_text(size)}; the job can no longer be undone")


def _reverse(found: list[FolderJournal], *, dry_run: bool, as_json: bool) -> None:
    job = found[0].header.job
    pending = _describe_pending(job)
    restored, removed, missing, hints = undo_job(found, dry_run=dry_run)
    notes, is_complete = [*missing, *pending, *hints], not (missing or pending)
    if as_json:
        counts = {"id": job, "restored": restored, "removed": removed}
        console.show(json.dumps(counts | {"notes": notes, "complete": is_complete}))
    else:
        for note in notes:
            console.say(one_line(note, 2000))
        verbs = ("would restore", "remove") if dry_run else ("restored", "removed")
        summary = f"{verbs[0]} {count_text(restored, 'file')} and {verbs[1]} {count_text(removed, 'new file')}"
        console.say(summary if is_complete else f"{summary}, but the undo is incomplete")
    if not is_complete:
        raise click.exceptions.Exit(ExitCode.FAILED)
