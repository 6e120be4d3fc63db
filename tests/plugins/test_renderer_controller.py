"""The Renderer's activities on tiny frames: numbers as frames, tiles of a frame, and refused input."""

import subprocess
import sys

import pytest

from tests.portability import require_mitsuba

pytest.importorskip("PIL")

from activity_runner import ActivityRunner

from meshwit.plugins.image.controller import Images
from meshwit.plugins.renderer.controller import Renderer
from meshwit.plugins.renderer.types import FrameValue
from meshwit.plugins.video.controller import Videos

require_mitsuba()

TINY = {"width": 32, "height": 18, "samples": 1}

SPHERE = """<scene version="3.0.0">
    <integrator type="path"/>
    <sensor type="perspective">
        <transform name="to_world"><lookat origin="0, -4, 0" target="0, 0, 0" up="0, 0, 1"/></transform>
    </sensor>
    <emitter type="constant"/>
    <shape type="sphere"><transform name="to_world"><translate x="$time" y="0" z="0"/></transform></shape>
</scene>"""


@pytest.fixture(scope="module")
def runner(tmp_path_factory):
    return ActivityRunner(tmp_path_factory.mktemp("device"), Images(), Videos(), Renderer())


def test_the_same_frame_gives_the_same_bytes(runner):
    frame = runner("Frame", 2, 5, **TINY)
    assert runner("Renderer.RenderFrame", frame) == runner("Renderer.RenderFrame", frame)
    assert runner("Renderer.RenderFrame", frame, samples=2) != runner("Renderer.RenderFrame", frame)


def test_numbers_are_accepted_as_frames(runner):
    frames = runner.offer.type("FrameCollection").literal(list(range(1, 241)))
    assert frames[239] == FrameValue(240)
    assert runner.text("Frame", frames[2]).startswith("Frame(Number: 3, Count: 0, Width: 320")
    assert [runner.member("Frame", frames[6], name) for name in ("Number", "Count", "Height")] == [7, 0, 180]
    for wrong in (0, -1, 2**31, 1.5, "one", True):
        with pytest.raises(ValueError, match=r"is not a [Ff]rame"):
            runner.offer.type("Frame").literal(wrong)
    first, later = (runner("Renderer.RenderFrame", number, **TINY) for number in (1, 241))
    assert first == later == runner("Renderer.RenderFrame", runner("Frame", 1, 240, **TINY))


def test_frames(runner):
    assert [frame.number for frame in runner("Renderer.Frames", 4)] == [1, 2, 3, 4]
    part = runner("Renderer.Frames", 10, 12, samples=4, count=48)
    assert part == [FrameValue(number, 48, samples=4) for number in (10, 11, 12)]
    assert runner("Renderer.Frames", 10, 12)[0].count == 12


@pytest.mark.parametrize(
    ("given", "named", "why"),
    [
        ((0,), {}, "a video has from 1 to 1,000,000 frames, got 0"),
        ((2_000_000,), {}, "got 2000000"),
        ((5, 3), {}, "numbered from 1 to 3, got first 5 and last 3"),
        ((1, 9), {"count": 8}, "numbered from 1 to 8, got first 1 and last 9"),
        ((3,), {"width": 0}, "width must be from 1 to 16384, got 0"),
        ((3,), {"samples": 0}, "samples must be from 1 to 65536, got 0"),
    ],
)
def test_invalid_frames(runner, given, named, why):
    with pytest.raises(ValueError, match=why):
        runner("Renderer.Frames", *given, **named)


def test_tiles_make_the_frame(runner):
    frame = runner("Frame", 1, 2, 50, 40, 1)
    tiles = runner("Renderer.SplitTiles", frame, 2, 2)
    assert [(tile.x, tile.y, tile.width, tile.height) for tile in tiles] == [
        (0, 0, 32, 32),
        (32, 0, 18, 32),
        (0, 32, 32, 8),
        (32, 32, 18, 8),
    ]
    rendered = [runner("Renderer.RenderTile", tile) for tile in reversed(tiles)]
    whole = runner("Renderer.RenderFrame", frame)
    assert runner("Renderer.AssembleTiles", rendered) == whole
    assert runner("Image.Width", runner.member("TileImage", rendered[0], "Image")) == 18
    with pytest.raises(ValueError, match="1024 of 2000 pixels are covered by no tile"):
        runner("Renderer.AssembleTiles", rendered[:-1])
    with pytest.raises(ValueError, match=r"tiles\[1\] is NULL"):
        runner("Renderer.AssembleTiles", [rendered[0], None])
    with pytest.raises(ValueError, match="there are no tiles"):
        runner("Renderer.AssembleTiles", [])
    other = runner("TileImage", runner("Tile", runner("Frame", 2, 2, 50, 40, 1), 0, 0, 32, 32), rendered[0].image)
    with pytest.raises(ValueError, match=r"tiles\[1\] belongs to another frame: its number is 2"):
        runner("Renderer.AssembleTiles", [rendered[0], other])
    with pytest.raises(ValueError, match="columns and rows must be from 1 to 1000, got 0 and 2"):
        runner("Renderer.SplitTiles", frame, 0, 2)
    with pytest.raises(ValueError, match=r"tile \(x=40.*is not within the 50x40 frame"):
        runner("Tile", frame, 40, 0, 32, 32)


def test_scene_files(runner):
    (runner.root / "ball.xml").write_text(SPHERE)
    scene = runner("Renderer.Scene", "ball.xml")
    assert scene.media_type == "application/xml"
    one, two = (runner("Renderer.RenderFrame", frame) for frame in runner("Renderer.Frames", 2, **TINY, scene=scene))
    assert runner("Image.Difference", one, two) > 1
    with pytest.raises(FileNotFoundError, match=r"absent\.xml"):
        runner("Renderer.Scene", "absent.xml")
    with pytest.raises(PermissionError, match="outside the folders"):
        runner("Renderer.Scene", "/etc/hostname")
    (runner.root / "no.xml").write_text("no scene")
    with pytest.raises(ValueError, match="XML is broken"):
        runner("Renderer.Scene", "no.xml")


def test_version(runner):
    assert runner("Renderer.Version").endswith(" scalar_rgb")


@pytest.mark.processes
def test_mitsuba_is_not_loaded_before_it_renders():
    program = (
        "import sys; from meshwit.plugins.renderer.controller import Renderer;"
        "assert Renderer().Frames(2)[1].number == 2; Renderer().SplitTiles(Renderer().Frames(1)[0], 2, 2);"
        "print({'PIL', 'numpy', 'av', 'mitsuba'} & set(sys.modules))"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True, timeout=60)
    assert done.stdout.strip() == "set()"


def test_text_of_a_frame_inside_a_tile(runner):
    tile = runner("Tile", runner("Frame", 3, 9), 0, 0, 5, 4)
    shown = "Number: 3, Count: 9, Width: 320, Height: 180, Samples: 16, Scene: NULL"
    assert runner.text("Tile", tile) == f"Tile(Frame: Frame({shown}), X: 0, Y: 0, Width: 5, Height: 4)"
