"""Delivers renders in a command: the one that it submits, or those that have ended without theirs."""

import contextlib
import os
import signal
import time
from collections.abc import Iterator
from functools import partial
from typing import TextIO

from meshwit.client import console
from meshwit.client.connection.control_client import first_peer
from meshwit.client.delivery.recorded_job import RecordedJob
from meshwit.client.jobs.job_placement import JobRequest
from meshwit.client.jobs.watched_job import LOOK_EVERY_S
from meshwit.client.mesh import MeshJob, running_peer, submit_request
from meshwit.client.render.frame_delivery import open_destination, read_frames
from meshwit.client.render.related_jobs import list_pending_renders
from meshwit.client.render.render_report import RenderProgress, RenderSummary, summarize
from meshwit.events import Completed, JobWaiting
from meshwit.model.display_text import sanitize
from meshwit.outcome import JobState
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.views import UNFINISHED
from meshwit.plugins.blender.render_work import RenderDetails
from meshwit.reporting.incidents import format_waiting
from meshwit.system.disks.descriptors import open_descriptor


def follow_render(request: JobRequest, details: RenderDetails, progress: RenderProgress) -> RenderSummary:
    """Submit a render and save its frames. An interrupt cancels it. Raises as `RenderOutput`."""
    job = submit_request(request)
    try:
        if not console.is_captured():
            _outlive_terminal()
        job.on("queued", partial(_print_waiting, console.stderr()))
        if not details.work.cut:
            progress.estimate = partial(_ask_remaining_s, job.id)
        return _follow_records(job, progress)
    except PeerError:  # the job continues, and its frames arrive when the peer is back
        raise
    except BaseException:
        job.cancel()
        raise


def collect_renders(progress: RenderProgress) -> Iterator[RenderSummary]:
    """Save the frames that have not arrived yet, without waiting for the peer's next try. Raises as `RenderOutput`."""
    peer = first_peer()
    for view in list_pending_renders(peer) if peer else ():
        if view.state in UNFINISHED:
            console.say(sanitize(f"{view.label} is {view.state}; to follow it: meshwit attach {view.id}"))
        else:
            yield _deliver(view.id, progress)


def _follow_records(job: MeshJob, progress: RenderProgress) -> RenderSummary:
    while True:
        has_ended = job.done()  # also once the search for a lost peer is given up
        try:
            summary = _deliver(job.id, progress)
        except PeerError:
            if has_ended:
                job.result()
                raise
            time.sleep(LOOK_EVERY_S)
            continue
        if summary.state is JobState.FAILED and not job.done():
            job.cancel()
        with contextlib.suppress(PeerError):
            job.result()  # logs retries and borrowed results
        times = next((event.times for event in job.events() if isinstance(event, Completed)), None)
        return summary._replace(times=times)


def _deliver(job_id: str, progress: RenderProgress) -> RenderSummary:
    job = RecordedJob(running_peer(), job_id)
    with job.lock_delivery():
        output = open_destination(job)
        progress.follow(output, read_frames(job, output.details))
    return summarize(output, job.state or JobState.FAILED, job.error)


def _print_waiting(stream: TextIO, event: JobWaiting) -> None:
    print(format_waiting(event.reason, event.starts_at), file=stream, flush=True)


def _ask_remaining_s(job: str) -> float | None:
    """The leader's estimate, which goes by rendering times, and is also that of the dashboard."""
    with contextlib.suppress(PeerError):
        return next((view.remaining_s for view in running_peer().jobs_like(job)), None)
    return None


def _outlive_terminal() -> None:
    """Continue without output if the terminal closes."""

    def silence(*_: object) -> None:
        nothing = open_descriptor(os.devnull, os.O_RDWR)
        for stream in (0, 1, 2):
            os.dup2(nothing, stream)

    if hasattr(signal, "SIGHUP") and signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:
        signal.signal(signal.SIGHUP, silence)
