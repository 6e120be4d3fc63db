"""The `KindDelivery` of renders: turns the recorded items of a job into frames under the scene's names."""

from collections.abc import Iterator
from pathlib import Path
from typing import Final
from weakref import WeakKeyDictionary

from meshwit.blob import Blob
from meshwit.client import console
from meshwit.client.delivery.recorded_job import RecordedJob, RedoneItem
from meshwit.client.delivery.recorded_time import read_time
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.render.delivered_frames import FRAMES_FILE, DeliveredFrames
from meshwit.client.render.frame_saving import redirect_frames
from meshwit.client.render.render_output import RenderOutput
from meshwit.client.render.render_report import RenderSummary, summarize
from meshwit.client.render.scene_inputs import first_line
from meshwit.model.display_text import sanitize
from meshwit.outcome import JobState
from meshwit.peer.delivery.file_notes import NoteTopic, store_notes
from meshwit.plugins.blender.frame_files import ARCHIVE, unbundle_files
from meshwit.plugins.blender.render_work import FrameResult, RenderDetails

_BRANCH: Final = 2
"""In the path of a step of a split render, the position of its frame's index: after the loop's site and counter."""
_summaries: Final = WeakKeyDictionary[RecordedJob, RenderSummary]()
"""What `deliver` has written, for `report`."""


def deliver(job: RecordedJob, out: Path | None) -> None:
    """See `KindDelivery`."""
    try:
        output = open_destination(job) if out is None else _open_copy(job, out)
    except (ValueError, LookupError) as reason:
        raise CommandError(sanitize(f"the frames cannot be named: {reason}"), code=ExitCode.FAILED) from None
    for frame in read_frames(job, output.details):
        output.accept(frame)
    output.encode_video()
    if out is not None:
        output.save_video_frames()
    _summaries[job] = summarize(output, job.state or JobState.FAILED, job.error)
    if out is None:
        store_notes(job.state_folder, NoteTopic.RESULTS, _summaries[job].list_notes())


def report(job: RecordedJob, *, as_json: bool) -> ExitCode:
    """See `KindDelivery`."""
    summary = _summaries.get(job) or _summarize_records(job)
    summary.show_results(as_json=as_json)
    if summary.problem:
        console.say(f"{summary.problem}; to render the rest: meshwit resume {job.id}")
    elif summary.total:
        summary.show_closing(read_time(job))
    return summary.exit_code


def open_destination(job: RecordedJob) -> RenderOutput:
    """The recorded destination, within `RecordedJob.lock_delivery`."""
    return RenderOutput(job.read_details(RenderDetails), job.id, DeliveredFrames(job.state_folder / FRAMES_FILE))


def read_frames(job: RecordedJob, details: RenderDetails) -> Iterator[FrameResult]:
    """Yield the frames until the job has ended; some may come repeatedly. Raises PeerError and OSError."""
    work, names, numbers = details.work, details.work.names, dict(enumerate(details.numbers))
    redone: dict[int, int] = {}
    reopened_epoch = 0
    for item in job.read_items():
        if (number := numbers.get(item.path[_BRANCH] if work.cut else item.number)) is None:
            continue
        if isinstance(item, RedoneItem):
            redone[number] = reopened_epoch = item.epoch
        elif not isinstance(item.value, Blob):
            yield FrameResult(number, error=first_line(item.error or "it has no result"))
        elif not work.cut or item.value.media_type == ARCHIVE:
            try:
                files = unbundle_files(item.value, work.plan.folders[0], names[number], job.store)
            except ValueError as reason:
                yield FrameResult(number, error=str(reason))
                continue
            yield FrameResult(  # under a new leader, results from before those requests are read again
                number,
                files,
                epoch=item.epoch,
                redone_epoch=min(item.epoch, redone.get(number, 0)),
                reopened_epoch=min(item.epoch, reopened_epoch),
            )


def _open_copy(job: RecordedJob, out: Path) -> RenderOutput:
    details = job.read_details(RenderDetails)
    output = RenderOutput(redirect_frames(details, out), job.id)
    output.announce_replaced(details.numbers)
    return output


def _summarize_records(job: RecordedJob) -> RenderSummary:
    details = job.read_details(RenderDetails)
    errors = {frame.number: frame.error for frame in read_frames(job, details)}
    failed = {number: error for number, error in errors.items() if error}
    return RenderSummary(
        job=job.id,
        state=job.state or JobState.FAILED,
        error=job.error,
        done=len(errors) - len(failed),
        total=len(details.numbers),
        failed=failed,
        delivered=(),
    )
