"""The add-on in a real Blender: installed by its command, it renders the open scene as it stands."""

import os
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from meshwit.plugins.blender.installations import installed_blenders
from tests.plugins.blender_scenes import changed, new_scene, real_blender

pytestmark = pytest.mark.processes

__all__ = ["real_blender"]
PRESS = """
import sys, time
import bpy, meshwit_render
bpy.ops.wm.open_mainfile(filepath=sys.argv[-1])
bpy.context.scene.frame_end = 2  # not saved: the file says 4
bpy.context.scene.name = bpy.context.scene.name  # as an edit by hand
bpy.ops.ed.undo_push(message="edit")
assert bpy.ops.render.meshwit() == {"FINISHED"} and not bpy.ops.render.meshwit.poll()
while meshwit_render.RUNNING.look():
    time.sleep(0.1)
print("TOLD", meshwit_render.RUNNING.message)
print("FRAMES", *sorted(meshwit_render.RUNNING.frames))  # they come in any order
"""


def environment(folder: Path) -> dict[str, str]:
    """Of an artist with empty folders."""
    return os.environ | {
        "BLENDER_USER_CONFIG": str(folder / "config"),
        "BLENDER_USER_SCRIPTS": str(folder / "scripts"),
        "MESHWIT_HOME": str(folder / "no"),
    }


def test_the_add_on_renders_the_open_scene(tmp_path):
    program = installed_blenders()[0]
    if len(program.command) != 1:
        pytest.skip("the package has no add-ons")

    def four_frames(bpy):
        bpy.context.scene.frame_end = 4
        bpy.context.scene.render.filepath = "//out/"

    blend = new_scene(tmp_path / "home" / "shot.blend")
    changed(blend, blend, four_frames)
    command = [sys.executable, "-m", "meshwit", "blender", "install"]
    installed = subprocess.run(command, env=environment(tmp_path), capture_output=True, text=True, timeout=200)
    assert installed.stdout == f"installed in {program.name}\n", installed.stderr
    pressed = subprocess.run(
        [*program.command, "--background", "--python-exit-code", "1", "--python-expr", PRESS, "--", str(blend)],
        env=environment(tmp_path),
        capture_output=True,
        text=True,
        timeout=200,
    )
    frames = [str(blend.parent / "out" / f"000{number}.png") for number in (1, 2)]
    assert f"FRAMES {' '.join(frames)}\n" in pressed.stdout, pressed.stdout + pressed.stderr
    assert not list(blend.parent.glob("meshwit-*"))


@pytest.mark.skipif(sys.platform != "linux", reason="Flatpak is for Linux")
@pytest.mark.long
def test_the_add_on_in_a_flatpak_starts_meshwit_on_the_host(tmp_path):
    """A real Blender, behind scripts that imitate Flatpak's commands."""
    program = installed_blenders()[0]
    if len(program.command) != 1:
        pytest.skip("the package has no add-ons")
    exports = tmp_path / ".local/share/flatpak/exports/bin"
    exports.mkdir(parents=True)
    (exports.parents[1] / "app/org.blender.Blender/current").mkdir(parents=True)
    for name, script in {
        "org.blender.Blender": "",
        "flatpak": 'while [ "$1" != org.blender.Blender ]; do shift; done\n'
        f'export FLATPAK_ID=$1 PATH="$PATH:{os.defpath}"; shift; exec "{program.command[0]}" "$@"',
        "flatpak-spawn": '[ "$PERMITTED" ] && echo "$@"',
    }.items():
        (exports / name).write_text(f"#!/bin/sh\n{script}\n")
        (exports / name).chmod(0o755)
    env = environment(tmp_path) | {"HOME": str(tmp_path), "PATH": str(exports), "XDG_CACHE_HOME": str(tmp_path)}
    env.pop("MESHWIT_BLENDER", None)

    def run(*command, **variables):
        done = subprocess.run(command, env=env | variables, capture_output=True, text=True, timeout=200)
        return done.stdout + done.stderr

    assert f"installed in {program.name}" in run(sys.executable, "-m", "meshwit", "blender", "install")
    blend = new_scene(tmp_path / "shot.blend")
    press = ["flatpak", "run", "org.blender.Blender", "--background", "--python-expr", PRESS, "--", blend]
    assert "flatpak override --user --talk-name=org.freedesktop.Flatpak org.blender.Blender" in run(*press)
    assert f"TOLD --host {sys.executable} -m meshwit render {blend}" in run(*press, PERMITTED="1")


def test_the_add_on_can_be_written_to_a_file(tmp_path):
    command = [sys.executable, "-m", "meshwit", "blender", "install", "--zip", str(tmp_path / "addon.zip")]
    subprocess.run(command, check=True, capture_output=True, timeout=100)
    names = zipfile.ZipFile(tmp_path / "addon.zip").namelist()
    assert names == ["meshwit_render/LICENSE", "meshwit_render/__init__.py", "meshwit_render/command.json"]
