"""`meshwit explain`: explain a job's state or an item's placement."""

import contextlib
from pathlib import Path
from typing import Annotated

import msgspec

from meshwit.cli.command_line import Argument, CommandLine
from meshwit.cli.job_names import find_job
from meshwit.cli.local_peer import AsJson, Home, On, report_errors
from meshwit.cli.output.terminal import sanitize
from meshwit.cli.peer_selection import peer_for_jobs
from meshwit.client import console
from meshwit.client.errors import CommandError
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.views import SCHEDULED, JobView
from meshwit.peer.protocol.items import first_number
from meshwit.workspace import attempt_log
from meshwit.workspace.wasted_work import WastedWork

app = CommandLine()


@app.command()
def explain(
    job: Annotated[
        str | None, Argument(metavar="[JOB]", help="Job id, id prefix, name or title. By default this device's latest.")
    ] = None,
    item: Annotated[
        int | None, Argument(metavar="[ITEM]", min=0, help="The item's number in its step, or a run's number.")
    ] = None,
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Explain why a job is waiting, or why a Grid item ran where it did: the eligible peers and the choice made.

    For a whole job, also divide the time of each device into work, start-up, transfer and repeats.

    On the device that started a job, also list what each attempt of a run read and wrote, and why it was repeated
    or missed the cache, and which devices used a file view.
    """
    with report_errors(as_json):
        meant, lines = explain_job(_find_latest_job(home, on) if job is None else job, item, home, on)
    if as_json:
        print(msgspec.json.encode({"job": meant, "item": item, "lines": lines}).decode())
    else:
        print("\n".join(sanitize(line) for line in lines))


def _find_latest_job(home: Path | None, on: str) -> str:
    """Choose the job that this device has started last, and name it. One that no peer has led has only its log."""
    views: list[JobView] = []
    with contextlib.suppress(CommandError, PeerError), peer_for_jobs(home, on) as client:
        me, views = client.mesh().me.name, client.jobs()
    logged_at, job = attempt_log.find_latest_log()  # only now, since the peer may have another cache folder
    started = (view for view in views if view.submitter == me and view.state != SCHEDULED)
    latest, label = max(started, key=lambda view: view.started, default=None), ""
    if latest and (latest.started > logged_at or any(view.id == job for view in views)):
        job, label = latest.id, f" ({latest.label})"
    if not job:
        raise CommandError("this device has started no job that can be explained", "list the others: meshwit jobs")
    console.say(sanitize(f"the latest job is {job}{label}"))
    return job


def explain_placement(job: str, item: int | None, home: Path | None, on: str) -> tuple[str, list[str]]:
    """Return the job's id and its leader's explanation. Raises CommandError and PeerError."""
    meant = job
    try:
        with peer_for_jobs(home, on) as client:
            view = find_job(job, client)
            meant, first = view.id, first_number(view.kind, is_attached=view.program)
            lines = client.explain(meant, item and item - first)
            if item and first:
                lines = [line.replace(f"item {item - first}", f"run {item}") for line in lines]
    except CommandError, PeerError:  # peers do not keep the jobs of `each` and of Python calls
        if not (meant := attempt_log.find_logged_job(meant)):
            raise
        lines = []
    return meant, lines


def explain_job(job: str, item: int | None, home: Path | None, on: str) -> tuple[str, list[str]]:
    """Return the job's id and the lines of its explanation. Raises CommandError and PeerError."""
    meant, lines = explain_placement(job, item, home, on)
    attempts = list(attempt_log.read_attempts(meant))
    if item is None:
        lines += (f"{each.device} was left out: {each.left_out}" for each in attempts if each.left_out)
        lines += dict.fromkeys(each.note for each in attempts if each.note)  # a resumed job adds its own
        lines += WastedWork(attempts).explain()
    else:
        matching = (each for each in attempts if each.item == item and not (each.left_out or each.note))
        lines += (line for attempt in matching for line in attempt.describe())
    return meant, lines or ["no item was repeated" if item is None else f"no attempt of item {item} is recorded"]
