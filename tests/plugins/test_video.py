"""Video activities: videos of real images that decode to those images, the same bytes every time."""

from fractions import Fraction

import numpy as np
import pytest

pytest.importorskip("av")
pytest.importorskip("PIL")

import av
from activity_runner import ActivityRunner, photo_file

from meshwit.plugins.image import load_image
from meshwit.plugins.image.controller import Images
from meshwit.plugins.video import encoding
from meshwit.plugins.video.controller import Videos
from meshwit.plugins.video.encoding import encode_video

pytestmark = pytest.mark.also_in("lowest")

PHOTO = photo_file("flower.jpg")
COUNT, WIDTH, HEIGHT = 13, 96, 64


@pytest.fixture(scope="module")
def runner(tmp_path_factory):
    return ActivityRunner(tmp_path_factory.mktemp("device"), Images(), Videos())


@pytest.fixture(scope="module")
def pictures(runner):
    photo = runner("Image.Resize", runner("Image.FromBlob", runner.blobs.put(PHOTO.read_bytes())), 320)
    return [runner("Image.Crop", photo, 12 * i, 8 * i, WIDTH, HEIGHT) for i in range(COUNT)]


@pytest.fixture(scope="module")
def film(runner, pictures):
    return runner("Video.Compose", pictures, crf=10)


def test_video_is_player_compatible(runner, film):
    assert film.media_type == "video/mp4"
    info = runner("Video.Probe", film)
    assert (info.width, info.height, info.frames, info.fps, info.codec) == (WIDTH, HEIGHT, COUNT, 24.0, "h264")
    assert info.duration_seconds == pytest.approx(COUNT / 24, abs=1e-3)
    assert runner.member("VideoInfo", info, "DurationSeconds") == info.duration_seconds
    with av.open(str(film.path)) as container:
        context = container.streams.video[0].codec_context
        assert (context.pix_fmt, context.colorspace, context.color_range) == ("yuv420p", 1, 1)
    data = film.read()
    assert data.index(b"moov") < data.index(b"mdat"), "it must start to play before it is loaded whole"
    assert b"Lavf" not in data


def test_frames_come_back_in_order(runner, film, pictures):
    frames = runner("Video.ExtractFrames", film)
    assert len(frames) == COUNT
    for number, (frame, picture) in enumerate(zip(frames, pictures, strict=True)):
        assert runner("Image.Difference", frame, picture) < 6, number
    assert runner("Video.ExtractFrames", film, 2, 11, 4) == frames[2:11:4]
    assert runner("Video.ExtractFrames", film, start=COUNT) == []
    for index in (0, 1, COUNT - 1):
        assert runner("Video.ExtractFrame", film, index) == frames[index]


def test_output_is_deterministic(runner, film, pictures):
    assert runner("Video.Compose", pictures, crf=10) == film
    assert runner("Video.Compose", pictures, crf=40).size < film.size


@pytest.mark.slow
def test_output_ignores_uninitialized_memory(tmp_path):
    """The encoder looks ahead over many frames, and its notes about them may depend on nothing else."""
    photo = load_image(PHOTO)
    frames = [photo.crop((step, step // 2, step + 160, step // 2 + 96)).convert("RGB") for step in range(0, 96, 2)]
    made = set()
    for turn in range(12):
        encode_video(
            ((str(number), each) for number, each in enumerate(frames)), tmp_path / "film.mp4", Fraction(24), 18
        )
        made.add((tmp_path / "film.mp4").read_bytes())
        larger = photo.crop((0, 0, 200 + 32 * turn, 160))
        encode_video((("", larger) for _ in range(4)), tmp_path / "other.mp4", Fraction(24), 18)
    assert len(made) == 1


def test_odd_sizes_are_edge_padded(runner):
    info = runner("Video.Probe", runner("Video.Compose", [runner("Image.Color", 7, 5, "#FF0000")] * 2))
    assert (info.width, info.height) == (8, 6)
    corner = load_image(
        runner("Video.ExtractFrame", runner("Video.Compose", [runner("Image.Color", 7, 5, "#FF0000")]), 0)
    )
    np.testing.assert_allclose(corner.getpixel((7, 5)), (255, 0, 0), atol=6)


def test_scaled(runner, pictures):
    for given, expected in [
        ({"width": 48}, (48, 32)),
        ({"height": 128}, (192, 128)),
        ({"width": 50, "height": 20}, (50, 20)),
    ]:
        info = runner("Video.Probe", runner("Video.Compose", pictures[:2], **given))
        assert (info.width, info.height) == expected


@pytest.mark.parametrize(
    ("fps", "expected"),
    [(25.0, (25, 1)), (23.976, (24000, 1001)), (29.97, (30000, 1001)), (12.5, (25, 2)), (0.5, (1, 2))],
)
def test_speeds(fps, expected):
    assert encoding.check_fps(fps).as_integer_ratio() == expected


def test_transparency_becomes_black(runner):
    film = runner("Video.Compose", [runner("Image.Color", 16, 16, "#00FFFFFF")])
    assert max(load_image(runner("Video.ExtractFrame", film, 0)).getpixel((8, 8))) < 5


def test_image_size_mismatch_is_named(runner, pictures):
    with pytest.raises(ValueError, match=r"images\[1\] has 5 x 5 pixels, the first has 96 x 64: all"):
        runner("Video.Compose", [pictures[0], runner("Image.Color", 5, 5, "#000000")])


def test_missing_images(runner, pictures):
    given = [None, pictures[0], None, pictures[5]]
    with pytest.raises(ValueError, match=r"2 of 4 images are NULL \(images\[0\], images\[2\]\): render"):
        runner("Video.Compose", given)
    held = runner("Video.ExtractFrames", runner("Video.Compose", given, missing="Hold"))
    assert [runner("Image.Difference", held[i], pictures[k]) < 9 for i, k in enumerate((0, 0, 0, 5))] == [True] * 4
    assert runner("Video.Probe", runner("Video.Compose", given, missing="Skip")).frames == 2
    with pytest.raises(ValueError, match='unknown value "Guess" of missing: choose from Fail, Hold, Skip'):
        runner("Video.Compose", given, missing="Guess")
    with pytest.raises(ValueError, match="video without images"):
        runner("Video.Compose", [None], missing="Skip")


@pytest.mark.parametrize(
    ("given", "why"),
    [
        ({"fps": 0.0}, "fps must be from 0.01 to 1000 frames per second, got 0"),
        ({"fps": float("nan")}, "got nan"),
        ({"crf": 52}, r"crf must be from 0 \(best\) to 51 \(smallest\), got 52"),
        ({"width": 0}, "a video of 0 x 1 pixels"),
        ({"width": 40_000}, "a video of 40000 x 26667 pixels: at most"),
    ],
)
def test_wrong_numbers_are_refused(runner, pictures, given, why):
    with pytest.raises(ValueError, match=why):
        runner("Video.Compose", pictures[:1], **given)
    with pytest.raises(ValueError, match="video without images"):
        runner("Video.Compose", [])


def test_frame_number_out_of_range(runner, film):
    for index in (-1, COUNT):
        with pytest.raises(ValueError, match=rf"has the frames 0 to {COUNT - 1}, there is no frame {index}"):
            runner("Video.ExtractFrame", film, index)
    with pytest.raises(ValueError, match="step must be at least 1, got 0"):
        runner("Video.ExtractFrames", film, step=0)


def test_concatenate_joins_without_loss(runner, film, pictures):
    whole = runner("Video.Concatenate", [film, film])
    frames = runner("Video.ExtractFrames", film)
    assert runner("Video.ExtractFrames", whole) == frames + frames
    assert runner("Video.Probe", whole).duration_seconds == pytest.approx(2 * COUNT / 24, abs=1e-3)
    slow = runner("Video.Compose", pictures[:3], fps=12)
    encoded = runner("Video.Probe", runner("Video.Concatenate", [slow, film]))
    assert encoded.frames == 3 + COUNT
    assert encoded.duration_seconds == pytest.approx(3 / 12 + COUNT / 24, abs=1e-3)
    small = runner("Video.Compose", [runner("Image.Color", 8, 8, "#000000")])
    with pytest.raises(ValueError, match=r"videos\[1\] has 8 x 8 pixels, the first has 96 x 64"):
        runner("Video.Concatenate", [film, small])
    with pytest.raises(ValueError, match=r"videos\[1\] is NULL"):
        runner("Video.Concatenate", [film, None])
    with pytest.raises(ValueError, match="there are none"):
        runner("Video.Concatenate", [])


def test_phone_rotation_metadata(runner, film):
    data = bytearray(film.read())
    at = data.index(b"tkhd") + 44
    upright = (0x10000, 0, 0, 0, 0x10000, 0, 0, 0, 0x40000000)
    assert data[at : at + 36] == b"".join(number.to_bytes(4, "big") for number in upright)
    turned = (0, 0x10000, 0, -0x10000, 0, 0, 0, 0, 0x40000000)
    data[at : at + 36] = b"".join(number.to_bytes(4, "big", signed=True) for number in turned)
    video = runner("Video.FromBlob", runner.blobs.put(bytes(data)))
    assert runner("Video.Probe", video).width == HEIGHT
    clockwise = runner("Image.Rotate", runner("Video.ExtractFrame", film, 3), -90)
    assert runner("Image.Difference", runner("Video.ExtractFrame", video, 3), clockwise) == 0


def test_non_video_is_refused(runner, film, tmp_path):
    playlist = b"#EXTM3U\n#EXT-X-TARGETDURATION:1\n#EXTINF:1,\nfile:///etc/hostname\n#EXT-X-ENDLIST\n"
    sound = tmp_path / "sound.mp4"
    with av.open(str(sound), "w") as container:
        stream = container.add_stream("aac", rate=8000)
        silence = av.AudioFrame.from_ndarray(np.zeros((1, 1024), np.float32), "fltp", "mono")
        silence.sample_rate = 8000
        container.mux(stream.encode(silence))
        container.mux(stream.encode(None))
    for content, why in [
        (b"", "not a readable video"),
        (b"%PDF-1.7", "not a readable video"),
        (b"GIF89a", "it is a GIF"),
        (playlist, "not a readable video"),
        (PHOTO.read_bytes(), "not a readable video"),
        (film.read()[:700], "not a readable video"),
        (sound.read_bytes(), "has no images: its tracks are audio"),
    ]:
        blob = runner.blobs.put(content)
        with pytest.raises(ValueError, match=why) as refused:
            runner("Video.FromBlob", blob)
        assert blob.hash[:10] in str(refused.value)


def test_files(runner, film):
    runner("Video.Save", film, "films/flower.mp4")
    assert runner("Video.Open", "films/flower.mp4") == film
    with pytest.raises(
        ValueError, match=('"flower\\.webm" does not have the extension of a file of type video/mp4: \\.mp4')
    ):
        runner("Video.Save", film, "flower.webm")
    with pytest.raises(PermissionError, match="outside the folders"):
        runner("Video.Open", "/etc/hostname")
    kind = runner.offer.type("Video")
    assert kind.adopt(film.read(), runner.blobs) == film
    with pytest.raises(ValueError, match="a blob of type image/png is not a Video"):
        kind.adopt(runner("Image.Color", 2, 2, "#000000"), runner.blobs)


def test_encoder_fallback_warns(runner, pictures, monkeypatch, capfd):
    monkeypatch.setattr(encoding, "_ENCODERS", ("libsomething", "mpeg4"))
    other = runner("Video.Compose", pictures[:3])
    assert "no libx264, so mpeg4 is used" in capfd.readouterr().out
    assert runner("Video.Probe", other).codec == "mpeg4"
    assert runner("Image.Difference", runner("Video.ExtractFrame", other, 0), pictures[0]) < 12
    monkeypatch.setattr(encoding, "_ENCODERS", ("libsomething",))
    with pytest.raises(RuntimeError, match="has none of the encoders libsomething"):
        runner("Video.Compose", pictures[:1])


# --- films of other programs -------------------------------------------------------------------------------------


def numbered(number, width=64):
    """An image that shows a number below 64 as six stripes."""
    pixels = np.zeros((48, width, 3), np.uint8)
    for bit in range(6):
        pixels[:, 10 * bit : 10 * bit + 10] = 255 * (number >> bit & 1)
    return pixels


def number_of(image):
    grey = np.asarray(load_image(image).convert("L"))
    return sum(1 << bit for bit in range(6) if grey[24, 10 * bit + 5] > 128)


def write_video(path, codec="libx264", fps=25, count=40, options=None, start=0, sound=0.0, every=1):
    """A film of numbered images; with `sound`, that many seconds of a tone of 440 Hz."""
    with av.open(str(path), "w") as container:
        stream = container.add_stream(codec, rate=fps)
        context = stream.codec_context
        context.width, context.height, context.pix_fmt = 64, 48, "yuv420p"
        stream.codec_context.gop_size = 12
        if codec.startswith("mpeg"):
            stream.codec_context.max_b_frames, stream.codec_context.bit_rate = 2, 2_000_000
        stream.codec_context.options = options or {}
        track = container.add_stream("aac", rate=48000, layout="mono") if sound else None
        for number in range(count):
            frame = av.VideoFrame.from_ndarray(numbered(start + number), "rgb24").reformat(format="yuv420p")
            frame.pts, frame.time_base = number * every, Fraction(1, fps)
            container.mux(stream.encode(frame))
        container.mux(stream.encode(None))
        if track is not None:
            wave = 0.5 * np.sin(2 * np.pi * 440 / 48000 * np.arange(round(48000 * sound)), dtype=np.float32)
            for at in range(0, len(wave), 1024):
                part = av.AudioFrame.from_ndarray(wave[None, at : at + 1024], "fltp", "mono")
                part.sample_rate, part.pts, part.time_base = 48000, at, Fraction(1, 48000)
                container.mux(track.encode(part))
            container.mux(track.encode(None))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "codec", "options"),
    [
        ("a.mp4", "libx264", {"x264-params": "open-gop=1:bframes=3"}),
        ("a.mp4", "libx265", {"x265-params": "log-level=none:keyint=12"}),
        ("a.mkv", "libx265", {"x265-params": "log-level=none:keyint=12"}),
        ("a.mp4", "mpeg4", None),
        ("a.ts", "libx264", None),
        ("a.mpg", "mpeg2video", None),
        ("a.avi", "libx264", {"bf": "3"}),
        ("a.avi", "mpeg4", None),
        ("a.flv", "libx264", None),
        ("a.webm", "libvpx-vp9", None),
    ],
)
def test_each_frame_has_its_number(runner, tmp_path, name, codec, options):
    write_video(tmp_path / name, codec, options=options)
    video = runner("Video.FromBlob", runner.blobs.put_file(tmp_path / name))
    assert [number_of(image) for image in runner("Video.ExtractFrames", video)] == list(range(40))
    wanted = (1, 10, 11, 12, 23, 35, 39)
    assert [number_of(runner("Video.ExtractFrame", video, index)) for index in wanted] == list(wanted)


def test_the_best_quality_plays_everywhere(runner, pictures):
    best = runner("Video.Compose", pictures[:3], crf=0)
    with av.open(str(best.path)) as container:
        assert container.streams.video[0].codec_context.profile == "High"


def tone_at(video, seconds):
    """The loudest frequency of a film's sound in the 50 ms from that time on, 0 where it is silent."""
    with av.open(str(video.path)) as container:
        stream = container.streams.audio[0]
        parts = [(frame.time, frame.to_ndarray()[0]) for frame in container.decode(stream)]
    rate = stream.codec_context.sample_rate
    begin = round((seconds - parts[0][0]) * rate)
    heard = np.concatenate([part for _, part in parts])[begin : begin + rate // 20]
    strength = np.abs(np.fft.rfft(heard))
    return int(strength.argmax()) * 20 if strength.max() > len(heard) / 20 else 0


def test_joined_videos_keep_times_and_audio(runner, tmp_path):
    write_video(tmp_path / "slow.mp4", fps=25, count=20, sound=0.8)
    write_video(tmp_path / "fast.avi", "mpeg4", fps=50, count=20, start=20)
    write_video(tmp_path / "last.ts", fps=25, count=20, start=40, sound=0.5)
    parts = [
        runner("Video.FromBlob", runner.blobs.put_file(path)) for path in sorted(tmp_path.glob("*.*"), reverse=True)
    ]
    parts = [parts[0], parts[2], parts[1]]

    whole = runner("Video.Concatenate", parts)

    info = runner("Video.Probe", whole)
    assert (info.frames, info.codec) == (60, "h264")
    assert info.duration_seconds == pytest.approx(0.8 + 0.4 + 0.8, abs=0.002)
    assert [number_of(image) for image in runner("Video.ExtractFrames", whole)] == list(range(60))
    with av.open(str(whole.path)) as container:
        times = [frame.time for frame in container.decode(video=0)]
    expected = [n / 25 for n in range(20)] + [0.8 + n / 50 for n in range(20)] + [1.2 + n / 25 for n in range(20)]
    np.testing.assert_allclose(times, expected, atol=1e-4)
    assert [tone_at(whole, at) for at in (0.1, 0.7, 0.9, 1.1, 1.3, 1.6, 1.85)] == [440, 440, 0, 0, 440, 440, 0]


@pytest.mark.slow
@pytest.mark.parametrize(("name", "codec", "sound"), [("a.ts", "libx264", 1.6), ("a.mpg", "mpeg2video", 0)])
def test_concatenated_recordings_keep_lengths(runner, tmp_path, name, codec, sound):
    both = b""
    for start in (0, 40):
        write_video(tmp_path / name, codec, start=start, sound=sound)
        both += (tmp_path / name).read_bytes()
    film = runner("Video.FromBlob", runner.blobs.put(both, "application/octet-stream"))
    converted = runner("Video.Convert", film)
    for video in (film, converted):
        assert runner("Video.Probe", video).duration_seconds == pytest.approx(3.2, abs=0.2)
        assert number_of(runner("Video.ExtractFrame", video, 60)) == 60
    assert not sound or tone_at(converted, 2.8) == 440


def test_empty_avi_frames_keep_time(runner, tmp_path):
    write_video(tmp_path / "a.avi", "mpeg4", fps=50, every=2)
    converted = runner("Video.Convert", runner("Video.FromBlob", runner.blobs.put_file(tmp_path / "a.avi")))
    info = runner("Video.Probe", converted)
    assert (info.frames, info.duration_seconds) == (40, pytest.approx(1.6, abs=0.03))


@pytest.mark.parametrize(("sound", "is_reported"), [(1.6, False), (2.6, True)])
def test_trailing_audio_warns(runner, tmp_path, capsys, sound, is_reported):
    write_video(tmp_path / "film.mp4", sound=sound)
    runner("Video.Convert", runner("Video.FromBlob", runner.blobs.put_file(tmp_path / "film.mp4")))
    assert ("1.0 s of sound after its last image" in capsys.readouterr().out) is is_reported


@pytest.mark.slow
@pytest.mark.parametrize(("sound", "is_short", "is_cut"), [(0.8, 1, 0), (3.0, 0, 0), (3.4, 0, 0), (7.0, 0, 1)])
def test_audio_length_mismatch_warns(runner, tmp_path, capsys, sound, is_short, is_cut):
    write_video(tmp_path / "film.mp4", count=80)
    write_video(tmp_path / "music.mp4", sound=sound)
    film, music = (runner.blobs.put_file(tmp_path / name) for name in ("film.mp4", "music.mp4"))
    runner("Video.AddSound", runner("Video.FromBlob", film), music)
    output = capsys.readouterr().out
    assert output.count("of the 3.2 s of the video: the rest is silent") == is_short
    assert output.count("is cut off with the video, after 3.2 s") == is_cut


def test_timestamp_only_frame_rate_keeps_length(runner, tmp_path):
    with av.open(str(tmp_path / "film.mkv"), "w") as container:
        stream = container.add_stream("libx264", rate=25, width=64, height=48)
        for number, place in enumerate([*range(20), *range(20, 101, 10)]):
            frame = av.VideoFrame.from_ndarray(numbered(number), "rgb24").reformat(format="yuv420p")
            frame.pts, frame.time_base = place, Fraction(1, 25)
            container.mux(stream.encode(frame))
        container.mux(stream.encode(None))
    converted = runner("Video.Convert", runner("Video.FromBlob", runner.blobs.put_file(tmp_path / "film.mkv")))
    assert runner("Video.Probe", converted).duration_seconds == pytest.approx(101 / 25, abs=0.01)


def test_conversion_keeps_audio(runner, tmp_path):
    write_video(tmp_path / "film.mkv", "libx265", options={"x265-params": "log-level=none"}, sound=1.6)
    film = runner("Video.FromBlob", runner.blobs.put_file(tmp_path / "film.mkv"))
    converted = runner("Video.Convert", film, width=128)
    info = runner("Video.Probe", converted)
    assert (converted.media_type, info.codec, info.width, info.height, info.frames) == (
        "video/mp4",
        "h264",
        128,
        96,
        40,
    )
    assert info.duration_seconds == pytest.approx(1.6, abs=0.002)
    assert tone_at(converted, 1.5) == 440


def test_edited_frames_get_original_audio(runner, tmp_path):
    write_video(tmp_path / "film.mp4", sound=1.0)
    original = runner("Video.FromBlob", runner.blobs.put_file(tmp_path / "film.mp4"))
    images = runner("Video.ExtractFrames", original)
    silent = runner("Video.Compose", images, fps=25)
    film = runner("Video.AddSound", silent, original)
    assert runner("Video.ExtractFrames", film) == runner("Video.ExtractFrames", silent)
    assert [tone_at(film, at) for at in (0.5, 1.3)] == [440, 0]
    assert runner("Video.Probe", film).duration_seconds == pytest.approx(1.6, abs=0.002)
    with pytest.raises(ValueError, match="has no sound"):
        runner("Video.AddSound", film, silent)
    write_video(tmp_path / "film.mkv")
    other = runner("Video.AddSound", runner("Video.FromBlob", runner.blobs.put_file(tmp_path / "film.mkv")), original)
    assert [number_of(image) for image in runner("Video.ExtractFrames", other)] == list(range(40))
    assert tone_at(other, 0.5) == 440


def test_half_zeroed_video_is_not_copied_as_valid(runner, film, tmp_path, capsys):
    write_video(tmp_path / "sound.mp4", sound=1.0)
    data = film.read()
    half = runner("Video.FromBlob", runner.blobs.put(data[: len(data) * 3 // 4].ljust(len(data), b"\0")))
    runner("Video.Probe", half)
    assert "frames hold only zeros" in capsys.readouterr().out
    with pytest.raises(ValueError, match="broken"):
        runner("Video.AddSound", half, runner.blobs.put_file(tmp_path / "sound.mp4"))
    with pytest.raises(ValueError, match="broken"):
        runner("Video.Concatenate", [film, half])


def test_aspect_mismatch_warns_or_letterboxes(runner, film, capsys):
    runner("Video.Convert", film, width=48, height=32)
    barred = load_image(runner("Video.ExtractFrame", runner("Video.Convert", film, width=96, height=192, bars=True), 0))
    assert capsys.readouterr().out == ""
    assert np.asarray(barred)[:56].max() < 8 < np.asarray(barred)[64:128].mean()
    runner("Video.Convert", film, width=96, height=192)
    assert "is stretched from 96 x 64 to 96 x 192" in capsys.readouterr().out


def test_save_does_not_overwrite_other_camera_video(runner, film):
    for name, hour in (("one.mp4", 14), ("two.mp4", 15)):
        with (
            av.open(str(film.path)) as source,
            av.open(str(runner.root / name), "w", options=encoding.MUXING) as target,
        ):
            target.metadata["creation_time"] = f"2026-06-20T{hour}:00:00Z"
            stream = target.add_stream_from_template(source.streams.video[0])
            for packet in (each for each in source.demux() if each.size):
                packet.stream = stream
                target.mux(packet)
    original = (runner.root / "two.mp4").read_bytes()
    small = runner("Video.Convert", runner("Video.Open", "one.mp4"), width=48)
    for video, name in ((small, "one.mp4"), (small, "two.mp4"), (film, "two.mp4")):
        runner("Video.Save", video, name)
    assert [each.name for each in runner.root.glob("*.own*")] == ["two.own1.mp4"]
    assert (runner.root / "two.own1.mp4").read_bytes() == original


@pytest.mark.slow
@pytest.mark.parametrize("name", ["a.mp4", "a.mkv", "a.ts"])
def test_cut_has_matching_frames_and_audio(runner, tmp_path, name, capsys):
    write_video(tmp_path / name, fps=10, count=60, sound=4.5)
    film = runner("Video.FromBlob", runner.blobs.put_file(tmp_path / name))
    part = runner("Video.Trim", film, 4.0, 5.2)
    assert [number_of(image) for image in runner("Video.ExtractFrames", part)] == list(range(40, 52))
    assert runner("Video.Probe", part).duration_seconds == pytest.approx(1.2, abs=0.002)
    assert [tone_at(part, at) for at in (0.15, 0.9)] == [440, 0]
    assert runner("Video.Probe", runner("Video.Trim", film, 3.99, 5.01)).frames == 10, "no slivers of images"
    assert runner("Video.Probe", runner("Video.Trim", film, 5.5, 9.0)).frames == 5
    assert "ends after 6.0 s, so the part is shorter" in capsys.readouterr().out
    with pytest.raises(ValueError, match="ends before 7 s"):
        runner("Video.Trim", film, 7.0)


@pytest.mark.parametrize("lost", [0, 1001])
def test_truncated_transport_stream_warns(runner, tmp_path, capsys, lost):
    write_video(tmp_path / "a.ts", fps=10, count=60)
    whole = (tmp_path / "a.ts").read_bytes()
    runner("Video.Probe", runner("Video.FromBlob", runner.blobs.put(whole[: len(whole) - lost])))
    assert ("is truncated" in capsys.readouterr().out) == bool(lost)


@pytest.mark.slow
def test_slide_show_cut_keeps_last_slide(runner, tmp_path):
    slides = [runner("Image.Color", 64, 64, f"#{50 * at:02x}0000") for at in range(5)]
    film = runner("Video.Compose", slides, 1 / 3)
    with av.open(str(runner("Video.Trim", film, 2.0).path)) as part:
        assert float(part.streams.video[0].duration * part.streams.video[0].time_base) == pytest.approx(13)
    write_video(tmp_path / "music.mp4", fps=1, count=15, sound=15)
    with_music = runner("Video.AddSound", film, runner.blobs.put_file(tmp_path / "music.mp4"))
    assert runner("Video.Probe", runner("Video.Trim", with_music, 0.0, 10.0)).frames == 4
