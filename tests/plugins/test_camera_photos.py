"""Photos as cameras leave them: in Adobe RGB, in bursts, as RAW files, with long names."""

import io
import struct

import numpy as np
import pytest

pytest.importorskip("PIL")

from calling import Desk
from PIL import Image as Pillow
from PIL import PngImagePlugin, TiffImagePlugin

from meshwit.plugins.image import fonts, load_image, store_image
from meshwit.plugins.image.controller import Images
from meshwit.plugins.image.filters import FILTERS

EXIF, INTEROPERABILITY, COLOR_SPACE = 0x8769, 0xA005, 0xA001


@pytest.fixture
def desk(tmp_path):
    return Desk(tmp_path, Images())


def photo(desk, details=None, kind="JPEG", tags=None, **options):
    exif, file = Pillow.Exif(), io.BytesIO()
    exif.update(tags or {})
    if details:
        exif[EXIF] = details
    Pillow.new("RGB", (16, 8), (173, 62, 53)).save(file, kind, **(options or {"exif": exif}))
    return desk("Image.FromBlob", desk.blobs.put(file.getvalue()))


@pytest.mark.parametrize(("space", "index", "red"), [(0xFFFF, "R03", 200), (1, "R98", 173), (0xFFFF, "R98", 173)])
def test_adobe_rgb_without_a_profile_is_converted_once(desk, space, index, red):
    small = desk("Image.Thumbnail", photo(desk, {COLOR_SPACE: space, INTEROPERABILITY: {1: index}}), 8)
    assert load_image(desk("Image.Resize", small, 4)).getpixel((1, 1))[0] == pytest.approx(red, abs=2)


def test_photos_of_a_burst_differ_in_their_time(desk):
    details = [{0x9003: "2026:06:20 14:00:01", 0x9291: fraction} for fraction in ("07", "2", "123456789", "  ")]
    times = [desk("Image.Taken", photo(desk, each)) for each in details]
    assert [(each.second, each.microsecond) for each in times] == [(1, 70_000), (1, 200_000), (1, 123_456), (1, 0)]


def test_the_preview_of_a_raw_file_is_told(desk, capsys):
    tags = TiffImagePlugin.ImageFileDirectory_v2()
    photo(desk, kind="TIFF", tiffinfo=tags)
    assert not capsys.readouterr().err
    tags[50706] = b"\1\4\0\0"
    photo(desk, kind="TIFF", tiffinfo=tags)
    assert "is a RAW file: only its preview of 16 x 8 pixels is used" in capsys.readouterr().err


def test_a_resolution_without_a_unit_gives_no_dots_per_inch(desk):
    changed = desk("Image.Convert", photo(desk, tags={0x011A: 1, 0x011B: 1, 0x0128: 1}), "TIFF")
    with Pillow.open(io.BytesIO(changed.read())) as image:
        assert (image.tag_v2[0x011A], image.tag_v2[0x0128]) == (1, 1)


def test_long_captions_keep_their_numbers(desk):
    names = [f"2026-06-20 wedding in the old garden by the lake {number}.jpg" for number in ("0001", "0002")]
    one, other = (np.asarray(load_image(desk("Image.ContactSheet", [photo(desk)], 1, 192, [each]))) for each in names)
    assert (one != other).any()


def test_a_logo_that_is_cut_is_told(desk, capsys):
    ground = desk("Image.Color", 20, 20, "#000000")
    desk("Image.Overlay", ground, photo(desk), 4, 12)
    assert not capsys.readouterr().out
    desk("Image.Overlay", ground, photo(desk), 5, 12)
    assert "16 x 8 pixels at (5, 12) is cut at the edge" in capsys.readouterr().out


def test_a_letter_that_no_font_has_spoils_no_others(capsys):
    fonts.font_for("Łë", 20)
    if capsys.readouterr().out:
        pytest.skip("this device has no usual font")
    fonts.font_for("Łë\U00013000", 20)
    assert "no usual font of this device has \U00013000:" in capsys.readouterr().out


@pytest.mark.parametrize("change", [("Contrast", 1.3), *(("Filter", name) for name in FILTERS)], ids=str)
def test_invisible_pixels_change_nothing_visible(desk, change):
    def visible(hidden):
        picture = Pillow.new("RGBA", (40, 40), (*hidden, 0))
        picture.paste(Pillow.linear_gradient("L").resize((20, 20)).point(lambda value: 80 + value // 4), (10, 10))
        changed = desk(f"Image.{change[0]}", store_image(picture, desk.blobs), change[1])
        return load_image(changed).crop((10, 10, 30, 30)).tobytes()

    assert visible((255, 255, 255)) == visible((0, 200, 0))


def test_a_grey_scan_is_converted_by_its_profile(desk):
    """A linear grey of 20 % is 124 in sRGB."""
    head = struct.pack(
        ">I4xI4s4s4s12x4s28x3i", 156, 0x02100000, b"mntr", b"GRAY", b"XYZ ", b"acsp", 63190, 65536, 54061
    )
    linear = head.ljust(128, b"\0") + struct.pack(">I4sII4s8x", 1, b"kTRC", 144, 12, b"curv")
    file = io.BytesIO()
    Pillow.new("L", (4, 4), 51).save(file, "TIFF", icc_profile=linear)
    assert load_image(desk.blobs.put(file.getvalue())).getpixel((0, 0)) == pytest.approx(124, abs=1)


def test_a_photo_on_a_plain_ground_keeps_its_author_and_a_logo_gives_none(desk):
    def author(ground):
        with (
            desk("Image.Overlay", ground, photo(desk, tags={0x013B: "Studio"})).open() as file,
            Pillow.open(file) as one,
        ):
            return one.getexif().get(0x013B)

    assert author(desk("Image.Color", 20, 20, "#FFFFFF")) == "Studio"
    assert author(desk("Image.Color", 2000, 2000, "#FFFFFF")) is None
    assert author(store_image(Pillow.linear_gradient("L"), desk.blobs)) is None


def test_corners_of_a_turned_photo_may_be_transparent(desk):
    assert load_image(desk("Image.Rotate", photo(desk), 30.0, background="#00000000")).getpixel((0, 0))[3] == 0


@pytest.mark.parametrize(("alpha", "corner"), [(100, (0, 0, 0, 0)), (255, (0, 0, 0, 255))])
def test_corners_of_a_turned_cut_out_are_transparent(desk, alpha, corner):
    picture = store_image(Pillow.new("RGBA", (20, 20), (200, 0, 0, alpha)), desk.blobs)
    assert load_image(desk("Image.Rotate", picture, 30.0)).convert("RGBA").getpixel((0, 0)) == corner


def test_a_scan_of_16_bits_with_0_for_white_is_no_negative_and_keeps_its_resolution(desk):
    file = io.BytesIO()
    Pillow.fromarray(np.array([[0, 65535]], np.uint16)).save(file, "TIFF", dpi=(600, 600))
    photometric = struct.pack("<HHI", 262, 3, 1)
    scan = desk.blobs.put(file.getvalue().replace(photometric + b"\1", photometric + b"\0"), "image/tiff")
    assert np.asarray(load_image(scan)).tolist() == [[255, 0]]
    with Pillow.open(desk("Image.Convert", scan, "PNG").path) as made:
        assert np.asarray(made).tolist() == [[65535, 0]]
        assert round(made.info["dpi"][0]) == 600


def test_author_and_copyright_of_a_png_stay(desk):
    texts = PngImagePlugin.PngInfo()
    texts.add_text("Author", "Städtisches Museum")
    texts.add_text("Copyright", "CC BY")
    with Pillow.open(desk("Image.Convert", photo(desk, kind="PNG", pnginfo=texts), "JPEG").path) as made:
        exif = made.getexif()
    assert (exif[0x013B].encode("latin-1").decode(), exif[0x8298]) == ("Städtisches Museum", "CC BY")


@pytest.mark.parametrize(("cell", "is_told"), [(96, True), (1200, False)])
def test_captions_that_look_alike_when_shortened_are_told(desk, capsys, cell, is_told):
    captions = [f"2026-06-20_{camera}_14-00-00.jpg" for camera in "AB"]
    desk("Image.ContactSheet", [photo(desk)] * 2, 2, cell, captions)
    assert ("a larger `cell`" in capsys.readouterr().out) is is_told
