"""Yield a mesh job's frames in completion order."""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import Future
from typing import Any, Final

from meshwit import events
from meshwit.blob import Blob
from meshwit.client import console
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.mesh import MeshJob, running_peer
from meshwit.client.render.frame_making import Calls, Work
from meshwit.client.task_errors import TaskError
from meshwit.lang.control import Failure
from meshwit.model.incidents import waiting_text
from meshwit.outcome import JobState
from meshwit.peer.blobs.store import BlobStore, user_folder
from meshwit.plugins.blender.frame_files import ARCHIVE, unbundle_files
from meshwit.plugins.blender.scene_types import SceneFileValue

OF_PARTS: Final = "Render.ShotOfParts"
"""Assembles a frame from its parts, as an archive of named files."""


def arriving_frames(job: MeshJob, work: Work, numbers: Sequence[int]) -> Calls:
    """Yield frames with their finished calls. `numbers` lists the frames in item order. Raises CommandError if the
    job does not complete."""
    frames = _Frames(work, numbers)
    for event in job.events():
        if isinstance(event, events.FilesMade):
            for file in event.files:
                yield from frames.made(file)
        elif isinstance(event, events.JobWaiting):
            console.say(waiting_text(event.reason, event.starts_at))
        elif isinstance(event, events.ItemFailed) and not event.retried:
            yield from frames.failed(event.failure)
    outcome = job.result()
    if outcome.state is not JobState.COMPLETED:
        message = outcome.error.message if outcome.error else f"the job was {outcome.state}"
        raise CommandError(message, code=ExitCode.FAILED)
    yield from frames.rest(outcome.variables["shots"])


class _Frames:
    """Pending frames, by item index."""

    def __init__(self, work: Work, numbers: Sequence[int]) -> None:
        self._work = work
        self._blobs = BlobStore(user_folder())
        self._waiting = dict(enumerate(numbers))
        self._names = dict(zip(work.plan.frames, work.plan.names, strict=True))
        self._error = ""
        """Error of the last failed part."""

    def made(self, file: events.ItemFile) -> Calls:
        """Record a finished frame or part. An assembled frame is identified by name: it is its step's only item."""
        if file.media_type != ARCHIVE if self._work.cut else file.item not in self._waiting:
            return
        if self._blobs.find(file.hash, file.size) is None:
            running_peer().fetch(file.hash, file.size)
        frame = self._blobs.bind(file.hash, file.size, file.media_type)
        if not self._work.cut:
            yield self._ended(file.item, self._files(file.item, frame))
            return
        files = unbundle_files(frame, "", "", self._blobs)
        names = {each.name for each in files}
        for place, number in list(self._waiting.items()):
            if self._names[number] in names:
                yield self._ended(place, files)

    def failed(self, failure: Failure) -> Calls:
        """Record a permanent item failure."""
        if not self._work.cut:
            if failure.item in self._waiting:
                yield self._ended(failure.item, None, failure.message)
            return
        if failure.activity != OF_PARTS:  # the frame fails soon, since a part of it is missing
            self._error = failure.message
            return
        for place, number in list(self._waiting.items()):
            if failure.item_text == str(number):
                yield self._ended(place, None, self._error or failure.message)

    def rest(self, made: Sequence[Blob | None]) -> Calls:
        """The frames that no event reported."""
        for place in list(self._waiting):
            frame = made[place]
            files = None if frame is None else self._files(place, frame)
            yield self._ended(place, files, self._error or "it has failed")

    def _files(self, place: int, frame: Blob) -> list[SceneFileValue]:
        return unbundle_files(frame, self._work.plan.folders[0], self._names[self._waiting[place]], self._blobs)

    def _ended(self, place: int, files: list[SceneFileValue] | None, error: str = "") -> tuple[int, Future[Any]]:
        number, call = self._waiting.pop(place), Future[Any]()
        if files is None:
            call.set_exception(TaskError(error))
        else:
            call.set_result(files)
        return number, call
