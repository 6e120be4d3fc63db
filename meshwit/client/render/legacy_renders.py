"""Delivers renders without `DeliveryTerms`: those of earlier releases, and of a peer that has not been restarted.

Their frames come from the job's events, and their destination from a file that stays until all are saved.
"""

import contextlib
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from meshwit.client import console
from meshwit.client.errors import CommandError
from meshwit.client.jobs.job_placement import attach_on_mesh
from meshwit.client.mesh import MeshJob, running_peer
from meshwit.client.render.render_output import RenderOutput
from meshwit.client.render.render_report import RenderProgress, RenderSummary, summarize
from meshwit.client.render.scene_inputs import first_line
from meshwit.events import FilesMade, ItemFailed
from meshwit.files.atomic_write import write_private
from meshwit.files.blob_store import BlobStore, user_folder
from meshwit.outcome import JobState
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.runtime_file import home_folder
from meshwit.peer.delivery.legacy_renders import FOLDER
from meshwit.peer.trust.file_lock import FileLock
from meshwit.plugins.blender.frame_files import unbundle_files
from meshwit.plugins.blender.render_work import FrameResult, OutputBaseline, RenderDetails, TypedBlobRef, Work
from meshwit.system.file_replacement import remove_file

RETRY_S: Final = 30 * 86_400.0
"""How long the mesh keeps such a job."""
FIND_S: Final = 120.0
"""Time for a newly started peer to learn the mesh's jobs."""
LOOK_EVERY_S: Final = 2.0


class PendingRenderJob(msgspec.Struct, frozen=True):
    """A job whose frames are awaited; see `RenderDetails`."""

    id: str
    work: Work
    numbers: list[int]
    scene: TypedBlobRef
    files: list[TypedBlobRef]


def follow_legacy(job: MeshJob, details: RenderDetails, progress: RenderProgress) -> RenderSummary:
    """Save the frames of a job that this command has started. Raises as `RenderOutput`."""
    file, (scene, *files) = home_folder() / FOLDER / f"{job.id}.json", details.scene
    write_private(file, msgspec.json.encode(PendingRenderJob(job.id, details.work, details.numbers, scene, files)))
    with _lock(file):
        summary = _save_frames(job, details, progress)
    remove_file(file)
    return summary


def collect_legacy(progress: RenderProgress) -> Iterator[RenderSummary]:
    """Save the frames of all jobs whose commands have exited."""
    for file in sorted((home_folder() / FOLDER).glob("*.json")):
        with _lock(file) as is_locked:
            if not is_locked:  # its command is still running
                continue
            try:
                pending = msgspec.json.decode(file.read_bytes(), type=PendingRenderJob)
                yield _save_frames(_find_job(pending.id), _describe(pending, file.stat().st_mtime_ns), progress)
            except (msgspec.MsgspecError, ValueError) as reason:
                console.say(f"{file} is damaged: {reason}")
            except (CommandError, PeerError, OSError) as reason:
                console.say(f"render {file.stem}: {reason}")
                if time.time() - file.stat().st_mtime < RETRY_S:
                    continue
        remove_file(file)


def _describe(pending: PendingRenderJob, submitted_ns: int) -> RenderDetails:
    scene, baseline = [pending.scene, *pending.files], OutputBaseline(submitted_ns)
    details = RenderDetails(pending.work, pending.numbers, scene, baseline=baseline)
    return msgspec.structs.replace(details, reused=RenderOutput(details).store_waiting_frames(pending.numbers))


def _save_frames(job: MeshJob, details: RenderDetails, progress: RenderProgress) -> RenderSummary:
    output = RenderOutput(details, job.id)
    if not progress.follow(output, _read_frames(job, details)):
        job.cancel()
        return summarize(output, JobState.FAILED)
    outcome = job.result()
    return summarize(output, outcome.state, outcome.error.message if outcome.error else "")


def _read_frames(job: MeshJob, details: RenderDetails) -> Iterator[FrameResult]:
    """Events name only whole frames, and some may be dropped. The outcome has the rest."""
    work, blobs = details.work, BlobStore(user_folder())
    waiting, names, error = dict(enumerate(details.numbers)), work.names, ""

    def unpack(item: int, blob: TypedBlobRef) -> FrameResult:
        if blobs.find(*blob[:2]) is None:
            running_peer().fetch(*blob[:2])
        number = waiting.pop(item)
        return FrameResult(number, unbundle_files(blobs.bind(*blob), work.plan.folders[0], names[number], blobs))

    for event in job.events():
        if isinstance(event, FilesMade) and not work.cut:
            files = (file for file in event.files if file.item in waiting)
            yield from (unpack(file.item, (file.hash, file.size, file.media_type)) for file in files)
        elif isinstance(event, ItemFailed) and not event.retried:
            error = error or first_line(event.failure.message)
            if not work.cut and event.failure.item in waiting:
                yield FrameResult(waiting.pop(event.failure.item), error=first_line(event.failure.message))
    outcome = job.result()
    for item in list(waiting) if outcome.state is JobState.COMPLETED else ():
        if (shot := outcome.variables["shots"][item]) is None:
            yield FrameResult(waiting[item], error=error or "it has no result")
        else:
            yield unpack(item, (shot.hash, shot.size, shot.media_type))


def _find_job(job: str) -> MeshJob:
    peer, until = running_peer(), time.monotonic() + FIND_S
    while True:
        try:
            return MeshJob(partial(attach_on_mesh, peer, job))
        except PeerError:
            if time.monotonic() > until:
                raise
            time.sleep(LOOK_EVERY_S)


@contextlib.contextmanager
def _lock(file: Path) -> Iterator[bool]:
    lock = FileLock.take(file)
    try:
        yield lock is not None
    finally:
        if lock is not None:
            lock.release()
