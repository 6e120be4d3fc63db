"""Image activities on real photographs: their results, the same bits every time, and refused input."""

import datetime
import io
import struct
import subprocess
import sys
import zlib

import numpy as np
import pytest

pytest.importorskip("PIL")

from activity_runner import ActivityRunner, photo_file
from PIL import Image as Pillow
from PIL import ImageCms, PngImagePlugin

from meshwit.lazy import lazy_module
from meshwit.plugins.image import file_formats, fonts, load_image
from meshwit.plugins.image.controller import Images
from meshwit.plugins.image.file_formats import load_deep_image
from meshwit.plugins.image.filters import FILTERS
from meshwit.plugins.image.high_bit_depth import DeepImage
from meshwit.plugins.variables.simple import Color

pytestmark = pytest.mark.also_in("lowest")

PHOTO = photo_file("china.jpg")


@pytest.fixture
def runner(tmp_path):
    return ActivityRunner(tmp_path, Images())


@pytest.fixture
def photo(runner):
    (runner.root / "china.jpg").write_bytes(PHOTO.read_bytes())
    return runner("Image.Open", "china.jpg")


def png(mode="RGB", size=(4, 3), color=0, **info):
    buffer = io.BytesIO()
    Pillow.new(mode, size, color).save(buffer, "PNG", **info)
    return buffer.getvalue()


def size(runner, image):
    return runner("Image.Width", image), runner("Image.Height", image)


@pytest.mark.processes
def test_pillow_and_numpy_load_lazily():
    program = "import sys, meshwit.plugins.image.controller; print({'PIL', 'numpy'} & set(sys.modules))"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True, timeout=60)
    assert done.stdout.strip() == "set()"


def test_a_photo_is_opened_as_it_is(runner, photo):
    assert photo.media_type == "image/jpeg"
    assert photo.read() == PHOTO.read_bytes()
    assert size(runner, photo) == (640, 427)
    assert runner.text("Image", photo).endswith("(image/jpeg, 196.7 kB)")


def test_sizes(runner, photo):
    assert size(runner, runner("Image.Resize", photo, 64, 48)) == (64, 48)
    assert size(runner, runner("Image.Resize", photo, 320)) == (320, 214)
    assert size(runner, runner("Image.Thumbnail", photo, 100)) == (100, 67)
    assert size(runner, runner("Image.Thumbnail", photo, 300, 50)) == (75, 50)
    assert size(runner, runner("Image.Thumbnail", photo, 2000)) == (640, 427)
    assert size(runner, runner("Image.Crop", photo, 10, 20, 30, 40)) == (30, 40)
    assert size(runner, runner("Image.Rotate", photo, 90)) == (427, 640)
    assert size(runner, runner("Image.Rotate", photo, 45, expand=False)) == (640, 427)


def test_crop(runner, photo):
    part = load_image(runner("Image.Crop", photo, 100, 50, 20, 10))
    np.testing.assert_array_equal(np.asarray(part), np.asarray(load_image(photo))[50:60, 100:120])


@pytest.mark.parametrize("name", FILTERS)
def test_filters_change_pixels_and_keep_size(runner, photo, name):
    small = runner("Image.Thumbnail", photo, 64)
    changed = runner("Image.Filter", small, name.lower())
    assert size(runner, changed) == size(runner, small)
    assert (runner("Image.Difference", small, changed) > 0.1) is (name != "None")


def test_filters_keep_transparency(runner):
    half = runner("Image.Color", 8, 8, "#80FF0000")
    for name in FILTERS:
        assert load_image(runner("Image.Filter", half, name)).getpixel((4, 4))[3] == 0x80


def test_tone(runner, photo):
    dark = np.asarray(load_image(runner("Image.Brightness", photo, 0.5))).mean()
    assert dark == pytest.approx(np.asarray(load_image(photo)).mean() / 2, rel=0.02)
    grey = np.asarray(load_image(runner("Image.Saturation", photo, 0)))
    np.testing.assert_array_equal(grey[..., 0], grey[..., 2])
    assert np.asarray(load_image(runner("Image.Contrast", photo, 0))).std() == 0


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "media_type"),
    [
        ("PNG", "image/png"),
        ("jpg", "image/jpeg"),
        ("WEBP", "image/webp"),
        ("TIFF", "image/tiff"),
        ("GIF", "image/gif"),
        ("BMP", "image/bmp"),
    ],
)
def test_formats(runner, photo, kind, media_type):
    converted = runner("Image.Convert", photo, kind)
    assert converted.media_type == media_type
    assert size(runner, converted) == (640, 427)
    assert runner("Image.Difference", photo, converted) < 8


def test_quality(runner, photo):
    assert runner("Image.Convert", photo, "JPEG", 20).size < runner("Image.Convert", photo, "JPEG", 95).size
    with pytest.raises(ValueError, match="quality must be from 1 to 100, got 0"):
        runner("Image.Convert", photo, "WEBP", 0)
    with pytest.raises(ValueError, match="PNG has no quality"):
        runner("Image.Convert", photo, "PNG", 80)
    with pytest.raises(ValueError, match='unknown image format "XCF": choose from PNG, JPEG'):
        runner("Image.Convert", photo, "XCF")


def test_output_is_deterministic(runner, photo):
    def work():
        turned = runner("Image.Rotate", runner("Image.Filter", runner("Image.Thumbnail", photo, 90), "Sharpen"), 12.5)
        sheet = runner("Image.ContactSheet", [turned, photo], captions=["one", "two"], cell=64)
        return [
            turned.hash,
            sheet.hash,
            runner("Image.Convert", sheet, "JPEG").hash,
            runner("Image.Text", sheet, "Hi").hash,
        ]

    assert work() == work()


def test_glyphs_are_drawn_or_reported(runner, monkeypatch, capsys):
    ground = runner("Image.Color", 200, 40, Color(0, 0, 0))
    monkeypatch.setattr(fonts, "USUAL", ())
    runner("Image.Text", ground, "Jörg Müller")
    assert "no standard font on this device has öü" in capsys.readouterr().out
    with pytest.raises(ValueError, match="not a TrueType or OpenType file"):
        runner("Image.Text", ground, "a", 8, 8, 24, Color(0, 0, 0), runner.context.blobs.put(b"no font"))


def test_text_outside_image_warns(runner, capsys):
    ground = runner("Image.Color", 160, 240, Color(0, 0, 0))
    runner("Image.Text", ground, "mine", 180, 200)
    assert "the text at (180, 200) is outside the image, which has 160 x 240" in capsys.readouterr().out
    runner("Image.Text", ground, "mine", 100, 200)
    assert not capsys.readouterr().out
    runner("Image.Text", ground, "by somebody with a long name", 100, 200)
    assert "the text at (100, 200) is cut at the edge" in capsys.readouterr().out


def test_animation_uses_first_frame_and_warns(runner, capsys):
    frames = [Pillow.new("RGB", (8, 8), color) for color in ("red", "green", "blue")]
    buffer = io.BytesIO()
    frames[0].save(buffer, "GIF", save_all=True, append_images=frames[1:])
    (runner.root / "anim.gif").write_bytes(buffer.getvalue())
    runner("Image.Resize", runner("Image.Open", "anim.gif"), 4, 4)
    assert "holds several images: only the first is used" in capsys.readouterr().out


def test_contact_sheet(runner, photo):
    red = runner("Image.Color", 40, 20, "#FF0000")
    sheet = runner("Image.ContactSheet", [red, None, photo], columns=2, cell=32, background="#0000FF")
    assert size(runner, sheet) == (70, 70)
    pixels = load_image(sheet)
    assert pixels.getpixel((18, 18)) == (255, 0, 0)
    assert pixels.getpixel((18, 5)) == (0, 0, 255)
    assert pixels.getpixel((52, 18)) == (0, 0, 255)
    assert runner("Image.Height", runner("Image.ContactSheet", [red], captions=["a very long caption indeed"])) > 200
    with pytest.raises(ValueError, match="needs at least 1 image"):
        runner("Image.ContactSheet", [])
    with pytest.raises(ValueError, match="1 captions for 2 images"):
        runner("Image.ContactSheet", [red, red], captions=["a"])
    with pytest.raises(ValueError, match=r"contact sheet of .* pixels: at most"):
        runner("Image.ContactSheet", [red] * 400, cell=4096)


def test_orientation_is_applied(runner):
    exif = Pillow.Exif()
    exif[0x0112] = 6
    buffer = io.BytesIO()
    wide = np.zeros((8, 16, 3), np.uint8)
    wide[:, :8] = 255
    Pillow.fromarray(wide).save(buffer, "JPEG", exif=exif, quality=100, subsampling=0)
    image = runner("Image.FromBlob", runner.blobs.put(buffer.getvalue()))
    assert size(runner, image) == (8, 16)
    upright = np.asarray(load_image(image))
    assert upright[:7].min() > 200
    assert upright[9:].max() < 50


def test_colour_profiles_are_applied(runner):
    srgb = ImageCms.ImageCmsProfile(ImageCms.createProfile("sRGB")).tobytes()
    swapped = srgb.replace(b"rXYZ", b"????").replace(b"gXYZ", b"rXYZ").replace(b"????", b"gXYZ")
    lab = ImageCms.ImageCmsProfile(ImageCms.createProfile("LAB")).tobytes()
    for profile, expected in [
        (srgb, (200, 0, 0)),
        (swapped, (0, 200, 0)),
        (lab, (200, 0, 0)),
        (b"no profile", (200, 0, 0)),
    ]:
        image = runner("Image.FromBlob", runner.blobs.put(png(color=(200, 0, 0), icc_profile=profile)))
        np.testing.assert_allclose(load_image(image).getpixel((0, 0)), expected, atol=2)


@pytest.mark.parametrize(
    ("mode", "color", "expected"),
    [
        ("1", 1, ("L", 255)),
        ("L", 7, ("L", 7)),
        ("LA", (7, 9), ("RGBA", (7, 7, 7, 9))),
        ("P", 3, ("RGB", None)),
        ("I;16", 0x7F12, ("L", 0x7F)),
        ("RGBA", (1, 2, 3, 4), ("RGBA", (1, 2, 3, 4))),
    ],
)
def test_modes_become_eight_bits(runner, mode, color, expected):
    pixels = load_image(runner("Image.FromBlob", runner.blobs.put(png(mode, color=color))))
    assert pixels.mode == expected[0]
    assert expected[1] in (None, pixels.getpixel((1, 1)))


def test_results_are_adopted(runner):
    kind = runner.offer.type("Image")
    grey = np.arange(12, dtype=np.uint8).reshape(3, 4)
    for value in (grey, np.dstack([grey] * 3), np.dstack([grey] * 4), Pillow.fromarray(grey), png()):
        adopted = kind.adopt(value, runner.blobs)
        assert adopted.media_type == "image/png"
        assert size(runner, adopted) == (4, 3)
    assert kind.adopt(np.dstack([grey] * 3)[::-1], runner.blobs).media_type == "image/png"
    jpeg = io.BytesIO()
    Pillow.fromarray(grey).save(jpeg, "JPEG")
    assert kind.adopt(jpeg.getvalue(), runner.blobs).read() == jpeg.getvalue()
    for wrong, why in [
        (np.zeros((2, 2, 3)), r"float64 and shape \(2, 2, 3\) is not an Image: uint8 of shape"),
        (np.zeros((2, 2, 5), np.uint8), r"shape \(2, 2, 5\) is not an Image"),
        (np.zeros((0, 2, 3), np.uint8), "2 x 0 pixels"),
        (b"no image", "a result of 8 bytes is not a readable image"),
        (7, "7 is not an Image"),
        (runner.blobs.put(b"text", "text/plain"), "a blob of type text/plain is not an Image"),
    ]:
        with pytest.raises(ValueError, match=why):
            kind.adopt(wrong, runner.blobs)


@pytest.mark.slow
def test_a_photo_of_200_megapixels_is_read(runner):
    Pillow.new("L", (16320, 12240), 90).save(runner.root / "large.jpg")
    small = load_image(runner("Image.Thumbnail", runner("Image.Open", "large.jpg"), 400))
    assert (small.size, small.getpixel((200, 150))) == ((400, 300), 90)


def bomb():
    header = struct.pack(">IIBBBBB", 60000, 60000, 8, 2, 0, 0, 0)
    chunk = b"IHDR" + header
    return png()[:8] + struct.pack(">I", 13) + chunk + struct.pack(">I", zlib.crc32(chunk)) + png()[33:]


@pytest.mark.parametrize(
    ("content", "why"),
    [
        (b"", "it is empty, 0 bytes"),
        (b"%PDF-1.7 and so on", "not a readable image: it is a PDF document; the readable formats are PNG, "),
        (b"no idea", "not a readable image: 7 B that begin with b'no idea'; the readable formats"),
        (b"%!PS-Adobe-3.0 EPSF-3.0\n%%BoundingBox: 0 0 9 9\n", "not a readable image"),
        (PHOTO.read_bytes()[:9000], "corrupt or truncated: image file is truncated"),
        (PHOTO.read_bytes()[:9000].ljust(2_000_000, b"\0"), "corrupt or truncated: its end is filled with zeros"),
        (png(size=(64, 64))[:-30], "corrupt or truncated"),
        (bomb(), "is too large: at most 268,435,456 pixels"),
    ],
    ids=["empty", "PDF", "unknown", "EPS", "cut JPEG", "JPEG with zeros", "cut PNG", "bomb"],
)
def test_non_image_is_refused(runner, content, why):
    blob = runner.blobs.put(content)
    (runner.root / "file.png").write_bytes(content)
    with pytest.raises(ValueError, match=why) as refused:
        runner("Image.FromBlob", blob)
    assert blob.hash[:10] in str(refused.value)
    with pytest.raises(ValueError, match=r"file\.png is"):
        runner("Image.Open", "file.png")


@pytest.mark.parametrize(
    ("call", "why"),
    [
        (("Resize", 0, 5), r"0 x 5 pixels: width and height must be at least 1"),
        (("Resize", 100_000, 100_000), "at most 268,435,456 pixels"),
        (("Thumbnail", -3), "box of -3 x -3 pixels"),
        (
            ("Crop", 600, 0, 100, 10),
            r"part at \(600, 0\) of 100 x 10 pixels is not within the image",
        ),
        (("Crop", 0, 0, 0, 1), "a part of 0 x 1"),
        (("Rotate", float("nan")), "degrees must be a finite number"),
        (("Filter", "Blurr"), 'unknown filter "Blurr": choose from Blur, Sharpen'),
        (("Brightness", -1.0), "factor must be from 0 to 1000, got -1"),
        (("Text", "x", 0, 0, 1), "size must be from 4"),
    ],
)
def test_wrong_arguments_are_refused_with_their_values(runner, photo, call, why):
    with pytest.raises(ValueError, match=why):
        runner(f"Image.{call[0]}", photo, *call[1:])


def test_difference_needs_one_size(runner, photo):
    assert runner("Image.Difference", photo, photo) == 0.0
    white, black = runner("Image.Color", 2, 2, "#FFFFFF"), runner("Image.Color", 2, 2, "#000000")
    assert runner("Image.Difference", white, black) == 255.0
    with pytest.raises(ValueError, match="640 x 427 and 2 x 2 pixels cannot be compared"):
        runner("Image.Difference", photo, white)


def test_save_writes_whole_files_inside_the_allowed_folder(runner, photo):
    runner("Image.Save", photo, "new/folder/copy.jpg")
    assert (runner.root / "new/folder/copy.jpg").read_bytes() == PHOTO.read_bytes()
    runner("Image.Save", photo, "copy.webp")
    with Pillow.open(runner.root / "copy.webp") as saved:
        assert (saved.format, saved.size) == ("WEBP", (640, 427))
    assert [one.name for one in runner.root.iterdir() if one.name.endswith(".part")] == []
    with pytest.raises(
        ValueError, match=('"copy\\.doc" does not have the extension of a writable image format: \\.png')
    ):
        runner("Image.Save", photo, "copy.doc")
    with pytest.raises(PermissionError, match="outside the folders"):
        runner("Image.Save", photo, "../copy.png")
    with pytest.raises(PermissionError, match="outside the folders"):
        runner("Image.Open", "/etc/hostname")
    with pytest.raises(FileNotFoundError, match=r'no file ".*absent\.png"'):
        runner("Image.Open", "absent.png")


def test_colours(runner):
    assert load_image(runner("Image.Color", 3, 2, Color(1, 2, 3))).getpixel((2, 1)) == (1, 2, 3)
    over = load_image(runner("Image.Convert", runner("Image.Color", 1, 1, "#00000000"), "BMP"))
    assert over.getpixel((0, 0)) == (255, 255, 255)


# --- photos ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("kind", ["JPEG", "PNG", "TIFF"])
def test_edit_keeps_dpi(runner, kind):
    """Print shops go by them; the file tells them though it has no other metadata."""
    buffer = io.BytesIO()
    Pillow.new("RGB", (16, 8)).save(buffer, "JPEG", dpi=(300, 300))
    changed = runner("Image.Rotate", runner.blobs.put(buffer.getvalue(), "image/jpeg"), 90)
    saved = Pillow.open(io.BytesIO(runner("Image.Convert", changed, kind).read()))
    assert [round(float(dots)) for dots in saved.info["dpi"]] == [300, 300]


def photo_with_metadata(kind, orientation=6):
    """A wide photo, 16 x 8, that a camera held on its side took."""
    exif = Pillow.Exif()
    exif[0x0112], exif[0x0132], exif[0x8298] = orientation, "2024:05:06 07:08:09", "(c) Ada"
    exif[0x8769] = {0x9003: "2024:05:06 07:08:09", 0xA002: 16}
    exif[0x8825] = {1: "N", 2: (48.0, 8.0, 14.0)}
    buffer = io.BytesIO()
    Pillow.new("RGB", (16, 8), (200, 10, 10)).save(buffer, kind, exif=exif.tobytes())
    return buffer.getvalue()


CHANGES = [
    ("Resize", 4),
    ("Thumbnail", 4),
    ("Crop", 0, 0, 4, 4),
    ("Rotate", 10.0),
    ("Filter", "Sepia"),
    ("Brightness", 0.5),
    ("Text", "x"),
    ("Convert", "JPEG"),
    ("Convert", "WEBP"),
    ("Convert", "TIFF"),
]


@pytest.mark.parametrize("kind", ["JPEG", "TIFF"])
@pytest.mark.parametrize("change", CHANGES, ids=lambda change: f"{change[0]} {change[1]}")
def test_edit_keeps_date_location_and_copyright(runner, kind, change):
    changed = runner(
        f"Image.{change[0]}", runner.blobs.put(photo_with_metadata(kind), f"image/{kind.lower()}"), *change[1:]
    )
    with changed.open() as file, Pillow.open(file) as image:
        exif = image.getexif()
        assert (exif[0x0132], exif[0x8298]) == ("2024:05:06 07:08:09", "(c) Ada")
        assert 0x0112 not in exif, "its pixels are upright"
        assert exif.get_ifd(0x8769) == {0x9003: "2024:05:06 07:08:09"}
        assert exif.get_ifd(0x8825)[2] == (48.0, 8.0, 14.0)


def test_capture_time(runner):
    photo = runner("Image.FromBlob", runner.blobs.put(photo_with_metadata("JPEG")))
    assert runner("Image.Taken", photo) == datetime.datetime(2024, 5, 6, 7, 8, 9)
    assert runner("Image.Taken", runner("Image.Resize", photo, 4)) == datetime.datetime(2024, 5, 6, 7, 8, 9)
    with pytest.raises(ValueError, match="does not record when it was taken"):
        runner("Image.Taken", runner("Image.Color", 3, 2, "#000000"))


@pytest.mark.parametrize("kind", ["JPEG", "TIFF", "PNG", "WEBP"])
@pytest.mark.parametrize("orientation", [1, 3, 6, 8])
def test_size_respects_orientation(runner, kind, orientation):
    photo = runner("Image.FromBlob", runner.blobs.put(photo_with_metadata(kind, orientation)))
    expected = (8, 16) if orientation >= 5 else (16, 8)
    assert size(runner, photo) == load_image(photo).size == expected


def cmyk_profile(color):
    """An ICC profile of a printer that makes this Lab colour (0 to 255 each) of all inks."""
    table = b"mft1" + bytes(4) + bytes([4, 3, 2, 0]) + struct.pack(">9i", *[65536, 0, 0, 0] * 2, 65536)
    table += bytes(range(256)) * 4 + bytes(color) * 16 + bytes(range(256)) * 3
    head = struct.pack(">I4sI4s4s4s", 128 + 16 + len(table), b"lcms", 0x02100000, b"prtr", b"CMYK", b"Lab ")
    head += struct.pack(">6H4s", 2024, 1, 1, 0, 0, 0, b"acsp") + bytes(28)
    head += struct.pack(">3i", 63190, 65536, 54061)
    return head.ljust(128, b"\0") + struct.pack(">I4sII", 1, b"A2B0", 144, len(table)) + table


def test_cmyk_uses_its_profile(runner):
    inks = Pillow.new("CMYK", (8, 8), (0, 255, 255, 0))
    for kind in ("JPEG", "TIFF"):
        for profile, expected in ((None, (255, 0, 0)), (cmyk_profile((255, 128, 128)), (255, 255, 255))):
            buffer = io.BytesIO()
            inks.save(buffer, kind, icc_profile=profile)
            image = runner("Image.FromBlob", runner.blobs.put(buffer.getvalue()))
            np.testing.assert_allclose(load_image(image).getpixel((4, 4)), expected, atol=3)


def heic():
    heif = pytest.importorskip("pillow_heif")
    buffer = io.BytesIO()
    heif.from_pillow(Pillow.new("RGB", (64, 32), (200, 10, 10))).save(buffer)
    return buffer.getvalue()


@pytest.mark.parametrize(
    ("primaries", "transfer", "pixel", "expected"),
    [
        (12, 13, (180, 110, 80), (192, 106, 72)),
        (1, 13, (180, 110, 80), (180, 110, 80)),
        (9, 18, (191,) * 3, (232,) * 3),
    ],
    ids=["Display P3", "sRGB", "white paper in HLG"],
)
def test_a_heic_may_name_its_colours_by_numbers(runner, primaries, transfer, pixel, expected):
    buffer = io.BytesIO()
    made = pytest.importorskip("pillow_heif").from_pillow(Pillow.new("RGB", (64, 32), pixel))
    made.save(buffer, quality=100, color_primaries=primaries, transfer_characteristics=transfer)
    photo = runner("Image.FromBlob", runner.blobs.put(buffer.getvalue()))
    np.testing.assert_allclose(load_image(photo).getpixel((4, 4)), expected, atol=3)


@pytest.mark.parametrize("written", ["2026:06:20 14:00:00", "2026-06-20T14:00:00Z", "Sat, 20 Jun 2026 14:00:00 +0200"])
def test_png_date_is_read_and_kept(runner, written):
    texts, buffer = PngImagePlugin.PngInfo(), io.BytesIO()
    texts.add_text("Creation Time", written)
    Pillow.new("RGB", (8, 8)).save(buffer, "PNG", pnginfo=texts)
    picture = runner("Image.FromBlob", runner.blobs.put(buffer.getvalue()))
    for image in (picture, runner("Image.Thumbnail", picture, 4)):
        assert runner("Image.Taken", image) == datetime.datetime(2026, 6, 20, 14)


def test_save_does_not_overwrite_other_camera_photo(runner, capsys):
    original = photo_with_metadata("JPEG")
    for name in ("a.jpg", "b.jpg"):
        (runner.root / name).write_bytes(original)
    runner("Image.Save", runner("Image.Thumbnail", runner("Image.Open", "a.jpg"), 4), "a.jpg")
    for _ in range(2):
        runner("Image.Save", runner("Image.Color", 3, 2, "#000000"), "b.jpg")
    assert sorted(each.name for each in runner.root.iterdir()) == ["a.jpg", "a.jpg_original", "b.jpg", "b.own1.jpg"]
    assert (runner.root / "b.own1.jpg").read_bytes() == original and "b.own1.jpg" in capsys.readouterr().out


def test_a_photo_on_a_card_with_a_text_keeps_its_date(runner):
    card = runner("Image.Text", runner("Image.Color", 64, 64, "#ffffff"), "A", color="#000000")
    made = runner(
        "Image.Overlay", card, runner("Image.FromBlob", runner.blobs.put(photo_with_metadata("JPEG"))), width=40
    )
    assert runner("Image.Taken", made) == datetime.datetime(2024, 5, 6, 7, 8, 9)


def test_photos_of_phones_are_read(runner):
    (runner.root / "IMG_1.HEIC").write_bytes(heic())
    photo = runner("Image.Open", "IMG_1.HEIC")
    assert (photo.media_type, size(runner, photo)) == ("image/heic", (64, 32))
    np.testing.assert_allclose(load_image(photo).getpixel((4, 4)), (200, 10, 10), atol=6)


def test_a_missing_package_for_photos_of_phones_is_named(runner, monkeypatch):
    monkeypatch.setattr(file_formats, "pillow_heif", lazy_module("pillow_heif_that_is_absent"))
    with pytest.raises(ValueError, match="is a HEIC image: to read it, install the package pillow-heif"):
        runner("Image.FromBlob", runner.blobs.put(b"\0\0\0\x1cftypheic" + bytes(64)))


# --- 16 bits per channel -----------------------------------------------------------------------------------------


@pytest.mark.parametrize("channels", [1, 3, 4])
@pytest.mark.parametrize("kind", ["PNG", "TIFF"])
def test_sixteen_bits_are_kept(runner, kind, channels):
    values = np.arange(16 * 12 * channels, dtype=np.uint32).reshape(12, 16, channels) * 77 % 65521
    exif = Pillow.Exif()
    exif[0x0132], exif[0x8825] = "2024:05:06 07:08:09", {1: "N", 2: (48.0, 8.0, 14.0)}
    profile = ImageCms.ImageCmsProfile(ImageCms.createProfile("sRGB")).tobytes()
    data = DeepImage.of(values, {"exif": exif.tobytes(), "icc_profile": profile}).encoded(kind)
    original = runner("Image.FromBlob", runner.blobs.put(data))

    for same in (original, runner("Image.Convert", original, "PNG"), runner("Image.Convert", original, "TIFF")):
        part = runner("Image.Crop", same, 2, 3, 5, 4)
        np.testing.assert_array_equal(load_deep_image(part).pixels(), values[3:7, 2:7])
        with part.open() as file, Pillow.open(file) as image:
            assert image.getexif()[0x0132] == "2024:05:06 07:08:09"
            assert image.getexif().get_ifd(0x8825)[1] == "N"
            assert image.info["icc_profile"] == profile
    flat = runner.blobs.put(
        DeepImage.of(np.full((12, 16, channels), 0x1234), {}).encoded(kind), f"image/{kind.lower()}"
    )
    for smaller in (runner("Image.Resize", flat, 8), runner("Image.Thumbnail", flat, 8)):
        assert size(runner, smaller) == (8, 6)
        assert set(load_deep_image(smaller).pixels().flat) == {0x1234}
    assert load_image(flat).getpixel((0, 0)) == (0x12 if channels == 1 else (0x12,) * channels)
    assert runner("Image.Convert", flat, "JPEG").media_type == "image/jpeg"


# --- made of numbers and tiles ---------------------------------------------------------------------------------------


def pixels(image) -> list[tuple[int, ...]]:
    return [tuple(pixel) for row in np.asarray(load_image(image)).tolist() for pixel in row]


def test_numbers_become_pixels(runner: ActivityRunner) -> None:
    image = runner("Image.FromNumbers", [[0, 5], [10, None]])
    assert pixels(image) == [(0, 0, 0), (128, 128, 128), (255, 255, 255), (0, 0, 0)]
    red_to_blue = [Color(255, 0, 0), Color(0, 0, 255)]
    image = runner("Image.FromNumbers", np.array([[0.0, 20.0]]), red_to_blue, 0.0, 10.0)
    assert pixels(image) == [(255, 0, 0), (0, 0, 255)]
    assert pixels(runner("Image.FromNumbers", [[7, 7]])) == [(0, 0, 0)] * 2


@pytest.mark.parametrize(
    ("rows", "message"),
    [
        ([[1, 2], [3]], "equal length"),
        ([1, 2], "equal length"),
        ([], "equal length"),
        ([["a", 1]], 'no pixel for .*"a"'),
    ],
)
def test_invalid_pixel_data(runner: ActivityRunner, rows: list, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        runner("Image.FromNumbers", rows)


def test_tiles_are_joined_without_gaps(runner: ActivityRunner) -> None:
    tiles = [runner("Image.Color", width, height, Color(width, height, 0)) for height in (2, 3) for width in (4, 1)]
    whole = load_image(runner("Image.Join", tiles, 2))
    assert whole.size == (5, 5)
    assert [whole.getpixel(place)[:2] for place in ((3, 1), (4, 1), (3, 2), (4, 4))] == [(4, 2), (1, 2), (4, 3), (1, 3)]
    with pytest.raises(ValueError, match="do not fill rows of 3"):
        runner("Image.Join", tiles, 3)
    with pytest.raises(ValueError, match="has 1 x 2 pixels, but its column is 4 wide: "):
        runner("Image.Join", tiles, 1)


KEYWORDS = """<?xpacket begin="" id="W5M0MpCehiHzreSzNTczkc9d"?><x:xmpmeta xmlns:x="adobe:ns:meta/">
<rdf:RDF xmlns:rdf="http://www.w3.org/1999/02/22-rdf-syntax-ns#"><rdf:Description rdf:about=""
 xmlns:dc="http://purl.org/dc/elements/1.1/" xmlns:tiff="http://ns.adobe.com/tiff/1.0/"
 xmlns:xmp="http://ns.adobe.com/xap/1.0/" tiff:Orientation="6" xmp:Rating="4">
<dc:subject><rdf:Bag><rdf:li>Hochzeit Müller</rdf:li><rdf:li>cake</rdf:li></rdf:Bag></dc:subject>
</rdf:Description></rdf:RDF></x:xmpmeta><?xpacket end="w"?>"""


@pytest.mark.parametrize("kind", ["JPEG", "PNG", "TIFF", "WEBP"])
@pytest.mark.parametrize("deep", [False, True])
def test_keywords_stay_with_a_changed_photo(runner, kind, deep):
    buffer = io.BytesIO()
    Pillow.new("RGB", (16, 8), (200, 10, 10)).save(buffer, "JPEG", xmp=KEYWORDS.encode())
    photo = runner.blobs.put(buffer.getvalue(), "image/jpeg")
    if deep:
        pixels = DeepImage.of(np.full((8, 16, 3), 40_000), dict(load_image(photo).info))
        photo = runner.blobs.put(pixels.encoded("TIFF"), "image/tiff")
    changed = runner("Image.Convert", runner("Image.Resize", photo, 8), kind)
    with Pillow.open(io.BytesIO(changed.read())) as image:
        found = image.info["xmp"]
    text = found.decode() if isinstance(found, bytes) else found
    assert "<rdf:li>Hochzeit Müller</rdf:li><rdf:li>cake</rdf:li>" in text
    assert 'xmp:Rating="4"' in text
    assert "Orientation" not in text, "its pixels are upright"


@pytest.mark.parametrize("xmp", [b"<x", b'<!DOCTYPE a [<!ENTITY b "c">]><a>&b;</a>', b"\xff", b"<a/>"])
def test_damaged_keywords_harm_no_photo(runner, xmp):
    buffer = io.BytesIO()
    Pillow.new("RGB", (16, 8)).save(buffer, "JPEG", xmp=xmp)
    assert "xmp" not in load_image(runner.blobs.put(buffer.getvalue(), "image/jpeg")).info


def test_logo_position(runner):
    ground, logo = runner("Image.Color", 40, 30, Color(0, 0, 0)), runner("Image.Color", 10, 10, Color(200, 100, 0))
    corner = np.asarray(load_image(runner("Image.Overlay", ground, logo, x=-2, y=-3)))
    assert (corner[17:27, 28:38] == (200, 100, 0)).all()
    assert corner.any(axis=2).sum() == 100
    faint = np.asarray(load_image(runner("Image.Overlay", ground, logo, x=1, y=2, width=5, opacity=0.5)))
    assert np.abs(faint[2:7, 1:6].astype(int) - (100, 50, 0)).max() <= 1
    assert faint.any(axis=2).sum() == 25
    with pytest.raises(ValueError, match=r"at \(50, 0\) is outside the image of 40 x 30"):
        runner("Image.Overlay", ground, logo, x=50)
    with pytest.raises(ValueError, match="opacity must be from 0 to 1"):
        runner("Image.Overlay", ground, logo, opacity=50.0)


def jpeg_with(runner, **options):
    buffer = io.BytesIO()
    Pillow.new("RGB", (16, 8)).save(buffer, "JPEG", **options)
    return runner.blobs.put(buffer.getvalue(), "image/jpeg")


@pytest.mark.parametrize("kind", ["JPEG", "PNG", "TIFF", "WEBP"])
@pytest.mark.parametrize("rights", ["© Atelier Süd 写真".encode(), "© Atelier Süd".encode("latin-1")])
def test_non_ascii_copyright_is_kept_with_keywords(runner, kind, rights):
    exif = Pillow.Exif()
    exif[0x8298], exif[0x8769] = rights, {0x9003: "2025:06:14 10:00:00"}
    changed = runner(
        "Image.Convert", runner("Image.Resize", jpeg_with(runner, exif=exif, xmp=KEYWORDS.encode()), 8), kind
    )
    with Pillow.open(io.BytesIO(changed.read())) as image:
        assert image.getexif()[0x8298].encode("latin-1") == rights
        assert b"cake" in image.info["xmp"]
    assert runner("Image.Taken", changed).isoformat() == "2025-06-14T10:00:00"


def test_edit_date_is_last_fallback(runner):
    exif = Pillow.Exif()
    exif[0x0132] = "2026:01:01 12:00:00"
    xmp = KEYWORDS.replace('xmp:Rating="4"', 'xmp:CreateDate="2025-06-14T10:30+02:00"').encode()
    assert runner("Image.Taken", jpeg_with(runner, exif=exif, xmp=xmp)).isoformat() == "2025-06-14T10:30:00"
    assert runner("Image.Taken", jpeg_with(runner, exif=exif)).year == 2026


def test_a_whole_jpeg_may_be_padded_with_zeros(runner):
    padded = runner("Image.FromBlob", runner.blobs.put(PHOTO.read_bytes() + bytes(4096)))
    assert load_image(padded).tobytes() == load_image(PHOTO).tobytes()


def with_iptc(runner, given, **options):
    fields = b"".join(bytes([0x1C, 2, number, 0, len(text)]) + text for number, text in given.items())
    block = b"Photoshop 3.0\x008BIM\x04\x04\0\0" + len(fields).to_bytes(4, "big") + fields
    return jpeg_with(runner, extra=b"\xff\xed" + (len(block) + 2).to_bytes(2, "big") + block, **options)


@pytest.mark.parametrize(
    ("time", "taken"), [({}, "00:00:00"), ({60: b"100203"}, "10:02:03"), ({60: b"100203+0200"}, "10:02:03")]
)
def test_iptc_date_is_read_and_kept(runner, time, taken):
    photo = with_iptc(runner, {55: b"20250601", **time})
    for image in (photo, runner("Image.Resize", photo, 8)):
        assert runner("Image.Taken", image).isoformat() == f"2025-06-01T{taken}"


def test_fields_of_iptc_stay_unless_xmp_has_them(runner):
    photo = with_iptc(runner, {116: b"\xa9 A&B", 25: b"old"}, xmp=KEYWORDS.encode())
    text = load_image(runner("Image.Resize", photo, 8)).info["xmp"].decode()
    assert '<dc:rights><rdf:Alt><rdf:li xml:lang="x-default">© A&amp;B<' in text
    assert ">cake<" in text
    assert ">old<" not in text


def test_a_photo_of_another_camera_in_the_same_second_is_kept(runner):
    with Pillow.open(io.BytesIO(photo_with_metadata("JPEG"))) as photo:
        exif = photo.getexif()
        for name in ("Canon", "Sony"):
            exif[0x010F] = name
            photo.save(runner.root / f"{name}.jpg", exif=exif)
    runner("Image.Save", runner("Image.Thumbnail", runner("Image.Open", "Sony.jpg"), 4), "Canon.jpg")
    assert (runner.root / "Canon.own1.jpg").exists()


@pytest.mark.parametrize("change", CHANGES, ids=lambda change: f"{change[0]} {change[1]}")
def test_each_change_may_replace_its_own_original(runner, change):
    (runner.root / "own.jpg").write_bytes(photo_with_metadata("JPEG"))
    runner("Image.Save", runner(f"Image.{change[0]}", runner("Image.Open", "own.jpg"), *change[1:]), "own.jpg")
    assert not (runner.root / "own.own1.jpg").exists()


def test_zeroed_jpeg_data_is_detected(runner):
    buffer = io.BytesIO()
    load_image(PHOTO).save(buffer, "JPEG")
    data = buffer.getvalue()
    with pytest.raises(ValueError, match=r"corrupt or truncated: 4,09. bytes in it are filled with zeros"):
        runner("Image.FromBlob", runner.blobs.put(data[:8192] + bytes(4096) + data[12288:]))


@pytest.mark.parametrize("options", [{"optimize": True}, {"progressive": True}])
def test_zeros_in_flat_jpeg_are_valid(runner, options):
    flat, buffer = Pillow.new("RGB", (2000, 2000)), io.BytesIO()
    flat.putpixel((1999, 1999), (255, 0, 0))
    flat.save(buffer, "JPEG", **options)
    assert bytes(512) in buffer.getvalue()
    assert size(runner, runner("Image.FromBlob", runner.blobs.put(buffer.getvalue()))) == (2000, 2000)


def test_joined_tiles_keep_common_metadata(runner):
    one = runner("Image.FromBlob", runner.blobs.put(photo_with_metadata("JPEG")))
    with runner("Image.Join", [one, one], 2).open() as file, Pillow.open(file) as both:
        assert both.getexif()[0x8298] == "(c) Ada" and both.getexif().get_ifd(0x8825)
    with (
        runner("Image.Join", [one, runner("Image.Color", 8, 16, "#000000")], 2).open() as file,
        Pillow.open(file) as strip,
    ):
        assert strip.getexif()[0x8298] == "(c) Ada"
    pair = [with_iptc(runner, {120: b"Goal", 103: job}) for job in (b"job 1", b"job 2")]
    assert b">job 1</photoshop:TransmissionReference>" in load_image(pair[0]).info["xmp"]
    common = load_image(runner("Image.Join", pair, 2)).info["xmp"]
    assert b">Goal<" in common and b"job" not in common


@pytest.mark.parametrize(("older", "expected"), [(b"Corrected", True), (b"Go", False)])
def test_second_caption_warns(runner, capsys, older, expected):
    xmp = load_image(with_iptc(runner, {120: b"Goal"})).info["xmp"]
    runner("Image.FromBlob", with_iptc(runner, {120: older}, xmp=xmp))
    assert ("has two captions" in capsys.readouterr().out) is expected


def test_iptc_only_keywords_warn(runner, capsys):
    xmp = load_image(with_iptc(runner, {25: b"sea"})).info["xmp"]
    runner("Image.FromBlob", with_iptc(runner, {25: b"travel"}, xmp=xmp))
    assert 'two lists of keywords: that of XMP counts, not "travel"' in capsys.readouterr().out


def test_lost_embargo_warns(runner, capsys):
    runner("Image.Brightness", with_iptc(runner, {30: b"20261221"}), 1.2)
    assert "lacks this metadata of its original: release date" in capsys.readouterr().out


def test_text_in_each_corner(runner, capsys):
    signed = runner("Image.Text", runner("Image.Color", 200, 100, "#000000"), "Age", corner="BottomRight")
    left, top, right, bottom = load_image(signed).getbbox()
    assert left > 100 and top > 50 and 188 <= right <= 192 and 88 <= bottom <= 92 and not capsys.readouterr().out


def test_replacing_original_warns(runner, capsys):
    (runner.root / "own.jpg").write_bytes(photo_with_metadata("JPEG"))
    runner("Image.Save", runner("Image.Open", "own.jpg"), "own.jpg")
    assert not capsys.readouterr().out
    runner("Image.Save", runner("Image.Thumbnail", runner("Image.Open", "own.jpg"), 4), "own.jpg")
    assert "was the original" in capsys.readouterr().out
    runner("Image.Save", runner("Image.Thumbnail", runner("Image.Open", "own.jpg"), 2), "own.jpg")
    assert sorted(each.name for each in runner.root.glob("own.*")) == ["own.jpg", "own.jpg_original"]
    assert (runner.root / "own.jpg_original").read_bytes() == photo_with_metadata("JPEG")


def test_exported_photo_is_original_but_generated_is_not(runner):
    for name, day in (("one.jpg", 1), ("two.jpg", 2)):
        exif = Pillow.Exif()
        exif[0x8769] = {0x9003: f"2024:05:0{day} 07:08:09"}
        Pillow.new("RGB", (8, 8)).save(runner.root / name, exif=exif)
    small = [runner("Image.Thumbnail", runner("Image.Open", name), 4) for name in ("one.jpg", "two.jpg")]
    for image in (*small, small[0]):
        runner("Image.Save", image, "two.jpg")
    assert [each.name for each in runner.root.glob("two.own*")] == ["two.own1.jpg"]


def test_transparent_16_bit_colours_do_not_bleed(runner):
    pixels = np.zeros((64, 64, 4), np.uint16)
    pixels[15:45, 15:45] = 65535
    disc = runner("Image.FromBlob", runner.blobs.put(DeepImage.of(pixels, {}).encoded("PNG")))
    small = np.asarray(load_image(runner("Image.Thumbnail", disc, 20)))
    assert small.shape == (20, 20, 4) and small[small[..., 3] > 0, :3].min() >= 254


def test_gif_shadow_and_truncated_caption_warn(runner, capsys):
    shadow = runner("Image.Color", 8, 8, Color(0, 0, 0, 100))
    runner("Image.Convert", shadow, "GIF")
    runner("Image.ContactSheet", [shadow], captions=["a caption that is much too long for one cell of a sheet"])
    said = capsys.readouterr().out
    assert "no half-transparent pixels" in said and "are cut to" in said


@pytest.mark.parametrize("kind", ["JPEG", "MPO"])
def test_zeros_in_maker_notes_are_valid(runner, kind):
    exif, buffer, photo = Pillow.Exif(), io.BytesIO(), load_image(PHOTO)
    exif[0x8769] = {0x927C: b"maker" + bytes(600) + b"more"}
    photo.save(buffer, kind, exif=exif, **({"save_all": True, "append_images": [photo]} if kind == "MPO" else {}))
    assert size(runner, runner("Image.FromBlob", runner.blobs.put(buffer.getvalue()))) == photo.size


@pytest.mark.parametrize(("text", "encoding"), [("Grüße aus Köln", "mac-roman"), ("Šibenik, Œuvre, Niš", "cp1252")])
def test_iptc_of_old_macs_and_of_windows_is_read(runner, text, encoding):
    assert text in load_image(with_iptc(runner, {120: text.encode(encoding)})).info["xmp"].decode()
