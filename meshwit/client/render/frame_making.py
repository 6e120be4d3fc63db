"""Render a scene's frames, save each as it finishes, and encode videos from them."""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable, Generator, Sequence
from concurrent.futures import Future, as_completed
from contextlib import closing
from itertools import pairwise
from pathlib import Path
from typing import Any

import msgspec

from meshwit.bench.durations import duration_text
from meshwit.blob import size_text
from meshwit.client import console
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.executor.executor import Executor
from meshwit.client.jobs.result_files import write_blob
from meshwit.client.render.scene_finding import first_line, result_of
from meshwit.client.task_errors import TaskError
from meshwit.model.display_text import count_text
from meshwit.peer.blobs.store import BlobStore, user_folder
from meshwit.plugins.blender.frame_paths import FramePaths, RenderedFrames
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


class FrameDeliveryError(CommandError):
    """A finished frame cannot be saved to its destination."""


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

    @property
    def parts(self) -> int:
        """Number of parts of a frame that is cut."""
        rows = self.plan.height * self.settings.percent // 100
        samples = self.settings.samples or self.plan.samples or 1
        return max(1, min(self.devices * PARTS_EACH, samples if self.cut == "samples" else rows))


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
        blend = Path(work.blend)
        self._places = FramePaths(blend.parent, work.plan.folders, Path(work.out) if work.out else None, blend.stem)

    def run(self) -> None:
        """Render everything. Raises CommandError."""
        if self._work.plan.film:
            self._render_video()
        else:
            self._make_frames()

    def _made_in(self, folder: Path) -> RenderedFrames:
        """What was made from this scene with these settings in a folder."""
        return RenderedFrames(folder, f"{self._work.source} {self._work.settings}")

    def _render_video(self) -> None:
        """Render a video's frames into a sibling folder, then encode them."""
        numbers = self._work.plan.frames[:: self._work.every]
        steps = {after - before for before, after in pairwise(numbers)} or {1}
        if len(steps) > 1 or min(steps) < 1:
            raise CommandError("the frames of a video must be evenly spaced", "for example, --frames 10-50 --every 2")
        video = self._places.place(self._work.plan.folders[0], self._work.plan.film)
        known = self._made_in(video.parent)
        if known.is_made(video) and self._work.again == []:
            console.say(f"{video} already exists")
            return
        self._places.frames = video.with_name(f".{video.name}.frames")
        files = self._make_frames()
        blobs = BlobStore(user_folder())
        frames, stored = [blobs.put_file(each, "image/png") for each in files], self._store()
        made = self._executor.submit(
            "Render.Film", stored.scene, frames, numbers[0], min(steps), self._work.plan.scene, stored.files
        )
        write_blob(result_of(made), video)
        known.made(video)
        shutil.rmtree(self._places.frames)
        console.show(video)

    def _make_frames(self) -> list[Path]:
        """Render missing frames, saving each as it finishes. Returns all frames."""
        named = list(zip(self._work.plan.frames, self._work.plan.names, strict=True))[:: self._work.every]
        shots = {number: self._places.place(self._work.plan.folders[0], name) for number, name in named}
        folder = next(iter(shots.values())).parent
        known = self._made_in(folder)
        wanted = self._numbers or [
            number
            for number, path in shots.items()
            if self._work.again is None
            or number in self._work.again
            or not (known.is_made(path) or (path.is_file() and not self._work.plan.overwrite))
        ]
        if len(wanted) < len(shots):
            console.say(f"{len(shots) - len(wanted):,} of {len(shots):,} frames already exist")
        if not wanted:
            return list(shots.values())
        stored, began = self._store(), time.monotonic()
        close_blender()  # idle, but holding a scene in memory
        failed: dict[int, str] = {}
        reported_at = began
        with closing(self._make(stored, _preview_order(wanted))) as calls:
            for count, (number, future) in enumerate(calls, start=1):
                try:
                    size = self._deliver(future.result())
                except TaskError as reason:
                    failed[number] = first_line(reason)
                    console.say(f"frame {number} failed: {failed[number]}")
                    if count == len(failed) >= FAILED_MAX:
                        self._executor.cancel()
                        break
                    continue
                known.made(shots[number])
                if count in (1, 3) or time.monotonic() > reported_at + REPORT_EVERY_S:
                    reported_at = time.monotonic()
                    _notify(count, len(wanted), time.monotonic() - began, size, folder)
        if failed:
            raise CommandError(
                f"{len(failed):,} of {len(wanted):,} frames failed",
                "run the command again to retry them",
                ExitCode.FAILED,
            )
        console.say(f"{count_text(len(wanted), 'frame')} in {duration_text(time.monotonic() - began)}")
        return list(shots.values())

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

    def _deliver(self, files: Sequence[SceneFileValue]) -> int:
        """Save a frame's files to their destinations and return their size."""
        for each in files:
            path = self._places.place(each.folder, each.name)
            try:
                path.parent.mkdir(parents=True, exist_ok=True)
                write_blob(each.content, path)
            except OSError as reason:
                hint = "finished frames stay; run the command again to continue"
                raise FrameDeliveryError(f"cannot write {path}: {reason.strerror}", hint, ExitCode.FAILED) from None
            if not self._work.plan.film:
                console.show(path)
        return sum(each.content.size for each in files)


def _notify(count: int, total: int, took_s: float, size: int, folder: Path) -> None:
    """Report the remaining time and disk space needed; warn if space is short."""
    left = total - count
    time_left, disk_left = duration_text(took_s / count * left), size_text(size * left)
    console.say(f"{count:,} of {total:,} frames; the rest needs about {time_left} and {disk_left}")
    room = shutil.disk_usage(folder).free
    if size * left > room:
        console.say(f"the disk has only {size_text(room)}")


def _preview_order(numbers: Sequence[int]) -> list[int]:
    """Put the first, middle and last frames first, to expose problems early."""
    early = dict.fromkeys(numbers[at] for at in (0, len(numbers) // 2, -1)) if numbers else {}
    return [*early, *(each for each in numbers if each not in early)]
