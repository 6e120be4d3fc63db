"""`meshwit result`: print and write the results of a finished job, as `meshwit run` does."""

from pathlib import Path
from typing import Annotated

import click

from meshwit.cli.command_line import CommandLine, Option
from meshwit.cli.followed_job import follow_attached, no_leader_error, wait_for_leader
from meshwit.cli.job_names import JobName, find_job_with_warning
from meshwit.cli.local_peer import AsJson, Home, On, report_errors
from meshwit.cli.peer_selection import peer_for_jobs
from meshwit.cli.result_options import Only, Out, Quiet, ResultOptions
from meshwit.client.errors import CommandError, ExitCode
from meshwit.peer.control.views import UNFINISHED

app = CommandLine()


@app.command()
def result(
    job: JobName,
    out: Out = None,
    only: Only = None,
    wait: Annotated[bool, Option("--wait", help="Wait until the job has ended.")] = False,
    as_json: AsJson = False,
    quiet: Quiet = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Print the results of a finished job, and write those that are files."""
    with report_errors(as_json), peer_for_jobs(home, on) as client:
        meant, ambiguity = find_job_with_warning(job, client)
        meant = wait_for_leader(client, meant) if wait else meant
        if meant.state in ("interrupted", "held"):
            raise no_leader_error(meant)
        if meant.state in UNFINISHED and not wait:
            far = f": {meant.done:,} of {meant.total:,} items" if meant.total else ""
            hint = f"wait for it: meshwit result {meant.id} --wait\nor follow it: meshwit attach {meant.id}"
            raise CommandError(f"{meant.label} has not ended{far}", hint, ExitCode.FAILED)
        options = ResultOptions(tuple(only or ()), out or Path(), as_json, quiet=quiet, given_out=out)
        code = follow_attached(client, meant, options, home, ambiguity=ambiguity, fetches=True, is_awaited=wait)
    raise click.exceptions.Exit(code)
