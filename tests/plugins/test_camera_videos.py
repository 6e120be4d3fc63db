"""Films as cameras leave them: turned, trimmed, interlaced, in HDR, with two sound tracks, copied in part."""

import wave as waves
from fractions import Fraction

import numpy as np
import pytest

pytest.importorskip("av")
pytest.importorskip("PIL")

import av
from activity_runner import ActivityRunner
from PIL import Image as Pillow

from meshwit.plugins.image import load_image
from meshwit.plugins.image.controller import Images
from meshwit.plugins.video.controller import Videos

TOP = np.repeat(np.array([255, 0], np.uint8), 24 * 64 * 3).reshape(48, 64, 3)
"""White above black."""


@pytest.fixture
def runner(tmp_path):
    return ActivityRunner(tmp_path, Images(), Videos())


@pytest.fixture
def clip(runner, tmp_path):
    def made(
        images=(TOP,) * 25, name="a.mp4", codec="libx264", fps=25, first=0, turn=0, sounds=(), share=1, **settings
    ):
        path = tmp_path / name
        options = {"movflags": "+faststart"} if path.suffix in (".mp4", ".mov") else {}
        with av.open(str(path), "w", options=options) as container:
            container.metadata["creation_time"] = settings.pop("taken", "2025-06-14T10:00:00Z")
            container.metadata.update(settings.pop("texts", {}))
            stream = container.add_stream(codec, rate=fps, width=64, height=48)
            stream.set_display_rotation(turn)
            for setting, value in settings.items():
                setattr(stream.codec_context, setting, value)
            coding = "pcm_f32le" if max(sounds, default=0) > 1 else "aac"
            tracks = [container.add_stream(coding, rate=48000, layout="mono") for _ in sounds]
            for number, image in enumerate(images, first):
                frame = av.VideoFrame.from_ndarray(image, "rgb24")
                frame.pts, frame.time_base = number, 1 / Fraction(fps)
                container.mux(stream.encode(frame))
            container.mux(stream.encode(None))
            for track, loudness in zip(tracks, sounds, strict=True):
                wave = loudness * np.sin(np.arange(48000, dtype=np.float32) / 20)
                part = av.AudioFrame.from_ndarray(wave[None], "fltp", "mono")
                part.sample_rate, part.pts = 48000, 0
                container.mux([*track.encode(part), *track.encode(None)])
        data = path.read_bytes()
        return runner("Video.FromBlob", runner.blobs.put(data[: int(len(data) * share)]))

    return made


def pixels(runner, film, number=0):
    return np.asarray(load_image(runner("Video.ExtractFrame", film, number))).astype(int)


def test_each_joined_clip_is_upright(runner, clip):
    whole = runner("Video.Concatenate", [clip(), clip([TOP[::-1].copy()] * 25, turn=180)])
    assert [pixels(runner, whole, number)[5, 5, 0] > 200 for number in (0, 49)] == [True, True]


def test_invalid_utf8_metadata_loses_only_bad_bytes(runner, clip):
    data = clip(texts={"artist": "Caf? Nord"}).read().replace(b"Caf? Nord", b"Caf\xe9 Nord")
    video = runner("Video.FromBlob", runner.blobs.put(data))
    assert pixels(runner, video)[5, 5, 0] > 200
    for result in (runner("Video.Concatenate", [video, video]), runner("Video.AddSound", video, clip(sounds=[0.5]))):
        with av.open(str(result.path)) as container:
            assert container.metadata["artist"] == "Caf Nord"


def test_trimmed_frames_stay_hidden(runner, clip):
    trimmed = clip(first=-10)
    assert runner("Video.Probe", runner("Video.Concatenate", [clip(), trimmed])).frames == 40
    assert runner("Video.Probe", runner("Video.AddSound", trimmed, clip(sounds=[0.5]))).frames == 15


def test_a_still_at_the_end_keeps_its_time(runner, clip):
    whole = runner("Video.Concatenate", [clip(), clip([TOP], fps=Fraction(1, 5))])
    for film in (whole, runner("Video.AddSound", whole, clip(sounds=[0.5]))):
        with av.open(str(film.path)) as container:
            assert container.duration / av.time_base == pytest.approx(6, abs=0.05)


def test_prores_gets_sound(runner, clip):
    film = clip(name="a.mov", codec="prores", pix_fmt="yuv422p10le")
    assert runner("Video.Probe", runner("Video.AddSound", film, clip(sounds=[0.5]))).frames == 25


def test_wide_pixels_become_square_and_the_date_stays(runner, clip):
    film = clip(sample_aspect_ratio=Fraction(3, 2))
    converted = runner("Video.Convert", film)
    assert (
        runner("Video.Probe", film).width == pixels(runner, film).shape[1] == pixels(runner, converted).shape[1] == 96
    )
    with av.open(str(converted.path)) as container:
        assert container.metadata["creation_time"].startswith("2025-06-14T10:00:00")


def test_hdr_does_not_look_washed_out(runner, clip):
    red = [np.full((48, 64, 3), (150, 90, 70), np.uint8)] * 2
    plain = pixels(runner, clip(red, colorspace=9))[9, 9]
    hlg = pixels(runner, runner("Video.Convert", clip(red, colorspace=9, color_primaries=9, color_trc=18)))[9, 9]
    assert hlg[0] - hlg[1] > 1.3 * (plain[0] - plain[1])


@pytest.mark.parametrize(("transfer", "grey_card", "paper"), [(18, 0.38, 0.75), (16, 0.38, 0.58)])
def test_reference_levels_of_hdr_become_grey_and_white(runner, clip, transfer, grey_card, paper):
    images = [np.full((48, 64, 3), round(255 * level), np.uint8) for level in (grey_card, paper, 1)]
    film = clip(images, colorspace=9, color_primaries=9, color_trc=transfer)
    grey, white, lamp = (pixels(runner, film, number).mean() for number in range(3))
    assert 100 < grey < 120 < 215 < white < lamp


def test_interlaced_frames_are_deinterlaced(runner, clip):
    images = [np.zeros((48, 64, 3), np.uint8) for _ in range(6)]
    for number, image in enumerate(images):
        image[0::2, : 10 * number], image[1::2, : 10 * number + 5] = 255, 255
    film = clip(images, name="a.ts", options={"flags": "+ildct+ilme", "crf": "5"})
    converted = runner("Video.Convert", film, crf=5)
    before, after = (np.abs(np.diff(pixels(runner, each, 3), axis=0)).mean() for each in (film, converted))
    assert after < before / 4
    assert runner("Video.Probe", converted).frames == 6


def test_the_track_with_the_microphone_is_used(runner, clip, capsys):
    with av.open(str(runner("Video.Convert", clip(sounds=[0.0, 0.5])).path)) as container:
        assert max(frame.to_ndarray().max() for frame in container.decode(audio=0)) > 0.2
    assert capsys.readouterr().out == ""
    runner("Video.Convert", clip(sounds=[0.5, 0.5]))
    assert "has 2 audio tracks: only the first is used" in capsys.readouterr().out


@pytest.mark.slow
@pytest.mark.parametrize("name", ["a.mkv", "a.avi", "a.mp4"])
def test_truncated_video_is_reported(runner, clip, capsys, name):
    noise = np.random.default_rng(1).integers(0, 255, (100, 48, 64, 3), np.uint8)
    runner("Video.Convert", clip(noise, name, "mpeg4"))
    assert capsys.readouterr().out == ""
    runner("Video.Convert", clip(noise, name, "mpeg4", share=0.5))
    assert "of its 4.0 s" in capsys.readouterr().out


@pytest.mark.parametrize("first", [0, -10], ids=["copied", "encoded again"])
def test_new_audio_keeps_capture_time(runner, clip, first, capsys):
    runner("Video.Save", runner("Video.AddSound", clip(first=first), clip(sounds=[0.5])), "CLIP.MP4")
    assert runner("Files.Taken", "CLIP.MP4").isoformat() == "2025-06-14T10:00:00"
    assert "video records its time in UTC" in capsys.readouterr().out


@pytest.mark.parametrize("settings", [{}, {"pix_fmt": "yuv420p10le"}, {"sample_aspect_ratio": Fraction(4, 3)}])
def test_white_stays_white(runner, clip, settings):
    assert pixels(runner, clip([np.full_like(TOP, 255)] * 2, **settings)).min() == 255


@pytest.mark.parametrize("turn", [0, 90, 180])
def test_flipped_phone_video_is_mirrored(runner, turn):
    image = np.zeros((48, 64, 3), np.uint8)
    image[:24, :32] = 255
    with av.open(str(runner.root / "a.mp4"), "w") as container:
        stream = container.add_stream("libx264", rate=25, width=64, height=48)
        stream.set_display_rotation(turn, hflip=True)
        container.mux([*stream.encode(av.VideoFrame.from_ndarray(image, "rgb24")), *stream.encode(None)])
    still = np.asarray(load_image(runner("Video.ExtractFrame", runner("Video.Open", "a.mp4"), 0)), int)
    assert abs(still - np.rot90(image, turn // 90)[:, ::-1]).mean() < 5


def test_camcorder_clip_keeps_stream_date(runner):
    uuid = bytes.fromhex("17ee8c60f84d11d98cd60800200c9a66")
    note = b"\0\0\0\1\6\5\x24" + uuid + b"MDPM" + bytes.fromhex("03 1301020304 1802201108 1905000003 01 80")
    with av.open(str(runner.root / "a.mts"), "w", format="mpegts") as container:
        stream = container.add_stream("libx264", rate=25, width=64, height=48)
        (coded,) = [*stream.encode(av.VideoFrame.from_ndarray(TOP, "rgb24")), *stream.encode(None)]
        packet = av.Packet(note + bytes(coded))
        packet.stream, packet.pts, packet.dts, packet.time_base = stream, 0, 0, coded.time_base
        container.mux(packet)
    runner("Video.Save", runner("Video.Convert", runner("Video.Open", "a.mts")), "a.mp4")
    assert {str(runner("Files.Taken", name)) for name in ("a.mts", "a.mp4")} == {"2011-08-05 00:00:01"}


@pytest.mark.parametrize(("name", "codec", "size"), [("a.dv", "dvvideo", (720, 576)), ("a.wmv", "wmv2", (64, 48))])
def test_old_formats_are_read(runner, name, codec, size):
    with av.open(str(runner.root / name), "w") as container:
        stream = container.add_stream(codec, rate=25, width=size[0], height=size[1])
        for _ in range(5):
            container.mux(stream.encode(av.VideoFrame.from_ndarray(TOP, "rgb24")))
        container.mux(stream.encode(None))
    film = runner("Video.Open", name)
    runner("Video.Save", film, f"copy {name}")
    assert runner("Video.Probe", runner("Video.Convert", film)).frames == 5
    assert runner("Video.Probe", film).fps == 25


def test_shape_change_and_interlaced_stills_warn(runner, clip, capsys):
    parts = [
        clip(name="a.ts", codec="mpeg2video", first=at, sample_aspect_ratio=shape, flags=1 << 18).read()  # interlaced
        for at, shape in ((0, Fraction(1)), (25, Fraction(4, 3)))
    ]
    film = runner("Video.FromBlob", runner.blobs.put(b"".join(parts)))
    runner("Video.ExtractFrame", film, 0)
    assert capsys.readouterr().out.endswith("its stills have combing artifacts: `Video.Convert` removes them\n")
    runner("Video.Convert", film)
    assert capsys.readouterr().out.count("changes its aspect ratio") == 1


def test_mxf_is_read(runner, clip):
    film = clip(name="a.mxf", codec="mpeg2video")
    assert runner("Video.Probe", runner("Video.Convert", film)).frames == 25
    assert pixels(runner, film, 20)[5, 5, 0] > 200


def test_messages_name_the_file_of_a_clip(runner, clip):
    (runner.root / "card.mp4").write_bytes(clip().read())
    with pytest.raises(ValueError, match=r"card\.mp4 has the frames 0 to 24"):
        runner("Video.ExtractFrame", runner("Video.Open", "card.mp4"), 99)


def test_a_converted_clip_of_a_phone_keeps_its_local_time(runner, capsys):
    with av.open(str(runner.root / "a.mov"), "w", options={"movflags": "use_metadata_tags"}) as container:
        container.metadata["creation_time"] = "2024-05-06T22:30:00Z"
        container.metadata["com.apple.quicktime.creationdate"] = "2024-05-07T07:30:00+0900"
        stream = container.add_stream("libx264", rate=25, width=64, height=48)
        container.mux([*stream.encode(av.VideoFrame.from_ndarray(TOP, "rgb24")), *stream.encode(None)])
    runner("Video.Save", runner("Video.Convert", runner("Video.Open", "a.mov")), "b.mp4")
    assert [runner("Files.Taken", name).isoformat() for name in ("a.mov", "b.mp4")] == ["2024-05-07T07:30:00"] * 2
    assert "UTC" not in capsys.readouterr().out


@pytest.mark.parametrize("first", [0, 50])
def test_still_has_capture_time(runner, clip, first):
    film = clip(first=first)
    runner("Image.Save", runner("Video.ExtractFrame", film, 10), "still.jpg")
    assert runner("Files.Taken", "still.jpg").isoformat() == "2025-06-14T10:00:00.400000"


@pytest.fixture
def far(runner, clip):
    with av.open(str(clip().path)) as source, av.open(str(runner.root / "far.mp4"), "w") as target:
        target.metadata["location"] = "-33.8575+151.2150/"
        stream = target.add_stream_from_template(source.streams.video[0])
        for packet in (each for each in source.demux() if each.size):
            packet.stream = stream
            target.mux(packet)
    return runner("Video.Open", "far.mp4")


def test_inherited_location_warns_and_is_removable(runner, far, capsys):
    card = runner("Video.Compose", [runner("Image.Color", 64, 48, "#000000")])
    joined = runner("Video.Concatenate", [card, far])
    assert "records where videos[1] was taken" in capsys.readouterr().out
    copied = runner("Video.Concatenate", [far, far])
    for film, has_place in ((joined, True), (copied, True), (runner("Video.WithoutGps", joined), False)):
        with av.open(str(film.path)) as container:
            assert ("location" in container.metadata) is has_place


def test_still_has_capture_location(runner, far):
    runner("Image.Save", runner("Video.ExtractFrame", far, 0), "far.jpg")
    with Pillow.open(runner.root / "far.jpg") as still:
        assert still.getexif().get_ifd(0x8825) == {1: "S", 2: (33, 51, 27), 3: "E", 4: (151, 12, 54)}


def test_transparency_is_kept_in_stills_and_black_in_video(runner):
    pixels = np.full((48, 64, 4), (0, 255, 0, 0), np.uint8)
    pixels[16:32] = 200, 0, 0, 255
    with av.open(str(runner.root / "logo.mov"), "w") as container:
        stream = container.add_stream("qtrle", rate=25, width=64, height=48, pix_fmt="argb")
        container.mux([*stream.encode(av.VideoFrame.from_ndarray(pixels, "rgba")), *stream.encode(None)])
    film = runner("Video.Open", "logo.mov")
    still = load_image(runner("Video.ExtractFrame", film, 0))
    assert (still.getpixel((0, 0))[3], still.getpixel((0, 24))) == (0, (200, 0, 0, 255))
    assert max(load_image(runner("Video.ExtractFrame", runner("Video.Convert", film), 0)).getpixel((0, 0))) < 8


def test_title_card_keeps_video_date(runner, clip):
    card = runner("Video.Compose", [runner("Image.Color", 64, 48, "#000000")])
    runner("Video.Save", runner("Video.Concatenate", [card, clip()]), "whole.mp4")
    assert runner("Files.Taken", "whole.mp4").isoformat() == "2025-06-14T10:00:00"


def test_lost_credit_warns_despite_title_card(runner, capsys):
    exif = Pillow.Exif()
    exif[0x8298] = "(c) A"
    Pillow.new("RGB", (64, 48)).save(runner.root / "a.jpg", exif=exif)
    runner("Video.Compose", [runner("Image.Color", 64, 48, "#000000"), runner("Image.Open", "a.jpg")])
    assert 'lacks the credit "(c) A"' in capsys.readouterr().out


def test_xmp_only_credit_and_date_are_kept(runner):
    with av.open(str(runner.root / "a.mov"), "w", options={"movflags": "use_metadata_tags"}) as container:
        container.metadata["com.apple.quicktime.author"] = "Studio"
        stream = container.add_stream("libx264", rate=25, width=64, height=48)
        container.mux([*stream.encode(av.VideoFrame.from_ndarray(TOP, "rgb24")), *stream.encode(None)])
    xmp = b"""<rdf:RDF xmlns:rdf="http://www.w3.org/1999/02/22-rdf-syntax-ns#"><rdf:Description
     xmlns:dc="http://purl.org/dc/elements/1.1/" xmlns:exif="http://ns.adobe.com/exif/1.0/"
     exif:GPSLatitude="48,30.0N" exif:GPSLongitude="11,15,0W"
     exif:DateTimeOriginal="2026-09-20T10:00:00"><dc:rights><rdf:Alt><rdf:li>CC BY</rdf:li></rdf:Alt></dc:rights>
     </rdf:Description></rdf:RDF>"""
    with (runner.root / "a.mov").open("ab") as file:
        file.write((24 + len(xmp)).to_bytes(4) + b"uuid" + bytes.fromhex("be7acfcb97a942e89c71999491e3afac") + xmp)
    film = runner("Video.Open", "a.mov")
    for video in (film, runner("Video.Convert", film)):
        still = runner("Video.ExtractFrame", video, 0)
        facts = runner("Image.Metadata", still)
        assert (facts["Author"], facts["Copyright"]) == ("Studio", "CC BY")
        assert load_image(still).getexif().get_ifd(0x8825) == {1: "N", 2: (48, 30, 0), 3: "W", 4: (11, 15, 0)}
        assert str(runner("Image.Taken", still)) == "2026-09-20 10:00:00"


def test_replacing_earlier_clip_warns(runner, clip, capsys):
    for count in (25, 10):
        runner("Video.Save", runner("Video.Convert", clip([TOP] * count)), "goal.mp4")
    assert '"goal.mp4" was an earlier result of 1.0 s' in capsys.readouterr().out


def test_surround_downmix_warns(runner, clip, tmp_path, capsys):
    with waves.open(str(tmp_path / "a.wav"), "w") as file:
        file.setparams((6, 2, 48000, 0, "NONE", ""))
        file.writeframes(bytes(6 * 2 * 48000))
    runner("Video.AddSound", clip(), runner.blobs.put((tmp_path / "a.wav").read_bytes()))
    assert "6 audio channels" in capsys.readouterr().out


def test_lost_frame_times_warn(runner, clip, capsys):
    runner("Video.ExtractFrames", clip())
    assert "longer than others" not in capsys.readouterr().out
    runner("Video.ExtractFrames", runner("Video.Concatenate", [clip([TOP] * 2, fps=1), clip()]))
    assert "longer than others" in capsys.readouterr().out


def test_old_intro_date_warns(runner, clip, capsys):
    runner("Video.Concatenate", [clip(taken="2020-01-02T10:00:00Z"), clip()])
    assert "the date of videos[0], 2020-01-02" in capsys.readouterr().out


@pytest.mark.parametrize("color", [(192, 32, 48), (224, 172, 140), (90, 90, 90)])
def test_reencoding_keeps_colours(runner, color):
    film = runner("Video.Compose", [runner("Image.Color", 64, 48, "#" + bytes(color).hex())])
    for _ in range(5):
        film = runner("Video.Convert", film)
    assert load_image(runner("Video.ExtractFrame", film, 0)).getpixel((8, 8)) == pytest.approx(color, abs=2)


@pytest.mark.parametrize("start", [0.2, 0.4])
def test_audio_cut_is_sample_accurate(runner, clip, start):
    def heard(film, second):
        with film.open() as file, av.open(file) as container:
            samples = np.concatenate([frame.to_ndarray()[0] for frame in container.decode(audio=0)])
        return samples[round(second * 48000) :][:4800]

    film = clip(sounds=[0.5])
    part = runner("Video.Trim", film, start, 0.8)
    original = heard(film, start + 0.1)
    likeness = {lag: np.corrcoef(original, heard(part, 0.1 + lag / 48000))[0, 1] for lag in range(-2, 3)}
    assert max(likeness, key=likeness.get) == 0 and likeness[0] > 0.99, likeness  # the rest is the noise of AAC


def test_clipping_audio_is_attenuated(runner, clip, capsys):
    loud = clip(name="loud.mov", sounds=[4])
    for film in (runner("Video.Convert", loud), runner("Video.AddSound", clip(), loud)):
        with film.open() as file, av.open(file) as container:
            samples = np.concatenate([frame.to_ndarray()[0] for frame in container.decode(audio=0)])
        assert samples[4800:9600] == pytest.approx(np.sin(np.arange(4800, 9600) / 20), abs=0.1)
    assert capsys.readouterr().out.count("dB quieter") == 2


def test_video_metadata_is_kept_or_warns(runner, clip, capsys):
    film = clip(name="a.mov", sounds=[0.5], texts={"timecode": "20:30:00:00", "model": "M 5", "title": "stage"})
    for made in (runner("Video.Convert", film), runner("Video.AddSound", film, film)):
        with made.open() as file, av.open(file) as container:
            assert container.metadata["title"] == "stage"
    assert capsys.readouterr().out.count("lacks this metadata of its original: timecode, camera") == 2


def test_still_keeps_time_zone_or_warns(runner, clip, capsys):
    still = runner("Video.ExtractFrame", clip(texts={"date": "2025-06-14T12:00:00+0200"}), 0)
    assert runner("Image.Metadata", still)["Offset"] == "+02:00"
    runner("Video.ExtractFrames", clip())
    assert capsys.readouterr().out.count("in UTC") == 1


@pytest.mark.parametrize("turn", [0, 180])
def test_rotation_applies_without_colour_conversion(runner, clip, turn):
    film = clip(turn=turn, colorspace=1, color_primaries=1, color_trc=1, color_range=1)
    assert np.abs(pixels(runner, runner("Video.Trim", film, 0.2)) - pixels(runner, film)).max() < 6


def test_mono_keeps_level_despite_clipped_peak(runner, clip, tmp_path):
    samples = np.sin(np.arange(144000, dtype=np.float32) / 20) * np.repeat(np.float32([0.5, 0.5, 4]), 48000)
    with av.open(str(tmp_path / "a.wav"), "w") as container:
        track = container.add_stream("pcm_f32le", rate=48000, layout="mono")
        part = av.AudioFrame.from_ndarray(samples[None], "fltp", "mono")
        part.sample_rate = 48000
        container.mux(track.encode(part))
    with waves.open(str(tmp_path / "b.wav"), "w") as file:  # it names no layout
        file.setparams((1, 2, 48000, 0, "NONE", ""))
        file.writeframes((samples[:48000] * 32767).astype("<i2").tobytes())
    for name in ("a.wav", "b.wav"):
        film = runner("Video.AddSound", clip(), runner.blobs.put((tmp_path / name).read_bytes()))
        with film.open() as file, av.open(file) as container:
            heard = np.concatenate([frame.to_ndarray() for frame in container.decode(audio=0)], axis=1)
        assert heard[:, 4800:9600].max(axis=1) == pytest.approx([0.5, 0.5], abs=0.03)


def test_slide_show_reports_all_credits_and_terms(runner, capsys):
    facts = {"Author": "Studio A"}, {"Credit": "Archive B", "Instructions": "not before noon"}
    runner(
        "Video.Compose", [runner("Image.WithMetadata", runner("Image.Color", 8, 8, "#000000"), each) for each in facts]
    )
    output = capsys.readouterr().out
    assert '"Studio A", "Archive B"' in output and "not before noon" in output


@pytest.mark.slow
@pytest.mark.parametrize(("count", "used"), [(3, 2), (6, 3), (8, 3)])
def test_every_recorder_channel_is_mixed_in(runner, clip, tmp_path, count, used):
    samples = np.zeros((44100, count), "<i2")
    samples[:, used] = 16384 * np.sin(np.arange(44100) / 20)
    with waves.open(str(tmp_path / "a.wav"), "w") as file:
        file.setparams((count, 2, 44100, 0, "NONE", ""))
        file.writeframes(samples.tobytes())
    film = runner("Video.AddSound", clip(), runner.blobs.put((tmp_path / "a.wav").read_bytes()))
    with film.open() as file, av.open(file) as container:
        heard = np.concatenate([frame.to_ndarray() for frame in container.decode(audio=0)], axis=1)
    assert heard[:, 40000:45000].max(axis=1) == pytest.approx([0.5, 0.5], abs=0.03)
