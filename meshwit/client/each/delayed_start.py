"""Wait for `--at` and `--after`, in a job that this process must lead."""

import time
from collections.abc import Callable
from typing import Final

from meshwit.client.each.run_streams import RunStreams
from meshwit.client.mesh import resolve_job
from meshwit.model.job_options import JobOptions
from meshwit.peer.control.api import PeerError
from meshwit.peer.jobs.queue.start_times import parse_start_times
from meshwit.system.time_zone import local_zone

POLL_S: Final = 2.0


def await_start(options: JobOptions, streams: RunStreams, on_waiting: Callable[[str], None]) -> None:
    """Return when the job may start. Raises ValueError for an invalid option, and PeerError if it is cancelled."""
    peer = streams.peer
    if options.after and peer is None:
        raise ValueError("--after needs a running peer")
    due = parse_start_times(options.at, "", local_zone(), time.time()).first if options.at else 0.0
    awaited = resolve_job(options.after, peer).id if peer and options.after else ""
    stream = streams.stream(at_home=True)  # lists the job, so that it can be cancelled
    conditions = [f"until {options.at}"] if due else []
    conditions += [f"for job {awaited} to complete"] if awaited else []
    on_waiting(f"waiting {' and '.join(conditions)}")

    def has_completed() -> bool:
        return not (peer and awaited) or any(
            job.state == "completed" and not job.is_arriving for job in peer.jobs_like(awaited)
        )

    while time.time() < due or not has_completed():
        if stream.wait(POLL_S):
            raise PeerError("the job was cancelled, or its peer stopped, before it started")
