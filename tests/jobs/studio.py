"""Devices with Blender, whose frames can be held back, and scenes to compare with what Blender alone renders."""

import contextlib
import shutil
import subprocess
from pathlib import Path

import av
import platformdirs
import pytest
from PIL import Image

from meshwit.plugins.blender.installations import installed_blenders
from tests.netlab import require_netlab
from tests.plugins.blender_scenes import add_lit_plane, changed, new_scene
from tests.plugins.test_scene_archive import write_image
from tests.programs.hosts import own_devices

FRAMES = range(101, 105)
_HANDLER = """
import bpy, contextlib, os, time
@bpy.app.handlers.persistent
def wait(scene, *_):
    while os.path.exists("{folder}/hold" + str(scene.frame_current)):
        time.sleep(0.1)
    while os.path.exists("{folder}/passes"):
        for name in "abc":
            with contextlib.suppress(OSError):
                os.symlink(str(scene.frame_current), "{folder}/passes/" + name)
            with contextlib.suppress(OSError):
                if os.readlink("{folder}/passes/" + name) == str(scene.frame_current):
                    return
        time.sleep(0.1)
    if os.path.exists("{folder}/crash" + str(scene.frame_current)):
        os.remove("{folder}/crash" + str(scene.frame_current))
        os._exit(1)
bpy.app.handlers.render_pre.append(wait)
"""


def blender_program():
    blenders = installed_blenders()
    if not blenders or len(blenders[0].command) != 1:
        pytest.skip("needs the Blender program")
    return blenders[0].command[0]


@contextlib.contextmanager
def studio(count, folder, rendering=2, variables=()):
    """Frame N waits while `folder / "holdN"` exists, and `crashN` makes it fail once."""
    require_netlab()
    wrapper = folder / "blender"
    wrapper.write_text(f"#!/bin/sh\nexec {blender_program()} --python-expr '{_HANDLER.format(folder=folder)}' \"$@\"\n")
    wrapper.chmod(0o755)

    def prepare(made):
        known = Path(platformdirs.user_cache_dir("meshwit", appauthor=False)) / "programs"
        for device in made[:rendering]:
            shutil.copytree(known, device.cache / "programs")
            device.blender = str(wrapper)
            device.variables.update(variables)

    with own_devices(count, folder, prepare=prepare) as made:
        yield made


@contextlib.contextmanager
def held(device, *frames):
    files = [device.folder.parent / f"hold{frame}" for frame in frames]
    for file in files:
        file.touch()
    try:
        yield
    finally:
        for file in files:
            file.unlink()


@contextlib.contextmanager
def only_three_frames(device):
    """Whichever frame starts last waits. Holding a certain one would also hold those behind it in its batch."""
    (folder := device.folder.parent / "passes").mkdir()
    try:
        yield
    finally:
        shutil.rmtree(folder.rename(folder.with_name("used")))


def moving_scene(folder, colour="red", file_format="PNG"):
    """`s.blend`, whose frames all differ and go to `out/shot_101.png` and so on."""

    def animate(bpy, first, last, file_format):
        scene = bpy.context.scene
        scene.frame_start, scene.frame_end, scene.render.filepath = first, last, "//out/shot_###"
        settings = scene.render.image_settings
        if hasattr(settings, "media_type") and file_format != "PNG":
            settings.media_type = "VIDEO" if file_format == "FFMPEG" else "MULTI_LAYER_IMAGE"
        settings.file_format = file_format
        for frame in range(first, last + 1):
            scene.camera.location.x = 0.4 * (frame - first)
            scene.camera.keyframe_insert("location", frame=frame)

    blend = new_scene(folder / "s.blend", add_lit_plane, image=str(write_image(folder / f"{colour}.png", colour)))
    return changed(blend, blend, animate, first=FRAMES[0], last=FRAMES[-1], file_format=file_format)


def rendered_alone(blend):
    folder = blend.with_name("alone")
    command = [blender_program(), "-b", "--factory-startup", blend, "-o", f"{folder}/shot_###", "-a"]
    subprocess.run(command, check=True, capture_output=True)
    return pixels(folder)


def pixels(folder):
    """The content of each image and video, by name."""
    found = {}
    for file in folder.glob("*.png"):
        with Image.open(file) as image:
            found[file.name] = image.tobytes()
    for file in folder.glob("*.mkv"):
        with av.open(str(file)) as video:
            found[file.name] = [frame.to_image().tobytes() for frame in video.decode(video=0)]
    return found
