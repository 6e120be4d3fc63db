"""`meshwit top`: the mesh and its jobs on a terminal, live."""

import shutil
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Final

from meshwit.cli.command_line import CommandLine
from meshwit.cli.commands.jobs import format_peers
from meshwit.cli.hosting.up_table import Line, LiveTable, view_lines
from meshwit.cli.local_peer import Home, On, report_errors
from meshwit.cli.output.columns import format_table
from meshwit.cli.output.terminal import format_duration, is_terminal
from meshwit.client.device.local_peer import connect_to_peer
from meshwit.client.device.peer_names import sanitize_name
from meshwit.peer.control.api import JobView
from meshwit.peer.control.views import UNFINISHED
from meshwit.system import SYSTEM

app = CommandLine()

EVERY_S: Final = 1.0
JOBS_SHOWN: Final = 12
BAR_CELLS: Final = 20
KEYS: Final = "space freezes this view, q ends it"
FROZEN: Final = "frozen; space resumes, q ends this view"
HEADERS: Final = ("job", "state", "", "done", "left", "time", "leader", "peers")


@app.command()
def top(on: On = "", home: Home = None) -> None:
    """Show devices and jobs, refreshed every second. Press Space to freeze, q to quit.

    Without a terminal, prints the view once.
    """
    with report_errors(False):
        client = connect_to_peer(home, on).client
        if not is_terminal(sys.stdout):
            for line in (*view_lines(client.mesh(), client.peers(), None), *job_view(client.jobs())):
                print(line.text)
            return
        is_frozen = is_drawn = False
        with LiveTable(sys.stdout, KEYS) as table, key_presses() as next_key:
            try:
                while (key := next_key(EVERY_S if is_drawn else 0.0)).lower() != "q":
                    if key == " ":
                        is_frozen = not is_frozen
                        table.say(FROZEN)
                    if not is_frozen:
                        width = shutil.get_terminal_size().columns
                        table.show(client.mesh(), client.peers(), list(job_view(client.jobs(), width)))
                        is_drawn = True
            except KeyboardInterrupt:
                return


def job_view(jobs: Sequence[JobView], width: int | None = None) -> Iterator[Line]:
    """Unfinished jobs with their progress, one line each."""
    unfinished = [job for job in jobs if job.state in UNFINISHED]
    yield Line("")
    if not unfinished:
        yield Line("no jobs running", "dim")
        return
    rows = [_cells(job) for job in unfinished[:JOBS_SHOWN]]
    header, *lines = format_table(
        HEADERS, rows, right=("done", "left", "time"), width=width, droppable=("peers", "leader")
    )
    yield Line(header, "dim")
    yield from map(Line, lines)
    if len(unfinished) > JOBS_SHOWN:
        yield Line(f"and {len(unfinished) - JOBS_SHOWN:,} more: meshwit jobs", "dim")


def _cells(job: JobView) -> tuple[str, ...]:
    full = BAR_CELLS * job.done // job.total if job.total else 0
    return (
        sanitize_name(job.name),
        job.state,
        "#" * full + "." * (BAR_CELLS - full) if job.total else "",
        f"{job.done:,}/{job.total:,}" if job.total else "",
        format_duration(job.remaining_s) if job.remaining_s is not None else "",
        format_duration(job.elapsed_s),
        sanitize_name(job.leader),
        format_peers(job.peers),
    )


def key_presses() -> AbstractContextManager[Callable[[float], str]]:
    """A function that waits some seconds for a key, and returns it or "". Without a keyboard it only waits."""
    return SYSTEM.keyboard() if sys.stdin is not None and sys.stdin.isatty() else nullcontext(_wait)


def _wait(timeout_s: float) -> str:
    time.sleep(timeout_s)
    return ""
