"""An artist's device without Blender sends a scene with its files, and gets the frames from one that has it."""

import shutil
from pathlib import Path

import platformdirs
import pytest
from PIL import Image

from meshwit.plugins.blender.installations import installed_blenders
from tests.mesh.devices import devices, open_mesh
from tests.netlab import require_netlab
from tests.plugins.blender_scenes import add_lit_plane, as_film, call_in_blender, changed, new_scene, real_blender
from tests.plugins.test_scene_archive import COLOURS, write_image
from tests.proof.table import frames

__all__ = ["real_blender"]


@pytest.mark.long
def test_only_compatible_blenders_render(tmp_path: Path) -> None:
    require_netlab()

    def two_frames(bpy):
        bpy.context.scene.frame_end = 2
        bpy.context.scene.render.filepath = "//out/"

    home = tmp_path / "home"
    near, far = (
        write_image(home / "textures" / "wood.png", "red"),
        write_image(tmp_path / "library" / "stone.png", "green"),
    )
    blend = new_scene(home / "shot.blend", add_lit_plane, image="//textures/wood.png")
    changed(blend, blend, add_lit_plane, image=str(far), x=1.0, z=0.1)
    changed(blend, blend, two_frames)
    with devices(2, tmp_path) as (_, made):
        made[1].blender = installed_blenders()[0].command[-1]
        known = Path(platformdirs.user_cache_dir("meshwit", appauthor=False)) / "programs"
        shutil.copytree(known, made[1].cache / "programs")
        open_mesh(made)
        said = made[0].run("render", str(blend))
        assert said.returncode == 0, said.stderr
        frames = [blend.parent / "out" / name for name in ("0001.png", "0002.png")]
        assert sorted(said.stdout.split()) == [str(each) for each in frames], "each as it is finished"
        assert {each for _, each in Image.open(frames[0]).convert("RGB").getcolors()} == {
            COLOURS["red"],
            COLOURS["green"],
        }
        odd = changed(blend, home / "odd.blend", as_film, codec="H264", resolution_x=66)
        refused = made[0].run("render", str(odd), "--percent", "50")
        assert refused.returncode == 2 and "cannot encode this video of 33 x 8 pixels" in refused.stderr
        near.unlink()
        refused = made[0].run("render", str(blend))
        assert refused.returncode == 2 and f"uses files that are missing: {near}" in refused.stderr
        blend.write_bytes(blend.read_bytes().replace(b"BLENDER-v3", b"BLENDER-v9", 1))
        refused = made[0].run("render", str(blend))
        assert refused.returncode == 2 and "needs Blender 9.4 or newer: d0 has none; d1 has 3.4" in refused.stderr


@pytest.mark.long
def test_device_gets_only_caches_of_its_frames(tmp_path: Path) -> None:
    require_netlab()
    home, own = tmp_path / "home", tmp_path / "own"
    home.mkdir()
    scene = {"module": "tests.proof.scenes_with_simulations", "name": "particles_on_disk"}
    call_in_blender("tests.proof.at_home.rendered", **scene, home=str(home), own=str(own))
    caches = size_of(home / "blendcache_shot")
    with devices(2, tmp_path) as (_, made):
        program = installed_blenders()[0].command[-1]
        known = Path(platformdirs.user_cache_dir("meshwit", appauthor=False)) / "programs"
        for device in made:
            shutil.copytree(known, device.cache / "programs")
        made[1].blender = program
        made[1].hidden = home
        open_mesh(made)
        made[0].blender = program  # only its commands have it
        made[0].run_ok("render", str(home / "shot.blend"), "--frames", "5")
        assert frames(home).items() <= frames(own).items()
        assert size_of(made[1].cache / "blobs") < caches / 4
        made[0].run_ok("render", str(home / "shot.blend"))
        made[0].run_ok("render", str(home / "shot.blend"), "--again", "3", "--cut", "tiles")
        assert frames(home) == frames(own) != {}


def size_of(folder: Path) -> int:
    return sum(each.stat().st_size for each in folder.rglob("*") if each.is_file())
