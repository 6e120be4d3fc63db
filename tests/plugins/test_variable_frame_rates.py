"""Videos whose frames differ in length keep their timing when they are cut and joined, as ffprobe measures it."""

import json
import subprocess
from fractions import Fraction

import av
import numpy as np
import pytest

from meshwit.model.activity_warnings import collect_warnings
from meshwit.plugins.video.controller import Videos
from tests.plugins.activity_runner import ActivityRunner
from tests.portability import find_program

pytestmark = pytest.mark.processes

SLOWING = [*range(30), *range(30, 120, 6), 119]
"""The start of each frame, in thirtieths of a second. Both videos last four seconds."""
QUICKENING = [*range(0, 90, 6), *range(90, 120)]


@pytest.fixture
def runner(tmp_path):
    return ActivityRunner(tmp_path, Videos())


def make_video(runner, name, starts, *, has_sound=False):
    with av.open(str(runner.root / name), "w") as container:
        stream = container.add_stream("libx264", rate=30, width=64, height=48)
        sound = container.add_stream("mp2", rate=48000, layout="mono") if has_sound else None
        for start in starts:
            frame = av.VideoFrame.from_ndarray(np.full((48, 64, 3), 2 * start, np.uint8), "rgb24")
            frame.pts, frame.time_base = start, Fraction(1, 30)
            container.mux(stream.encode(frame))
        container.mux(stream.encode(None))
        if sound:
            tone = av.AudioFrame.from_ndarray(np.sin(np.arange(192_000, dtype="f4") / 20)[None] / 2, "fltp", "mono")
            tone.sample_rate, tone.pts = 48000, 0
            container.mux([*sound.encode(tone), *sound.encode(None)])
    return runner("Video.Open", name)


def measure(video):
    """The length of each track, and the start of each frame."""
    entries = "stream=duration:packet=pts_time,codec_type"
    command = [find_program("ffprobe"), "-v", "error", "-of", "json", "-show_entries", entries, video.path]
    found = json.loads(subprocess.check_output(command))
    starts = sorted(float(each["pts_time"]) for each in found["packets"] if each["codec_type"] == "video")
    return [float(each["duration"]) for each in found["streams"]], starts


@pytest.mark.parametrize(("name", "has_sound"), [("a.mkv", False), ("a.mkv", True), ("a.ts", False), ("a.mp4", True)])
def test_parts_have_their_length_and_join_to_the_whole(runner, name, has_sound):
    video = make_video(runner, name, SLOWING, has_sound=has_sound)
    with collect_warnings() as warnings:
        parts = [runner("Video.Trim", video, float(start), start + 1.0) for start in range(4)]
    assert not warnings
    assert measure(parts[1])[0] == pytest.approx([1] * (1 + has_sound), abs=0.005)
    lengths, starts = measure(runner("Video.Concatenate", parts))
    assert lengths == pytest.approx([4] * (1 + has_sound), abs=0.005)
    assert starts == pytest.approx([start / 30 for start in SLOWING], abs=0.005)


@pytest.mark.parametrize(("start", "stop", "starts"), [(1.05, 1.15, [0]), (1.1, 1.5, [0, 0.1, 0.3])])
def test_a_part_begins_with_the_frame_that_is_showing(runner, start, stop, starts):
    lengths, found = measure(runner("Video.Trim", make_video(runner, "a.mkv", SLOWING), start, stop))
    assert [*lengths, *found] == pytest.approx([stop - start, *starts], abs=0.002)


def test_a_part_of_an_avi_with_dropped_frames_has_its_length(runner):
    source = ["-f", "lavfi", "-i", "testsrc=d=3:s=64x48:r=30", "-vf", "select='lt(t,1)+not(mod(n,6))'"]
    options = ["-fps_mode", "vfr", "-c:v", "mpeg4"]
    subprocess.run([find_program("ffmpeg"), "-v", "error", *source, *options, runner.root / "a.avi"], check=True)
    assert measure(runner("Video.Trim", runner("Video.Open", "a.avi"), 1.0, 2.0))[0] == pytest.approx([1])


def test_videos_with_b_frames_are_joined(runner):
    video = make_video(runner, "a.mp4", QUICKENING)
    lengths, starts = measure(runner("Video.Concatenate", [video, video]))
    assert lengths == pytest.approx([8])
    assert starts == pytest.approx([at + start / 30 for at in (0, 4) for start in QUICKENING], abs=0.001)
