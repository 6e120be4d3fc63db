"""The Render controller: renders `.blend` files with Blender, using WitEngine's names."""

import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec

from meshwit.bench.cores import ALL_CORES
from meshwit.lazy import lazy_module
from meshwit.plugins.annotations import Blob, BlobCollection, Bool, Double, Int, String
from meshwit.plugins.blender import engine
from meshwit.plugins.blender import frame_assembly as rendered
from meshwit.plugins.blender.installations import blender_capabilities, call_blender, installed_blenders, version_for
from meshwit.plugins.blender.types import (
    BLEND_MEDIA_TYPE,
    BLEND_MODES,
    ENGINES,
    FORMATS,
    TYPES,
    RenderOptions,
    RenderOptionsValue,
    RenderOutput,
    RenderOutputValue,
    RenderResult,
    RenderResultCollection,
    RenderResultValue,
    RenderSceneInfo,
    RenderSceneInfoValue,
    RenderSceneRef,
    RenderTask,
    RenderTaskCollection,
    RenderTaskValue,
    TileOptions,
    TileOptionsValue,
    VideoOptions,
    VideoOptionsValue,
    check_blend,
)
from meshwit.plugins.context import Context
from meshwit.plugins.controller import Controller, activity
from meshwit.plugins.image import Image, ImageCollection
from meshwit.plugins.image.file_formats import load_image, put_image_bytes
from meshwit.plugins.renderer.tiles import tile_grid
from meshwit.plugins.video import Video

if TYPE_CHECKING:
    from meshwit.plugins.blender import stored_scenes
    from meshwit.plugins.video import composing, encoding
else:
    composing = lazy_module("meshwit.plugins.video.composing")
    encoding = lazy_module("meshwit.plugins.video.encoding")
    stored_scenes = lazy_module("meshwit.plugins.blender.stored_scenes")

FRAME_MAX = 1_048_574
_OPTIONS, _TILE_OPTIONS, _VIDEO_OPTIONS = RenderOptionsValue(), TileOptionsValue(), VideoOptionsValue()
_PIXELS_USUAL, _SAMPLES_USUAL = 1920 * 1080, 128


def _task_work(task: Any) -> float:
    options = task.options
    pixels = options.resolution_x * options.resolution_y or _PIXELS_USUAL
    return float(pixels * (options.samples or _SAMPLES_USUAL) / (task.tiles_x * task.tiles_y))


class Render(Controller):
    """Videos and still images from `.blend` files. `Render.Scene` bakes simulations.

    Frames use the scene's sampling and denoising settings. Tiles skip the noise threshold and denoiser, which would
    read across their edges, so they need no overlap.
    """

    types = TYPES
    modules = ("PIL", "av")
    extra = "blender"

    @classmethod
    def found_here(cls) -> Mapping[str, bool | int | str] | None:
        """The versions of Blender."""
        return blender_capabilities()

    @activity(name="RenderSceneRef")
    def scene_ref(self, blend: Blob) -> RenderSceneRef:
        """The `.blend` file in a blob, for example from `Files.Read`."""
        return check_blend(blend)

    @activity
    def BuildBlendFromRefs(self, scene: RenderSceneRef) -> Blob:
        """The scene as a blob; all activities accept either."""
        return check_blend(scene)

    @activity(volatile=True)
    def DemoScene(
        self, context: Context, frames: Int = 48, width: Int = 320, height: Int = 180, samples: Int = 16
    ) -> RenderSceneRef:
        """A small animated test scene: balls pass through a golden ring, in frames 1 to `frames`."""
        if not 2 <= frames <= FRAME_MAX:
            raise ValueError(f"frames must be from 2 to {FRAME_MAX}, got {frames}")
        _check_limits(samples=samples, width=width, height=height)
        with tempfile.TemporaryDirectory(dir=context.scratch) as folder:
            path = Path(folder) / "demo.blend"
            call_blender(
                None,
                "demo.build_demo_scene",
                path=str(path),
                frames=frames,
                width=width,
                height=height,
                samples=samples,
            )
            return context.blobs.put_file(path, BLEND_MEDIA_TYPE)

    @activity
    def SceneInfo(self, context: Context, scene: Blob) -> RenderSceneInfo:
        """The settings of a `.blend` file: FrameStart, FrameEnd, FrameStep, Width, Height, Fps, Engine, Samples."""
        return RenderSceneInfoValue(*engine.scene_info(*stored_scenes.unpack(scene, (), context.cache)))

    @activity
    def Output(self, context: Context, scene: Blob) -> RenderOutput:
        """Where and in which format a scene writes its frames: Path, Format, Overwrite."""
        return RenderOutputValue(*_output(*stored_scenes.unpack(scene, (), context.cache)))

    @activity(inline=True)
    def Split(
        self,
        scene: Blob,
        startFrame: Int,
        endFrame: Int,
        options: RenderOptions = _OPTIONS,
        samples: Int | None = None,
        width: Int | None = None,
        height: Int | None = None,
        engine: String | None = None,
        step: Int = 1,
    ) -> RenderTaskCollection:
        """A task for every frame from `startFrame` to `endFrame`, both included.

        `samples`, `width`, `height` and `engine` override those in `options`.
        """
        if not 0 <= startFrame <= endFrame <= FRAME_MAX or step < 1:
            raise ValueError(
                "frames run from a start of at least 0 to an end not before it, in steps of at least 1: got "
                f"{startFrame} to {endFrame}, step {step}"
            )
        chosen = _override_options(options, samples, width, height, engine)
        numbers = range(startFrame, endFrame + 1, step)
        return [RenderTaskValue(scene, number, index, chosen) for index, number in enumerate(numbers)]

    @activity(inline=True)
    def SplitTiles(
        self,
        scene: Blob,
        frame: Int,
        tilesX: Int,
        tilesY: Int,
        options: RenderOptions = _OPTIONS,
        tileOptions: TileOptions = _TILE_OPTIONS,
        samples: Int | None = None,
        width: Int | None = None,
        height: Int | None = None,
        engine: String | None = None,
    ) -> RenderTaskCollection:
        """A task for every tile of one frame, in a grid of `tilesX` columns and `tilesY` rows, row by row."""
        if not (1 <= tilesX <= 1000 and 1 <= tilesY <= 1000):
            raise ValueError(f"tilesX and tilesY must be from 1 to 1000, got {tilesX} and {tilesY}")
        if not 0 <= frame <= FRAME_MAX:
            raise ValueError(f"frame must be from 0 to {FRAME_MAX}, got {frame}")
        chosen = _override_options(options, samples, width, height, engine)
        return [
            RenderTaskValue(
                scene=scene,
                frame=frame,
                task_index=y * tilesX + x,
                options=chosen,
                tile_x=x,
                tile_y=y,
                tiles_x=tilesX,
                tiles_y=tilesY,
            )
            for y in range(tilesY)
            for x in range(tilesX)
        ]

    @activity(work=_task_work, cores=ALL_CORES)
    def Frame(self, context: Context, task: RenderTask) -> RenderResult:
        """Renders a task with the engine in its options."""
        return _render(context, task, task.options.engine)

    @activity(name="Render.Frame.Cycles", work=_task_work, cores=ALL_CORES)
    def frame_cycles(self, context: Context, task: RenderTask) -> RenderResult:
        """Renders a task with Cycles."""
        return _render(context, task, "Cycles")

    @activity(name="Render.Frame.Eevee", work=_task_work, cores=ALL_CORES)
    def frame_eevee(self, context: Context, task: RenderTask) -> RenderResult:
        """Renders a task with Eevee, which needs a graphics device."""
        return _render(context, task, "Eevee")

    @activity
    def Collect(
        self, context: Context, results: RenderResultCollection, options: RenderOptions | None = None
    ) -> ImageCollection:
        """The rendered frames in order; tiles are assembled. `options` has no effect: the tasks have their own."""
        return rendered.frames(results, context.blobs)

    @activity
    def CollectStill(
        self, context: Context, results: RenderResultCollection, options: RenderOptions | None = None
    ) -> Image:
        """The image of the one rendered frame; fails if there are several."""
        found = rendered.frames(results, context.blobs)
        if len(found) != 1:
            raise ValueError(f"a still is one frame, there are {len(found)}: use Render.Collect")
        return found[0]

    @activity
    def CollectTiles(
        self,
        context: Context,
        results: RenderResultCollection,
        options: RenderOptions | None = None,
        tileOptions: TileOptions | None = None,
    ) -> Image:
        """The frame assembled from its tiles; fails if a tile is missing, given twice, or of another frame."""
        rendered.warn_mixed_versions(tiles := rendered.require_results(results))
        return rendered.frame(tiles, context.blobs)

    @activity
    def EncodeVideo(self, context: Context, frames: BlobCollection, video: VideoOptions = _VIDEO_OPTIONS) -> Video:
        """A video of the images in their order, H.264 in MP4."""
        return composing.compose(context, frames, video.frame_rate, video.constant_rate_factor)

    @activity(name="Render.EncodeVideo")
    def encode_results(
        self, context: Context, results: RenderResultCollection, video: VideoOptions = _VIDEO_OPTIONS
    ) -> Video:
        """A video of the rendered frames in order, H.264 in MP4."""
        images = rendered.frames(results, context.blobs)
        return composing.compose(context, images, video.frame_rate, video.constant_rate_factor)

    @activity(volatile=True)
    def BlenderVersion(self) -> String:
        """The newest version of Blender on the device that runs the call, such as "5.0.1"."""
        return installed_blenders()[-1].number

    @activity(inline=True, name="RenderOptions")
    def render_options(
        self,
        format: String = "PNG",
        engine: String = "Cycles",
        samples: Int = 0,
        resolutionX: Int = 0,
        resolutionY: Int = 0,
        denoise: Bool = False,
    ) -> RenderOptions:
        """Render settings: format PNG or JPEG; engine Cycles, Eevee or Workbench; 0 uses the file's setting.

        `denoise` denoises whole frames even if the file does not enable it.
        """
        _check_limits(samples=samples, width=resolutionX, height=resolutionY)
        kind, drawn_by = _check_choice("format", format, FORMATS), _check_choice("engine", engine, ENGINES)
        return RenderOptionsValue(kind, drawn_by, samples, resolutionX, resolutionY, denoise)

    @activity(inline=True, name="TileOptions")
    def tile_options(self, overlapPx: Int = 0, blendMode: String = "CenterPriorityCrop") -> TileOptions:
        """Tile overlap, accepted for scripts that set it. It has no effect: tiles are exact parts of the frame."""
        if not 0 <= overlapPx <= engine.SIZE_MAX:
            raise ValueError(f"overlapPx must be from 0 to {engine.SIZE_MAX}, got {overlapPx}")
        return TileOptionsValue(overlapPx, _check_choice("blendMode", blendMode, BLEND_MODES))

    @activity(inline=True, name="VideoOptions")
    def video_options(self, frameRate: Double = 24.0, constantRateFactor: Int = 23) -> VideoOptions:
        """Settings of a video: frames per second, and quality from 0 (best) to 51 (smallest file)."""
        encoding.check_fps(frameRate)
        if not 0 <= constantRateFactor <= 51:
            raise ValueError(f"constantRateFactor must be from 0 to 51, got {constantRateFactor}")
        return VideoOptionsValue(frameRate, constantRateFactor)

    @activity(inline=True, name="RenderTask")
    def task(self, scene: Blob, frame: Int, taskIndex: Int = 0, options: RenderOptions = _OPTIONS) -> RenderTask:
        """A task for one frame; `Render.Split` and `Render.SplitTiles` make many."""
        if not 0 <= frame <= FRAME_MAX:
            raise ValueError(f"frame must be from 0 to {FRAME_MAX}, got {frame}")
        return RenderTaskValue(scene, frame, taskIndex, options)

    @activity(name="RenderResult")
    def result(self, index: Int, image: Image) -> RenderResult:
        """Wraps an existing image as rendered frame `index`, to be collected with others."""
        width, height = load_image(image).size
        return RenderResultValue(index, index, image, 0, 0, width, height)


def _output(blend: Path, root: Path) -> Any:
    return call_blender(blend, "loaded_scene.scene_output", root=root)


def _check_choice(name: str, value: str, allowed: tuple[str, ...]) -> str:
    for one in allowed:
        if one.lower() == value.lower():
            return one
    raise ValueError(f'unknown {name} "{value}": choose from {", ".join(allowed)}')


def _check_limits(**given: int) -> None:
    largest = {"samples": engine.SAMPLES_MAX, "width": engine.SIZE_MAX, "height": engine.SIZE_MAX}
    for name, value in given.items():
        if not 0 <= value <= largest[name]:
            raise ValueError(f"{name} must be from 1 to {largest[name]}, or 0 for what the file says, got {value}")


def _override_options(
    options: RenderOptionsValue, samples: int | None, width: int | None, height: int | None, kind: str | None
) -> RenderOptionsValue:
    given: dict[str, Any] = {"samples": samples, "resolution_x": width, "resolution_y": height}
    given = {name: value for name, value in given.items() if value is not None}
    if kind is not None:
        given["engine"] = _check_choice("engine", kind, ENGINES)
    chosen = msgspec.structs.replace(options, **given)
    _check_limits(samples=chosen.samples, width=chosen.resolution_x, height=chosen.resolution_y)
    return chosen


def _render(context: Context, task: RenderTaskValue, kind: str) -> RenderResultValue:
    path, root = stored_scenes.unpack(task.scene, (), context.cache, task.frame)
    info = engine.scene_info(path, root)
    options = task.options
    width, height = _frame_size(options.resolution_x, options.resolution_y, info.width, info.height)
    tile = None
    if task.tiles_x * task.tiles_y > 1:
        tiles = tile_grid(width, height, task.tiles_y, task.tiles_x)
        if len(tiles) != task.tiles_x * task.tiles_y:
            raise ValueError(f"a frame of {width} x {height} pixels has no {task.tiles_x} x {task.tiles_y} tiles")
        tile = tiles[task.tile_y * task.tiles_x + task.tile_x]
    png = engine.render(
        path,
        engine.FrameTask(task.frame, tile),
        engine.Engine[kind.upper()],
        width,
        height,
        options.samples or None,
        denoise=options.denoise,
        threads=context.cores,
        root=root,
    )
    image = put_image_bytes(png, context.blobs)
    if options.format != "PNG" and tile is None:
        image = rendered.encode_pixels(load_image(image), options.format, context.blobs)
    x, y = (0, 0) if tile is None else (tile.x, tile.y)
    return RenderResultValue(
        index=task.task_index,
        frame=task.frame,
        image=image,
        x=x,
        y=y,
        width=width,
        height=height,
        options=options,
        blender=version_for(path),
    )


def _frame_size(width: int, height: int, own_width: int, own_height: int) -> tuple[int, int]:
    """The requested size; a side of 0 follows from the proportions of the file."""
    if width and not height:
        height = max(1, round(own_height * width / own_width))
    elif height and not width:
        width = max(1, round(own_width * height / own_height))
    return width or own_width, height or own_height
