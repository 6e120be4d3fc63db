"""The README's film and its `each` example on a mesh of Windows and Linux, from either side.

Only `python -m tests.systems windows` collects this file. The tests need the packages of `--full`.
"""

import json
import shlex
import shutil
import subprocess

import pytest

from tests.mesh.devices import ROOT
from tests.systems.mixed_mesh import from_each_side, mixed_mesh

pytestmark = pytest.mark.long
EACH = 'meshwit each ffmpeg -v error -i "{}" -crf 28 "{.}.mp4" ::: *.mov'
CLIPS = 8


@pytest.fixture(scope="module")
def pair():
    with mixed_mesh() as pair:
        yield pair


def run(device, folder, *arguments):
    done = device.run_python("-m", "meshwit", *arguments, folder=folder)
    assert done.returncode == 0, done.stdout + done.stderr
    print(done.stderr)
    return done


def read_frames(video):
    numpy, av = pytest.importorskip("numpy"), pytest.importorskip("av")
    with av.open(video) as container:
        return numpy.array([frame.to_ndarray(format="rgb24") for frame in container.decode(video=0)], float)


def assert_look_alike(video, expected):
    """Two builds of an encoder may differ slightly. The clips differ from each other by far more."""
    frames, wanted = read_frames(video), read_frames(expected)
    assert frames.shape == wanted.shape
    assert abs(frames - wanted).mean(axis=(1, 2, 3)).max() < 2


@from_each_side
def test_film(pair, order):
    caller = pair[::order][0]
    shutil.copytree(ROOT / "examples", (folder := caller.documents / "film") / "examples")
    run(caller, folder, "run", "examples/film.wit")
    jobs = json.loads(run(caller, folder, "jobs", "--json").stdout)["jobs"]
    frames = next(job["peers"] for job in jobs if (job["name"], job["leader"]) == ("MakeFilm", caller.name))
    print(frames)
    assert frames["linux"] and frames["windows"]
    run(caller, folder, "run", "examples/film.wit", "--here", "--out", "expected")
    film, expected = read_frames(folder / "film.mp4"), read_frames(folder / "expected" / "film.mp4")
    # Either device may encode the film, and their encoders smooth the noise of a render differently.
    assert [abs(expected - frame).mean(axis=(1, 2, 3)).argmin() for frame in film] == list(range(len(expected)))


@from_each_side
def test_each(pair, order, tmp_path):
    assert EACH in (ROOT / "README.md").read_text()
    caller = pair[::order][0]
    (folder := caller.documents / "clips").mkdir(parents=True)
    names = [f"Szene {number} für dich" for number in range(CLIPS)]
    for number, name in enumerate(names):
        source = "-f", "lavfi", "-i", "testsrc=size=640x360:duration=8", "-vf", f"hue=h={40 * number}"
        clip = folder / f"{name}.mov"
        subprocess.run(["ffmpeg", "-v", "error", *source, "-pix_fmt", "yuv420p", clip], check=True)
        subprocess.run(["ffmpeg", "-v", "error", "-i", clip, "-crf", "28", tmp_path / f"{name}.mp4"], check=True)
    *words, pattern = shlex.split(EACH)[1:]
    inputs = [pattern] if caller.name == "windows" else [f"{name}.mov" for name in names]  # as their shells pass it
    summary = run(caller, folder, *words, *inputs).stderr.splitlines()[-1]
    assert "on linux" in summary and "on windows" in summary
    for name in names:
        assert_look_alike(folder / f"{name}.mp4", tmp_path / f"{name}.mp4")
