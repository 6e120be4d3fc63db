"""Blender's activities on tiny frames: tasks, frames, tiles, videos, and refused input."""

import pytest

pytest.importorskip("av")

from activity_runner import ActivityRunner

from meshwit.plugins.blender.controller import Render
from meshwit.plugins.blender.scenes import Scenes
from meshwit.plugins.blender.types import RenderOptionsValue
from meshwit.plugins.image import load_image
from meshwit.plugins.image.controller import Images
from meshwit.plugins.video.controller import Videos
from tests.plugins.blender_scenes import real_blender

pytestmark = [pytest.mark.processes, pytest.mark.also_in("bpy")]

__all__ = ["real_blender"]
WIDTH, HEIGHT = 32, 18


@pytest.fixture(scope="module")
def runner(tmp_path_factory):
    return ActivityRunner(tmp_path_factory.mktemp("device"), Images(), Videos(), Render(), Scenes())


@pytest.fixture(scope="module")
def scene(runner):
    return runner("Render.DemoScene", 4, WIDTH, HEIGHT, 1)


@pytest.fixture(scope="module")
def results(runner, scene):
    return [runner("Render.Frame.Cycles", task) for task in runner("Render.Split", scene, 1, 3)]


def test_scenes(runner, scene):
    info = runner("Render.SceneInfo", scene)
    assert (info.frame_start, info.frame_end, info.width, info.height, info.samples) == (1, 4, WIDTH, HEIGHT, 1)
    (runner.root / "demo.blend").write_bytes(scene.read())
    assert runner("Render.Scene", "demo.blend") == scene
    plain = runner.blobs.put(scene.read())
    assert runner.offer.type("RenderSceneRef").coerce(plain) == scene
    assert runner("RenderSceneRef", plain) == scene == runner("Render.BuildBlendFromRefs", scene)
    (runner.root / "no.blend").write_bytes(b"hello world")
    with pytest.raises(ValueError, match=r"not a \.blend file: it begins with b'hello w'"):
        runner("Render.Scene", "no.blend")
    with pytest.raises(ValueError, match="a blob of type text/plain is not a RenderSceneRef"):
        runner.offer.type("RenderSceneRef").coerce(runner.blobs.put(b"text", "text/plain"))
    broken = runner.blobs.put(scene.read()[:10])
    with pytest.raises(ValueError, match=r"is not a \.blend file, or a damaged one"):
        runner("Render.SceneInfo", broken)


def test_split(runner, scene):
    tasks = runner("Render.Split", scene, 5, 9, step=2, samples=64, width=640)
    assert [(task.frame, task.task_index) for task in tasks] == [(5, 0), (7, 1), (9, 2)]
    assert tasks[0].options == RenderOptionsValue(samples=64, resolution_x=640)
    options = runner("RenderOptions", "jpeg", "eevee", 8)
    assert runner("Render.Split", scene, 1, 1, options, engine="cycles")[0].options == RenderOptionsValue(
        "JPEG", "Cycles", 8
    )
    assert runner.member("RenderTask", tasks[1], "TaskIndex") == 1
    assert runner.text("RenderOptions", options).startswith('RenderOptions(Format: "JPEG", Engine: "Eevee", Samples: 8')


def test_collects_frames_and_encodes_video(runner, results):
    images = runner("Render.Collect", list(reversed(results)))
    assert images == [result.image for result in results]
    assert len({image.hash for image in images}) == 3
    assert images[0].media_type == "image/png"
    video = runner("VideoOptions", 12, 18)
    film = runner("Render.EncodeVideo", images, video)
    info = runner("Video.Probe", film)
    assert (info.width, info.height, info.frames, info.fps) == (WIDTH, HEIGHT, 3, 12.0)
    assert runner("Render.EncodeVideo", list(reversed(results)), video) == film


def test_the_same_task_gives_the_same_bytes(runner, scene, results):
    again = runner("Render.Frame", runner("RenderTask", scene, 2, 1))
    assert again == results[1]


def test_tiles_make_the_frame(runner, scene, results):
    tasks = runner("Render.SplitTiles", scene, 1, 2, 2)
    tiles = [runner("Render.Frame", task) for task in reversed(tasks)]
    whole = runner("Render.CollectTiles", tiles)
    assert runner("Image.Difference", whole, results[0].image) == 0
    assert runner("Render.CollectStill", tiles) == whole
    with pytest.raises(ValueError, match=r"frame 1: .* of 576 pixels are covered by no tile"):
        runner("Render.CollectTiles", tiles[:-1])
    with pytest.raises(ValueError, match="tiles of different frames: 2 of 32 x 18 pixels, 1 of 32 x 18"):
        runner("Render.CollectTiles", [tiles[0], results[1]])
    with pytest.raises(ValueError, match="a frame of 32 x 18 pixels has no 2 x 40 tiles"):
        runner("Render.Frame", runner("Render.SplitTiles", scene, 1, 2, 40)[0])


def test_options(runner, scene):
    options = runner("RenderOptions", "JPEG", samples=1, resolutionX=16)
    result = runner("Render.Frame", runner("Render.Split", scene, 1, 1, options)[0])
    assert (result.width, result.height, result.image.media_type) == (16, 9, "image/jpeg")
    still = runner("Render.CollectStill", [result], options)
    assert load_image(still).size == (16, 9)


@pytest.mark.parametrize(
    ("call", "why"),
    [
        (("RenderOptions", "EXR"), 'unknown format "EXR": choose from PNG, JPEG'),
        (("RenderOptions", "PNG", "Arnold"), 'unknown engine "Arnold": choose from Cycles, Eevee, Workbench'),
        (("RenderOptions", "PNG", "Cycles", -1), "samples must be from 1 to 65536, or 0 .*, got -1"),
        (("TileOptions", -1), "overlapPx must be from 0"),
        (("TileOptions", 0, "Mix"), 'unknown blendMode "Mix"'),
        (("VideoOptions", 0), "fps must be from 0.01"),
        (("VideoOptions", 24, 99), "constantRateFactor must be from 0 to 51, got 99"),
        (("Render.DemoScene", 1), "frames must be from 2"),
        (("Render.Collect", []), "there are no results"),
        (("Render.Collect", [None]), r"1 of 1 results are NULL \(results\[0\]\)"),
    ],
)
def test_wrong_arguments_are_refused_with_their_values(runner, call, why):
    with pytest.raises(ValueError, match=why):
        runner(*call)


def test_wrong_frames(runner, scene, results):
    for first, last, step in ((3, 1, 1), (-1, 1, 1), (1, 3, 0)):
        with pytest.raises(ValueError, match=f"got {first} to {last}, step {step}"):
            runner("Render.Split", scene, first, last, step=step)
    with pytest.raises(ValueError, match="tilesX and tilesY must be from 1 to 1000, got 0 and 1"):
        runner("Render.SplitTiles", scene, 1, 0, 1)
    with pytest.raises(ValueError, match="a still is one frame, there are 3"):
        runner("Render.CollectStill", results)


def test_version(runner):
    assert int(runner("Render.BlenderVersion").split(".")[0]) >= 3
