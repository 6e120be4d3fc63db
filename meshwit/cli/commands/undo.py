"""`meshwit undo`: reverse what the programs and Python calls of a job did to files."""

from __future__ import annotations

import json
import time
from typing import Annotated

from meshwit.blob import size_text
from meshwit.cli.command_line import Argument, CommandLine, Option
from meshwit.cli.local_peer import AsJson, report_errors
from meshwit.client import console
from meshwit.client.errors import CommandError
from meshwit.model.display_text import count_text, one_line
from meshwit.workspace.commits import undo as journals
from meshwit.workspace.commits.journal import FolderJournal, recover

app = CommandLine()


@app.command()
def undo(
    job: Annotated[str, Argument(metavar="JOB", help="Job id, id prefix or title. Without one, lists jobs.")] = "",
    dry_run: Annotated[bool, Option("--dry-run", help="Count the files, and change nothing.")] = False,
    forget: Annotated[bool, Option("--forget", help="Delete what is kept for the job, to free the space.")] = False,
    as_json: AsJson = False,
) -> None:
    """Restore the files that a job's programs replaced, moved or deleted, and remove those that they created.

    Files that were changed afterwards stay as they are. Runs that worked in place are not covered. Run this on the
    device that started the job; it needs no peer.
    """
    with report_errors(as_json):
        try:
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


def _list_jobs(*, as_json: bool) -> None:
    rows = []
    for journal, started in journals.list_jobs():
        job, title, kept = journal.header.job, journal.header.title, journals.count_kept_bytes(journal)
        rows.append({"id": job, "title": title, "folder": str(journal.folder), "started": started, "kept_bytes": kept})
        if not as_json:
            when = time.strftime("%Y-%m-%d %H:%M", time.localtime(started))
            what = one_line(f"{title or 'a job'} in {journal.folder}", 300)
            console.show(f"{job}  {when}  {size_text(kept):>9} kept  {what}")
    if as_json:
        console.show(json.dumps({"jobs": rows}))
    elif not rows:
        console.say(f"no job has changed files on this device in the last {journals.KEPT_DAYS} days")


def _find_journals(job: str) -> list[FolderJournal]:
    found = [
        journal
        for journal, _ in reversed(journals.list_jobs())
        if journal.header.job.startswith(job) or journal.header.title.casefold() == job.casefold()
    ]
    if len(ids := {journal.header.job for journal in found}) > 1:
        raise CommandError(f"`{job}` may be any of {len(ids)} jobs", "`meshwit undo` lists their ids")
    if not found:
        message = f"no changes of the job {job} are recorded on this device"
        raise CommandError(message, "`meshwit undo` lists the jobs that can be undone")
    for journal in found:
        if not journal.folder.is_dir():
            raise CommandError(f"the job's folder {journal.folder} is not there", "connect its disk, or move it back")
    return found


def _forget(found: list[FolderJournal], *, as_json: bool) -> None:
    size = sum(map(journals.count_kept_bytes, found))
    for journal in found:
        journals.forget_job(journal)
    if as_json:
        console.show(json.dumps({"id": found[0].header.job, "freed_bytes": size}))
    else:
        console.say(f"freed {size_text(size)}; the job can no longer be undone")


def _reverse(found: list[FolderJournal], *, dry_run: bool, as_json: bool) -> None:
    reports = [journals.undo_job(journal, dry_run=dry_run) for journal in found]
    restored, removed = sum(report.restored for report in reports), sum(report.removed for report in reports)
    notes = [note for report in reports for note in report.notes]
    if as_json:
        console.show(json.dumps({"id": found[0].header.job, "restored": restored, "removed": removed, "notes": notes}))
        return
    for note in notes:
        console.say(one_line(note, 2000))
    verbs = ("would restore", "remove") if dry_run else ("restored", "removed")
    console.say(f"{verbs[0]} {count_text(restored, 'file')} and {verbs[1]} {count_text(removed, 'new file')}")
