"""`meshwit render` with a real Blender: frames arrive where the scene puts them, and only missing ones are rendered."""

import asyncio
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from PIL import Image

from meshwit import aio
from meshwit.client import session
from meshwit.plugins.blender.installations import installed_blenders
from tests.plugins.blender_scenes import as_film, call_in_blender, changed, new_scene, real_blender
from tests.plugins.test_scene_archive import scene_with, write_image
from tests.proof.table import frames
from tests.selection import skip_as_not_applicable

pytestmark = pytest.mark.processes

__all__ = ["real_blender"]


@pytest.fixture
def blend(tmp_path: Path) -> Path:
    def four_frames(bpy):
        bpy.context.scene.render.filepath = "//out/shot_###"
        bpy.context.scene.frame_end = 4

    home = tmp_path / "home"
    made = scene_with(home / "shot.blend", write_image(home / "textures" / "wood.png", "red"))
    return changed(made, made, four_frames)


def render(blend: Path, *options: str) -> subprocess.CompletedProcess[str]:
    places = {"MESHWIT_HOME": str(blend.parent.parent / "no"), "XDG_CACHE_HOME": str(blend.parent.parent / "cache")}
    return subprocess.run(
        [sys.executable, "-m", "meshwit", "render", str(blend), *options],
        env=os.environ | places,
        capture_output=True,
        text=True,
        timeout=200,
    )


def test_renders_missing_frames_to_scene_output_path(blend):
    done = render(blend)
    files = [blend.parent / "out" / f"shot_{number:03}.png" for number in range(1, 5)]
    assert done.returncode == 0, done.stderr
    assert sorted(done.stdout.split()) == [str(each) for each in files] and all(each.is_file() for each in files)
    files[2].unlink()
    assert render(blend).stdout.split() == [str(files[2])]
    assert sorted(render(blend, "--again", "2,4").stdout.split()) == [str(files[1]), str(files[3])]
    preview = render(blend, "--frames", "1,3-4", "--samples", "2", "--percent", "50")
    assert preview.stdout.count("\n") == 3 and "replacing 3 frames of another size" in preview.stderr


@pytest.mark.long
def test_replaced_frames_are_reported(blend):
    assert "replacing" not in render(blend, "--frames", "1-2").stderr
    (blend.parent / "out" / "shot_003.png").write_bytes(b"made by Blender alone")
    other = shutil.copy(blend, blend.with_name("other.blend"))
    said = render(other, "--samples", "1").stderr
    assert f"replacing 2 frames of another scene ({blend}" in said and "replacing 1 frame of unknown origin" in said


@pytest.mark.long
@pytest.mark.only_in("bpy")
def test_frame_is_saved_under_project_root(tmp_path):
    def into_project(bpy):
        bpy.context.scene.render.filepath = "{project_root}/renders/{project_name}_"

    if installed_blenders()[0].version < (5, 3):
        skip_as_not_applicable("needs Blender 5.3")
    blend = new_scene(tmp_path / "shots" / "a.blend", into_project)
    (tmp_path / ".blender_project").mkdir()
    (tmp_path / ".blender_project" / "project.toml").write_text('schema_version = 1\nname = "Spring"\n')
    done = render(blend, "--frames", "1")
    assert done.returncode == 0, done.stderr
    assert (tmp_path / "renders" / "Spring_0001.png").is_file()


@pytest.mark.long
def test_tiled_frame_equals_whole_frame(blend):
    frame = blend.parent / "out" / "shot_002.png"
    assert render(blend, "--frames", "2", "--samples", "16").returncode == 0
    whole = Image.open(frame).tobytes()
    for how in ("tiles", "samples"):
        done = render(blend, "--again", "2", "--samples", "16", "--cut", how)
        assert done.stdout.split() == [str(frame)], done.stderr
        assert Image.open(frame).tobytes() == whole
    few = render(blend, "--again", "2", "--samples", "2", "--cut", "samples")
    assert few.returncode == 0, f"a frame has no more parts than samples: {few.stderr}"
    refused = render(blend, "--cut", "stripes")
    assert refused.returncode == 2 and "write --cut tiles or --cut samples" in refused.stderr


CROPPED = {"use_border": True, "use_crop_to_border": True, "border_min_x": 0.1, "border_max_x": 0.7}


@pytest.mark.long
@pytest.mark.parametrize(
    ("settings", "percent"),
    [
        ({"resolution_x": 65, "resolution_y": 37}, 100),
        ({"resolution_x": 65, "resolution_y": 37}, 200),
        ({"resolution_x": 66}, 50),
        ({"resolution_x": 65, "codec": "FFV1"}, 100),
        ({"resolution_x": 16, **CROPPED}, 100),
        ({"resolution_x": 15, **CROPPED}, 100),
        ({"container": "WEBM"}, 100),
        ({"container": "DV", "codec": "DV"}, 100),
    ],
    ids=str,
)
def test_video_is_refused_before_the_first_frame_if_blender_refuses_it(blend, settings, percent):
    def renders_alone(bpy, percent):
        bpy.context.scene.render.resolution_percentage, bpy.context.scene.render.filepath = percent, "//alone/"
        try:
            bpy.ops.render.render(animation=True)
        except RuntimeError:
            return False
        return True

    changed(blend, blend, as_film, **{"codec": "H264"} | settings)
    is_accepted = call_in_blender(renders_alone, percent=percent)
    done = render(blend, "--percent", str(percent), "--frames", "1")
    assert (done.returncode == 0) == (blend.parent / "out").exists() == is_accepted, done.stderr
    assert ("cannot encode this video" in done.stderr) != is_accepted


@pytest.mark.long
def test_failed_encoding_names_the_folder_of_the_frames(blend):
    def block_while_rendering(bpy, path):
        text = bpy.data.texts.new("block.py")
        text.write(
            f"import bpy, os\nbpy.app.handlers.render_post.append(lambda *_: os.makedirs({path!r}, 0o777, True))"
        )
        text.use_module = True

    video = blend.parent / "out" / "shot_001-004.mkv"
    changed(changed(blend, blend, as_film), blend, block_while_rendering, path=str(video / "in the way"))
    done = render(blend, "--trust")
    (folder,) = video.parent.glob(".*.frames")
    assert done.returncode != 0 and f"the frames are kept in {folder}" in done.stderr
    assert len(list(folder.glob("*.png"))) == 4


@pytest.mark.long
def test_video_without_a_place_is_refused_before_the_first_frame(blend):
    changed(blend, blend, as_film)
    (blend.parent / "out").touch()
    assert "out is not a writable folder" in render(blend).stderr
    (blend.parent / "out").unlink()
    (video := blend.parent / "out" / "shot_001-004.mkv").mkdir(parents=True)
    assert "it is a folder" in render(blend).stderr and list(video.parent.iterdir()) == [video]


@pytest.mark.long
def test_video_is_encoded_once_from_frames(blend):
    changed(blend, blend, as_film)
    film = blend.parent / "out" / "shot_001-004.mkv"
    done = render(blend)
    assert done.stdout.split() == [str(film)], done.stderr
    assert film.stat().st_size > 0 and not list(film.parent.glob(".*.frames"))
    again = render(blend)
    assert again.stdout == "" and "already exists" in again.stderr


@pytest.mark.long
def test_unsaved_scene_uses_baked_caches(tmp_path):
    home, own = tmp_path / "home", tmp_path / "own"
    home.mkdir()
    made = {"module": "tests.proof.scenes_with_simulations", "name": "particles_on_disk"}
    call_in_blender("tests.proof.at_home.rendered", **made, home=str(home), own=str(own))
    copy = home / "meshwit-1-shot.blend"
    shutil.copyfile(home / "shot.blend", copy)
    (home / "shot.blend").write_bytes(b"an older version")
    done = render(home / "shot.blend", "--unsaved", str(copy))
    assert done.returncode == 0 and not copy.exists(), done.stderr
    assert frames(home) == frames(own)


@pytest.mark.long
def test_missing_texture_is_reported_before_rendering(blend):
    (blend.parent / "textures" / "wood.png").unlink()
    done = render(blend)
    assert done.returncode != 0 and "textures/wood.png (image wood.png)" in done.stderr
    assert not (blend.parent / "out").exists()
    assert render(blend, "--ignore-missing", "--frames", "2").returncode == 0


CRASH = """
import bpy, os
@bpy.app.handlers.persistent
def crash(scene, *_):
    if scene.frame_current == 3:
        os.abort()
bpy.app.handlers.render_pre.append(crash)
"""


@pytest.mark.long
@pytest.mark.skipif(sys.platform == "win32", reason="the wrapper is a shell script")
def test_blender_crash_fails_only_its_frame(blend, tmp_path, monkeypatch):
    [*program] = installed_blenders()[0].command
    if len(program) != 1:
        pytest.skip("the package takes no options")
    wrapper = tmp_path / "blender"
    wrapper.write_text(f"#!/bin/sh\nexec {program[0]} --python-expr '{CRASH}' \"$@\"\n")
    wrapper.chmod(0o755)
    monkeypatch.setenv("MESHWIT_BLENDER", str(wrapper))
    done = render(blend)
    assert done.returncode == 1
    assert "frame 3 failed: Blender" in done.stderr and "1 of 4 frames failed" in done.stderr
    assert {Path(each).name for each in done.stdout.split()} == {f"shot_00{number}.png" for number in (1, 2, 4)}
    monkeypatch.setenv("MESHWIT_BLENDER", program[0])
    assert Path(render(blend).stdout.strip()).name == "shot_003.png"


@pytest.mark.long
def test_render_from_python_thread(blend, capsys, monkeypatch):
    monkeypatch.setenv("MESHWIT_HOME", str(blend.parent / "no"))
    with session.Session() as own:  # the shared one may have started in an earlier test, without Blender
        monkeypatch.setattr(session, "_shared", own)
        output = asyncio.run(aio.render(blend, "--frames", "1"))
    assert Path(output.splitlines()[0]).is_file() and "rendering on" in output
    assert capsys.readouterr().out == ""
