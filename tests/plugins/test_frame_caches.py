"""Baked caches are sent per frame, and each frame equals a local render with all caches."""

import shutil
import zipfile

import msgspec
import pytest
from activity_runner import ActivityRunner

from meshwit.files.blob_store import BlobStore
from meshwit.plugins.blender import frame_caches
from meshwit.plugins.blender.frame_caches import CacheParts
from meshwit.plugins.blender.inside.file_names import cache_number
from meshwit.plugins.blender.scene_archive import used_by
from meshwit.plugins.blender.scene_types import CacheReadValue
from meshwit.plugins.blender.scenes import Scenes, plan_scene
from meshwit.plugins.blender.stored_scenes import StoredScene, split_caches, store_whole, unpack
from tests.plugins.blender_scenes import call_in_blender, changed, new_scene, real_blender
from tests.selection import skip_as_not_applicable

pytestmark = pytest.mark.processes

__all__ = ["real_blender"]


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    "name",
    [
        "files.baked_smoke",
        "files.volume_sequence",
        "simulations.blurred_particles_on_disk",
        "simulations.cloth",
        "simulations.dynamic_paint",
        "simulations.smoke_not_baked",
    ],
)
def test_a_device_needs_only_the_caches_of_its_frames(tmp_path, tmp_path_factory, monkeypatch, name):
    monkeypatch.setattr(frame_caches, "PART_BYTES", 1)
    module, _, function = f"tests.proof.scenes_with_{name}".rpartition(".")
    home, own = tmp_path / "home", tmp_path / "own"
    home.mkdir()
    if lacks := call_in_blender(
        "tests.proof.at_home.rendered", module=module, name=function, home=str(home), own=str(own)
    ):
        skip_as_not_applicable(f"this Blender has no {lacks}")
    artist, device = (ActivityRunner(tmp_path_factory.mktemp(each), Scenes()) for each in ("artist", "device"))
    plan, used = plan_scene(home / "shot.blend"), used_by(home / "shot.blend", ignore_missing=False)
    if used.unbaked:
        whole = store_whole(home / "shot.blend", used, artist.blobs)
        baked = artist("Render.Bake", whole.scene, files=whole.files)
        stored = split_caches(StoredScene(baked, whole.files), artist.blobs, plan.reads)
    else:
        stored = store_whole(home / "shot.blend", used, artist.blobs, reads=plan.reads)
    shutil.rmtree(home)
    with pytest.raises(ValueError, match=f"without its caches of frame {plan.frames[0]}"):
        artist("Render.SceneFrame", stored.scene, plan.frames[0], files=stored.files)
    for frame, caches in reversed([*zip(plan.frames, stored.caches_for(plan.frames), strict=True)]):
        assert 0 < len(caches) < len(stored.caches)
        scene, *files = (
            device.blobs.put(blob.read(), blob.media_type) for blob in (stored.scene, *stored.files, *caches)
        )
        [made] = device("Render.SceneFrame", scene, frame, files=files)
        (tmp_path / "made.png").write_bytes(made.content.read())
        expected = call_in_blender("tests.proof.at_home.look", path=str(own / "out" / f"shot_{frame:03}.png"))
        assert call_in_blender("tests.proof.at_home.look", path=str(tmp_path / "made.png")) == expected
    there = [each for each in device.context.cache.rglob("*") if cache_number(each.name)[1] and each.stat().st_size]
    assert there and all(each.stat().st_nlink > 1 for each in there)  # besides that in the store of blobs


def stretched(bpy):
    bpy.context.scene.render.frame_map_new = 200


def repeated(bpy):
    volume = bpy.data.volumes.new("cloud")
    volume.is_sequence, volume.sequence_mode, volume.use_fake_user = True, "REPEAT", True


def animated(bpy):
    scene = bpy.context.scene
    scene.render.use_motion_blur = True
    scene.render.keyframe_insert("motion_blur_shutter", frame=1)


def cut(bpy):
    editor = bpy.context.scene.sequence_editor_create()
    strips = editor.strips if hasattr(editor, "strips") else editor.sequences
    strips.new_scene("shot", bpy.data.scenes.new("other"), channel=1, frame_start=5)


@pytest.mark.sample(1)
@pytest.mark.parametrize("change", [stretched, repeated, animated, cut])
def test_whole_cache_is_sent_if_frames_are_unpredictable(tmp_path, change):
    def cloth(bpy):
        bpy.ops.mesh.primitive_plane_add()
        bpy.context.object.modifiers.new("cloth", "CLOTH").point_cache.frame_end = 9

    blend = new_scene(tmp_path / "shot.blend", cloth)
    assert plan_scene(blend).reads == [CacheReadValue(0, 0, 1, 9)]
    assert plan_scene(changed(blend, tmp_path / "changed.blend", change)).reads == []


def test_missing_cache_frame_uses_neighbours():
    files = {str(number): [f"files/a_{number:06}_00.bphys"] for number in (1, 4, 7, 10)}

    def needed(frame, before=0, after=0, first=1, last=10):
        [parts] = CacheParts([CacheReadValue(before, after, first, last)], files).needed([frame])
        return parts

    assert needed(4) == ["4"]
    assert needed(5) == ["4", "7"]
    assert needed(4, before=-1, after=1) == ["1", "4", "7"]
    assert needed(20) == ["10"]
    assert needed(20, last=8) == ["7", "10"]
    assert needed(-5) == ["1"]
    assert needed(2, before=5, after=5) == ["7"]


def test_attack_cache_path_on_worker(tmp_path):
    blobs = BlobStore(tmp_path / "blobs")
    part = blobs.put(b"cache")
    parts = CacheParts([CacheReadValue(0, 0, 1, 1)], {part.hash: ["../../a_000001_00.bphys"]})
    with zipfile.ZipFile(tmp_path / "scene.zip", "w") as archive:
        archive.writestr("scene", "files/shot.blend")
        archive.writestr("apart", "{}")
        archive.writestr("caches", msgspec.json.encode(parts))
    with pytest.raises(ValueError, match="a file outside of its folder"):
        unpack(blobs.put_file(tmp_path / "scene.zip"), [part], tmp_path / "there", 1)
