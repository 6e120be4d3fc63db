"""`meshwit resume`: continue a job that is paused, has lost its leader, waits for a decision, or has failed items."""

import json
import sys
from pathlib import Path
from typing import Annotated

import click

from meshwit.cli.command_line import CommandLine, Option
from meshwit.cli.followed_job import decide_hint, describe_wait, follow_attached, question
from meshwit.cli.job_names import JobName, find_job
from meshwit.cli.local_peer import Home, On, report_errors
from meshwit.cli.option_values import read_ranges
from meshwit.cli.peer_selection import peer_for_jobs
from meshwit.cli.result_options import AsJsonEvents, Only, Quiet, ResultOptions, Watch, check_result_options
from meshwit.client.connection.control_client import ControlClient
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.jobs.result_folders import choose_result_folder
from meshwit.lazy import lazy_module
from meshwit.model.delivery import JobKind
from meshwit.peer.control.api import JobView
from meshwit.peer.control.views import UNFINISHED
from meshwit.peer.jobs.stream_summaries import describe_remedy
from meshwit.workspace.commits.journal import list_journals

app = CommandLine()


@app.command()
def resume(
    job: JobName,
    again: Annotated[bool, Option("--again", help="Retry items that may already have run.")] = False,
    skip: Annotated[bool, Option("--skip", help="Mark items that may already have run as failed.")] = False,
    items: Annotated[
        str, Option(metavar="ITEMS", help="Recompute these items (from 0) or runs (from 1): 3,10-12.")
    ] = "",
    out: Annotated[
        Path | None, Option(metavar="FOLDER", help="Output folder; by default that of the original run.")
    ] = None,
    only: Only = None,
    as_json: AsJsonEvents = False,
    watch: Watch = False,
    quiet: Quiet = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Resume a paused job, or start a scheduled one now.

    Any other job is resumed from this device and followed. A cancelled job computes its remaining items. A failed or
    completed job recomputes its failed and skipped items, and the steps that depend on them.
    """
    options = check_result_options(
        ResultOptions(tuple(only or ()), out or Path(), as_json, watch, quiet, given_out=out)
    )
    if again and skip:
        raise CommandError("--again and --skip cannot be used together")
    with report_errors(as_json), peer_for_jobs(home, on) as client:
        meant = find_job(job, client)
        decision = True if again else False if skip else None
        _check(meant, decision)
        if items and meant.state in UNFINISHED:
            raise CommandError(f"--items needs a job that has ended, and {meant.label} is {meant.state}")
        if meant.state == "paused":
            code: int = _resume_and_follow(client, meant, as_json)
        elif meant.program:
            code = _resume_program(client, meant, has_items=bool(items), as_json=as_json)
        else:
            first = int(meant.kind == JobKind.EACH)
            if first and 0 in read_ranges(items, "run"):
                raise CommandError("the runs of `each` count from 1")
            client.resume_job(meant.id, decision, [item - first for item in read_ranges(items, "item")] or None)
            options = options._replace(out=choose_result_folder(meant.id, out, quiet=quiet))
            if meant.state == "held" and not meant.to_decide and not quiet:
                print(f"{question(meant)}; {describe_wait(meant)}. Ctrl-C ends this wait only", file=sys.stderr)
            code = follow_attached(client, meant, options, home, resumed=meant.state not in UNFINISHED)
    raise click.exceptions.Exit(code)


def _resume_program(client: ControlClient, job: JobView, *, has_items: bool, as_json: bool) -> int:
    if job.kind != JobKind.EACH or job.submitter_id != client.mesh().me.id:
        raise CommandError(f"{job.label} ran in a process on {job.submitter}", describe_remedy(job))
    if has_items:
        raise CommandError("--items needs a detached job", "without it, all runs that have not succeeded run again")
    code: int = lazy_module("meshwit.client.each.saved_commands").resume_command(client.folder, job.id, as_json=as_json)
    return code


def _resume_and_follow(client: ControlClient, job: JobView, as_json: bool) -> ExitCode:
    client.resume_job(job.id)
    if as_json:
        print(json.dumps({"resumed": job.name, "id": job.id}))
    else:
        print(f"{job.label} continues; follow it: meshwit attach {job.id}", file=sys.stderr)
    return ExitCode.COMPLETED


def _check(job: JobView, decision: bool | None) -> None:
    """Raises CommandError if the job cannot be continued like this."""
    if job.state == "running":
        raise CommandError(f"{job.label} is already running", f"follow it: meshwit attach {job.id}")
    if any(journal.header.job == job.id and journal.is_undone for journal in list_journals()):
        raise CommandError(f"{job.label} was undone, so the files of its finished items are gone", "start it again")
    if job.to_decide and decision is None:
        raise CommandError(f"{job.label} is waiting for a decision: {question(job)}", decide_hint(job))
    if job.state == "paused" and decision is not None:
        raise CommandError(f"{job.label} is only paused: there is nothing to decide", f"meshwit resume {job.id}")
