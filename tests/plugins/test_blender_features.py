"""Assets, simulation zones, projects and colour configurations render elsewhere as they do in the artist's Blender."""

import shutil
from pathlib import Path

import pytest
from activity_runner import ActivityRunner
from PIL import Image

from meshwit.plugins.blender import engine
from meshwit.plugins.blender import installations as blenders
from meshwit.plugins.blender.controller import Render
from meshwit.plugins.blender.frame_paths import FramePaths
from meshwit.plugins.blender.projects import find_project
from meshwit.plugins.blender.scene_archive import pack_scene, used_by
from meshwit.plugins.blender.scenes import Scenes
from meshwit.plugins.image.controller import Images
from meshwit.plugins.renderer.tiles import Tile
from meshwit.plugins.video.controller import Videos
from tests.plugins.blender_scenes import call_in_blender, changed, new_scene, real_blender
from tests.plugins.test_scene_archive import scene_with, write_image
from tests.selection import skip_as_not_applicable

pytestmark = [pytest.mark.processes, pytest.mark.also_in("bpy")]

__all__ = ["real_blender"]
BUILT_IN = "ocio://studio-config-latest"


def require(*version):
    if blenders.installed_blenders()[0].version < version:
        skip_as_not_applicable("needs Blender {}.{}".format(*version))


@pytest.fixture
def runner(tmp_path):
    (tmp_path / ".cache").mkdir()  # hidden, as the cache of a real device is
    return ActivityRunner(tmp_path / ".cache", Images(), Videos(), Render(), Scenes())


@pytest.fixture
def home(tmp_path):
    def close_project(bpy):
        if getattr(bpy.data, "project", None):
            bpy.ops.project.close()

    yield tmp_path / "home"
    call_in_blender(close_project)  # it would outlast the next scene, with its colours


def send(runner, blend, home, **options):
    """Pack a scene, and delete the artist's files."""
    archive = runner.root / "scene.zip"
    blob = runner.blobs.put((archive if pack_scene(blend, archive, **options) else blend).read_bytes())
    shutil.rmtree(home)
    return blob


def read_pixels(path):
    with Image.open(path) as image:
        return image.convert("RGB").tobytes()


def render(runner, scene, frame=1):
    [file] = runner("Render.SceneFrame", scene, frame)
    return read_pixels(file.content.path)


def render_directly(blend, frame=1):
    """The path and the pixels of a frame that Blender renders by itself, after playing the frames before it."""

    def play(bpy, path, frame):
        bpy.ops.wm.open_mainfile(filepath=path)
        scene = bpy.context.scene
        scene.frame_end = frame
        for number in range(1, frame + 1):
            scene.frame_set(number)
        bpy.ops.render.render(animation=True)
        return scene.render.frame_path(frame=frame)

    path = Path(call_in_blender(play, path=str(blend), frame=frame)).resolve()
    return path, read_pixels(path)


def grey_world(bpy, output="//out/"):
    scene = bpy.context.scene
    scene.world, scene.render.filepath = bpy.data.worlds.new("grey"), output
    scene.view_settings.view_transform = "AgX"  # other configurations lack it


def test_a_scene_in_a_hidden_folder_keeps_its_textures(runner, home):
    blend = scene_with(home / ".shots" / "a.blend", write_image(home / ".shots" / "wood.png", "red"))
    scene = send(runner, blend, home)
    assert runner("Render.Plan", scene).missing == []
    assert render(runner, scene)[:3] == b"\xff\0\0"


def test_the_origin_of_an_appended_asset_is_not_needed(home):
    def append(bpy, library):
        bpy.ops.wm.append(directory=f"{library}/Object/", filename="Plane", do_reuse_local_id=True)
        assert bpy.data.materials["lit"].library_weak_reference

    texture = write_image(home / "wood.png", "red")
    library = scene_with(home / "library.blend", texture)
    blend = new_scene(home / "shot.blend", append, library=str(library))
    assert used_by(blend, ignore_missing=False).files == [texture]
    library.unlink()
    assert used_by(blend, ignore_missing=False).files == [texture]


def test_the_factory_scene_with_smooth_shading_needs_no_file(runner, home):
    def factory(bpy):
        bpy.ops.wm.read_factory_settings()
        bpy.ops.object.shade_auto_smooth(angle=3.0)
        scene = bpy.context.scene
        scene.render.engine, scene.render.resolution_percentage, scene.render.filepath = "CYCLES", 2, "//out/"
        scene.cycles.samples, scene.cycles.use_denoising = 1, False

    require(5, 3)
    blend = new_scene(home / "shot.blend", factory)
    assert not used_by(blend, ignore_missing=False).changes
    _, expected = render_directly(blend)
    assert render(runner, send(runner, blend, home)) == expected


def test_a_packed_asset_stays_when_its_library_is_missing(runner, home):
    def link(bpy, library):
        with bpy.data.libraries.load(library, link=True, pack=True) as (_, packed):
            packed.objects = ["Plane"]
        with bpy.data.libraries.load(library, link=True) as (_, linked):
            linked.objects = ["camera"]
        for scene_object in (*packed.objects, *linked.objects):
            bpy.context.scene.collection.objects.link(scene_object)

    require(5, 0)
    library = scene_with(home / "library.blend", write_image(home / "wood.png", "red"))
    blend = new_scene(home / "shot.blend", link, library=str(library))
    library.unlink()
    with pytest.raises(ValueError, match=r"missing: \S*library\.blend \([^,]*\)\. "):
        used_by(blend, ignore_missing=False)
    assert render(runner, send(runner, blend, home, ignore_missing=True))[:3] == b"\xff\0\0"


def zone_on_disk(bpy, directory, x=0.0, bake=False):
    __import__("tests.proof.scenes_with_simulations", fromlist=["*"]).geometry_nodes(bpy, "")
    owner, scene = bpy.context.object, bpy.context.scene
    owner.location.x, scene.frame_end, scene.render.filepath = x, 5, "//out/"
    [modifier] = owner.modifiers
    modifier.bake_directory = directory
    if hasattr(modifier, "bake_target"):
        modifier.bake_target = "DISK"
    step = modifier.node_group.nodes["Transform Geometry"].inputs["Translation"]
    step.default_value = (0, 0.3, 0)
    if bake:
        bpy.ops.object.simulation_nodes_cache_bake(selected=True)
        step.default_value = (0, -0.3, 0)  # so that baking it again would show


@pytest.mark.parametrize("directory", ["", "//never baked"])
def test_a_zone_that_would_bake_to_disk_is_baked_first(runner, home, directory):
    require(4, 2)
    blend = new_scene(home / "shot.blend", zone_on_disk, directory=directory)
    assert used_by(blend, ignore_missing=False).unbaked == ["geometry nodes of Plane"]
    _, expected = render_directly(blend, 5)
    scene = send(runner, blend, home)
    assert render(runner, scene, 5) == expected != render(runner, scene, 2)


@pytest.mark.parametrize(("directory", "version"), [("HOME/bakes", (4, 2)), ("//{blend_name} bakes", (5, 3))])
def test_a_zone_that_is_baked_on_disk_keeps_its_bake(runner, home, directory, version):
    require(*version)
    blend = new_scene(
        home / "shot.blend", zone_on_disk, directory=directory.replace("HOME", str(home)), x=-0.6, bake=True
    )
    changed(blend, blend, zone_on_disk, directory="", x=0.6)
    assert used_by(blend, ignore_missing=False).unbaked == ["geometry nodes of Plane.001"]
    _, expected = render_directly(blend, 5)
    assert render(runner, send(runner, blend, home), 5) == expected


@pytest.mark.parametrize("variable", ["OCIO", "BLENDER_OCIO"])
def test_colours_follow_artist_environment(runner, home, monkeypatch, variable):
    require(*((4, 2) if variable == "OCIO" else (5, 0)))
    blend = new_scene(home / "shot.blend", grey_world)
    plain, (_, usual) = runner.blobs.put(blend.read_bytes()), render_directly(blend)
    monkeypatch.setenv(variable, BUILT_IN)
    expected = read_pixels(runner.blobs.put(engine.render(blend, engine.FrameTask(1))).path)
    scene = send(runner, blend, home)
    assert render(runner, plain) == usual != expected, "the variable of the rendering device has no effect"
    monkeypatch.delenv(variable)
    assert render(runner, scene) == expected


def write_project(home, colours=""):
    (home / ".blender_project").mkdir(parents=True)
    (home / ".blender_project" / "project.toml").write_text(f"""
schema_version = 1
name = "Spring"
ocio_config = '{colours}'
variables = [
    {{name = "episode", type = "INTEGER", value = 3}},
    {{name = "delivery", type = "STRING", subtype = "FILEPATH", value = "../final/v2"}},
]
""")


@pytest.mark.parametrize("output", ["{project_root}/renders/{project_name}/e{episode:##}_", "//{delivery}/f_"])
def test_output_path_uses_project_variables(runner, home, output):
    require(5, 3)
    write_project(home)
    blend = new_scene(home / "shots" / "a.blend", grey_world, output=output)
    project, (expected, _) = find_project(blend), render_directly(blend)
    scene = send(runner, blend, home)
    plan = runner("Render.Plan", scene)
    [file] = runner("Render.SceneFrame", scene, 1)
    assert FramePaths(blend.parent, plan.folders).place(file.folder, file.name).resolve() == expected
    assert plan.names[0] == file.name
    assert project.template_of("//../renders/", blend) == "{project_root}/renders/"


@pytest.mark.parametrize("colours", [BUILT_IN, "{project_root}/raw.ocio"])
def test_colours_follow_project(runner, home, colours):
    require(5, 3)
    blend = new_scene(home / "shot.blend", grey_world)
    _, usual = render_directly(blend)
    write_project(home, colours)
    (home / "raw.ocio").write_text("""ocio_profile_version: 1
roles: {default: raw, scene_linear: raw, data: raw}
displays:
  plain: [!<View> {name: Standard, colorspace: raw}]
colorspaces: [!<ColorSpace> {name: raw}]
""")
    _, expected = render_directly(blend)
    assert render(runner, send(runner, blend, home)) == expected != usual


def test_attack_project_includes_hidden_file(home, tmp_path):
    require(5, 3)
    blend = new_scene(home / "shot.blend")
    write_project(home, write_image(tmp_path / ".private" / "key.png", "red"))
    with pytest.raises(ValueError, match="uses a hidden file"):
        used_by(blend, ignore_missing=False)


def test_every_compositor_effect_that_renders_counts(home):
    def effects(bpy, enabled):
        for is_enabled in enabled:
            effect = bpy.context.scene.compositor_effects.new("effect")
            effect.node_group, effect.enable_for_render = (
                bpy.data.node_groups.new("tree", "CompositorNodeTree"),
                is_enabled,
            )

    require(5, 3)
    tile = engine.FrameTask(1, Tile(0, 0, 4, 4))
    assert engine.render(new_scene(home / "off.blend", effects, enabled=[False]), tile)
    with pytest.raises(ValueError, match="uses compositing"):
        engine.render(new_scene(home / "on.blend", effects, enabled=[False, True, False]), tile)
