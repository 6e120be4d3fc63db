"""What a render is asked to do, and what its job records so that any device can name its files."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from meshwit.blob import Blob
from meshwit.model.job_options import NO_OPTIONS, JobOptions
from meshwit.plugins.blender.frame_paths import FrameOrigin, FramePaths
from meshwit.plugins.blender.scene_types import SceneFileValue, ScenePlanValue, SceneSettingsValue

CUTS: Final = ("tiles", "samples")
"""Ways to split a large frame across devices."""
PARTS_EACH: Final = 4
"""Frame parts per device. With fewer, the slowest device dominates; with more, each opens the scene more often."""

type TypedBlobRef = tuple[str, int, str]
"""Hash, size and media type."""


class RenderRequest(msgspec.Struct, frozen=True, kw_only=True):
    """The options of `meshwit render`, with absolute paths. See also `Work`.

    Attributes:
        frames: empty for those of the scene.
    """

    blend: str
    settings: SceneSettingsValue
    frames: list[int]
    again: list[int] | None
    every: int = 1
    cut: str = ""
    trust: bool = False
    fast: bool = False
    out: str = ""
    ignore_missing: bool = False
    queue: JobOptions = NO_OPTIONS


class Work(msgspec.Struct, frozen=True):
    """A render whose scene has been read.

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

    @property
    def names(self) -> dict[int, str]:
        """The file name of each selected frame, in the scene's order."""
        return dict(list(zip(self.plan.frames, self.plan.names, strict=True))[:: self.every])


class OutputBaseline(msgspec.Struct, frozen=True):
    """The destination when the render was submitted.

    Attributes:
        at_ns: that time, since 1970.
        versions: the `file_version` of each planned file, by path.
        anchor: a folder above the output folder. While it is missing, the disk counts as disconnected.
    """

    at_ns: int
    versions: dict[str, str] = {}
    anchor: str = ""


class RenderDetails(msgspec.Struct, frozen=True):
    """The `DeliveryTerms.details` of a render.

    Attributes:
        numbers: the frames to render, in the order of the job's items.
        scene: the stored scene, followed by its large files.
        reused: frames of a video that an earlier render has left.
        baseline: None to replace files even if they were edited.
        awaited: ids of the jobs that it starts after.
        deferred: the request, if the scene is read again when the job starts; `variables` are then set.
    """

    work: Work
    numbers: list[int] = []
    scene: list[TypedBlobRef] = []
    reused: dict[int, TypedBlobRef] = {}
    baseline: OutputBaseline | None = None
    awaited: list[str] = []
    deferred: RenderRequest | None = None
    variables: dict[str, str | None] = {}


class FrameResult(NamedTuple):
    """The files of a frame, or why it has none.

    Attributes:
        epoch: of the leader that recorded it.
        redone_epoch: of the latest leader that was asked to render this frame again.
        reopened_epoch: the same for any frame.
    """

    number: int
    files: Sequence[SceneFileValue] = ()
    error: str = ""
    epoch: int = 0
    redone_epoch: int = 0
    reopened_epoch: int = 0


def refer_to(blob: Blob) -> TypedBlobRef:
    """The arguments of `BlobStore.bind`."""
    return blob.hash, blob.size, blob.media_type
