"""`meshwit jobs`: list the mesh's running and recently finished jobs."""

import shutil
import sys
import time
from collections.abc import Sequence
from typing import Annotated

import msgspec

from meshwit.cli.command_line import Argument, CommandLine
from meshwit.cli.local_peer import AsJson, Home, On, report_errors
from meshwit.cli.output.columns import format_table
from meshwit.cli.output.terminal import format_duration, is_terminal, one_line
from meshwit.cli.peer_selection import peer_for_jobs
from meshwit.client.device.peer_names import sanitize_name
from meshwit.client.jobs.job_names import describe_unreachable
from meshwit.model.display_text import list_some
from meshwit.peer.control.api import JobView
from meshwit.peer.control.views import UNFINISHED

app = CommandLine()

HEADERS = ("id", "job", "state", "done", "time", "started", "leader", "peers", "file")
RIGHT = ("done", "time")
DROPPABLE = ("started", "leader", "peers", "time")
FILE_CHARS_MAX = 60
PEERS_SHOWN = 4


@app.command()
def jobs(
    like: Annotated[str, Argument(metavar="[JOB]", help="List only jobs with this name or id prefix.")] = "",
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """List current and recently finished jobs, with their progress, leader and the peers running their items."""
    with report_errors(as_json), peer_for_jobs(home, on) as client:
        views = client.jobs_like(like) if like else client.jobs()
        away = describe_unreachable(client)
    older = max((view.older for view in views), default=0)
    if away:
        print(f"{away}: jobs that no other device has are not listed", file=sys.stderr)
    if as_json:
        print(msgspec.json.encode({"jobs": views} | ({"older": older} if older else {})).decode())
        return
    if not views:
        none = f"no job has the name `{like}`, or an id that begins like this" if like else "no job has run yet"
        print(f"{none}: meshwit {'jobs' if like else 'run SCRIPT'}", file=sys.stderr)
        return
    width = shutil.get_terminal_size().columns if is_terminal(sys.stdout) else None
    print("\n".join(job_lines(views, width)))
    for view in views:
        if view.note and (view.undelivered or view.state in UNFINISHED):
            print(one_line(f"{view.id}: {view.note}", 400), file=sys.stderr)
    if older:
        which = "with that id prefix" if like else "with a given name or id"
        print(f"and {older:,} that ended earlier: `meshwit jobs JOB` lists those {which}", file=sys.stderr)


def job_lines(views: Sequence[JobView], width: int | None = None) -> list[str]:
    """The table: one line of headers, then one line per job; `width` is the number of cells per line."""
    rows = [_cells(one) for one in views]
    headers: Sequence[str] = HEADERS
    if any(one.owner for one in views):
        headers = (*HEADERS[:6], "owner", *HEADERS[6:])
        rows = [(*row[:6], sanitize_name(one.owner), *row[6:]) for row, one in zip(rows, views, strict=True)]
    return format_table(headers, rows, right=RIGHT, width=width, droppable=DROPPABLE)


def _cells(job: JobView) -> tuple[str, ...]:
    return (
        one_line(job.id, FILE_CHARS_MAX),
        one_line(job.title, FILE_CHARS_MAX) or sanitize_name(job.name),
        format_state(job),
        f"{job.done:,}/{job.total:,}" if job.total else "",
        "" if job.state == "scheduled" else format_duration(job.elapsed_s),
        time.strftime("%Y-%m-%d %H:%M", time.localtime(job.started)),
        sanitize_name(job.leader),
        format_peers(job.peers),
        one_line(job.file, FILE_CHARS_MAX),
    )


def format_peers(peers: dict[str, int], most: int = PEERS_SHOWN) -> str:
    """Items done by each peer, most first: `den 120, otter 80`."""
    ordered = sorted(peers.items(), key=lambda each: (-each[1], each[0]))
    texts = [f"{sanitize_name(name)} {count:,}" for name, count in ordered[:most]]
    return ", ".join(texts + ([f"{len(ordered) - most} more"] if len(ordered) > most else []))


def format_shares(job: JobView, most: int) -> str:
    """As `format_peers`, with the items that the job has kept from an earlier run without knowing their device."""
    earlier = 0 if job.program else job.done - job.failed - sum(job.peers.values())
    return ", ".join(filter(None, (format_peers(job.peers, most), f"{earlier:,} from before" if earlier > 0 else "")))


def format_state(job: JobView) -> str:
    """A job's state for a table."""
    if job.state == "running" and job.waiting:
        return "waiting"
    if job.awaited:
        return one_line(f"{job.state}, waits for {list_some(job.awaited)}", 60)
    lacks = job.failed and job.state == "completed"
    failures = f"{job.failed:,} {'failed' if job.program or job.kind in ('each', 'map') else 'skipped'}"
    delivery = "arriving" if job.is_arriving else "undelivered" if job.undelivered else ""
    return ", ".join(filter(None, (one_line(job.state, 20), failures if lacks else "", delivery)))
