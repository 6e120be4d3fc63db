"""Renders of several versions of a scene that write to one folder, with a real peer and Blender."""

import shutil
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import av
import pytest
from PIL import Image

from meshwit.plugins.blender.installations import installed_blenders
from tests.mesh.devices import devices, open_mesh, wait_for
from tests.netlab import require_netlab
from tests.plugins.blender_scenes import add_lit_plane, changed, new_scene, real_blender
from tests.plugins.test_scene_archive import write_image

__all__ = ["real_blender"]
pytestmark = pytest.mark.long
FRAMES = 6


@pytest.fixture(scope="module")
def artist(tmp_path_factory):
    require_netlab()
    if len(command := installed_blenders()[0].command) != 1:
        pytest.skip("needs the Blender program")
    with devices(1, tmp_path_factory.mktemp("artist")) as (_, made):
        made[0].blender = command[0]
        open_mesh(made)
        yield made[0]


def scene(file: Path, colour: str, *, video: bool = False) -> Path:
    def set_output(bpy, frames, video):
        bpy.context.scene.frame_end = frames
        bpy.context.scene.render.filepath = "//out/"
        if video:
            settings = bpy.context.scene.render.image_settings
            if hasattr(settings, "media_type"):
                settings.media_type = "VIDEO"
            settings.file_format = "FFMPEG"

    blend = new_scene(file, add_lit_plane, image=str(write_image(file.with_name(f"{colour}.png"), colour)))
    return changed(blend, blend, set_output, frames=FRAMES, video=video)


def start(artist, folder, *words):
    return artist.popen(
        [sys.executable, "-m", "meshwit", *map(str, words)],
        env=artist.environment,
        cwd=folder,
        text=True,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
    )


def finish(process):
    _, errors = process.communicate(timeout=300)
    assert process.returncode == 0, errors
    return errors


def job(artist, title):
    return wait_for(lambda: next((job for job in artist.get("jobs") if job["title"] == title), None), title, artist)


def colour_of(image):
    red, _, blue = image.convert("RGB").resize((1, 1), Image.Resampling.BOX).getpixel((0, 0))
    return "red" if red > blue else "blue"


def colours(folder):
    found = []
    for file in sorted((folder / "out").glob("*.png")):
        with Image.open(file) as image:
            found.append(colour_of(image))
    for file in (folder / "out").glob("*.mkv"):
        with av.open(str(file)) as video:
            found += [colour_of(frame.to_image()) for frame in video.decode(video=0)]
    return found


@pytest.mark.parametrize("case", ["frames", "video", "reverted"])
def test_older_render_does_not_overwrite_newer(artist, tmp_path, case):
    blend, saved = tmp_path / "s.blend", tmp_path / "blue.blend"
    shutil.copy(scene(blend, "blue", video=case == "video"), saved)
    if case == "reverted":  # the later render finds all its frames
        finish(start(artist, tmp_path, "render", blend))
    scene(blend, "red", video=case == "video")
    earlier = start(
        artist,
        tmp_path,
        "render",
        blend,
        "--title",
        case,
        "--at",
        f"{datetime.now(UTC) + timedelta(days=2):%Y-%m-%d} 00:00",
    )
    waiting = job(artist, case)
    finish(earlier)
    shutil.copy(saved, blend)
    assert waiting["id"] in finish(start(artist, tmp_path, "render", blend))
    assert "later render" in finish(start(artist, tmp_path, "resume", waiting["id"]))
    assert colours(tmp_path) == ["blue"] * FRAMES
    assert not list((tmp_path / "out").glob(".*.frames"))


def test_rerendered_frame_replaces_only_its_file(artist, tmp_path):
    finish(start(artist, tmp_path, "render", scene(tmp_path / "s.blend", "blue"), "--title", "damaged"))
    finish(start(artist, tmp_path, "render", tmp_path / "s.blend"))
    damaged, retouched, deleted = (tmp_path / "out" / f"000{number}.png" for number in (1, 2, 3))
    content = damaged.read_bytes()
    damaged.write_bytes(content[:100])
    write_image(retouched, "red")
    deleted.unlink()
    finish(start(artist, tmp_path, "resume", "damaged", "--items", "0"))
    assert colours(tmp_path) == ["blue", "red", *["blue"] * (FRAMES - 3)] and not deleted.exists()


@pytest.mark.parametrize("has_frames", [False, True])
def test_dependent_render_sees_modified_scene(artist, tmp_path, has_frames):
    scene(tmp_path / "new.blend", "blue")
    blend, title = scene(tmp_path / "s.blend", "red"), f"bake {has_frames}"
    if has_frames:
        finish(start(artist, tmp_path, "render", blend))
    command = f"until [ -e {tmp_path}/go ]; do sleep 0.1; done; cp new.blend {{}}"
    bake = start(artist, tmp_path, "each", "--title", title, command, ":::", "s.blend")
    job(artist, title)
    render = start(artist, tmp_path, "render", blend, "--after", title, "--title", f"after {title}")
    assert "may change the scene" in finish(render)
    (tmp_path / "go").touch()
    finish(bake)
    finish(start(artist, tmp_path, "result", f"after {title}", "--wait"))
    assert colours(tmp_path) == ["blue"] * FRAMES
