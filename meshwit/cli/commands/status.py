"""`meshwit status`: the state of the mesh, or of one job, in a few lines."""

import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, Annotated

import msgspec

from meshwit.cli.command_line import Argument, CommandLine
from meshwit.cli.commands.jobs import format_shares
from meshwit.cli.followed_job import GOES_ON, decide_hint, describe_awaited, describe_wait, override_hint, question
from meshwit.cli.job_names import find_job
from meshwit.cli.local_peer import AsJson, Home, On, report_errors
from meshwit.cli.output.columns import format_fields
from meshwit.cli.output.terminal import format_duration, one_line, sanitize
from meshwit.cli.peer_selection import peer_for_jobs
from meshwit.lazy import lazy_module
from meshwit.peer.control.api import JobView
from meshwit.reporting.incidents import format_waiting

if TYPE_CHECKING:
    from meshwit.cli import mesh_overview
else:
    mesh_overview = lazy_module("meshwit.cli.mesh_overview")

app = CommandLine()

PEERS_SHOWN = 20


@app.command()
def status(
    job: Annotated[str, Argument("JOB", "Job id, id prefix, name or title; omit it for the whole mesh.")] = "",
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Show an overview of the mesh: its devices, its jobs and what needs your attention.

    With JOB, show that job's progress, leader, standbys, the peers running its items, and any pending decision.
    """
    if not job:
        with report_errors(as_json):
            mesh_overview.print_overview(home, on, as_json=as_json)
        return
    with report_errors(as_json), peer_for_jobs(home, on) as client:
        meant = find_job(job, client)
    if as_json:
        print(msgspec.json.encode(meant).decode())
    else:
        print("\n".join(status_lines(meant)))


def status_lines(job: JobView) -> list[str]:
    """The facts about a job, one per line; unknown ones are left out."""
    return format_fields(list(_facts(job)))


def _facts(job: JobView) -> Iterator[tuple[str, str]]:
    started = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(job.started))
    yield "job", f"{job.name} of {job.file}" if job.file else job.name
    yield "id", job.id
    yield "title", job.title
    yield from (("command", sanitize(line)) for line in job.command.splitlines())
    yield "folder", sanitize(job.folder)
    yield "owner", job.owner
    yield "priority", str(job.priority or "")
    if job.state == "scheduled":
        yield "state", f"scheduled, submitted {started}"
    else:
        yield "state", f"{job.state}, {format_duration(job.elapsed_s)}, started {started}"
    yield "queue", format_waiting(job.waiting, job.starts_at)
    if job.undelivered:
        due = "fetched" if job.kind == "map" else f"delivered to {job.submitter}"
        kept = f"not {due} yet, and kept until then; to fetch them: meshwit result {job.id} --out FOLDER"
        yield "results", "arriving on this device" if job.is_arriving else kept
    yield "note" if job.undelivered else "schedule", one_line(job.note, 400)
    yield from (("files", one_line(note, 2000)) for note in job.file_notes)
    yield "items", f"{job.done:,} of {job.total:,} of the current step" if job.total else ""
    if job.failed:
        where = f"see: meshwit items {job.id}, or meshwit logs {job.id}"
        yield "failed", f"{job.failed:,} item{'s' * (job.failed != 1)}; {where}"
    if job.overdue:
        yield "warning", f"{one_line(job.overdue, 300)}; see: meshwit items {job.id}"
    yield "time", one_line(job.time_summary, 300)
    yield "done by", format_shares(job, PEERS_SHOWN)
    yield "submitted on", job.submitter
    yield "leader", "nobody" if job.state == "interrupted" else job.leader
    yield "standbys", ", ".join(job.standbys)
    yield "takeover", one_line(job.protection, 400)
    if job.awaited:
        yield "reason", describe_awaited(job)
        yield "to do", override_hint(job)
    elif job.state == "interrupted":
        yield "note", "a device that is off or unreachable may have continued it, or finished it"
        yield "to do", f"continue it from this device: meshwit resume {job.id}"
        yield "to do", GOES_ON
    if job.state == "held":
        yield "question" if job.to_decide else "reason", question(job)
        waiting = [
            describe_wait(job),
            (f"if that device has left the mesh, even if it rejoined, end it on {job.leader}: meshwit cancel {job.id}"),
        ]
        for line in decide_hint(job).splitlines() if job.to_decide else waiting:
            yield "to do", line
