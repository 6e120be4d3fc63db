"""Finds out how long a stored job took, for its closing line."""

from meshwit.client.delivery.recorded_job import RecordedJob
from meshwit.reporting.closing_line import JobTime


def read_time(job: RecordedJob) -> JobTime:
    """Ask the peer about a job that has ended. Raises PeerError."""
    view = next(iter(job.peer.jobs_like(job.id)), None)
    return JobTime(view.elapsed_s, view.time_summary) if view else JobTime(0.0)
