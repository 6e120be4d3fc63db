"""`meshwit attach`: follow a running job, wherever it was started."""

from pathlib import Path

import click

from meshwit.cli.command_line import CommandLine
from meshwit.cli.followed_job import follow_attached, no_leader_error, wait_for_leader
from meshwit.cli.job_names import JobName, find_job_with_warning
from meshwit.cli.local_peer import Home, On, report_errors
from meshwit.cli.peer_selection import peer_for_jobs
from meshwit.cli.result_options import AsJsonEvents, Only, Out, Quiet, ResultOptions, Watch, check_result_options

app = CommandLine()


@app.command()
def attach(
    job: JobName,
    out: Out = None,
    only: Only = None,
    as_json: AsJsonEvents = False,
    watch: Watch = False,
    quiet: Quiet = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Follow a job as `meshwit run` does, and write its results here. Ctrl-C stops following; the job continues."""
    options = check_result_options(
        ResultOptions(tuple(only or ()), out or Path(), as_json, watch, quiet, given_out=out)
    )
    with report_errors(as_json), peer_for_jobs(home, on) as client:
        meant, ambiguity = find_job_with_warning(job, client)
        meant = wait_for_leader(client, meant)
        if meant.state in ("interrupted", "held"):
            raise no_leader_error(meant)
        code = follow_attached(client, meant, options, home, ambiguity=ambiguity)
    raise click.exceptions.Exit(code)
