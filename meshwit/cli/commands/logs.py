"""`meshwit logs`: show a job's task output, retries and failures."""

import sys
import time
from collections.abc import Iterator
from itertools import islice
from typing import Annotated

from msgspec.structs import replace

from meshwit import events
from meshwit.cli.command_line import CommandLine, Option
from meshwit.cli.job_names import JobName, find_job
from meshwit.cli.local_peer import AsJson, Home, On, report_errors
from meshwit.cli.output.terminal import one_line
from meshwit.cli.peer_selection import peer_for_jobs
from meshwit.client.connection.control_client import ControlClient
from meshwit.lang.control import Failure
from meshwit.model.display_text import count_text
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.views import RUNS, JobView
from meshwit.peer.protocol.event_encoding import json_printable
from meshwit.peer.protocol.items import first_number, item_noun
from meshwit.reporting.borrowed_work import borrowed_lines
from meshwit.reporting.incidents import earlier_run_warning

IDLE_S = 0.5
"""Without `--follow`, stop after this long with no events."""

app = CommandLine()


@app.command()
def logs(
    job: JobName,
    follow: Annotated[bool, Option("--follow", "-f", help="Keep printing until the job ends.")] = False,
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Show a job's task output, retries and failures, with item and device.

    The job's leader keeps the latest 10,000 events, and stores the last 128 kB with the outcome. With --json, prints
    one event object per line.
    """
    with report_errors(as_json), peer_for_jobs(home, on) as client:
        meant = find_job(job, client)
        is_over = meant.state not in RUNS
        began = meant.started
        for event in client.job_events(meant.id, idle_s=None if follow else IDLE_S):
            if event is None:
                continue
            is_over = isinstance(event, events.Completed | events.JobFailed | events.Cancelled | events.JobHeld)
            if as_json:
                print(json_printable(event).decode(), flush=True)
                continue
            if isinstance(event, events.LeaderChanged) and event.clock:
                began = event.clock - event.at
            at = time.strftime("%H:%M:%S", time.localtime(began + event.at))
            for line in format_event(_as_shown(event, meant)):
                print(at, line, flush=True)
        for note in meant.file_notes:
            print(f"warning: {one_line(note, 2000)}", file=sys.stderr if as_json else sys.stdout)
        if follow and not is_over and _is_unfinished(client, meant.id):
            hint = f"it may continue elsewhere: meshwit logs {meant.id} --follow"
            raise PeerError("the log ends before the job: the peer of this device has stopped, or lost the job", hint)


def _as_shown(event: events.JobEvent, job: JobView) -> events.JobEvent:
    """An event with the numbers of `meshwit items`, and without the activities of a generated script."""
    first = first_number(job.kind, is_attached=job.program)
    match event:
        case events.Printed(item=int(item)):
            return replace(event, item=item + first)
        case events.ItemFailed(failure=failure) | events.JobFailed(failure=failure) if failure.item is not None:
            return replace(event, failure=replace(failure, item=failure.item + first))
        case events.StepStarted() | events.PeersLeftOut() if job.kind not in ("", "script"):
            return replace(event, activity=f"the {item_noun(job.kind)}s")
    return event


def _is_unfinished(client: ControlClient, job: str) -> bool:
    """False if the peer knows that a job has ended."""
    try:
        return all(each.state in (*RUNS, "interrupted") for each in client.jobs_like(job))
    except PeerError:
        return True


def format_event(event: events.JobEvent) -> Iterator[str]:
    """Format an event for display; most produce no lines."""
    match event:
        case events.Printed(text=text, item=item, peer=peer):
            source = " ".join(
                filter(None, ("" if item is None else str(item), f"at {one_line(peer, 60)}" if peer else ""))
            )
            yield from (f"[{source}] {one_line(line, 10_000)}" for line in text.splitlines())
        case events.Traced(text=text):
            yield from (one_line(line, 10_000) for line in text.splitlines())
        case events.StepStarted(activity=activity, total=total):
            yield f"{one_line(activity, 60)}: {count_text(total, 'item')}"
        case events.ItemFailed(failure=failure, retried=retried):
            yield f"{_format_failure(failure)}{'; it is tried again' if retried else ''}"
        case events.WorkerDied(cause=cause, peer=peer):
            yield f"a worker process died{f' at {one_line(peer, 60)}' if peer else ''}: {one_line(cause, 400)}"
        case events.PeersLeftOut(activity=activity, peers=peers):
            for name, reason in peers.items():
                yield f"{one_line(name, 60)} is left out of {one_line(activity, 60)}: it {one_line(reason, 400)}"
        case events.WarningFound(line=line, message=message, help=help):
            yield f"line {line}: {one_line(message, 400)}: {one_line(help, 400)}"
        case events.FilesRewritten(files=files, count=count):
            names = ", ".join(one_line(path, 100) for path in islice(files, 5))
            yield f"written more than once, the last write wins: {names}{', …' if count > 5 else ''}"
        case events.Borrowed():
            yield from borrowed_lines(event)
        case events.EarlierRunFound(job=job):
            yield earlier_run_warning(job)
        case events.LeaderChanged(leader=leader):
            yield f"{one_line(leader, 60)} now leads the job; the preceding lines may be missing"
        case events.JobFailed(failure=failure):
            yield f"the job failed: {_format_failure(failure)}"
        case events.JobHeld(failure=failure):
            yield f"the job is held: {one_line(failure.message, 400)}"
        case events.Paused() | events.Resumed() | events.Cancelled() | events.Completed():
            yield f"the job is {type(event).__name__.lower()}"
        case _:
            return


def _format_failure(failure: Failure) -> str:
    shown = f" ({one_line(failure.item_text, 60)})" if failure.item_text else ""
    item = "" if failure.item is None else f"item {failure.item}{shown} failed"
    where = f" at {one_line(failure.peer, 60)}" if failure.peer else ""
    return f"{item}{where}: {one_line(failure.message, 400)}" if item else one_line(failure.message, 400)
