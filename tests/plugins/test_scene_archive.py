"""Scenes travel with the files that they use: what another device renders is what Blender renders at home."""

import io
import re
import shutil
import zipfile
from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from meshwit.files.blob_store import BlobStore
from meshwit.plugins.blender import engine
from meshwit.plugins.blender.engine import FrameTask
from meshwit.plugins.blender.installations import close_blender
from meshwit.plugins.blender.scene_archive import find_referenced_files, pack_scene, unpack_scene, used_by
from meshwit.plugins.blender.stored_scenes import APART_BYTES, store_whole, unpack
from tests.plugins.blender_scenes import add_lit_plane, call_in_blender, changed, new_scene, real_blender

pytestmark = [pytest.mark.processes, pytest.mark.also_in("bpy")]

__all__ = ["real_blender"]
COLOURS = {"red": (255, 0, 0), "green": (0, 255, 0), "blue": (0, 0, 255)}


def write_image(path: Path, colour: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    Image.new("RGB", (4, 4), COLOURS[colour]).save(path)
    return path


def scene_with(blend: Path, image: Path | str) -> Path:
    return new_scene(blend, add_lit_plane, image=str(image))


def pixels(blend: Path, frame: int = 1) -> np.ndarray:
    return np.asarray(Image.open(io.BytesIO(engine.render(blend, FrameTask(frame)))).convert("RGB"))


def transfer_scene(blend: Path, tmp_path: Path, home: Path) -> Path:
    """The scene as another device has it, after its home is gone."""
    stored = store_whole(blend, used_by(blend, ignore_missing=False), BlobStore(tmp_path / "blobs"))
    shutil.rmtree(home)
    return unpack(stored.scene, stored.files, tmp_path / "elsewhere")[0]


def test_local_and_external_textures_are_packed(tmp_path):
    home = tmp_path / "home"
    beside = write_image(home / "shots" / "textures" / "wood.png", "red")
    elsewhere = write_image(home / "library" / "stone.png", "green")
    blend = scene_with(home / "shots" / "shot.blend", beside)
    changed(blend, blend, add_lit_plane, image=str(elsewhere), x=1.0, z=0.1)
    expected = pixels(blend)
    assert {tuple(each) for each in expected.reshape(-1, 3)} == {(255, 0, 0), (0, 255, 0)}
    assert np.array_equal(pixels(transfer_scene(blend, tmp_path, home)), expected)


@pytest.mark.long
def test_image_sequence_is_packed(tmp_path):
    home = tmp_path / "home"
    for number, colour in enumerate(COLOURS, start=1):
        write_image(home / "run" / f"pass_{number:03}.png", colour)

    def as_sequence(bpy):
        texture = next(each for each in bpy.data.materials["lit"].node_tree.nodes if each.type == "TEX_IMAGE")
        texture.image.source = "SEQUENCE"
        texture.image_user.frame_duration = 3
        texture.image_user.use_auto_refresh = True

    blend = scene_with(home / "shot.blend", home / "run" / "pass_001.png")
    changed(blend, blend, as_sequence)
    expected = [pixels(blend, frame) for frame in (1, 2, 3)]
    assert [tuple(each[0, 0]) for each in expected] == list(COLOURS.values())
    there = transfer_scene(blend, tmp_path, home)
    assert all(np.array_equal(pixels(there, frame), each) for frame, each in enumerate(expected, start=1))


@pytest.mark.long
def test_studio_colour_config_is_packed(tmp_path, monkeypatch):
    def where(bpy):
        return bpy.utils.system_resource("DATAFILES", path="colormanagement")

    home, studio = tmp_path / "home", tmp_path / "studio"
    shutil.copytree(call_in_blender(where), studio)
    config = studio / "config.ocio"
    text = config.read_text(encoding="utf-8")
    monkeypatch.setenv("OCIO", str(config))
    home.mkdir()
    Image.new("RGB", (4, 4), (128, 128, 128)).save(home / "grey.png")
    blend = scene_with(home / "shot.blend", home / "grey.png")
    usual = pixels(blend)
    config.write_text(re.sub(r"\{name: Standard, [^}]*\}", "{name: Standard, colorspace: Non-Color}", text))
    close_blender()
    expected = pixels(blend)
    assert expected[0, 0, 0] < usual[0, 0, 0]
    stored = store_whole(blend, used_by(blend, ignore_missing=False), BlobStore(tmp_path / "blobs"))
    monkeypatch.delenv("OCIO")
    shutil.rmtree(home)
    shutil.rmtree(studio)
    there, root = unpack(stored.scene, stored.files, tmp_path / "elsewhere")
    found = np.asarray(Image.open(io.BytesIO(engine.render(there, FrameTask(1), root=root))).convert("RGB"))
    assert np.array_equal(found, expected)


@pytest.mark.long
def test_linked_library_is_packed_with_textures(tmp_path):
    home = tmp_path / "home"
    library = scene_with(home / "props" / "prop.blend", write_image(home / "props" / "skin.png", "blue"))

    def link(bpy, library):
        with bpy.data.libraries.load(library, link=True, relative=True) as (there, here):
            here.objects = [name for name in there.objects if name.startswith("Plane")]
        for scene_object in here.objects:
            bpy.context.scene.collection.objects.link(scene_object)

    blend = new_scene(home / "shots" / "shot.blend", link, library=str(library))
    expected = pixels(blend)
    assert tuple(expected[0, 0]) == (0, 0, 255)
    assert np.array_equal(pixels(transfer_scene(blend, tmp_path, home)), expected)


def test_large_files_are_separate_deduplicated_blobs(tmp_path):
    wood = write_image(tmp_path / "home" / "wood.png", "red")
    with wood.open("ab") as file:
        file.write(bytes(APART_BYTES))
    blend = scene_with(tmp_path / "home" / "shot.blend", "//wood.png")
    blobs = BlobStore(tmp_path / "blobs")
    stored = store_whole(blend, used_by(blend, ignore_missing=False), blobs)
    assert [each.size for each in stored.files] == [wood.stat().st_size]
    assert stored.scene.size < blend.stat().st_size + 10_000
    scene, root = unpack(stored.scene, stored.files, tmp_path / "there")
    assert (scene.parent / "wood.png").samefile(stored.files[0].path) and root in scene.parents
    with pytest.raises(ValueError, match=r"the scene comes without its file wood\.png"):
        unpack(stored.scene, [], tmp_path / "elsewhere")


def test_missing_files_name_their_users(tmp_path):
    wood = write_image(tmp_path / "textures" / "wood.png", "red")
    blend = scene_with(tmp_path / "shot.blend", wood)
    wood.unlink()
    with pytest.raises(ValueError, match=r"textures/wood.png \(image wood.png\)"):
        pack_scene(blend, tmp_path / "scene.zip")
    assert pack_scene(blend, tmp_path / "scene.zip", ignore_missing=True) is False


def test_archive_is_deterministic_and_omitted_if_empty(tmp_path):
    write_image(tmp_path / "wood.png", "red")
    blend = scene_with(tmp_path / "shot.blend", "//wood.png")
    assert pack_scene(blend, tmp_path / "one.zip") and pack_scene(blend, tmp_path / "two.zip")
    assert (tmp_path / "one.zip").read_bytes() == (tmp_path / "two.zip").read_bytes()
    assert pack_scene(new_scene(tmp_path / "empty.blend"), tmp_path / "three.zip") is False


def test_attack_scene_includes_hidden_files(tmp_path):
    hidden = write_image(tmp_path / ".ssh" / "key.png", "red")
    blend = scene_with(tmp_path / "shot.blend", hidden)
    with pytest.raises(ValueError, match="uses hidden files, which are never sent"):
        pack_scene(blend, tmp_path / "scene.zip")
    assert used_by(blend, ignore_missing=True).files == []


@pytest.mark.parametrize("name", ["../../other.blend", "/etc/other.blend"])
def test_attack_scene_names_worker_file(tmp_path, name):
    with zipfile.ZipFile(tmp_path / "scene.zip", "w") as archive:
        archive.writestr("scene", name)
        archive.writestr("source", "")
        archive.writestr("apart", "{}")
    with pytest.raises(ValueError, match="a file outside of its folder"):
        unpack_scene(tmp_path / "scene.zip", tmp_path / "there", lambda hash, path: None)


def test_named_files_are_packed_without_blender(tmp_path):
    home = tmp_path / "shots"
    used = ["sea/sea_0001.png", "sea/sea_0002.png", "skin.1001.png", "skin.1002.png", "textures/wood.png"]
    for name in (*used, "notes.txt", ".hidden/wood.png", "out/shot_0001.png"):
        (home / name).parent.mkdir(parents=True, exist_ok=True)
        (home / name).write_bytes(b"x")
    blend = home / "shot.blend"
    named = b"//textures/wood.png\0//sea/sea_0001.png\0//skin.<UDIM>.png\0//out/shot_####"
    blend.write_bytes(b"BLENDER-v304REND" + named)
    assert [each.relative_to(home).as_posix() for each in find_referenced_files(blend)] == used
