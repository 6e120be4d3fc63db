"""Frames are saved only to the scene's output paths, and recognised later."""

import os
from pathlib import Path

import pytest

from meshwit.plugins.blender.frame_paths import RECORD, FrameOrigin, FramePaths, RenderedFrames

HOME = Path("/home/anna/shots")
FOLDERS = ["//render/", "//..\\passes\\", "/srv/film/"]


def test_files_go_to_scene_folders():
    places = FramePaths(HOME, FOLDERS)
    assert places.place("//render/", "shot_0012.png") == HOME / "render/shot_0012.png"
    assert places.place("//..\\passes\\", "sub/raw0012.exr") == HOME / "../passes/sub/raw0012.exr"
    assert places.place("/srv/film/", "0012") == Path("/srv/film/0012")


def test_output_folder_overrides_all():
    places = FramePaths(HOME, FOLDERS, Path("/out"))
    assert places.place("//render/", "shot_0012.png") == Path("/out/shot_0012.png")
    assert places.place("//..\\passes\\", "raw0012.exr") == Path("/out/passes/raw0012.exr")


@pytest.mark.skipif(os.name == "nt", reason="there it is a folder")
def test_other_system_path_is_reported_early():
    with pytest.raises(ValueError, match=r"writes to C:\\renders\\, which is not a folder of this system"):
        FramePaths(HOME, ["C:\\renders\\"]).place("C:\\renders\\", "a_0001.png")


@pytest.mark.parametrize(
    ("folder", "name"),
    [
        ("/etc/", "shot_0001.png"),
        ("//render/", "../shot.png"),
        ("//render/", "/etc/shot.png"),
        ("//render/", "a/..\\..\\b.png"),
        ("//render/", "C:\\b.png"),
        ("//render/", ".config/b.png"),
        ("//render/", "shot.blend"),
        ("//render/", ".bashrc1"),
        ("//render/", ""),
    ],
)
def test_attack_files_for_other_paths(folder, name):
    with pytest.raises(ValueError):  # noqa: PT011 - whatever it says
        FramePaths(HOME, FOLDERS).place(folder, name)


def test_frames_count_while_present_and_from_same_scene(tmp_path):
    one, other = tmp_path / "1.png", tmp_path / "2.png"
    one.write_bytes(b"x")
    other.write_bytes(b"y")
    RenderedFrames(tmp_path, "scene").made(one)
    assert RenderedFrames(tmp_path, "scene").is_made(one)
    assert not RenderedFrames(tmp_path, "scene").is_made(other)
    assert not RenderedFrames(tmp_path, "changed scene").is_made(one)
    one.unlink()
    assert not RenderedFrames(tmp_path, "scene").is_made(one)
    (tmp_path / RECORD).write_text("{damaged")
    assert not RenderedFrames(tmp_path, "scene").is_made(other)


def test_truncated_record_loses_one_frame(tmp_path):
    frames = [tmp_path / f"{number}.png" for number in range(4)]
    for frame in frames:
        frame.write_bytes(b"x")
    RenderedFrames(tmp_path, "scene").made(frames[0])
    RenderedFrames(tmp_path, "scene").made(frames[1])
    RenderedFrames(tmp_path, "scene").made(frames[2])
    content = (tmp_path / RECORD).read_bytes()
    (tmp_path / RECORD).write_bytes(content[:-3])
    RenderedFrames(tmp_path, "scene").made(frames[3])
    assert [RenderedFrames(tmp_path, "scene").is_made(frame) for frame in frames] == [True, True, False, True]


def test_running_render_detects_newer_one(tmp_path):
    frame, early, late = tmp_path / "1.png", FrameOrigin(1.0), FrameOrigin(2.0)
    frame.write_bytes(b"x")
    running = RenderedFrames(tmp_path, "old")
    running.claim(frame, early)
    assert not running.is_superseded(frame, early)
    RenderedFrames(tmp_path, "new").claim(frame, late)
    assert running.is_superseded(frame, early) and not running.is_superseded(frame, late)
    (tmp_path / RECORD).unlink()
    RenderedFrames(tmp_path, "newest").claim(frame, FrameOrigin(3.0))
    assert running.is_superseded(frame, late)
