"""OpenEXR, TGA and CMYK with alpha open with their colours, and other formats are named."""

import itertools
import subprocess

import numpy as np
import pytest
import tifffile
from PIL import Image as Pillow

from meshwit.model.activity_warnings import collect_warnings
from meshwit.plugins.image import load_image
from meshwit.plugins.image.controller import Images
from tests.plugins.activity_runner import ActivityRunner
from tests.portability import find_program

pytestmark = pytest.mark.also_in("lowest")
COLORS = np.random.default_rng(1).random((32, 48, 3))
ALPHA = np.linspace(0.5, 1, 32 * 48).reshape(32, 48, 1)


@pytest.fixture
def runner(tmp_path):
    return ActivityRunner(tmp_path, Images())


def write_exr(runner, channels, **header):
    planes = {name: np.array(values, "f4", ndmin=2) for name, values in channels.items()}
    pytest.importorskip("OpenEXR").File(header, planes).write(str(runner.root / "a.exr"))


def pixels(runner, name):
    return np.asarray(load_image(runner("Image.Open", name)))


def test_exr_is_linear_and_premultiplied(runner):
    write_exr(runner, {"R": [0.2159, 0.108, 9], "G": [0, 0.5, -1], "B": [1, 0, np.nan], "A": [1, 0.5, 1]})
    assert pixels(runner, "a.exr").tolist() == [[[128, 0, 255, 255], [128, 255, 0, 128], [255, 0, 0, 255]]]
    image = runner("Image.Open", "a.exr")
    with collect_warnings() as warnings:
        runner("Image.Save", runner("Image.Crop", image, 0, 0, 1, 1), "a.png")
    assert Pillow.open(runner.root / "a.png").getpixel((0, 0)) == (128, 0, 255, 255)
    assert (image.media_type, [each.code for each in warnings]) == ("image/x-exr", ["colors-converted"])


def test_exr_with_layers_gives_the_composite(runner):
    layers = {"A.Normal.": 0, "A.Combined.": 0, "Composite.Combined.": 1}
    write_exr(runner, {layer + letter: value for layer, value in layers.items() for letter in "RGBA"})
    with collect_warnings() as warnings:
        assert pixels(runner, "a.exr").tolist() == [[[255] * 4]]
    assert [each.code for each in warnings] == ["content-skipped"]


def test_exr_data_is_placed_in_its_display_window(runner):
    window = {"dataWindow": ((1, 0), (1, 0)), "displayWindow": ((0, 0), (2, 0))}
    write_exr(runner, {"Y": 1, "A": 1}, **{name: tuple(np.array(each, "i4")) for name, each in window.items()})
    assert pixels(runner, "a.exr").tolist() == [[[0] * 4, [255] * 4, [0] * 4]]


@pytest.mark.parametrize(
    "header",
    [
        {"colorInteropID": "lin_ap1_scene"},
        {"chromaticities": (0.713, 0.293, 0.165, 0.830, 0.128, 0.044, 0.32168, 0.33767)},
    ],
)
def test_exr_in_acescg_is_converted(runner, header):
    write_exr(runner, {"R": [0.6131, 1], "G": [0.0702, 1], "B": [0.0206, 1]}, **header)  # the red and white of sRGB
    assert pixels(runner, "a.exr").tolist() == [[[255, 0, 0], [255, 255, 255]]]


@pytest.mark.parametrize("kept", [20, -200])
def test_truncated_exr_is_refused(runner, kept):
    write_exr(runner, {letter: COLORS[..., at] for at, letter in enumerate("RGB")})
    (runner.root / "a.exr").write_bytes((runner.root / "a.exr").read_bytes()[:kept])
    with pytest.raises(ValueError, match="corrupt or truncated"):
        runner("Image.Open", "a.exr")


def convert(runner, name):
    wanted = np.round(255 * np.dstack([COLORS, ALPHA])).astype("u1")
    Pillow.fromarray(wanted).save(runner.root / "a.png")
    subprocess.run([find_program("ffmpeg"), "-v", "error", "-i", "a.png", name], cwd=runner.root, check=True)
    return wanted


@pytest.mark.processes
def test_tga_keeps_colours_and_alpha(runner):
    assert convert(runner, "a.tga").tolist() == pixels(runner, "a.tga").tolist()


@pytest.mark.processes
@pytest.mark.parametrize(("name", "kind"), [("a.dpx", "a DPX image"), ("a.sgi", "an SGI")])
def test_other_formats_are_named(runner, name, kind):
    convert(runner, name)
    with pytest.raises(ValueError, match=f"it is {kind}.*readable formats are PNG, .*OpenEXR"):
        runner("Image.Open", name)


def write_cmyk(runner, kind="u1", order="contig", extra="unassalpha", **options):
    inks = np.dstack([1 - COLORS, np.zeros((32, 48))]) * (ALPHA if extra == "assocalpha" else 1)
    stored = np.round(np.dstack([inks, ALPHA]) * np.iinfo(kind).max).astype(kind)
    stored = np.moveaxis(stored, 2, 0) if order == "separate" else stored
    layout = {"photometric": "separated", "planarconfig": order, "extrasamples": [extra], "metadata": None}
    tifffile.imwrite(runner.root / "a.tif", stored, **layout, **options)


@pytest.mark.parametrize(
    ("kind", "order", "extra", "options"),
    list(
        itertools.product(
            ("u1", "<u2", ">u2"),
            ("contig", "separate"),
            ("unassalpha", "assocalpha"),
            (
                {"rowsperstrip": 5},
                {"compression": "zlib", "predictor": True},
                {"compression": "zlib", "predictor": True, "tile": (16, 32)},
            ),
        )
    ),
)
def test_cmyk_with_alpha_in_all_layouts(runner, kind, order, extra, options):
    write_cmyk(runner, kind, order, extra, **options)
    assert abs(pixels(runner, "a.tif") - 255 * np.dstack([COLORS, ALPHA])).max() < 2.5


def test_cmyk_with_alpha_keeps_orientation_and_author(runner):
    write_cmyk(runner, extratags=[(274, "H", 1, 6), (315, "s", 0, "Ann Lee")])
    with collect_warnings() as warnings:
        edited = runner("Image.Crop", runner("Image.Open", "a.tif"), 0, 0, 32, 48)
    assert abs(np.asarray(load_image(edited))[..., :3] - 255 * np.rot90(COLORS, -1)).max() < 1
    assert "Ann Lee" in runner("Image.Metadata", edited).values()
    assert [each.code for each in warnings] == ["colors-converted"]
