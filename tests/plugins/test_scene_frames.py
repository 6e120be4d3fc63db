"""Frames of a scene are the files that Blender writes at home: names, formats, pixels."""

import itertools

import numpy as np
import pytest
from activity_runner import ActivityRunner

from meshwit.plugins.blender.controller import Render
from meshwit.plugins.blender.frame_paths import FramePaths
from meshwit.plugins.blender.installations import installed_blenders
from meshwit.plugins.blender.scene_archive import pack_scene, used_by
from meshwit.plugins.blender.scene_types import SceneFileValue, SceneSettingsValue
from meshwit.plugins.blender.scenes import Scenes
from meshwit.plugins.image.controller import Images
from meshwit.plugins.image.file_formats import load_image
from meshwit.plugins.video.controller import Videos
from tests.plugins.blender_scenes import add_lit_plane, call_in_blender, changed, new_scene, real_blender
from tests.plugins.test_scene_archive import COLOURS, write_image
from tests.proof.table import frames, scenes
from tests.selection import skip_as_not_applicable

pytestmark = pytest.mark.processes

__all__ = ["real_blender"]
FRAME = 3


@pytest.fixture(scope="module")
def runner(tmp_path_factory):
    return ActivityRunner(tmp_path_factory.mktemp("device"), Images(), Videos(), Render(), Scenes())


def base(bpy):
    """A grey ball before nothing, which moves."""
    scene = bpy.context.scene
    bpy.ops.mesh.primitive_uv_sphere_add(segments=8, ring_count=6, radius=0.6)
    ball = bpy.context.object
    for frame, x in ((1, -0.5), (5, 0.5)):
        ball.location.x = x
        ball.keyframe_insert("location", frame=frame)
    scene.world = bpy.data.worlds.new("world")
    scene.frame_start, scene.frame_end = 1, 4
    scene.render.filepath = "//out/shot_###"
    scene.cycles.samples = 2


@pytest.fixture(scope="module")
def shot(tmp_path_factory):
    return new_scene(tmp_path_factory.mktemp("home") / "shot.blend", base)


@pytest.mark.sample(2)
@pytest.mark.parametrize(("module", "name"), scenes())
def test_files_match_local_blender(runner, tmp_path, module, name):
    home, own, archive = tmp_path / "home", tmp_path / "own", tmp_path / "scene.zip"
    home.mkdir()
    if lacks := call_in_blender("tests.proof.at_home.rendered", module=module, name=name, home=str(home), own=str(own)):
        skip_as_not_applicable(f"this Blender has no {lacks}")
    scene = runner.blobs.put_file(archive if pack_scene(home / "shot.blend", archive) else home / "shot.blend")
    plan = runner("Render.Plan", scene)
    places = FramePaths(home, plan.folders, blend="shot")
    made = [runner("Render.SceneFrame", scene, frame) for frame in plan.frames]
    if plan.film:
        film = runner("Render.Film", scene, [files[0].content for files in made], 1)
        made = [[SceneFileValue(plan.folders[0], plan.film, film)]]
    for file in itertools.chain(*made):
        path = places.place(file.folder, file.name)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(file.content.read())
    assert frames(home) == frames(own) != {}


def test_override_scene_camera_size_and_samples(runner, shot, tmp_path):
    def second(bpy):
        other = bpy.data.scenes.new("second")
        other.render.resolution_x = other.render.resolution_y = 8
        other.render.engine, other.cycles.use_denoising = "CYCLES", False
        for name in ("left", "right"):
            camera = bpy.data.objects.new(name, bpy.data.cameras.new(name))
            other.collection.objects.link(camera)
        other.camera = camera

    blob = runner.blobs.put(changed(shot, tmp_path / "shot.blend", second).read_bytes())
    plan = runner("Render.Plan", blob, "second", [7, 9])
    assert (plan.scene, plan.frames, plan.width) == ("second", [7, 9], 8)
    [made] = runner("Render.SceneFrame", blob, 7, SceneSettingsValue("second", "left", 200, 1))
    assert runner("Image.Width", made.content) == 16
    with pytest.raises(ValueError, match="there is no scene 'third': choose from Scene, second"):
        runner("Render.Plan", blob, "third")
    with pytest.raises(ValueError, match="there is no camera 'up' in 'second': choose from left, right"):
        runner("Render.Plan", blob, "second", camera="up")


def test_attack_scene_reveals_worker_files(runner, shot, tmp_path):
    secret = write_image(tmp_path / "secret.png", "red")
    sheet = write_image(tmp_path / "run" / "a_001.png", "red")

    def texts(bpy, path):
        light = bpy.data.objects.new("light", bpy.data.lights.new("light", "POINT"))
        bpy.context.scene.collection.objects.link(light)
        light.data.use_nodes = True
        node = light.data.node_tree.nodes.new("ShaderNodeTexIES")
        node.mode, node.filepath = "EXTERNAL", path

    def movie_strip(bpy, path):
        editor = bpy.context.scene.sequence_editor_create()
        strips = editor.strips if hasattr(editor, "strips") else editor.sequences
        strips.new_image("sheet", path, channel=1, frame_start=1)

    lit = changed(shot, tmp_path / "lit.blend", add_lit_plane, image=str(secret), z=1.0)
    lit = changed(lit, lit, texts, path=str(secret))
    blob = runner.blobs.put(lit.read_bytes())
    assert runner("Render.Plan", blob).missing == [str(secret), str(secret)]
    [made] = runner("Render.SceneFrame", blob, FRAME)
    assert COLOURS["red"] not in {colour[:3] for _, colour in load_image(made.content).getcolors()}
    cut = runner.blobs.put(changed(shot, tmp_path / "cut.blend", movie_strip, path=str(sheet)).read_bytes())
    with pytest.raises(ValueError, match=r"a_001\.png of this device, which was not sent with it"):
        runner("Render.SceneFrame", cut, FRAME)


def test_python_code_that_will_not_run_is_named(runner, shot, tmp_path):
    def rig(bpy):
        text = bpy.data.texts.new("rig.py")
        text.use_module = True
        camera = bpy.context.scene.camera
        camera.driver_add("location", 0).driver.expression = "frame * 2"
        camera.data.driver_add("lens").driver.expression = "len(bpy.data.objects)"

    scene = runner.blobs.put(changed(shot, tmp_path / "rig.blend", rig).read_bytes())
    assert runner("Render.Plan", scene).scripts == ["text rig.py", "driver of camera"]


def test_python_code_runs_for_an_artist_who_trusts_the_file(runner, shot, tmp_path, monkeypatch):
    """On devices of the artist's own. A text that runs on loading hides the ball; a driver shows it, and is 0 where it
    must not run."""

    def clear(bpy):
        bpy.context.scene.render.film_transparent = True
        bpy.context.scene.render.image_settings.color_mode = "RGBA"

    def text(bpy):
        text = bpy.data.texts.new("run.py")
        text.use_module = True
        text.write("import bpy\nfor each in bpy.data.meshes['Sphere'].vertices:\n    each.co *= 0\n")

    def driver(bpy):
        bpy.data.objects["Sphere"].driver_add("scale", 0).driver.expression = "len(bpy.data.objects) > 0"

    def colours(scene, settings):
        [made] = runner("Render.SceneFrame", scene, FRAME, settings)
        return len(load_image(made.content).getcolors())

    trusted, shot = SceneSettingsValue(scripts=True), changed(shot, tmp_path / "clear.blend", clear)
    for change, hides in ((text, True), (driver, False)):
        scene = runner.blobs.put(changed(shot, tmp_path / f"{change.__name__}.blend", change).read_bytes())
        monkeypatch.setattr(runner.context, "own", False)
        assert (colours(scene, SceneSettingsValue()) == 1) != hides
        with pytest.raises(RuntimeError, match="only on devices of its owner"):
            colours(scene, trusted)
        monkeypatch.setattr(runner.context, "own", True)
        assert (colours(scene, trusted) == 1) == hides
        assert (colours(scene, SceneSettingsValue()) == 1) != hides


@pytest.mark.long
def test_attack_python_code_in_a_freestyle_module(runner, shot, tmp_path, monkeypatch):
    def style(bpy, mark):
        bpy.context.scene.render.use_freestyle = True
        settings = bpy.context.view_layer.freestyle_settings
        settings.mode = "SCRIPT"
        text = settings.modules.new().script = bpy.data.texts.new("style.py")
        text.write(f"open({mark!r}, 'w').close()")

    mark = tmp_path / "ran"
    scene = runner.blobs.put(changed(shot, tmp_path / "style.blend", style, mark=str(mark)).read_bytes())
    runner("Render.SceneFrame", scene, FRAME)
    assert not mark.exists() and runner("Render.Plan", scene).scripts == ["Freestyle module style.py"]
    monkeypatch.setattr(runner.context, "own", True)
    runner("Render.SceneFrame", scene, FRAME, SceneSettingsValue(scripts=True))
    assert mark.exists()


def test_unrenderable_scene_fails_early(runner, shot, tmp_path):
    def blind(bpy):
        bpy.data.objects.remove(bpy.context.scene.camera)

    with pytest.raises(ValueError, match="the scene 'Scene' has no camera"):
        runner("Render.Plan", runner.blobs.put(changed(shot, tmp_path / "blind.blend", blind).read_bytes()))


def test_compositor_denoiser_is_requirement(runner, shot, tmp_path):
    def denoised(bpy):
        scene = bpy.context.scene
        scene.cycles.use_denoising, scene.use_nodes = False, True
        if hasattr(scene, "compositing_node_group"):  # since 5.0
            scene.compositing_node_group = bpy.data.node_groups.new("tree", "CompositorNodeTree")
        tree = getattr(scene, "compositing_node_group", None) or scene.node_tree
        tree.nodes.new("CompositorNodeDenoise")

    scene = runner.blobs.put(changed(shot, tmp_path / "denoised.blend", denoised).read_bytes())
    assert "denoiser" in runner("Render.Plan", scene).needs


def test_workbench_renders_where_advertised(runner, shot, tmp_path):
    if "workbench" not in installed_blenders()[0].features:
        pytest.skip("OpenGL does not work here")

    def plain(bpy):
        bpy.context.scene.render.engine = "BLENDER_WORKBENCH"

    blend = changed(shot, tmp_path / "home" / "shot.blend", plain)
    scene = runner.blobs.put(blend.read_bytes())
    assert runner("Render.Plan", scene).needs == ["workbench"]
    [made] = runner("Render.SceneFrame", scene, FRAME)
    assert len(load_image(made.content).getcolors()) > 1


@pytest.mark.long
def test_a_baked_simulation_with_missing_frames_is_baked_again(runner, tmp_path):
    home, own, archive = tmp_path / "home", tmp_path / "own", tmp_path / "scene.zip"
    home.mkdir()
    made = {"module": "tests.proof.scenes_with_simulations", "name": "particles_on_disk"}
    call_in_blender("tests.proof.at_home.rendered", **made, home=str(home), own=str(own))
    assert used_by(home / "shot.blend", ignore_missing=False).unbaked == []
    for number in (4, 8):
        [frame] = (home / "blendcache_shot").glob(f"*_{number:06}_*")
        frame.unlink()
    assert used_by(home / "shot.blend", ignore_missing=False).unbaked == ["particles of Plane"]
    assert pack_scene(home / "shot.blend", archive)
    [picture] = runner("Render.SceneFrame", runner.blobs.put_file(archive), 8)
    (tmp_path / "made.png").write_bytes(picture.content.read())
    expected = call_in_blender("tests.proof.at_home.look", path=str(own / "out" / "shot_008.png"))
    assert call_in_blender("tests.proof.at_home.look", path=str(tmp_path / "made.png")) == expected


@pytest.mark.sample(1)
@pytest.mark.parametrize("by_samples", [False, True])
@pytest.mark.parametrize(
    "name", ["two_layers_composited", "denoised", "colour_management", "motion_blur", "noise_threshold_and_seed"]
)
def test_split_frame_matches_single_device(runner, tmp_path, name, by_samples):
    home = tmp_path / "home"
    home.mkdir()
    made = {"module": "tests.proof.scenes_with_output", "name": name, "home": str(home), "own": str(tmp_path / "own")}
    if lacks := call_in_blender("tests.proof.at_home.rendered", **made):
        skip_as_not_applicable(f"this Blender has no {lacks}")
    scene = runner.blobs.put_file(home / "shot.blend")
    settings = SceneSettingsValue(samples=4)
    assert runner("Render.Plan", scene).uncut == ""
    parts = [runner("Render.ScenePart", scene, 2, number, 3, settings, None, by_samples) for number in range(3)]
    found = runner("Render.SceneOfParts", scene, 2, parts, settings, None, by_samples)
    expected = runner("Render.SceneFrame", scene, 2, settings)
    assert [each.name for each in found] == [each.name for each in expected]
    for one, other in zip(found, expected, strict=True):
        pair = [np.asarray(load_image(each.content), dtype=float) for each in (one, other)]
        print(name, by_samples, np.abs(pair[0] - pair[1]).mean(), np.abs(pair[0] - pair[1]).max())
        assert np.abs(pair[0] - pair[1]).mean() < (0.5 if by_samples or name == "denoised" else 1e-9)
