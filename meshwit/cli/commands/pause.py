"""`meshwit pause`: finish the running tasks of a job, and start no new ones."""

import json
import sys

from meshwit.cli.command_line import CommandLine
from meshwit.cli.job_names import JobName, find_job
from meshwit.cli.local_peer import AsJson, Home, On, report_errors
from meshwit.cli.peer_selection import peer_for_jobs, warn_if_isolated
from meshwit.client.errors import CommandError

app = CommandLine()


@app.command()
def pause(job: JobName, as_json: AsJson = False, on: On = "", home: Home = None) -> None:
    """Pause a job: running tasks finish, and no new ones start until `meshwit resume`."""
    with report_errors(as_json), peer_for_jobs(home, on) as client:
        meant = find_job(job, client)
        if meant.state == "paused":
            raise CommandError(f"{meant.label} is already paused", f"continue it: meshwit resume {meant.id}")
        if meant.state != "running":
            raise CommandError(f"{meant.label} is not running: it is {meant.state}")
        client.pause_job(meant.id)
        warn_if_isolated(client, meant)
    if as_json:
        print(json.dumps({"paused": meant.name, "id": meant.id}))
    else:
        print(f"{meant.label} is paused; continue it: meshwit resume {meant.id}", file=sys.stderr)
