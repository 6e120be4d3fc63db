"""`meshwit cancel`: cancel a job."""

import json
import sys

from meshwit.cli.command_line import CommandLine
from meshwit.cli.job_names import JobName, find_job
from meshwit.cli.local_peer import AsJson, Home, On, report_errors
from meshwit.cli.peer_selection import peer_for_jobs, warn_if_isolated
from meshwit.client.device.peer_names import sanitize_name
from meshwit.client.errors import CommandError
from meshwit.peer.control.views import UNFINISHED

app = CommandLine()


@app.command()
def cancel(job: JobName, as_json: AsJson = False, on: On = "", home: Home = None) -> None:
    """Cancel a job within a second, on all peers. The results so far are kept, see `meshwit result`."""
    with report_errors(as_json), peer_for_jobs(home, on) as client:
        meant = find_job(job, client)
        if meant.state not in UNFINISHED:
            raise CommandError(f"{meant.label} has ended: it is {meant.state}", f"see: meshwit result {meant.id}")
        client.cancel_job(meant.id)
        warn_if_isolated(client, meant)
        if any(each.name == meant.submitter and each.state == "dead" for each in client.peers()):
            alone = "may have continued alone: its changes to files remain, but are missing from the result"
            print(f"{sanitize_name(meant.submitter)} is unreachable, and {alone}", file=sys.stderr)
    if as_json:
        print(json.dumps({"cancelled": meant.name, "id": meant.id}))
    elif meant.state == "scheduled":
        print(f"{meant.label} is no longer scheduled", file=sys.stderr)
    else:
        print(f"{meant.label} is cancelled; its results so far: meshwit result {meant.id}", file=sys.stderr)
