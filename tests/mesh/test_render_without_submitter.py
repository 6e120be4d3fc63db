"""Frames finished while the submitter is away are saved as soon as it returns."""

import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import platformdirs
import pytest

from meshwit.plugins.blender.installations import installed_blenders
from tests.mesh.devices import Device, devices, open_mesh, wait_for
from tests.netlab import require_netlab
from tests.plugins.blender_scenes import add_lit_plane, changed, new_scene, real_blender
from tests.plugins.test_scene_archive import write_image

__all__ = ["real_blender"]
WAIT = """
import bpy, os, time
@bpy.app.handlers.persistent
def wait(scene, *_):
    while scene.frame_current > 1 and not os.path.exists("{gate}" + str(scene.frame_current)):
        time.sleep(0.1)
bpy.app.handlers.render_pre.append(wait)
"""


@contextmanager
def studio(folder: Path) -> Iterator[tuple[Path, list[Device]]]:
    """A scene of four frames, on the first of three devices. The others render a frame once its gate is there."""
    require_netlab()
    [*program] = installed_blenders()[0].command
    if len(program) != 1:
        pytest.skip("the package takes no options")

    def four_frames(bpy):
        bpy.context.scene.frame_end = 4
        bpy.context.scene.render.filepath = "//out/"

    home, gate, wrapper = folder / "home", folder / "gate", folder / "blender"
    blend = new_scene(home / "shot.blend", add_lit_plane, image=str(write_image(home / "wood.png", "red")))
    changed(blend, blend, four_frames)
    wrapper.write_text(f"#!/bin/sh\nexec {program[0]} --python-expr '{WAIT.format(gate=gate)}' \"$@\"\n")
    wrapper.chmod(0o755)
    with devices(3, folder) as (_, made):
        known = Path(platformdirs.user_cache_dir("meshwit", appauthor=False)) / "programs"
        for device in made:
            shutil.copytree(known, device.cache / "programs")
        made[1].blender = made[2].blender = str(wrapper)
        open_mesh(made)
        yield blend, made


def render(artist: Device, *arguments: str) -> subprocess.Popen[str]:
    return artist.popen(
        [sys.executable, "-m", "meshwit", "render", *arguments],
        env=artist.environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )


@pytest.mark.long
def test_tiled_frame_finishes_without_submitter(tmp_path: Path) -> None:
    with studio(tmp_path) as (blend, made):
        artist, frame = made[0], blend.parent / "out" / "0002.png"
        command = render(artist, str(blend), "--frames", "2", "--cut", "tiles")
        wait_for(lambda: (found := jobs(made[1])) and found[0]["standbys"], "others stand by", *made)
        command.kill()
        command.wait()
        artist.kill()
        tmp_path.joinpath("gate2").touch()
        wait_for(lambda: jobs(made[1])[0]["state"] == "completed", "the others have finished", *made)
        assert not frame.exists()
        artist.up("--open")
        wait_for(frame.exists, "the frame is there", *made)


@pytest.mark.long
def test_render_continues_without_submitter(tmp_path: Path) -> None:
    with studio(tmp_path) as (blend, made):
        artist = made[0]
        frames = [blend.parent / "out" / f"000{number}.png" for number in range(1, 5)]
        command = render(artist, str(blend))
        wait_for(frames[0].exists, "the first frame is there", *made)
        command.send_signal(signal.SIGHUP)  # its terminal is closed
        tmp_path.joinpath("gate3").touch()
        wait_for(frames[2].exists, "the middle one, too", *made)
        wait_for(lambda: jobs(made[1])[0]["standbys"], "others stand by", *made)
        command.kill()
        command.wait()
        artist.kill()
        for number in (2, 4):
            tmp_path.joinpath(f"gate{number}").touch()
        wait_for(lambda: jobs(made[1])[0]["state"] == "completed", "the others have finished", *made)
        assert not frames[3].exists()
        artist.up("--open")
        wait_for(lambda: all(each.exists() for each in frames), "all frames are there", *made)
        wait_for(lambda: not jobs(artist)[0]["undelivered"], "nothing is awaited any more", *made)


def jobs(device):
    return device.get("jobs")
