"""Render frames with the scene's settings, producing the same files, formats and names as a local render.

Each frame is rendered as a one-frame animation, so Blender handles formats, views, region, sequencer and compositor.
Only folders change: all output goes to the task's folder.
"""

from __future__ import annotations

import os
from typing import Any, NamedTuple

import bpy

from .compositor import file_output_nodes
from .devices import use_best_device, use_next_device
from .drawn_scenes import drawn_scenes, shows_edit
from .engines import why_unusable
from .file_names import BLEND_NAME
from .loaded_scene import clean_message, open_scene
from .path_templates import resolve_folders
from .plain_images import set_threads


class Output(NamedTuple):
    """A source of output files: a scene's render settings, or a node.

    Attributes:
        folder: the configured folder; `//` is the scene's folder.
        name: the file name prefix, including folders named by scene variables; empty if only the folder is set.
    """

    writer: Any
    folder: str
    name: str


_BLEND_NAME = "{blend_name}"
_outputs: list[Output] = []
"""The outputs configured in the open file."""


def frame_files(blend: str, folder: str, frame: int, threads: int, settings: dict[str, Any]) -> list[list[str]]:
    """Render one frame into an empty folder.

    Args:
        settings: that replace those of the scene, see `SceneSettingsValue`.

    Returns:
        For each file: the folder where the scene wants it, its name below that, and its path here.

    Raises:
        ValueError: something is wrong with the scene.
        RuntimeError: Blender failed.
    """
    scene = chosen_scene(open_scene(blend, prepare, threads=threads, **settings), settings["scene"])
    if reasons := list(filter(None, (why_unusable(each.render.engine) for each in drawn_scenes(scene)))):
        raise RuntimeError(reasons[0])
    scene.frame_set(frame)  # a marker may choose the camera
    if not has_view(scene):
        raise ValueError(f"the scene {scene.name!r} has no camera")
    scene.frame_start = scene.frame_end = frame
    wanted = _redirect_outputs(folder)
    done = draw(scene, animation=True)
    found = [
        [place, os.path.relpath(os.path.join(above, name), here), os.path.join(above, name)]
        for here, place in wanted.items()
        for above, _, names in os.walk(here)
        for name in sorted(names)
    ]
    if "FINISHED" not in done or not found:
        raise RuntimeError(f"Blender wrote nothing for frame {frame}: {', '.join(sorted(done))}")
    return found


def draw(scene: Any, **how: bool) -> set[str]:
    """Render, falling back to the next kind of device on failure. Return Blender's status. Raises RuntimeError."""
    while True:
        try:
            return set(bpy.ops.render.render(scene=scene.name, **how))
        except RuntimeError as error:
            if not use_next_device(drawn_scenes(scene)):
                raise RuntimeError(f"Blender failed at frame {scene.frame_current}: {clean_message(error)}") from error


def chosen_scene(active: Any, name: str) -> Any:
    """The named scene, or the active one if the name is empty. Raises ValueError."""
    if not name:
        return active
    if name not in bpy.data.scenes:
        raise ValueError(f"there is no scene {name!r}: choose from {', '.join(each.name for each in bpy.data.scenes)}")
    return bpy.data.scenes[name]


def chosen_camera(scene: Any, name: str) -> Any:
    """The named camera. Raises ValueError."""
    cameras = {each.name: each for each in scene.objects if each.type == "CAMERA"}
    if name not in cameras:
        raise ValueError(f"there is no camera {name!r} in {scene.name!r}: choose from {', '.join(cameras)}")
    return cameras[name]


def has_view(scene: Any) -> bool:
    """True if there is something to render: a camera, also one on a marker, or an edit."""
    return bool(scene.camera or shows_edit(scene) or any(marker.camera for marker in scene.timeline_markers))


def use_image_output(render: Any) -> None:
    """Switch video output to lossless images; other formats are unchanged."""
    if render.is_movie_format:
        settings = render.image_settings
        mode, depth = settings.color_mode, settings.color_depth
        if hasattr(settings, "media_type"):  # since 5.0; must be set before the format
            settings.media_type = "IMAGE"
        settings.file_format = "PNG"
        settings.color_mode, settings.color_depth = mode, "8" if depth == "8" else "16"


def prepare(active: Any, scene: str, camera: str, percent: int, samples: int, threads: int) -> None:
    """Apply setting overrides, once after the scene is opened."""
    chosen = chosen_scene(active, scene)
    render = chosen.render
    for drawn_scene in drawn_scenes(chosen):
        set_threads(drawn_scene.render, threads)
        use_best_device(drawn_scene)
    render.use_overwrite, render.use_placeholder = True, False
    render.resolution_percentage = scaled_percentage(render, percent)
    if samples:
        chosen.cycles.samples = samples
    if camera:
        found = chosen_camera(chosen, camera)
        for marker in chosen.timeline_markers:
            marker.camera = None
        chosen.camera = found
    use_image_output(render)
    _outputs[:] = outputs(chosen)


def scaled_percentage(render: Any, percent: int) -> int:
    """The scene's resolution percentage after an override."""
    return int(max(1, render.resolution_percentage * percent // 100))


def outputs(scene: Any) -> list[Output]:
    """All file outputs of a render, starting with the scene itself."""
    return [_output(writer) for writer in (scene.render, *file_output_nodes())]


def _output(writer: Any) -> Output:
    place = str(getattr(writer, _attribute(writer)))
    is_layered = hasattr(writer, "format") and writer.format.file_format == "OPEN_EXR_MULTILAYER"
    is_folder = hasattr(writer, "directory") or (hasattr(writer, "base_path") and not is_layered)
    plain, template = place, ""
    if bpy.app.version >= (4, 5):  # paths may contain scene variables
        place = resolve_folders(place)
        plain, template, _ = place.partition("{")
        if hasattr(writer, "file_name"):
            writer.file_name = writer.file_name.replace(_BLEND_NAME, BLEND_NAME)
    if is_folder and not template:
        return Output(writer, place, "")
    end = max(plain.rfind("/"), plain.rfind("\\")) + 1
    return Output(writer, place[:end] or "//", place[end:].replace(_BLEND_NAME, BLEND_NAME))


def _attribute(writer: Any) -> str:
    """The name of the output path; that of nodes changed in 5.0."""
    return next(name for name in ("filepath", "directory", "base_path") if hasattr(writer, name))


def _redirect_outputs(folder: str) -> dict[str, str]:
    """Redirect all output below a folder. Return each new folder with the scene's original one."""
    wanted: dict[str, str] = {}
    for number, output in enumerate(_outputs):
        here = os.path.join(folder, str(number))
        os.mkdir(here)
        setattr(output.writer, _attribute(output.writer), os.path.join(here, output.name))
        wanted[here] = output.folder
    return wanted
