"""Render frames and tiles of a `.blend` file to plain images. `inside.plain_images` is the part that runs in Blender.

On one core, a frame of the demo scene at 16 samples takes about 0.6 s at 160 x 90 pixels and 1.7 s at 320 x 180. The
fixed cost of a frame is about 0.02 s.
"""

import tempfile
from enum import Enum
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

from meshwit.plugins.blender.installations import call_blender
from meshwit.plugins.renderer.tiles import Tile, check_tile

SIZE_MAX = 16384
SAMPLES_MAX = 65536
_PNG_CHUNKS = frozenset({b"IHDR", b"PLTE", b"IDAT", b"IEND", b"cICP", b"cHRM", b"gAMA", b"iCCP", b"sRGB"})


class Engine(Enum):
    """The render engine; the values are Blender's names."""

    CYCLES = "CYCLES"
    WORKBENCH = "BLENDER_WORKBENCH"
    EEVEE = "BLENDER_EEVEE"


class FrameTask(NamedTuple):
    """One task: a frame, or a tile of it."""

    frame: int
    tile: Tile | None = None


class SceneInfo(NamedTuple):
    """The settings of a `.blend` file: frame range, size in pixels, frames per second, engine, Cycles samples."""

    frame_start: int
    frame_end: int
    frame_step: int
    width: int
    height: int
    fps: float
    engine: str
    samples: int


def scene_info(blend: Path, root: Path | None = None) -> SceneInfo:
    """Frame range, size, speed, engine and samples set in the file. Raises as `call_blender`."""
    return _scene_info(blend, root, blend.stat().st_mtime_ns)


@lru_cache(8)
def _scene_info(blend: Path, root: Path | None, _changed: int) -> SceneInfo:
    return SceneInfo(*call_blender(blend, "loaded_scene.scene_info", root=root))


def render(
    blend: Path,
    task: FrameTask,
    engine: Engine = Engine.CYCLES,
    width: int | None = None,
    height: int | None = None,
    samples: int | None = None,
    seed: int | None = None,
    denoise: bool = False,
    threads: int = 0,
    root: Path | None = None,
) -> bytes:
    """Renders one task.

    Args:
        blend: path of the file; it stays open for the next call.
        task: frame and, if it is not the whole, tile.
        engine: Cycles always works; see `inside.engines` for the others.
        width: of the whole frame, pixels; the file's own if None.
        height: of the whole frame, pixels; the file's own if None.
        samples: Cycles' light paths per pixel; the file's own if None. Other engines keep theirs.
        seed: of Cycles' noise, which then also varies by frame; the file's own if None.
        denoise: denoise a whole frame of Cycles, whatever the file says.
        threads: at most so many; 0 for what the file says.
        root: as for `call_blender`.

    Returns:
        A PNG of the tile's size, 8 bits per channel: RGB, or RGBA if the scene's background is transparent.

    Raises:
        ValueError: an unreadable file, one without camera, an argument out of range.
        RuntimeError: Blender failed, or cannot use this engine here.
    """
    info = scene_info(blend, root)
    width = info.width if width is None else width
    height = info.height if height is None else height
    for name, value, smallest, largest in (
        ("width", width, 4, SIZE_MAX),
        ("height", height, 4, SIZE_MAX),
        ("samples", info.samples if samples is None else samples, 1, SAMPLES_MAX),
        ("frame", task.frame, 0, 1048574),
        ("seed", seed or 0, 0, (1 << 31) - 1),
    ):
        if not smallest <= value <= largest:
            raise ValueError(f"{name} must be from {smallest} to {largest}, got {value}")
    tile = None if task.tile is None else check_tile(task.tile, width, height)
    with tempfile.TemporaryDirectory(prefix="meshwit-blender-") as folder:
        target = Path(folder) / "frame.png"
        call_blender(
            blend,
            "plain_images.render_image",
            root=root,
            target=str(target),
            frame=task.frame,
            tile=tile,
            engine=engine.value,
            width=width,
            height=height,
            samples=samples,
            seed=seed,
            denoise=denoise,
            threads=threads,
        )
        return _without_metadata(target.read_bytes())


def _without_metadata(png: bytes) -> bytes:
    """The PNG with only pixels and colour space: Cycles always writes the render time into it."""
    kept, at = [png[:8]], 8
    while at < len(png):
        end = at + 12 + int.from_bytes(png[at : at + 4], "big")
        if png[at + 4 : at + 8] in _PNG_CHUNKS:
            kept.append(png[at:end])
        at = end
    return b"".join(kept)
