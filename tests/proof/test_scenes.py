"""Scenes as artists have them, rendered through two devices that share no disk, are what Blender makes of them at home.

The artist's device sends and lets the other one render, which does not see the artist's folder. Without a Blender the
artist's device has the other one read the scene, too. `scenes_with_*` are the scenes.
"""

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import platformdirs
import pytest

from meshwit.plugins.blender.installations import installed_blenders
from tests.mesh.devices import Device, devices, open_mesh
from tests.netlab import require_netlab
from tests.plugins.blender_scenes import call_in_blender, real_blender
from tests.proof.table import frames, scenes
from tests.selection import skip_as_not_applicable

pytestmark = pytest.mark.processes

__all__ = ["real_blender"]


@pytest.fixture(scope="module")
def mesh(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Device, Path]]:
    """The artist's device, and the folder for the scenes, which the other one does not see."""
    require_netlab()
    folder = tmp_path_factory.mktemp("proof")
    (folder / "artist").mkdir()
    with devices(2, folder) as (_, made):
        known = Path(platformdirs.user_cache_dir("meshwit", appauthor=False)) / "programs"
        for device in made if known.exists() else ():  # else each device finds out itself
            shutil.copytree(known, device.cache / "programs")
        made[1].blender = os.environ.get("MESHWIT_BLENDER") or installed_blenders()[0].command[-1]
        made[1].hidden = folder / "artist"
        open_mesh(made)
        yield made[0], folder / "artist"


@pytest.mark.sample(1)
@pytest.mark.parametrize(("module", "name"), scenes())
def test_mesh_render_matches_local_blender(mesh, module, name):
    artist, folder = mesh
    home, own = folder / name / "home", folder / name / "own"
    home.mkdir(parents=True)
    if lacks := call_in_blender("tests.proof.at_home.rendered", module=module, name=name, home=str(home), own=str(own)):
        skip_as_not_applicable(f"this Blender has no {lacks}")
    artist.blender = "" if len(name) % 2 else installed_blenders()[0].command[-1]
    artist.run_ok("render", str(home / "shot.blend"))
    assert frames(home) == frames(own) != {}
