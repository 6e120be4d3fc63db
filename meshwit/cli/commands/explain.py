"""`meshwit explain`: explain a job's state or an item's placement."""

from __future__ import annotations

from typing import Annotated

import msgspec

from meshwit.cli.command_line import Argument, CommandLine
from meshwit.cli.job_names import JobName, find_job
from meshwit.cli.local_peer import AsJson, Home, On, errors_reported
from meshwit.cli.output.terminal import sanitize
from meshwit.cli.peer_to_ask import peer_for_jobs

app = CommandLine()


@app.command()
def explain(
    job: JobName,
    item: Annotated[int | None, Argument(metavar="[ITEM]", min=0, help="The item's number in its step.")] = None,
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Explain why a job is waiting, or why a Grid item ran where it did: the eligible peers and the choice made."""
    with errors_reported(as_json), peer_for_jobs(home, on) as client:
        meant = find_job(job, client)
        lines = client.explain(meant.id, item)
    if as_json:
        print(msgspec.json.encode({"job": meant.id, "item": item, "lines": lines}).decode())
    else:
        print("\n".join(sanitize(line) for line in lines))
