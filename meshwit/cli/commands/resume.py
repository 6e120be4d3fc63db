"""`meshwit resume`: continue a job that is paused, has lost its leader, waits for a decision, or has failed items."""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Annotated

import click

from meshwit.cli.command_line import CommandLine, Option
from meshwit.cli.followed_job import decide_hint, follow_attached, question, until_back
from meshwit.cli.job_names import JobName, find_job
from meshwit.cli.local_peer import Home, On, errors_reported
from meshwit.cli.peer_to_ask import peer_for_jobs
from meshwit.cli.result_options import AsJsonEvents, Only, Quiet, ResultOptions, Watch, checked
from meshwit.cli.run_options import parse_ranges
from meshwit.client.connection.control_client import ControlClient
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.jobs.result_folders import out_of
from meshwit.peer.control.api import JobView
from meshwit.peer.control.views import UNFINISHED

app = CommandLine()


@app.command()
def resume(
    job: JobName,
    again: Annotated[bool, Option("--again", help="Retry items that may already have run.")] = False,
    skip: Annotated[bool, Option("--skip", help="Mark items that may already have run as failed.")] = False,
    items: Annotated[str, Option(metavar="ITEMS", help="Compute these items again, counted from 0: 3,10-12.")] = "",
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
    """Resume a paused job. Any other job is resumed from this device and followed: a cancelled job computes the
    rest, a failed or completed one what failed or was skipped and what depends on it. A scheduled job starts now."""
    options = checked(ResultOptions(tuple(only or ()), out or Path(), as_json, watch, quiet, given_out=out))
    if again and skip:
        raise CommandError("--again and --skip cannot be used together")
    with errors_reported(as_json), peer_for_jobs(home, on) as client:
        meant = find_job(job, client)
        decision = True if again else False if skip else None
        _check(meant, decision)
        if items and meant.state in UNFINISHED:
            raise CommandError(f"--items needs a job that has ended, and {meant.label} is {meant.state}")
        if meant.state == "paused":
            code: int = _go_on(client, meant, as_json)
        else:
            client.resume_job(meant.id, decision, parse_ranges(items, "item") or None)
            options = options._replace(out=out_of(meant.id, out, quiet=quiet))
            if meant.state == "held" and not meant.to_decide and not quiet:
                print(f"{question(meant)}; {until_back(meant)}. Ctrl-C ends this wait only", file=sys.stderr)
            code = follow_attached(client, meant, options, home, resumed=meant.state not in UNFINISHED)
    raise click.exceptions.Exit(code)


def _go_on(client: ControlClient, job: JobView, as_json: bool) -> ExitCode:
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
    if job.to_decide and decision is None:
        raise CommandError(f"{job.label} is waiting for a decision: {question(job)}", decide_hint(job))
    if job.state == "paused" and decision is not None:
        raise CommandError(f"{job.label} is only paused: there is nothing to decide", f"meshwit resume {job.id}")
