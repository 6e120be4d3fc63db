"""Devices of one person whose Blender hangs or fails on request."""

import contextlib
import shutil
import tempfile
from pathlib import Path

import platformdirs
import pytest

from meshwit.plugins.blender.installations import installed_blenders
from tests.netlab import require_netlab
from tests.plugins.blender_scenes import add_lit_plane, changed, new_scene
from tests.plugins.test_scene_archive import write_image
from tests.programs.hosts import own_devices

HOOK = """
import bpy, os, signal, time
@bpy.app.handlers.persistent
def before(scene, *_):
    print("preparing", scene.frame_current, flush=True)
    if os.path.exists("{orders}/fail-{name}"):
        os._exit(7)
    if os.path.exists(order := "{orders}/freeze-%d" % scene.frame_current):
        os.remove(order)
        os.kill(os.getpid(), signal.SIGSTOP)
    while os.path.exists("{orders}/hold-%d" % scene.frame_current):
        time.sleep(0.1)
bpy.app.handlers.render_pre.append(before)
"""


@contextlib.contextmanager
def hooked_studio():
    """Yields the first device's folder, the folder for the files that `HOOK` looks for, and two devices."""
    require_netlab()
    if len(program := installed_blenders()[0].command) != 1:
        pytest.skip("the package takes no options")

    def prepare(made):
        known = Path(platformdirs.user_cache_dir("meshwit", appauthor=False)) / "programs"
        for device in made:
            shutil.copytree(known, device.cache / "programs")
            wrapper, hook = device.folder / "blender", HOOK.format(orders=base, name=device.name)
            wrapper.write_text(f"#!/bin/sh\nexec {program[0]} --python-expr '{hook}' \"$@\"\n")
            wrapper.chmod(0o755)
            device.blender = str(wrapper)

    require_netlab()
    with (
        tempfile.TemporaryDirectory(prefix="meshwit-hosts-", dir="/srv") as base,
        own_devices(2, Path(base), "--slots", "1", prepare=prepare) as made,
    ):
        yield Path(base, "work"), Path(base), made


def make_shot(folder, last):
    """`shot.blend`, whose frames from 101 to `last` go to `out`."""

    def set_frames(bpy, last):
        scene = bpy.context.scene
        scene.frame_end, scene.frame_start, scene.render.filepath = last, 101, "//out/"

    blend = new_scene(folder / "shot.blend", add_lit_plane, image=str(write_image(folder / "wood.png", "red")))
    changed(blend, blend, set_frames, last=last)
