"""The destination of a render: which frames it lacks, and how frames and the video arrive there."""

import contextlib
import glob
import os
import shutil
import time
from collections.abc import Sequence
from hashlib import blake2b
from pathlib import Path

import msgspec

from meshwit.blob import Blob
from meshwit.client import console
from meshwit.client.errors import CommandError
from meshwit.client.executor.executor import Executor
from meshwit.client.mesh import running_peer
from meshwit.client.render.delivered_frames import DeliveredFrame, DeliveredFrames
from meshwit.client.render.frame_saving import FrameSaver
from meshwit.client.render.scene_inputs import result_of
from meshwit.files.blob_store import BlobStore, user_folder
from meshwit.plugins.blender.frame_paths import RenderedFrames, file_version
from meshwit.plugins.blender.render_work import FrameResult, OutputBaseline, RenderDetails, TypedBlobRef, refer_to


class RenderOutput:
    """The frames of a video wait in a hidden folder beside it, from which a later command can continue.

    Methods raise CommandError, OSError and PeerError.

    Attributes:
        failed: the error of each frame that has no files.
        arrived: the frames that have.
    """

    def __init__(self, details: RenderDetails, job: str = "", delivered: DeliveredFrames | None = None) -> None:
        self.details, self.job, self.delivered = details, job, delivered or DeliveredFrames()
        self.failed: dict[int, str] = {}
        self.arrived: set[int] = set()
        self._work = work = details.work
        self._saver, self._places = FrameSaver(work, job, details.baseline), work.places
        self._blobs = BlobStore(user_folder())
        self._images = dict(details.reused)
        self._video = self._places.place(work.plan.folders[0], work.plan.film) if work.plan.film else None
        if self._video is not None:
            self._places.frames = self._find_frames_folder(self._video)
        self._paths = {number: self._places.place(work.plan.folders[0], name) for number, name in work.names.items()}

    def plan(self) -> RenderDetails:
        """Choose the frames to render, say what they replace, and protect the others from earlier renders."""
        work, video = self._work, self._video
        targets = [video] if video else list(self._paths.values())
        self._saver.keep([*self._paths.values(), *filter(None, [video])])
        if video and work.again == [] and self._is_made(video):
            console.say(f"{video} already exists")
            return self.details
        if video:
            _check_writable(video)
        wanted = [number for number, path in self._paths.items() if self._is_wanted(number, path)]
        self.announce_replaced(wanted)
        if existing := self._paths.keys() - wanted:
            console.say(f"{len(existing):,} of {len(self._paths):,} frames already exist")
        anchor = next(filter(Path.is_dir, work.folder.parents), "")
        return msgspec.structs.replace(
            self.details,
            numbers=_preview_order(wanted),
            reused=self.store_waiting_frames(wanted),
            baseline=OutputBaseline(time.time_ns(), {str(path): file_version(path) for path in targets}, str(anchor)),
        )

    def announce_replaced(self, numbers: Sequence[int]) -> None:
        """Say which files of another scene, size or version these frames will replace."""
        paths = [self._video] if self._video else [self._paths[number] for number in numbers]
        for line in self._saver.describe_replaced(paths, "video" if self._video else "frame"):
            console.say(line)

    def store_waiting_frames(self, excluded: Sequence[int]) -> dict[int, TypedBlobRef]:
        """The value for `RenderDetails.reused`."""
        return {
            number: refer_to(self._blobs.put_file(self._paths[number], "image/png"))
            for number in self._paths.keys() - excluded
            if self._video and self._paths[number].is_file()
        }

    def accept(self, frame: FrameResult) -> DeliveredFrame | None:
        """Save a frame; None if it has failed, or has arrived before."""
        number, error, main = frame.number, frame.error, self._paths[frame.number]
        try:
            files = {self._places.place(file.folder, file.name): file.content for file in frame.files}
        except ValueError as reason:
            files, error = {}, str(reason)
        if error or (self._video and main not in files):
            self.failed.setdefault(number, error or f"Blender did not write {main.name}")
            return None
        self.failed.pop(number, None)
        self.arrived.add(number)
        if self._video:
            self._images[number] = refer_to(files[main])
        hashes, known = [blob.hash for blob in files.values()], self.delivered.frames.get(number)
        is_redone = known is not None and frame.redone_epoch > known.epoch
        # Resuming a job twice can drop the first request from its records, but not the result.
        if known and not is_redone and (hashes == known.hashes or frame.reopened_epoch <= known.epoch):
            return None
        if (folder := self._places.frames) is not None:
            self._saver.save_temporary({path: files.pop(path) for path in list(files) if folder in path.parents})
        saved = self._saver.save(files, main, replaces_edits=is_redone)
        self.delivered.add(saved := msgspec.structs.replace(saved, number=number, epoch=frame.epoch, hashes=hashes))
        return saved

    def encode_video(self, executor: Executor | None = None) -> DeliveredFrame | None:
        """Save the video if all its frames are there; None if nothing was due."""
        if (video := self._video) is None or self.failed or self._images.keys() != self._paths.keys():
            return None
        saved = None
        if not self.delivered.has_current_video:
            if self._saver.may_write(video):
                saved = self._save_video(video, executor)
            if saved is None or saved.is_superseded:
                saved = DeliveredFrame(None, notes=[f"{video} is not replaced: it comes from a later render"])
            self.delivered.add(saved)
        for folder in video.parent.glob(f".{glob.escape(video.name)}*.frames"):
            if RenderedFrames(folder, "").latest_order <= self._work.order:
                shutil.rmtree(folder, ignore_errors=True)
        return saved

    def save_video_frames(self) -> None:
        """Put the frames of a video that is incomplete where the user can see them."""
        if (video := self._video) is not None and not self.delivered.has_current_video:
            folder = video.with_name(f"{video.name}.frames")
            files = {folder / self._paths[number].name: self._fetch(image) for number, image in self._images.items()}
            self.delivered.add(self._saver.save(files, folder))

    def _save_video(self, video: Path, executor: Executor | None) -> DeliveredFrame:
        try:
            return self._saver.save({video: self._encode(executor)}, video, replaces_edits=self._has_saved(video))
        except CommandError as reason:
            message = f"{reason.message}; the frames are kept in {self._places.frames}"
            raise CommandError(message, reason.hint, reason.code) from None

    def _has_saved(self, video: Path) -> bool:
        return None in self.delivered.frames and str(video) in self.delivered.frames[None].files

    def _encode(self, executor: Executor | None) -> Blob:
        numbers, (scene, *files) = list(self._paths), map(self._fetch, self.details.scene)
        images = [self._fetch(self._images[number]) for number in numbers]
        step = numbers[1] - numbers[0] if len(numbers) > 1 else 1
        with contextlib.ExitStack() as stack:
            encoder = (executor or stack.enter_context(Executor())).options(requires=self._work.requires)
            call = encoder.submit("Render.Film", scene, images, numbers[0], step, self._work.plan.scene, files)
            video: Blob = result_of(call)
        return video

    def _fetch(self, blob: TypedBlobRef) -> Blob:
        if self._blobs.find(*blob[:2]) is None:
            running_peer().fetch(*blob[:2])
        return self._blobs.bind(*blob)

    def _find_frames_folder(self, video: Path) -> Path:
        """Each version of a scene has its own, so that renders that overlap cannot mix their frames."""
        shared = video.with_name(f".{video.name}.frames")  # stored frames may be in a folder for all versions
        if shared.is_dir() and any(map(self._is_made, shared.iterdir())):
            return shared
        version = blake2b(self._saver.source.encode(errors="replace"), digest_size=8).hexdigest()
        return video.with_name(f".{video.name}.{version}.frames")

    def _is_made(self, path: Path) -> bool:
        return self._saver.record(path.parent).is_made(path)

    def _is_wanted(self, number: int, path: Path) -> bool:
        work = self._work
        if work.again is None or number in work.again:
            return True
        return not (self._is_made(path) or (path.is_file() and not work.plan.overwrite))


def _check_writable(video: Path) -> None:
    """Refuse a place for the video before the first frame, as Blender does. Raises CommandError."""
    above = next(filter(os.path.exists, video.parents), video.parent)
    if os.path.isdir(video):
        problem = "it is a folder"
    elif not (above.is_dir() and os.access(above, os.W_OK)):
        problem = f"{above} is not a writable folder"
    else:
        return
    raise CommandError(f"{video} cannot be written: {problem}", "choose another folder with --out")


def _preview_order(numbers: Sequence[int]) -> list[int]:
    """Put the first, middle and last frames first, to expose problems early."""
    early = dict.fromkeys(numbers[at] for at in (0, len(numbers) // 2, -1)) if numbers else {}
    return [*early, *(number for number in numbers if number not in early)]
