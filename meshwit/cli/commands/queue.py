"""`meshwit queue`: show each person's unfinished jobs in order, or change one."""

import sys
from typing import Annotated

import msgspec

from meshwit.cli.command_line import Argument, CommandLine, Option
from meshwit.cli.commands.jobs import format_state
from meshwit.cli.job_names import find_job
from meshwit.cli.local_peer import AsJson, Home, On, report_errors
from meshwit.cli.output.columns import format_table
from meshwit.cli.peer_selection import peer_for_jobs
from meshwit.client.errors import CommandError
from meshwit.model.display_text import one_line
from meshwit.peer.control.views import JobView, QueueView
from meshwit.reporting.incidents import format_waiting

app = CommandLine()

HEADERS = ("owner", "id", "job", "priority", "state", "slots", "done", "note")


@app.command()
def queue(
    job: Annotated[str, Argument(metavar="[JOB]", help="Id, name or title of the job to show or change.")] = "",
    title: Annotated[str | None, Option(metavar="TEXT", help="New title.")] = None,
    priority: Annotated[int | None, Option(metavar="N", help="New priority among its owner's jobs.")] = None,
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Show each person's unfinished jobs in the order in which they run, and what they wait for."""
    is_change = title is not None or priority is not None
    with report_errors(as_json), peer_for_jobs(home, on) as client:
        if job:
            meant = find_job(job, client)
            found = QueueView([client.edit_job(meant.id, title, priority) if is_change else meant])
        elif is_change:
            raise CommandError("name the job to change", "meshwit queue JOB --priority 5")
        else:
            found = client.queue()
    if as_json:
        print(msgspec.json.encode(found).decode())
    elif found.jobs:
        print("\n".join(format_table(HEADERS, list(map(_cells, found.jobs)), right=("priority", "slots", "done"))))
    else:
        print("the queue is empty", file=sys.stderr)


def _cells(job: JobView) -> tuple[str, ...]:
    done = f"{job.done:,}/{job.total:,}" if job.total else ""
    note = "; ".join(filter(None, (format_waiting(job.waiting, job.starts_at), job.note)))
    cells = job.owner, job.id, job.title or job.name, str(job.priority), format_state(job), str(job.slots), done, note
    return tuple(one_line(each, 400) for each in cells)
