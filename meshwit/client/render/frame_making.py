"""Render a scene's frames, save each as it finishes, and encode videos from them."""

from __future__ import annotations

import glob
import shutil
import time
from collections.abc import Callable, Generator, Iterable, Sequence
from concurrent.futures import Future, as_completed
from contextlib import closing, suppress
from hashlib import blake2b
from itertools import pairwise
from pathlib import Path
from typing import Any

import msgspec

from meshwit.bench.durations import duration_text
from meshwit.blob import size_text
from meshwit.client import console
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.executor.executor import Executor
from meshwit.client.render.frame_saving import FrameSaver
from meshwit.client.render.scene_finding import first_line, result_of
from meshwit.client.task_errors import TaskError
from meshwit.model.display_text import count_text
from meshwit.peer.blobs.store import BlobStore, user_folder
from meshwit.plugins.blender.frame_paths import FrameOrigin, FramePaths, RenderedFrames
from meshwit.plugins.blender.inside.file_names import caches_of, files_at
from meshwit.plugins.blender.installations import close_blender
from meshwit.plugins.blender.scene_types import SceneFileValue, ScenePlanValue, SceneSettingsValue
from meshwit.plugins.blender.stored_scenes import StoredScene

CUTS = ("tiles", "samples")
"""Ways to split a large frame across devices."""
PARTS_EACH = 4
"""Frame parts per device. With fewer, the slowest device dominates; with more, each opens the scene more often."""
FAILED_MAX = 3
"""If this many frames fail before any succeeds, assume a broken scene and skip the rest."""
REPORT_EVERY_S = 5.0

Calls = Generator[tuple[int, "Future[Any]"], None, None]
"""Frames with their finished calls, in completion order."""


class SceneChangedError(CommandError):
    """The scene changed while its render waited for another job."""


class Work(msgspec.Struct, frozen=True):
    """A render request.

    Attributes:
        source: fingerprint of the scene and its files.
        blend: the `.blend` file.
        out: output folder; empty for the scene's own.
        requires: device requirement.
        again: frames to rerender; None for all.
        every: render only every Nth planned frame.
        cut: one of `CUTS`, or empty for whole frames.
        devices: how many can render it.
        order: see `FrameOrigin`.
        watched: for a scheduled render, the scene's files; `watched_state` is their `state_of` when they were read.
        follows: it starts after another job, whose changes to these files it must show.
    """

    source: str
    settings: SceneSettingsValue
    plan: ScenePlanValue
    blend: str
    out: str
    requires: str
    again: list[int] | None
    every: int
    cut: str
    devices: int
    order: float = 0.0
    watched: list[str] = []
    watched_state: str = ""
    follows: bool = False

    @property
    def places(self) -> FramePaths:
        """Where its files go."""
        blend = Path(self.blend)
        return FramePaths(blend.parent, self.plan.folders, Path(self.out) if self.out else None, blend.stem)

    @property
    def folder(self) -> Path:
        """The folder of its video or first frame."""
        return self.places.place(self.plan.folders[0], self.plan.film or self.plan.names[0]).parent

    @property
    def origin(self) -> FrameOrigin:
        """How its files are described to later renders."""
        width, height = (pixels * self.settings.percent // 100 for pixels in (self.plan.width, self.plan.height))
        scene = ", ".join(filter(None, (self.blend, self.plan.scene, self.settings.camera)))
        return FrameOrigin(self.order, scene, f"{width}x{height}")

    @property
    def parts(self) -> int:
        """Number of parts of a frame that is cut."""
        rows = self.plan.height * self.settings.percent // 100
        samples = self.settings.samples or self.plan.samples or 1
        return max(1, min(self.devices * PARTS_EACH, samples if self.cut == "samples" else rows))


def state_of(blend: str, files: Iterable[str]) -> str:
    """Changes if one of these files or the scene's caches does."""
    states: list[object] = []
    for path in sorted({*map(Path, files), *files_at(caches_of(Path(blend).resolve()))}):
        with suppress(OSError):
            status = path.stat()
            states.append((str(path), status.st_size, status.st_mtime_ns))
    return _short_hash(repr(states))


def _short_hash(text: str) -> str:
    return blake2b(text.encode(errors="replace"), digest_size=8).hexdigest()


class RenderRun:
    """One run of a render request.

    Args:
        store: uploads the scene.
        make: renders frames; None to use executor calls.
        numbers: frames to render even if present; None for the missing ones.
    """

    def __init__(
        self,
        executor: Executor,
        work: Work,
        store: Callable[[], StoredScene],
        make: Callable[[StoredScene, Sequence[int]], Calls] | None = None,
        numbers: Sequence[int] | None = None,
    ) -> None:
        self._executor = executor.options(requires=work.requires)
        self._work = work
        self._store = store
        self._make = make or (self._in_parts if work.cut else self._whole)
        self._numbers = numbers
        self._places = work.places
        self._source = f"{work.source} {work.settings}"
        self._saver = FrameSaver(self._source, work.origin)
        self._video: Path | None = None

    def run(self) -> None:
        """Render everything. Raises CommandError."""
        if self._work.plan.film:
            self._render_video()
        else:
            self._make_frames()

    def _render_video(self) -> None:
        """Render a video's frames into a sibling folder, then encode them."""
        numbers = self._work.plan.frames[:: self._work.every]
        steps = {after - before for before, after in pairwise(numbers)} or {1}
        if len(steps) > 1 or min(steps) < 1:
            raise CommandError("the frames of a video must be evenly spaced", "for example, --frames 10-50 --every 2")
        video = self._places.place(self._work.plan.folders[0], self._work.plan.film)
        self._saver.keep([video])
        if self._saver.record(video.parent).is_made(video) and self._work.again == [] and not self._work.follows:
            console.say(f"{video} already exists")
            return
        for line in self._saver.describe_replaced([video], "video"):
            console.say(line)
        self._video, self._places.frames = video, self._frames_folder(video)
        files = self._make_frames()
        if not self._is_video_superseded():
            blobs = BlobStore(user_folder())
            frames, stored = [blobs.put_file(each, "image/png") for each in files], self._store()
            made = self._executor.submit(
                "Render.Film", stored.scene, frames, numbers[0], min(steps), self._work.plan.scene, stored.files
            )
            if self._saver.save({video: result_of(made)}, video):
                console.show(video)
        if self._is_video_superseded():
            console.say(f"{video} is not replaced: it comes from a later render")
        for folder in video.parent.glob(f".{glob.escape(video.name)}*.frames"):
            if RenderedFrames(folder, "").latest_order <= self._work.order:
                shutil.rmtree(folder, ignore_errors=True)

    def _frames_folder(self, video: Path) -> Path:
        """Each version of a scene has its own, so that renders that overlap cannot mix their frames."""
        shared = video.with_name(f".{video.name}.frames")  # of earlier releases
        if shared.is_dir() and any(map(RenderedFrames(shared, self._source).is_made, shared.iterdir())):
            return shared
        return video.with_name(f".{video.name}.{_short_hash(self._source)}.frames")

    def _is_video_superseded(self) -> bool:
        return self._video is not None and self._saver.is_superseded(self._video)

    def _check_scene(self) -> None:
        """Raises SceneChangedError."""
        work = self._work
        if work.watched and state_of(work.blend, work.watched) != work.watched_state:
            message = f"{Path(work.blend).name} or its files have changed since the render was submitted"
            if work.follows:
                raise SceneChangedError(message, "render it again", ExitCode.FAILED)
            console.say(f"{message}; these frames show it as it was then")

    def _make_frames(self) -> list[Path]:
        """Render missing frames, saving each as it finishes. Returns all frames."""
        named = list(zip(self._work.plan.frames, self._work.plan.names, strict=True))[:: self._work.every]
        shots = {number: self._places.place(self._work.plan.folders[0], name) for number, name in named}
        folder = next(iter(shots.values())).parent
        wanted = self._numbers or [number for number, path in shots.items() if self._is_wanted(number, path)]
        if self._work.follows and not wanted:
            wanted = [next(iter(shots))]  # only a job learns when the other one has ended
        self._saver.keep(shots.values())
        for line in self._saver.describe_replaced(map(shots.__getitem__, () if self._video else wanted), "frame"):
            console.say(line)
        if len(wanted) < len(shots):
            console.say(f"{len(shots) - len(wanted):,} of {len(shots):,} frames already exist")
        if not wanted:
            return list(shots.values())
        stored, began = self._store(), time.monotonic()
        close_blender()  # idle, but holding a scene in memory
        failed: dict[int, str] = {}
        reported_at, superseded_count = began, 0
        first_at = began
        with closing(self._make(stored, _preview_order(wanted))) as calls:
            for count, (number, future) in enumerate(calls, start=1):
                if count == 1:
                    self._check_scene()
                    first_at = time.monotonic()
                if self._is_video_superseded():
                    return []
                try:
                    files = future.result()
                except TaskError as reason:
                    failed[number] = first_line(reason)
                    console.say(f"frame {number} failed: {failed[number]}")
                    if count == len(failed) >= FAILED_MAX:
                        self._executor.cancel()
                        break
                    continue
                superseded_count += not self._deliver(files, shots[number])
                size = sum(file.content.size for file in files)
                if count in (1, 3) or time.monotonic() > reported_at + REPORT_EVERY_S:
                    reported_at = time.monotonic()
                    _notify(count, len(wanted), time.monotonic() - first_at, size, folder)
        if superseded_count:
            console.say(f"not saved: {count_text(superseded_count, 'frame')} that a later render has written")
        if failed:
            raise CommandError(
                f"{len(failed):,} of {len(wanted):,} frames failed",
                "run the command again to retry them",
                ExitCode.FAILED,
            )
        console.say(f"{count_text(len(wanted), 'frame')} in {duration_text(time.monotonic() - began)}")
        return list(shots.values())

    def _is_wanted(self, number: int, path: Path) -> bool:
        work = self._work
        if work.again is None or number in work.again:
            return True
        return not (self._saver.record(path.parent).is_made(path) or (path.is_file() and not work.plan.overwrite))

    def _whole(self, stored: StoredScene, numbers: Sequence[int]) -> Calls:
        """Yield frames with their calls as they finish."""
        calls = {
            self._executor.submit("Render.SceneFrame", stored.scene, number, self._work.settings, stored.files): number
            for number in numbers
        }
        yield from ((calls[each], each) for each in as_completed(calls))

    def _in_parts(self, stored: StoredScene, numbers: Sequence[int]) -> Calls:
        """Yield frames that are split across devices, with their calls."""
        count, rest = self._work.parts, (self._work.settings, stored.files, self._work.cut == "samples")
        calls = {
            number: [
                self._executor.submit("Render.ScenePart", stored.scene, number, part, count, *rest)
                for part in range(count)
            ]
            for number in numbers
        }
        for number, parts in calls.items():
            failed = next((each for each in parts if each.exception()), None)
            made = failed or self._executor.submit(
                "Render.SceneOfParts", stored.scene, number, [each.result() for each in parts], *rest
            )
            yield number, made

    def _deliver(self, files: Sequence[SceneFileValue], frame: Path) -> bool:
        """Save a frame's files to their destinations; False if all are superseded."""
        saved = self._saver.save({self._places.place(file.folder, file.name): file.content for file in files}, frame)
        for path in () if self._video else saved:
            console.show(path)
        return bool(saved)


def _notify(count: int, total: int, since_first_s: float, size: int, folder: Path) -> None:
    """Report the remaining time and disk space needed; warn if space is short. Waiting to start does not count."""
    left = total - count
    time_left = f"about {duration_text(since_first_s / (count - 1) * left)} and " if count > 1 else ""
    console.say(f"{count:,} of {total:,} frames; the rest needs {time_left}{size_text(size * left)}")
    room = shutil.disk_usage(folder).free
    if size * left > room:
        console.say(f"the disk has only {size_text(room)}")


def _preview_order(numbers: Sequence[int]) -> list[int]:
    """Put the first, middle and last frames first, to expose problems early."""
    early = dict.fromkeys(numbers[at] for at in (0, len(numbers) // 2, -1)) if numbers else {}
    return [*early, *(each for each in numbers if each not in early)]
