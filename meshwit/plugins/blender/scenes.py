"""The Scenes controller: sends `.blend` files, even from devices without Blender, and renders them with their own
settings."""

import os
import re
import shutil
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec

from meshwit.bench.cores import ALL_CORES
from meshwit.blob import SUFFIXES
from meshwit.lazy import lazy_module
from meshwit.model.activity_warnings import LOG_CODE, warn
from meshwit.plugins.annotations import Blob, BlobCollection, Bool, Int, IntCollection, String
from meshwit.plugins.blender.installations import INSTALL, call_blender, commands, read_blender_output
from meshwit.plugins.blender.scene_types import (
    SCENE_TYPES,
    SceneFileCollection,
    SceneFileValue,
    ScenePlan,
    ScenePlanValue,
    SceneSettings,
    SceneSettingsValue,
)
from meshwit.plugins.blender.types import (
    BLEND_MEDIA_TYPE,
    RenderSceneRef,
    check_blend,
    check_blend_file,
)
from meshwit.plugins.context import Context
from meshwit.plugins.controller import Controller, activity
from meshwit.plugins.file_access.paths import existing_file

if TYPE_CHECKING:
    from meshwit.plugins.blender import frame_files, frame_log, scene_archive, stored_scenes
else:
    stored_scenes = lazy_module("meshwit.plugins.blender.stored_scenes")
    scene_archive = lazy_module("meshwit.plugins.blender.scene_archive")
    frame_log = lazy_module("meshwit.plugins.blender.frame_log")
    frame_files = lazy_module("meshwit.plugins.blender.frame_files")

_SETTINGS = SceneSettingsValue()


class Scenes(Controller):
    """Renders Blender scenes with their own formats, views, region, sequencer, compositor and file names."""

    prefix = "Render"
    types = SCENE_TYPES

    @activity(local=True, volatile=True)
    def Scene(self, context: Context, path: String, ignoreMissing: Bool = False) -> RenderSceneRef:
        """A `.blend` file from an allowed folder on the leading device, with all files it uses.

        Textures, sequences, movies, libraries and caches are sent with it. Fails if one is missing, unless
        `ignoreMissing` is true. Without Blender on this device, only packed files and files below its folder are
        sent.
        """
        file = existing_file(context, path)
        check_blend_file(file, file.name)
        with tempfile.TemporaryDirectory(dir=context.scratch) as folder:
            whole = Path(folder) / "scene.zip"
            if not commands():
                warn(
                    "files-skipped",
                    f"of the files that {file.name} uses only those below its folder are sent. For all: {INSTALL}",
                )
                colours, used = scene_archive.external_settings(file)
                used += scene_archive.find_referenced_files(file.resolve())
                if used or colours:
                    scene_archive.write_archive([file.resolve(), *used], whole, colours=colours)
            else:
                scene_archive.pack_scene(file, whole, ignore_missing=ignoreMissing)
            if whole.exists():
                return check_blend(context.blobs.put_file(whole, BLEND_MEDIA_TYPE, file.name))
        return check_blend(context.blobs.put_file(file, BLEND_MEDIA_TYPE, file.name))

    @activity(requires="blender")
    def Plan(
        self,
        context: Context,
        scene: Blob,
        name: String = "",
        frames: IntCollection | None = None,
        files: BlobCollection | None = None,
        camera: String = "",
    ) -> ScenePlan:
        """A scene's frames, output paths and device requirements.

        `name` defaults to the file's active scene, and `frames` to the scene's frames. `files` are large files sent
        separately.
        """
        blend, root = stored_scenes.unpack(scene, files or (), context.cache)
        return plan_scene(blend, name, frames or (), camera, root)

    @activity(requires="blender", cores=ALL_CORES)
    def Bake(self, context: Context, scene: Blob, name: String = "", files: BlobCollection | None = None) -> Blob:
        """The scene with its simulations baked. The result needs the same `files`."""
        return stored_scenes.bake_scene(
            stored_scenes.StoredScene(scene, files or []), name, context.blobs, context.cache
        )

    @activity(requires="blender", cores=ALL_CORES)
    def SceneFrame(
        self,
        context: Context,
        scene: Blob,
        frame: Int,
        settings: SceneSettings = _SETTINGS,
        files: BlobCollection | None = None,
    ) -> SceneFileCollection:
        """All files that Blender writes for a frame, using the scene's settings."""
        return _files(context, scene, files, settings, "scene_frames.frame_files", frame=frame)

    @activity(requires="blender", cores=ALL_CORES)
    def SceneShot(
        self,
        context: Context,
        scene: Blob,
        frame: Int,
        settings: SceneSettings = _SETTINGS,
        files: BlobCollection | None = None,
    ) -> Blob:
        """The output of `Render.SceneFrame` as one file: the image, or an archive if there are several."""
        made = self.SceneFrame(context, scene, frame, settings, files)
        _log_output()
        return frame_files.bundle_files(made, context.blobs)

    @activity(requires="blender", cores=ALL_CORES)
    def ScenePart(
        self,
        context: Context,
        scene: Blob,
        frame: Int,
        number: Int,
        count: Int,
        settings: SceneSettings = _SETTINGS,
        files: BlobCollection | None = None,
        samples: Bool = False,
    ) -> Blob:
        """One of `count` parts of a large frame, numbered from 0, for `Render.SceneOfParts`.

        A part is a strip of the image or, with `samples`, a subset of the whole image's samples.
        """
        with tempfile.TemporaryDirectory(dir=context.scratch) as folder:
            target = Path(folder) / "part.exr"
            _call_blender(
                context,
                scene,
                files,
                settings,
                "split_frames.part",
                target=str(target),
                frame=frame,
                number=number,
                count=count,
                by_samples=samples,
            )
            return context.blobs.put_file(target, media_type(target.name))

    @activity(requires="blender", cores=ALL_CORES)
    def SceneOfParts(
        self,
        context: Context,
        scene: Blob,
        frame: Int,
        parts: BlobCollection,
        settings: SceneSettings = _SETTINGS,
        files: BlobCollection | None = None,
        samples: Bool = False,
    ) -> SceneFileCollection:
        """All files that Blender writes for a frame, from all its parts in their order."""
        with tempfile.TemporaryDirectory(dir=context.scratch) as folder:
            paths = [Path(folder) / f"{number:06}.exr" for number in range(len(parts))]
            for path, part in zip(paths, parts, strict=True):
                stored_scenes.lay_out(part.path, path)
            return _files(
                context,
                scene,
                files,
                settings,
                "split_frames.whole",
                frame=frame,
                parts=[str(each) for each in paths],
                by_samples=samples,
            )

    @activity(requires="blender", cores=ALL_CORES)
    def ShotOfParts(
        self,
        context: Context,
        scene: Blob,
        frame: Int,
        parts: BlobCollection,
        settings: SceneSettings = _SETTINGS,
        files: BlobCollection | None = None,
        samples: Bool = False,
    ) -> Blob:
        """The files of `Render.SceneOfParts` as one archive with their names."""
        missing = [number for number, each in enumerate(parts) if each is None]
        if missing:
            raise ValueError(f"part {missing[0]} of the frame could not be made")
        made = self.SceneOfParts(context, scene, frame, parts, settings, files, samples)
        _log_output()
        return frame_files.bundle_files(made, context.blobs, named=True)

    @activity(requires="blender")
    def Film(
        self,
        context: Context,
        scene: Blob,
        frames: BlobCollection,
        first: Int,
        step: Int = 1,
        name: String = "",
        files: BlobCollection | None = None,
    ) -> Blob:
        """Encodes a scene's frames as a video, with the scene's settings and sound.

        Args:
            frames: images, in order.
            first: number of the first frame.
            step: frame increment.
            name: the scene's name; empty for the active one.
        """
        if not frames or step < 1:
            raise ValueError(f"a video has at least one frame, in steps of at least 1: got {len(frames)}, step {step}")
        blend, root = stored_scenes.unpack(scene, files or (), context.cache)
        with tempfile.TemporaryDirectory(dir=context.scratch) as folder:
            (here := Path(folder) / "film").mkdir()
            images = [Path(folder) / f"{number:06}.png" for number in range(len(frames))]
            for image, frame in zip(images, frames, strict=True):
                shutil.copyfile(frame.path, image)
            made = call_blender(
                blend,
                "video_encoding.encode_video",
                root=root,
                folder=str(here),
                scene=name,
                first=first,
                step=step,
                images=[str(each) for each in images],
            )
            return context.blobs.put_file(Path(made), media_type(made))

    @activity(requires="blender")
    def CheckFilm(
        self, context: Context, scene: Blob, name: String = "", percent: Int = 100, files: BlobCollection | None = None
    ) -> String:
        """Why `Render.Film` would refuse a scene's video at `percent` of its size; empty if it would not."""
        blend, root = stored_scenes.unpack(scene, files or (), context.cache)
        return check_film(blend, name, percent, root)

    @activity(inline=True, name="SceneSettings")
    def scene_settings(
        self,
        scene: String = "",
        camera: String = "",
        percent: Int = 100,
        samples: Int = 0,
        blender: String = "",
        scripts: Bool = False,
    ) -> SceneSettings:
        """Overrides for the file's settings: scene and camera names, size in percent, and Cycles samples.

        `blender` selects a version, such as "4.2", if a device has several. `scripts` runs the scene's Python code,
        only on your own devices: `ProcessingOptions(Requires: "mine")`.
        """
        if not 1 <= percent <= 10_000 or samples < 0:
            raise ValueError(f"percent must be from 1 to 10000 and samples at least 0, got {percent} and {samples}")
        if blender and not re.fullmatch(r"\d+\.\d+", blender):
            raise ValueError(f'blender must be a version such as "4.2", got "{blender}"')
        return SceneSettingsValue(scene, camera, percent, samples, blender, scripts=scripts)


def _log_output() -> None:
    if text := frame_log.condense_log(read_blender_output()):
        warn(LOG_CODE, text)


def _files(
    context: Context, scene: Blob, files: BlobCollection | None, settings: SceneSettings, call: str, **arguments: Any
) -> list[SceneFileValue]:
    """The files that a call writes into a folder."""
    with tempfile.TemporaryDirectory(dir=context.scratch) as folder:
        found = _call_blender(context, scene, files, settings, call, folder=folder, **arguments)
        return [
            SceneFileValue(there, name.replace(os.sep, "/"), context.blobs.put_file(Path(path), media_type(name)))
            for there, name, path in found
        ]


def _call_blender(
    context: Context, scene: Blob, files: BlobCollection | None, settings: SceneSettings, call: str, **arguments: Any
) -> Any:
    """Call the Blender version that the settings select for a scene."""
    blend, root = stored_scenes.unpack(scene, files or (), context.cache, arguments["frame"])
    wanted = msgspec.structs.asdict(settings)
    version = tuple(map(int, filter(None, wanted.pop("blender").split(".")))) or None
    needs, scripts = wanted.pop("needs"), wanted.pop("scripts")
    if scripts and not context.own:
        raise RuntimeError("Python code of a scene runs only on devices of its owner")
    return call_blender(
        blend, call, version, root, needs, scripts=scripts, threads=context.cores, settings=wanted, **arguments
    )


def plan_scene(
    blend: Path, name: str = "", frames: Sequence[int] = (), camera: str = "", root: Path | None = None
) -> ScenePlanValue:
    """The plan of a scene, from the Blender of this device. Raises as `call_blender`."""
    plan = call_blender(blend, "plan.scene_plan", root=root, scene=name, frames=list(frames), camera=camera)
    return msgspec.convert(plan, ScenePlanValue)


def check_film(blend: Path, name: str, percent: int, root: Path | None = None) -> str:
    """Implement `Render.CheckFilm` with the Blender of this device. Raises as `call_blender`."""
    return str(call_blender(blend, "video_encoding.why_unencodable", root=root, scene=name, percent=percent))


def media_type(name: str) -> str:
    """An image's media type, from its name."""
    suffix = Path(name).suffix.lower()
    return next((kind for kind, each in SUFFIXES.items() if each == suffix), "application/octet-stream")
