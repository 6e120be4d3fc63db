"""Blender's plain pictures: same inputs give the same bits, tiles give the frame, and files cannot run code."""

import io
import os

import numpy as np
import pytest
from PIL import Image

from meshwit.plugins.blender import engine
from meshwit.plugins.blender import installations as blenders
from meshwit.plugins.blender.engine import Engine, FrameTask
from meshwit.plugins.renderer.tiles import Tile, assemble, tile_grid
from tests.plugins.blender_scenes import call_in_blender, changed, real_blender

pytestmark = pytest.mark.processes

__all__ = ["real_blender"]
SIZE = 32


@pytest.fixture(scope="module")
def blend(tmp_path_factory):
    path = tmp_path_factory.mktemp("blend") / "demo.blend"
    blenders.call_blender(None, "demo.build_demo_scene", path=str(path), frames=4, width=SIZE, height=SIZE, samples=2)
    return path


def pixels(png):
    return np.asarray(Image.open(io.BytesIO(png)))


def in_tiles(blend, frame, rows, columns, width=SIZE, height=SIZE):
    tiles = tile_grid(width, height, rows, columns)
    assert len(tiles) == rows * columns
    parts = [(tile, pixels(engine.render(blend, FrameTask(frame, tile), width=width, height=height))) for tile in tiles]
    return assemble(reversed(parts), width, height)


def test_reads_scene_settings(blend):
    assert engine.scene_info(blend) == (1, 4, 1, SIZE, SIZE, 24.0, "CYCLES", 2)


@pytest.mark.long
def test_same_inputs_give_the_same_bytes_in_every_process(blend):
    first = engine.render(blend, FrameTask(2))
    assert pixels(first).shape == (SIZE, SIZE, 3)
    assert pixels(first).std() > 10
    assert first != engine.render(blend, FrameTask(3))
    assert first != engine.render(blend, FrameTask(2), seed=1)
    blenders.close_blender()
    assert first == engine.render(blend, FrameTask(2))


def test_frame_matches_blender_output(blend, tmp_path):
    """Noise threshold, seed and dithering of the scene hold, also after a tile was rendered in between."""

    def change(bpy):
        scene = bpy.context.scene
        scene.cycles.samples, scene.cycles.use_adaptive_sampling, scene.cycles.adaptive_threshold = 64, True, 0.2
        scene.cycles.seed, scene.render.dither_intensity = 7, 1.0

    def own(bpy, path):
        scene = bpy.context.scene
        scene.render.filepath = path
        scene.frame_set(2)
        bpy.ops.render.render(write_still=True)

    file = changed(blend, tmp_path / "changed.blend", change)
    call_in_blender(own, path=str(tmp_path / "own.png"))
    engine.render(file, FrameTask(2, tile_grid(SIZE, SIZE, 2, 2)[0]))
    expected = np.asarray(Image.open(tmp_path / "own.png").convert("RGB"))
    np.testing.assert_array_equal(pixels(engine.render(file, FrameTask(2))), expected)


def test_tiles_keep_transparent_background(blend, tmp_path):
    def change(bpy):
        bpy.context.scene.render.film_transparent = True
        for scene_object in list(bpy.data.objects):
            if scene_object.type == "MESH":
                bpy.data.objects.remove(scene_object)

    file = changed(blend, tmp_path / "changed.blend", change)
    whole = pixels(engine.render(file, FrameTask(1)))
    assert whole.shape == (SIZE, SIZE, 4) and not whole[..., 3].any()
    assert in_tiles(file, 1, 2, 2).shape == (SIZE, SIZE, 4)


def test_markers_choose_the_camera(blend, tmp_path):
    def change(bpy):
        scene = bpy.context.scene
        camera, scene.camera = scene.camera, None
        scene.timeline_markers.new("shot", frame=1).camera = camera

    file = changed(blend, tmp_path / "changed.blend", change)
    np.testing.assert_array_equal(pixels(engine.render(file, FrameTask(2))), pixels(engine.render(blend, FrameTask(2))))


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("width", "height", "rows", "columns"), [(SIZE, SIZE, 2, 2), (49, 37, 5, 7)], ids=["even", "odd"]
)
@pytest.mark.also_in("bpy")
def test_tiles_equal_the_whole_frame(blend, width, height, rows, columns):
    whole = engine.render(blend, FrameTask(1), width=width, height=height)
    np.testing.assert_array_equal(in_tiles(blend, 1, rows, columns, width, height), pixels(whole))


def test_blender_leaves_no_temporary_files(blend, tmp_path, monkeypatch):
    blenders.close_blender()
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    engine.render(blend, FrameTask(1))
    assert list(tmp_path.iterdir())
    blenders.close_blender()
    assert not list(tmp_path.iterdir())


def test_size_and_samples_of_the_file_survive_other_renders(blend):
    before = engine.render(blend, FrameTask(1))
    assert pixels(engine.render(blend, FrameTask(1), width=20, height=10, samples=1)).shape == (10, 20, 3)
    assert engine.render(blend, FrameTask(1)) == before


def test_a_changed_file_is_read_again(blend, tmp_path):
    def longer(bpy):
        bpy.context.scene.frame_end = 9

    copy = tmp_path / "copy.blend"
    copy.write_bytes(blend.read_bytes())
    assert engine.scene_info(copy).frame_end == 4
    changed(blend, copy, longer)
    os.utime(copy, (1, 1))
    assert engine.scene_info(copy).frame_end == 9


def test_attack_scripts_in_a_file_do_not_run(blend, tmp_path):
    trace = tmp_path / "trace"

    def infect(bpy, trace):
        text = bpy.data.texts.new("run.py")
        text.write(f"open({trace!r}, 'w')")
        text.use_module = True
        driver = bpy.context.scene.camera.driver_add("location", 0).driver
        driver.expression = f"open({trace!r}, 'w').close() or 1.0"

    path = changed(blend, tmp_path / "changed.blend", infect, trace=str(trace))
    trace.unlink(missing_ok=True)
    engine.render(path, FrameTask(1))
    assert not trace.exists()


def test_compositing_is_refused_in_tiles_and_writes_no_files(blend, tmp_path):
    def composite(bpy, folder):
        scene = bpy.context.scene
        if hasattr(scene, "compositing_node_group"):
            scene.compositing_node_group = tree = bpy.data.node_groups.new("comp", "CompositorNodeTree")
            tree.interface.new_socket("Image", in_out="OUTPUT", socket_type="NodeSocketColor")
            end = tree.nodes.new("NodeGroupOutput")
        else:
            scene.use_nodes = True
            tree = scene.node_tree
            end = tree.nodes.new("CompositorNodeComposite")
        layers = tree.nodes.new("CompositorNodeRLayers")
        output = tree.nodes.new("CompositorNodeOutputFile")
        if hasattr(output, "file_output_items"):
            output.directory = folder
            output.file_output_items.new("RGBA", "Image")
        else:
            output.base_path = folder
        tree.links.new(layers.outputs["Image"], end.inputs[0])
        tree.links.new(layers.outputs["Image"], output.inputs[0])

    path = changed(blend, tmp_path / "changed.blend", composite, folder=str(tmp_path / "leak"))
    assert pixels(engine.render(path, FrameTask(1))).std() > 10
    assert not (tmp_path / "leak").exists()
    with pytest.raises(ValueError, match="uses compositing, so it cannot be rendered in tiles"):
        engine.render(path, FrameTask(1, tile_grid(SIZE, SIZE, 2, 1)[0]))


def test_bad_files_give_clear_errors(blend, tmp_path):
    def blind(bpy):
        bpy.data.objects.remove(bpy.context.scene.camera)

    absent, garbage, cut = (tmp_path / f"{name}.blend" for name in ("absent", "garbage", "cut"))
    garbage.write_bytes(b"not a scene")
    cut.write_bytes(b"BLENDER-v300" + bytes(50))
    with pytest.raises(FileNotFoundError):
        engine.render(absent, FrameTask(1))
    with pytest.raises(ValueError, match=r"garbage\.blend is not a \.blend file"):
        engine.render(garbage, FrameTask(1))
    with pytest.raises(ValueError, match=r"cut\.blend is not a file that Blender .* can open"):
        engine.render(cut, FrameTask(1))
    with pytest.raises(ValueError, match="has no camera"):
        engine.render(changed(blend, tmp_path / "blind.blend", blind), FrameTask(1))


@pytest.mark.parametrize(
    ("arguments", "why"),
    [
        ({"width": 3}, "width must be from 4 to 16384, got 3"),
        ({"samples": 0}, "samples must be from 1"),
        ({"seed": -1}, "seed must be from 0"),
        ({"task": FrameTask(-1)}, "frame must be from 0"),
        ({"task": FrameTask(1, Tile(30, 0, 8, 8))}, "is not within the 32x32 frame"),
    ],
)
def test_arguments_out_of_range(blend, arguments, why):
    with pytest.raises(ValueError, match=why):
        engine.render(blend, **{"task": FrameTask(1), **arguments})


@pytest.mark.sample(1)
@pytest.mark.parametrize("kind", [Engine.WORKBENCH, Engine.EEVEE])
def test_other_engines_draw_or_say_why_not(blend, kind):
    if blenders.call_blender(None, "engines.why_unusable", engine=kind.value):
        with pytest.raises(RuntimeError, match="use Cycles"):
            engine.render(blend, FrameTask(1), kind)
    else:
        assert pixels(engine.render(blend, FrameTask(1), kind)).shape == (SIZE, SIZE, 3)
