"""Photos as cameras leave them: in Adobe RGB, in bursts, as RAW files, with long names."""

import io
import struct

import numpy as np
import pytest

pytest.importorskip("PIL")

from activity_runner import ActivityRunner
from PIL import Image as Pillow
from PIL import ImageCms, PngImagePlugin, TiffImagePlugin

from meshwit.plugins.files import Files
from meshwit.plugins.image import colour_profiles, fonts, load_image, store_image
from meshwit.plugins.image.controller import Images
from meshwit.plugins.image.file_formats import load_deep_image
from meshwit.plugins.image.filters import FILTERS
from meshwit.plugins.image.high_bit_depth import DeepImage
from meshwit.plugins.image.metadata.credits import credit_of
from meshwit.plugins.image.metadata.exif import dots_per_inch

EXIF, INTEROPERABILITY, COLOR_SPACE = 0x8769, 0xA005, 0xA001


@pytest.fixture
def runner(tmp_path):
    return ActivityRunner(tmp_path, Images(), Files())


def photo(runner, details=None, kind="JPEG", tags=None, **options):
    exif, file = Pillow.Exif(), io.BytesIO()
    exif.update(tags or {})
    if details:
        exif[EXIF] = details
    Pillow.new("RGB", (16, 8), (173, 62, 53)).save(file, kind, **(options or {"exif": exif}))
    return runner("Image.FromBlob", runner.blobs.put(file.getvalue()))


@pytest.mark.parametrize(("space", "index", "red"), [(0xFFFF, "R03", 200), (1, "R98", 173), (0xFFFF, "R98", 173)])
def test_adobe_rgb_without_a_profile_is_converted_once(runner, space, index, red):
    small = runner("Image.Thumbnail", photo(runner, {COLOR_SPACE: space, INTEROPERABILITY: {1: index}}), 8)
    assert load_image(runner("Image.Resize", small, 4)).getpixel((1, 1))[0] == pytest.approx(red, abs=2)


def test_photos_of_a_burst_differ_in_their_time(runner):
    details = [{0x9003: "2026:06:20 14:00:01", 0x9291: fraction} for fraction in ("07", "2", "123456789", "  ")]
    times = [runner("Image.Taken", photo(runner, each)) for each in details]
    assert [(each.second, each.microsecond) for each in times] == [(1, 70_000), (1, 200_000), (1, 123_456), (1, 0)]


def test_raw_preview_warns(runner, capsys):
    tags = TiffImagePlugin.ImageFileDirectory_v2()
    photo(runner, kind="TIFF", tiffinfo=tags)
    assert not capsys.readouterr().out
    tags[50706] = b"\1\4\0\0"
    photo(runner, kind="TIFF", tiffinfo=tags)
    assert "is a RAW file: only its preview of 16 x 8 pixels is used" in capsys.readouterr().out


def test_a_resolution_without_a_unit_gives_no_dots_per_inch(runner):
    changed = runner("Image.Convert", photo(runner, tags={0x011A: 1, 0x011B: 1, 0x0128: 1}), "TIFF")
    with Pillow.open(io.BytesIO(changed.read())) as image:
        assert (image.tag_v2[0x011A], image.tag_v2[0x0128]) == (1, 1)


def test_long_captions_keep_their_numbers(runner):
    names = [f"2026-06-20 wedding in the old garden by the lake {number}.jpg" for number in ("0001", "0002")]
    one, other = (
        np.asarray(load_image(runner("Image.ContactSheet", [photo(runner)], 1, 192, [each]))) for each in names
    )
    assert (one != other).any()


def test_cropped_logo_warns(runner, capsys):
    ground = runner("Image.Color", 20, 20, "#000000")
    runner("Image.Overlay", ground, photo(runner), 4, 12)
    assert not capsys.readouterr().out
    runner("Image.Overlay", ground, photo(runner), 5, 12)
    assert "16 x 8 pixels at (5, 12) is cut at the edge" in capsys.readouterr().out


def test_missing_glyph_spares_others(capsys):
    fonts.font_for("Łë", 20)
    if capsys.readouterr().out:
        pytest.skip("this device has no standard font")
    fonts.font_for("Łë\U00013000", 20)
    assert "no standard font on this device has 𓀀:" in capsys.readouterr().out


@pytest.mark.parametrize("change", [("Contrast", 1.3), *(("Filter", name) for name in FILTERS)], ids=str)
def test_invisible_pixels_change_nothing_visible(runner, change):
    def visible(hidden):
        picture = Pillow.new("RGBA", (40, 40), (*hidden, 0))
        picture.paste(Pillow.linear_gradient("L").resize((20, 20)).point(lambda value: 80 + value // 4), (10, 10))
        changed = runner(f"Image.{change[0]}", store_image(picture, runner.blobs), change[1])
        return load_image(changed).crop((10, 10, 30, 30)).tobytes()

    assert visible((255, 255, 255)) == visible((0, 200, 0))


def test_a_grey_scan_is_converted_by_its_profile(runner):
    """A linear grey of 20 % is 124 in sRGB."""
    head = struct.pack(
        ">I4xI4s4s4s12x4s28x3i", 156, 0x02100000, b"mntr", b"GRAY", b"XYZ ", b"acsp", 63190, 65536, 54061
    )
    linear = head.ljust(128, b"\0") + struct.pack(">I4sII4s8x", 1, b"kTRC", 144, 12, b"curv")
    file = io.BytesIO()
    Pillow.new("L", (4, 4), 51).save(file, "TIFF", icc_profile=linear)
    assert load_image(runner.blobs.put(file.getvalue())).getpixel((0, 0)) == pytest.approx(124, abs=1)


def test_author_comes_from_photo_not_background_or_logo(runner):
    def author(ground):
        with (
            runner("Image.Overlay", ground, photo(runner, tags={0x013B: "Studio"})).open() as file,
            Pillow.open(file) as one,
        ):
            return one.getexif().get(0x013B)

    assert author(runner("Image.Color", 20, 20, "#FFFFFF")) == "Studio"
    assert author(runner("Image.Color", 2000, 2000, "#FFFFFF")) is None
    assert author(store_image(Pillow.linear_gradient("L"), runner.blobs)) is None


def test_rotated_photo_may_have_transparent_corners(runner):
    assert load_image(runner("Image.Rotate", photo(runner), 30.0, background="#00000000")).getpixel((0, 0))[3] == 0


@pytest.mark.parametrize(("alpha", "corner"), [(100, (0, 0, 0, 0)), (255, (0, 0, 0, 255))])
def test_rotated_cutout_has_transparent_corners(runner, alpha, corner):
    picture = store_image(Pillow.new("RGBA", (20, 20), (200, 0, 0, alpha)), runner.blobs)
    assert load_image(runner("Image.Rotate", picture, 30.0)).convert("RGBA").getpixel((0, 0)) == corner


def test_white_is_zero_16_bit_scan(runner):
    file = io.BytesIO()
    Pillow.fromarray(np.array([[0, 65535]], np.uint16)).save(file, "TIFF", dpi=(600, 600))
    photometric = struct.pack("<HHI", 262, 3, 1)
    scan = runner.blobs.put(file.getvalue().replace(photometric + b"\1", photometric + b"\0"), "image/tiff")
    assert np.asarray(load_image(scan)).tolist() == [[255, 0]]
    with Pillow.open(runner("Image.Convert", scan, "PNG").path) as made:
        assert np.asarray(made).tolist() == [[65535, 0]]
        assert round(made.info["dpi"][0]) == 600


def test_author_and_copyright_of_a_png_stay(runner):
    texts = PngImagePlugin.PngInfo()
    texts.add_text("Author", "Städtisches Museum")
    texts.add_text("Copyright", "CC BY")
    with Pillow.open(runner("Image.Convert", photo(runner, kind="PNG", pnginfo=texts), "JPEG").path) as made:
        exif = made.getexif()
    assert (exif[0x013B].encode("latin-1").decode(), exif[0x8298]) == ("Städtisches Museum", "CC BY")


@pytest.mark.parametrize(("cell", "is_reported"), [(96, True), (1200, False)])
def test_ambiguous_shortened_captions_warn(runner, capsys, cell, is_reported):
    captions = [f"2026-06-20_{camera}_14-00-00.jpg" for camera in "AB"]
    runner("Image.ContactSheet", [photo(runner)] * 2, 2, cell, captions)
    assert ("a larger `cell`" in capsys.readouterr().out) is is_reported


def test_16_bits_survive_quarter_turn_or_warn(runner, capsys):
    values = np.arange(24).reshape(2, 4, 3) * 2001
    image = runner("Image.FromBlob", runner.blobs.put(DeepImage.of(values, {}).encoded("PNG")))
    turned = load_deep_image(runner("Image.Rotate", image, -90.0))
    assert np.array_equal(turned.pixels(), np.rot90(values, -1)) and not capsys.readouterr().out
    runner("Image.Brightness", image, 1.1)
    assert "16 bits per channel keeps 8" in capsys.readouterr().out


def test_lost_print_colour_space_warns(runner, capsys):
    runner("Image.Crop", photo(runner, icc_profile=colour_profiles._adobe_rgb()), 0, 0, 4, 4)
    assert "Adobe RGB is converted to sRGB" in capsys.readouterr().out
    ordinary = ImageCms.ImageCmsProfile(ImageCms.createProfile("sRGB")).tobytes()
    runner("Image.Crop", photo(runner, icc_profile=ordinary), 0, 0, 4, 4)
    assert not capsys.readouterr().out


def test_stretched_photo_warns(runner, capsys):
    runner("Image.Resize", photo(runner), 8, 4)
    assert not capsys.readouterr().out
    runner("Image.Resize", photo(runner), 8, 8)
    assert "is stretched from 16 x 8 to 8 x 8" in capsys.readouterr().out


@pytest.mark.parametrize("name", ["a.xmp", "a.jpg.xmp"])
def test_sidecar_metadata_is_reported(runner, capsys, name):
    runner("Image.Save", photo(runner), "a.jpg")
    (runner.root / name).write_text("<x:xmpmeta/>")
    runner("Image.Open", "a.jpg")
    assert f'"{name}" beside "a.jpg" is not read' in capsys.readouterr().out


@pytest.mark.parametrize("mode", ["RGB", "L"])
def test_truncated_jpeg_is_refused_but_grey_one_is_not(runner, mode):
    pixels = np.random.default_rng(1).integers(0, 256, (128, 64, 3), np.uint8)
    pixels[96:] = 128
    file = io.BytesIO()
    Pillow.fromarray(pixels).convert(mode).save(file, "JPEG")
    whole = file.getvalue()
    assert runner("Image.Height", runner("Image.FromBlob", runner.blobs.put(whole))) == 128
    with pytest.raises(ValueError, match="lower part is missing"):
        runner("Image.FromBlob", runner.blobs.put(whole[: len(whole) // 2] + b"\xff\xd9"))


def test_edit_date_warns(runner, capsys):
    runner("Image.Taken", photo(runner, {0x9003: "2024:05:01 07:08:09"}))
    assert not capsys.readouterr().out
    assert runner("Image.Taken", photo(runner, tags={0x0132: "2026:01:02 03:04:05"})).year == 2026
    assert "the date of its last edit is used" in capsys.readouterr().out


def test_name_collision_is_not_silent(runner, capsys):
    one, other = (photo(runner, {0x9003: f"2024:05:0{day} 07:08:09"}) for day in (1, 2))
    (runner.root / "large.jpg").write_bytes(one.read())
    for image in (one, other, one):
        runner("Image.Save", runner("Image.Thumbnail", image, 4), "small.jpg")
    for image in (other, one, other):
        runner("Files.Write", "large.jpg", image)
    assert len(list(runner.root.glob("*.own*"))) == 1
    said = capsys.readouterr().out
    assert '"small.jpg" was made from another photo, taken 2024-05-01' in said
    assert '"large.jpg" was another photo, and is replaced' in said
    assert (runner.root / "large.own1.jpg").read_bytes() == one.read()


def test_lost_transparency_warns_and_quality_applies(runner, capsys):
    runner("Image.Save", runner("Image.Color", 4, 4, "#00ffffff"), "logo.jpg")
    assert "so these become white" in capsys.readouterr().out
    runner("Image.Save", photo(runner), "poor.jpg", 1)
    with Pillow.open(runner.root / "poor.jpg") as poor:
        assert min(poor.quantization[0]) == 255
    (runner.root / "own.jpg").write_bytes(photo(runner, {0x9003: "2024:05:01 07:08:09"}).read())
    runner("Image.Save", runner("Image.Open", "own.jpg"), "own.jpg", 20)
    assert "was the original" in capsys.readouterr().out


def with_credit(runner, name):
    return photo(runner, {0x9003: "2024:05:01 07:08:09"}, tags={0x8298: name})


@pytest.mark.parametrize(
    ("created", "taken", "expected"),
    [
        ("1964-07-03", "1964-07-03 00:00:00", ""),
        ("2025-11-02", "2025-11-02 07:08:09", ""),
        ("2026-01-01", "2025-11-02 07:08:09", ""),
        ("1962", "2025-11-02 07:08:09", "1962"),
    ],
)
def test_a_scan_was_taken_before_it_was_digitized(runner, capsys, created, taken, expected):
    xmp = (
        '<x:xmpmeta xmlns:x="adobe:ns:meta/"><RDF xmlns="http://www.w3.org/1999/02/22-rdf-syntax-ns#">'
        f'<Description xmlns:p="http://ns.adobe.com/photoshop/1.0/" p:DateCreated="{created}"/></RDF></x:xmpmeta>'
    )
    exif = Pillow.Exif()
    exif[EXIF] = {0x9004: "2025:11:02 07:08:09"}
    runner("Image.Save", photo(runner, exif=exif, xmp=xmp.encode()), "scan.jpg")
    assert str(runner("Files.Taken", "scan.jpg")) == taken
    assert capsys.readouterr().out.split('"')[1:2] == [expected] * bool(expected)


def test_dated_template_keeps_photo_credit(runner, capsys):
    xmp = (
        '<x:xmpmeta xmlns:x="adobe:ns:meta/"><RDF xmlns="http://www.w3.org/1999/02/22-rdf-syntax-ns#">'
        '<Description xmlns:xmp="http://ns.adobe.com/xap/1.0/" xmp:CreateDate="2025-03-01"/></RDF></x:xmpmeta>'
    )
    template, own = photo(runner, xmp=xmp.encode()), with_credit(runner, "(c) A")
    assert load_image(template).info
    for made in (
        runner("Image.Overlay", template, own),
        runner("Image.Overlay", runner("Image.WithDpi", template, 300.0), own),
        runner("Image.Join", [own, template], 1),
        runner("Image.ContactSheet", [own, own]),
    ):
        assert credit_of(load_image(made).info) == "(c) A"
    assert not capsys.readouterr().out


def test_mat_keeps_print_size_and_pair_warns(runner, capsys):
    mat = runner("Image.WithDpi", runner("Image.Color", 20, 10, "#ffffff"), 300.0)
    own = runner("Image.WithDpi", with_credit(runner, "(c) A"), 240.0)
    info = load_image(runner("Image.Overlay", mat, own)).info
    assert (credit_of(info), dots_per_inch(info["exif"])) == ("(c) A", (300, 300))
    runner("Image.Join", [own, own], 1)
    assert not capsys.readouterr().out
    runner("Image.Join", [own, runner("Image.WithDpi", own, 300.0)], 1)
    assert "the result has no dpi" in capsys.readouterr().out


def test_colours_lost_in_composite_warn(runner, capsys):
    wide = photo(runner, {COLOR_SPACE: 0xFFFF, INTEROPERABILITY: {1: "R03"}})
    for activity, *arguments in (("Image.Overlay", photo(runner), wide), ("Image.ContactSheet", [wide])):
        runner(activity, *arguments)
        assert "Adobe RGB is converted to sRGB" in capsys.readouterr().out


def test_credit_lost_in_collage_warns(runner, capsys):
    own, guest = with_credit(runner, "(c) A"), with_credit(runner, "(c) B")
    runner("Image.Overlay", own, guest)
    assert 'lacks the credit "(c) B"' in capsys.readouterr().out
    runner("Image.Join", [own, guest], 1)
    assert 'lacks the credit "(c) A"' in capsys.readouterr().out


@pytest.mark.parametrize(("kind", "is_reported"), [("trainedAlgorithmicMedia", True), ("digitalCapture", False)])
def test_lost_generated_content_mark_warns(runner, capsys, kind, is_reported):
    xmp = (
        '<x:xmpmeta xmlns:x="adobe:ns:meta/"><RDF xmlns="http://www.w3.org/1999/02/22-rdf-syntax-ns#">'
        '<Description xmlns:e="http://iptc.org/std/Iptc4xmpExt/2008-02-29/" '
        f'e:DigitalSourceType="http://cv.iptc.org/newscodes/digitalsourcetype/{kind}"/></RDF></x:xmpmeta>'
    )
    marked = photo(runner, xmp=xmp.encode())
    runner("Image.Join", [marked, marked], 1)
    assert kind not in capsys.readouterr().out
    runner("Image.Join", [with_credit(runner, "(c) A"), marked], 1)
    assert (f'lacks the mark of generated content "{kind}"' in capsys.readouterr().out) is is_reported


@pytest.mark.parametrize("kind", ["JPEG", "TIFF"])
def test_print_colour_profile_has_no_timestamp(runner, kind):
    with runner("Image.Convert", photo(runner), kind).open() as file, Pillow.open(file) as made:
        profile = ImageCms.ImageCmsProfile(io.BytesIO(made.info["icc_profile"])).profile
        assert "sRGB" in profile.profile_description and int.from_bytes(made.info["icc_profile"][24:26]) == 2000


def test_lost_usage_terms_warn(runner, capsys):
    xmp = (
        '<x:xmpmeta xmlns:x="adobe:ns:meta/"><RDF xmlns="http://www.w3.org/1999/02/22-rdf-syntax-ns#">'
        '<Description xmlns:r="http://ns.adobe.com/xap/1.0/rights/" r:UsageTerms="web only"/></RDF></x:xmpmeta>'
    )
    runner("Image.Overlay", with_credit(runner, "(c) A"), photo(runner, xmp=xmp.encode()))
    assert 'lacks the terms "web only"' in capsys.readouterr().out
    assert credit_of(load_image(with_credit(runner, "\u00a9 A".encode())).info) == "\u00a9 A"


def described(runner, space, fields):
    xmp = f"""<rdf:RDF xmlns:rdf="http://www.w3.org/1999/02/22-rdf-syntax-ns#">
        <rdf:Description rdf:about="" xmlns:a="http://{space}/" {fields}/></rdf:RDF>"""
    return photo(runner, xmp=xmp.encode())


@pytest.mark.parametrize("change", [("Image.WithoutGps",), ("Image.Resize", 4)])
@pytest.mark.parametrize(
    ("space", "fields", "expected"),
    [
        ("ns.adobe.com/camera-raw-settings/1.0", 'a:HasCrop="True"', "neither applied nor kept"),
        ("ns.adobe.com/camera-raw-settings/1.0", 'a:HasCrop="True" a:AlreadyApplied="True"', ""),
        ("ns.acdsee.com/iptc/1.0", 'a:notes="for the album"', "XMP such as notes"),
        ("ns.adobe.com/exif/1.0/aux", 'a:Lens="50 mm"', ""),
    ],
)
def test_xmp_is_kept_or_warns(runner, capsys, change, space, fields, expected):
    source = described(runner, space, fields)
    changed = runner(change[0], source, *change[1:])
    notes = capsys.readouterr().out
    assert expected in notes if expected else not notes
    assert runner("Image.Metadata", changed) == runner("Image.Metadata", source)


def test_all_lost_authors_are_named(runner, capsys):
    runner("Image.Join", [photo(runner, tags={0x013B: name, 0x8298: "Studio"}) for name in ("first", "second")], 2)
    assert 'lacks the credit "first", "second":' in capsys.readouterr().out


@pytest.mark.parametrize("name", ["a.xmp", "a.JPG.xmp", "a.AAE"])
def test_a_sidecar_has_the_date_of_its_photo(runner, name):
    (runner.root / "a.JPG").write_bytes(photo(runner, {0x9003: "2020:06:20 14:00:01"}).read())
    (runner.root / name).touch()
    assert str(runner("Files.Taken", name)) == "2020-06-20 14:00:01"


@pytest.mark.parametrize(
    ("corner", "gap", "box"),
    [("BottomRight", 0, (24, 12, 40, 20)), ("Center", 3, (15, 9, 31, 17)), ("Top", 3, (12, 3, 28, 11))],
)
def test_a_logo_at_a_corner_or_in_the_middle(runner, corner, gap, box):
    ground = runner("Image.FromNumbers", [[0] * 40] * 20)
    assert load_image(runner("Image.Overlay", ground, photo(runner), gap, gap, None, 1.0, corner)).getbbox() == box


def test_fill_crops_to_centre(runner):
    filled = load_image(runner("Image.Fill", runner("Image.FromNumbers", [[0, 0, 1, 1, 0, 0]] * 2), 5, 5))
    assert filled.getcolors() == [(25, (255, 255, 255))]


def test_author_in_different_fields_is_kept(runner, capsys):
    photos = [
        photo(runner, tags={0x013B: "Studio"}),
        described(runner, "purl.org/dc/elements/1.1", 'a:creator="Studio"'),
    ]
    assert runner("Image.Metadata", runner("Image.Join", photos, 2))["Author"] == "Studio"
    assert not capsys.readouterr().out


@pytest.mark.parametrize(("one", "other"), [("Hn", "Hn     y"), ("a\nb", "a\r\nb"), ("a   b", "a\tb")])
def test_text_has_one_baseline_and_no_newline_boxes(runner, one, other):
    ground = runner("Image.Color", 200, 100, "#000000")
    written = (load_image(runner("Image.Text", ground, text, corner="BottomLeft")) for text in (one, other))
    assert len({each.crop((0, 0, 45, 100)).tobytes() for each in written}) == 1


@pytest.mark.parametrize(("description", "stays"), [('{"shape": [8, 16, 3]}', False), ("Shape of a leaf", True)])
def test_a_resized_tiff_does_not_describe_its_old_shape(runner, description, stays):
    Pillow.new("RGB", (16, 8)).save(runner.root / "scan.tif", description=description)
    runner("Image.Save", runner("Image.Resize", runner("Files.Read", "scan.tif"), 4), "small.tif")
    assert (description.encode() in (runner.root / "small.tif").read_bytes()) == stays
