"""Render frames and tiles as plain 8-bit images from the active camera, without compositor file outputs.

Whole frames use the scene's noise threshold, time limit, denoiser, seed and dithering. Cycles on the CPU produces
identical bytes for the same inputs on one kind of device, unless a time limit stops it.

Tiles skip the noise threshold and denoiser, which would read across their edges. Cycles samples a pixel by its
position in the full frame, so assembled tiles exactly match a frame rendered without those two. Two limits:
simulations must be baked into the file, since a peer jumps to a frame without playing earlier ones; and files that
use compositing, which reads across tile edges, cannot be tiled.
"""

from __future__ import annotations

import os
from typing import Any

import bpy

from .compositor import compositor_trees, file_output_nodes
from .engines import local_engine_name, why_unusable
from .loaded_scene import clean_message, open_scene


def render_image(
    blend: str,
    target: str,
    frame: int,
    tile: list[int] | None,
    engine: str,
    width: int,
    height: int,
    samples: int | None,
    seed: int | None,
    denoise: bool,
    threads: int,
) -> None:
    """Write one frame or tile to the PNG `target`; see `engine.render`.

    Raises:
        ValueError: an unreadable file, or one without camera.
        RuntimeError: Blender failed, or cannot use this engine here.
    """
    if reason := why_unusable(engine):
        raise RuntimeError(reason)
    scene = open_scene(
        blend,
        _prepare,
        is_tile=tile is not None,
        engine=engine,
        width=width,
        height=height,
        samples=samples,
        seed=seed,
        denoise=denoise,
        threads=threads,
    )
    scene.frame_set(frame)  # a marker may choose the camera
    if scene.camera is None:
        raise ValueError(f"the scene {scene.name!r} has no camera")
    if tile is not None:
        if compositor_trees(scene):
            raise ValueError(f"the scene {scene.name!r} uses compositing, so it cannot be rendered in tiles")
        _set_border(scene.render, width, height, *tile)
    scene.render.filepath = target
    try:
        done = bpy.ops.render.render(write_still=True, scene=scene.name)
    except RuntimeError as error:
        raise RuntimeError(f"Blender failed at frame {frame}: {clean_message(error)}") from error
    if "FINISHED" not in done or not os.path.isfile(target):
        raise RuntimeError(f"Blender gave no image of frame {frame}: {', '.join(sorted(done))}")


def set_threads(render: Any, threads: int) -> None:
    """Limit the thread count; 0 uses the scene's setting."""
    if threads:
        render.threads_mode, render.threads = "FIXED", threads


def _prepare(
    scene: Any,
    is_tile: bool,
    engine: str,
    width: int,
    height: int,
    samples: int | None,
    seed: int | None,
    denoise: bool,
    threads: int,
) -> None:
    render = scene.render
    render.engine = local_engine_name(engine)
    render.resolution_x, render.resolution_y, render.resolution_percentage = width, height, 100
    set_threads(render, threads)
    render.use_persistent_data = True
    render.use_sequencer = render.use_multiview = False
    render.use_border = render.use_crop_to_border = is_tile
    image = render.image_settings
    if hasattr(image, "media_type"):  # since 5.0; must be set before the format
        image.media_type = "IMAGE"
    image.file_format, image.color_depth = "PNG", "8"
    image.color_mode = "RGBA" if render.film_transparent else "RGB"
    for name in dir(render):
        # Each adds a line of metadata (date, host, render time, ...), which would make every PNG different.
        if name.startswith("use_stamp"):
            setattr(render, name, False)
    for node in file_output_nodes():
        node.mute = True
    cycles = scene.cycles
    cycles.device = "CPU"
    if samples is not None:
        cycles.samples = samples
    if seed is not None:
        cycles.seed, cycles.use_animated_seed = seed, True
    if is_tile:
        render.dither_intensity = 0.0
        cycles.time_limit = 0
        for switch in ("use_adaptive_sampling", "use_denoising", "use_guiding", "use_sample_subset"):
            if hasattr(cycles, switch):
                setattr(cycles, switch, False)
        if hasattr(cycles, "use_layer_samples"):
            cycles.use_layer_samples = "IGNORE"
    elif denoise:
        cycles.use_denoising = True


def _set_border(render: Any, width: int, height: int, x: int, y: int, tile_width: int, tile_height: int) -> None:
    # Blender's y runs upwards. A quarter pixel inwards works with rounding as well as truncation to whole pixels.
    render.border_min_x = (x + 0.25) / width
    render.border_max_x = (x + tile_width + 0.25) / width
    render.border_min_y = (height - y - tile_height + 0.25) / height
    render.border_max_y = (height - y + 0.25) / height
