"""Pictures for others: without the place of a home, in the size of a print, on the ground of a slide."""

import pytest
from activity_runner import ActivityRunner
from PIL import Image as Pillow
from PIL import JpegImagePlugin

from meshwit.plugins.image.controller import Images

EXIF, GPS, TAKEN, COPYRIGHT, ORIENTATION = 0x8769, 0x8825, 0x9003, 0x8298, 0x0112
LENS, COLOR_SPACE, INTEROPERABILITY = 0xA434, 0xA001, 0xA005
KINDS = ["jpg", "png", "tif", "webp"]


@pytest.fixture
def runner(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    return ActivityRunner(tmp_path, Images())


@pytest.fixture
def photo(runner):
    exif = Pillow.Exif()
    exif.update({COPYRIGHT: "Grün".encode(), EXIF: {TAKEN: "2026:06:20 14:00:01"}, GPS: {1: "N", 2: (48.0, 1.0, 2.0)}})
    Pillow.new("RGB", (40, 20), "red").save(runner.root / "photo.jpg", exif=exif, dpi=(72, 72))
    return runner("Image.Open", "photo.jpg")


def saved(runner, image, kind):
    runner("Image.Save", image, f"result.{kind}")
    return Pillow.open(runner.root / f"result.{kind}")


@pytest.mark.parametrize("kind", KINDS)
def test_a_proof_has_date_and_copyright_but_no_position(runner, photo, kind):
    with saved(runner, runner("Image.WithoutGps", photo), kind) as proof:
        exif = proof.getexif()
        assert not exif.get_ifd(GPS)
        assert exif.get_ifd(EXIF)[TAKEN] == "2026:06:20 14:00:01"
        assert exif[COPYRIGHT].encode("latin-1").decode() == "Grün"


@pytest.mark.parametrize("kind", KINDS)
def test_no_metadata_is_left(runner, photo, kind):
    with saved(runner, runner("Image.WithoutMetadata", photo), kind) as bare:
        assert {EXIF, GPS, COPYRIGHT}.isdisjoint(bare.getexif())
    assert b"2026:" not in (runner.root / f"result.{kind}").read_bytes()


@pytest.mark.parametrize("kind", KINDS[:3])
def test_print_has_dpi_and_other_metadata(runner, photo, kind):
    with saved(runner, runner("Image.Resize", runner("Image.WithDpi", photo, 300.0), 20), kind) as sheet:
        assert [float(each) for each in sheet.info["dpi"]] == pytest.approx([300, 300], abs=0.01)
        assert sheet.getexif().get_ifd(GPS)[1] == "N"


def test_image_without_metadata_gets_dpi(runner):
    plain = runner("Image.Color", 4, 4, "#ffffff")
    with saved(runner, runner("Image.WithDpi", runner("Image.WithoutGps", plain), 240.0), "jpg") as sheet:
        assert sheet.info["dpi"] == (240, 240)
    with pytest.raises(ValueError, match="from 1 to 65,535"):
        runner("Image.WithDpi", plain, 0.0)


@pytest.mark.parametrize(("size", "box"), [((20, 20), (0, 5, 20, 15)), ((60, 40), (10, 10, 50, 30))])
def test_image_is_centred_on_background(runner, photo, size, box):
    with saved(runner, runner("Image.Pad", photo, *size), "png") as slide:
        assert (slide.size, slide.getbbox()) == (size, box)
        assert slide.getexif().get_ifd(EXIF)[TAKEN] == "2026:06:20 14:00:01"


def with_xmp(runner, fields, **options):
    packet = f"""<x:xmpmeta xmlns:x="adobe:ns:meta/"><rdf:RDF xmlns:rdf="http://www.w3.org/1999/02/22-rdf-syntax-ns#">
    <rdf:Description xmlns:exif="http://ns.adobe.com/exif/1.0/" xmlns:dc="http://purl.org/dc/elements/1.1/"
      xmlns:ext="http://iptc.org/std/Iptc4xmpExt/2008-02-29/" exif:GPSLongitude="11,30E">{fields}</rdf:Description>
    </rdf:RDF></x:xmpmeta>"""
    Pillow.new("RGB", (40, 20), "red").save(runner.root / "given.webp", xmp=packet.encode(), **options)
    return runner("Image.Open", "given.webp")


def test_a_position_in_xmp_stays_until_it_is_removed(runner):
    place = "<ext:City>Graz</ext:City><exif:GPSLatitude>48,6N</exif:GPSLatitude>"
    fields = f'<ext:LocationCreated rdf:parseType="Resource">{place}</ext:LocationCreated>'
    small = runner("Image.Thumbnail", with_xmp(runner, fields), 10)
    with saved(runner, small, "jpg") as kept:
        assert b"48,6N" in kept.info["xmp"] and b"11,30E" in kept.info["xmp"]
    with saved(runner, runner("Image.WithoutGps", small), "jpg") as proof:
        assert b"Graz" in proof.info["xmp"] and b"GPS" not in proof.info["xmp"]


def test_overlong_caption_warns_and_spares_other_fields(runner, capsys):
    photo = with_xmp(runner, f"<dc:description>{'word ' * 20_000}</dc:description><dc:rights>A&amp;B</dc:rights>")
    with saved(runner, runner("Image.Thumbnail", photo, 10), "jpg") as small:
        assert b"A&amp;B" in small.info["xmp"] and b"11,30E" in small.info["xmp"]
    assert "lacks this metadata of its original: description (too long)" in capsys.readouterr().out


@pytest.mark.parametrize(("comment", "is_reported"), [("Copyright A&B", True), ("Lavc60.3.100", False)])
def test_user_comment_warns(runner, capsys, comment, is_reported):
    Pillow.new("RGB", (40, 20)).save(runner.root / "given.jpg", comment=comment)
    runner("Image.Thumbnail", runner("Image.Open", "given.jpg"), 10)
    assert ("of its original: comment" in capsys.readouterr().out) is is_reported


def test_xmp_dated_original_is_backed_up_once(runner):
    photo = with_xmp(runner, "<exif:DateTimeOriginal>2026-12-19T10:00:00</exif:DateTimeOriginal>")
    for size in (20, 10):
        runner("Image.Save", runner("Image.Thumbnail", photo, size), "given.webp")
    assert sorted(each.name for each in runner.root.glob("given*")) == ["given.webp", "given.webp_original"]
    assert (runner.root / "given.webp_original").read_bytes() == photo.read()


@pytest.mark.parametrize("change", [("Image.WithoutGps",), ("Image.WithoutMetadata",), ("Image.WithDpi", 300.0)])
@pytest.mark.parametrize(
    ("mode", "options"), [("RGB", {"progressive": True}), ("CMYK", {}), ("L", {"restart_marker_blocks": 1})]
)
def test_jpeg_keeps_pixels_and_drops_trailer(runner, change, mode, options):
    exif, profile = Pillow.Exif(), b"p" * 70_000
    exif[ORIENTATION] = 6
    file = runner.root / "given.jpg"
    Pillow.effect_noise((64, 32), 60).convert(mode).save(file, quality=98, exif=exif, icc_profile=profile, **options)
    file.write_bytes(file.read_bytes() + b"ftyp a clip, with its position")
    name, *more = change
    with saved(runner, runner(name, runner("Image.Open", "given.jpg"), *more), "jpg") as new, Pillow.open(file) as old:
        assert new.tobytes() == old.tobytes()
        assert (new.getexif()[ORIENTATION], new.info["icc_profile"]) == (6, profile)
    assert b"a clip" not in (runner.root / "result.jpg").read_bytes()


@pytest.mark.parametrize("name", ["Image.WithoutGps", "Image.WithoutMetadata"])
def test_geotagged_original_is_kept_as_backup(runner, name):
    exif = Pillow.Exif()
    exif.update({ORIENTATION: 6, EXIF: {TAKEN: "2026:06:20 14:00:01"}, GPS: {1: "N"}})
    Pillow.linear_gradient("L").save(runner.root / "home.jpg", exif=exif, dpi=(96, 96))
    for _ in range(2):
        runner("Image.Save", runner(name, runner("Image.Open", "home.jpg")), "home.jpg")
    assert sorted(each.name for each in runner.root.glob("home*")) == ["home.jpg", "home.jpg_original"]
    with Pillow.open(runner.root / "home.jpg") as proof:
        assert proof.info["dpi"] == (96, 96)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("change", [("Image.Thumbnail", 10), ("Image.WithoutGps",)])
def test_lens_name_stays_string(runner, change, kind):
    exif, name = Pillow.Exif(), "85mm ƒ/1.4".encode()
    exif[EXIF] = {LENS: "?" * len(name)}
    Pillow.new("RGB", (40, 20)).save(runner.root / "given.jpg", exif=exif.tobytes().replace(b"?" * len(name), name))
    with saved(runner, runner(change[0], runner("Image.Open", "given.jpg"), *change[1:]), kind) as result:
        assert result.getexif().get_ifd(EXIF)[LENS] == name.decode("latin-1")


def test_jpeg_keeps_adobe_rgb_tag(runner):
    exif = Pillow.Exif()
    exif[EXIF] = {COLOR_SPACE: 0xFFFF, INTEROPERABILITY: {1: "R03"}}
    Pillow.new("RGB", (40, 20)).save(runner.root / "given.jpg", exif=exif)
    with saved(runner, runner("Image.WithDpi", runner("Image.Open", "given.jpg"), 300.0), "jpg") as result:
        exif = result.getexif()
        assert (exif.get_ifd(EXIF)[COLOR_SPACE], exif.get_ifd(INTEROPERABILITY)[1]) == (0xFFFF, "R03")


@pytest.mark.parametrize(("quality", "sampling"), [(90, 2), (95, 0)])
def test_high_quality_disables_chroma_subsampling(runner, photo, quality, sampling):
    runner("Image.Save", photo, "print.jpg", quality)
    with Pillow.open(runner.root / "print.jpg") as sheet:
        assert JpegImagePlugin.get_sampling(sheet) == sampling


@pytest.mark.parametrize("kind", KINDS[:3])
def test_a_print_without_metadata_keeps_its_size(runner, photo, kind):
    small = runner("Image.WithDpi", runner("Image.Thumbnail", photo, 10), 300.0)
    with saved(runner, runner("Image.WithoutMetadata", small), kind) as sheet:
        assert float(sheet.info["dpi"][0]) == pytest.approx(300, abs=0.01) and COPYRIGHT not in sheet.getexif()


def test_sixteen_bits_in_other_colours_do_not_claim_srgb(runner):
    exif = Pillow.Exif()
    exif[EXIF] = {COLOR_SPACE: 0xFFFF}
    Pillow.new("I;16", (40, 20), 999).save(runner.root / "given.png", exif=exif, icc_profile=b"of other colours")
    with saved(runner, runner("Image.Resize", runner("Image.Open", "given.png"), 20), "png") as result:
        assert result.getexif().get_ifd(EXIF)[COLOR_SPACE] == 0xFFFF
