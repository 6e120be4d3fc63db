"""Encode a scene's rendered frames as a video, using Blender's encoder and the scene's settings and sound."""

from __future__ import annotations

import os
import tempfile
from array import array
from typing import Any

import bpy

from .drawn_scenes import shows_edit
from .loaded_scene import clean_message, forget, open_scene
from .scene_frames import chosen_scene, outputs, scaled_percentage
from .scripts import disable_style_modules
from .used_paths import strips_of

_FAILED = "Blender failed to encode the video: "


def encode_video(blend: str, folder: str, scene: str, first: int, step: int, images: list[str]) -> str:
    """Write a scene's video to an empty folder and return its path.

    Args:
        scene: its name; empty for the active one.
        first: number of the first frame.
        step: frame increment.
        images: the frame files in order, all in one folder.

    Raises:
        RuntimeError: Blender failed.
    """
    chosen = chosen_scene(open_scene(blend), scene)
    forget()
    disable_style_modules()
    render = chosen.render
    chosen.frame_start, chosen.frame_end, chosen.frame_step = first, first + (len(images) - 1) * step, step
    _overlay_frames(chosen, [each for each in images for _ in range(step)])
    size = bpy.data.images.load(images[0]).size
    render.resolution_x, render.resolution_y, render.resolution_percentage = size[0], size[1], 100
    render.use_sequencer, render.use_compositing, render.use_border, render.use_multiview = True, False, False, False
    render.dither_intensity = 0.0
    chosen.view_settings.view_transform, chosen.view_settings.look = "Standard", "None"
    chosen.view_settings.exposure, chosen.view_settings.gamma = 0.0, 1.0
    chosen.view_settings.use_curve_mapping = False
    render.filepath = os.path.join(folder, outputs(chosen)[0].name)
    try:
        bpy.ops.render.render(animation=True, scene=chosen.name)
    except RuntimeError as error:
        raise RuntimeError(_FAILED + clean_message(error)) from error
    made = [os.path.join(folder, name) for name in os.listdir(folder)]
    if len(made) != 1:
        raise RuntimeError(f"Blender wrote {len(made)} files for the video")
    return made[0]


def why_unencodable(blend: str, scene: str, percent: int) -> str:
    """Blender's reason for refusing a scene's video; empty if it accepts it, or if the scene writes images.

    The encoders have many rules about sizes, rates, codecs and containers, so one blank frame is encoded as a trial.
    """
    chosen = chosen_scene(open_scene(blend), scene)
    if not chosen.render.is_movie_format:
        return ""
    width, height = _frame_size(chosen, percent)
    with tempfile.TemporaryDirectory() as folder:
        blank = bpy.data.images.new("blank", width, height)
        blank.filepath_raw, blank.file_format = os.path.join(folder, "blank.png"), "PNG"
        blank.save()
        os.mkdir(target := os.path.join(folder, "film"))
        try:
            encode_video(blend, target, scene, chosen.frame_start, 1, [blank.filepath_raw])
        except RuntimeError as error:
            return f"{width} x {height} pixels: {str(error).removeprefix(_FAILED)}"
    return ""


def _frame_size(scene: Any, percent: int) -> tuple[int, int]:
    """The size of the images that a render with this percentage writes."""
    render, settings = scene.render, scene.render.image_settings
    percentage = scaled_percentage(render, percent)
    width, height = render.resolution_x * percentage // 100, render.resolution_y * percentage // 100
    if render.use_border and render.use_crop_to_border and not shows_edit(scene):
        width = _pixel(render.border_max_x, width) - _pixel(render.border_min_x, width)
        height = _pixel(render.border_max_y, height) - _pixel(render.border_min_y, height)
    stereo = settings.stereo_3d_format
    if render.use_multiview and settings.views_format == "STEREO_3D" and not stereo.use_squeezed_frame:
        width *= 2 if stereo.display_mode == "SIDEBYSIDE" else 1
        height *= 2 if stereo.display_mode == "TOPBOTTOM" else 1
    return max(1, width), max(1, height)


def _pixel(fraction: float, side: int) -> int:
    """Blender multiplies in single precision before it truncates."""
    return int(array("f", [fraction * side])[0])


def _overlay_frames(scene: Any, images: list[str]) -> None:
    """Put images on top of all sequencer strips, keeping the audio."""
    editor = scene.sequence_editor_create()
    strips = editor.strips if hasattr(editor, "strips") else editor.sequences  # until 4.3
    top = max((each.channel for each in strips_of(scene)), default=0) + 1
    strip = strips.new_image("frames", images[0], channel=top, frame_start=scene.frame_start)
    for path in images[1:]:
        strip.elements.append(os.path.basename(path))
    strip.blend_type = "REPLACE"
    setattr(strip, "duration" if hasattr(strip, "duration") else "frame_final_duration", len(images))
