"""The life cycle of a render on real peers. The expected frames are those of Blender alone."""

import json
import os
import time

import pytest

from tests.jobs.studio import held, moving_scene, only_three_frames, pixels, rendered_alone, studio
from tests.mesh.devices import wait_for, wait_until_all_know
from tests.plugins.blender_scenes import real_blender
from tests.programs.hosts import Shell

__all__ = ["real_blender"]
pytestmark = pytest.mark.long
PATIENCE_S = 90


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    """One of the four does not store a given job."""
    with studio(4, tmp_path_factory.mktemp("studio")) as made:
        yield made


@pytest.fixture
def laptop(mesh, tmp_path):
    return Shell(mesh[0].folder.parent / "work" / tmp_path.name, mesh[0])


def until(condition, what, mesh):
    return wait_for(condition, what, *mesh, patience_s=PATIENCE_S)


def test_cancelled_render_resumes_on_another_device(mesh, laptop, tmp_path):
    expected, out = rendered_alone(moving_scene(laptop.folder)), laptop.folder / "out"
    assert len(set(expected.values())) == 4
    with only_three_frames(mesh[0]):
        started = laptop("meshwit render s.blend --detach")
        job = started.stdout.strip()
        assert "may be switched off" in started.stderr
        until(lambda: len(pixels(out)) == 3 and len(mesh[0].job(job)["standbys"]) == 2, "three frames arrive", mesh)
        standby = next(each for each in mesh if each.name in mesh[0].job(job)["standbys"])
        other = Shell(tmp_path, next(each for each in mesh[1:] if each.name not in mesh[0].job(job)["standbys"]))
        laptop(f"meshwit cancel {job}")
    other(f"meshwit result {job} --out part", 130)
    assert pixels(tmp_path / "part") == pixels(out)
    early = out / min(pixels(out))
    first = early.stat()
    other(f"meshwit resume {job}")
    until(lambda: pixels(out) == expected, "the rest arrives", mesh)
    (out / "shot_103.png").write_bytes(b"damaged")
    Shell(tmp_path, standby)(f"meshwit resume {job} --items 1")
    until(lambda: (out / "shot_103.png").read_bytes() != b"damaged", "it is replaced", mesh)
    answer = json.loads(other(f"meshwit result {job} --out all --json").stdout)
    assert pixels(out) == pixels(tmp_path / "all") == expected
    assert answer["files"] == [str(tmp_path / "all" / name) for name in sorted(expected)]
    assert os.path.samestat(first, early.stat())
    assert sorted(os.listdir(tmp_path)) == ["all", "part"]


@pytest.mark.main_path
def test_an_edit_stays_and_undo_restores_the_replaced_frames(mesh, laptop):
    red, out = rendered_alone(moving_scene(laptop.folder)), laptop.folder / "out"
    laptop("meshwit render s.blend")
    blue = rendered_alone(moving_scene(laptop.folder, "blue"))
    with held(mesh[0], 102):
        job = json.loads(laptop("meshwit render s.blend --detach --json --on-end 'ls out > t; mv t seen'").stdout)["id"]
        laptop("cp red.png out/shot_102.png")
    assert "shot_102.png was changed" in laptop(f"meshwit result {job} --wait").stderr
    edit = {"shot_102.png": pixels(laptop.folder)["red.png"]}
    assert pixels(out) == blue | edit | {f"shot_102.conflict-{job}.png": blue["shot_102.png"]}
    until((laptop.folder / "seen").exists, "the notification", mesh)
    assert set((laptop.folder / "seen").read_text().split()) == pixels(out).keys()
    laptop(f"meshwit undo {job}; meshwit result {job}")
    assert pixels(out) == red | edit
    laptop("meshwit render s.blend")
    assert pixels(out) == blue
    idle = laptop("meshwit result $(meshwit render s.blend --detach) --wait --json")
    assert json.loads(idle.stdout)["total"] == 0


def test_the_options_of_a_job_apply_to_its_frames(mesh, laptop):
    moving_scene(laptop.folder)
    (crash := mesh[0].folder.parent / "crash101").touch()
    answer = json.loads(laptop("meshwit render s.blend --frames 101 --retries 1 --cores 1 --json").stdout)
    assert answer["done"] == 1 and not crash.exists()
    with held(mesh[0], 102):
        answer = json.loads(laptop("meshwit render s.blend --frames 102 --timeout 2 --json", 1).stdout)
    assert [failure["frame"] for failure in answer["failed"]] == [102]
    for option, lacking in (("--requires tape", "tape"), ("--resource dongle", "dongle")):
        assert lacking in laptop(f"meshwit render s.blend {option}", 1).stderr


def test_tiled_frames_get_own_names(laptop):
    expected = rendered_alone(moving_scene(laptop.folder))
    answer = json.loads(laptop("meshwit render s.blend --frames 102,104 --cut tiles --json").stdout)
    assert answer["done"] == 2
    assert pixels(laptop.folder / "out") == {name: expected[name] for name in ("shot_102.png", "shot_104.png")}


def test_video_of_two_jobs_is_equal_on_all_devices(mesh, laptop, tmp_path):
    moving_scene(laptop.folder, file_format="FFMPEG")
    out, other = laptop.folder / "out", Shell(tmp_path, mesh[2])
    with only_three_frames(mesh[0]):
        job = laptop("meshwit render s.blend --detach").stdout.strip()
        until(lambda: len(list(out.glob(".*.frames/*.png"))) == 3, "three frames arrive", mesh)
        laptop(f"meshwit cancel {job}")
    other(f"meshwit result {job} --out part", 130)
    assert len(pixels(tmp_path / "part" / "shot_101-104.mkv.frames")) == 3
    job = laptop("meshwit render s.blend --detach").stdout.strip()
    until((out / "shot_101-104.mkv").exists, "the video arrives", mesh)
    assert json.loads(other(f"meshwit result {job} --out all --json").stdout)["total"] == 1
    assert pixels(tmp_path / "all") == pixels(out) and len(set(pixels(out)["shot_101-104.mkv"])) == 4


def test_scheduled_renders_start_while_the_laptop_is_off(mesh, laptop):
    expected = rendered_alone(moving_scene(laptop.folder))
    tomorrow = time.strftime("%Y-%m-%d %H:%M", time.localtime(time.time() + 86_400))
    first = laptop(f"meshwit render s.blend --at '{tomorrow}'").stdout.strip()
    started = laptop(f"meshwit render s.blend --after {first} --out second")
    assert "may be switched off" in started.stderr
    mesh[0].stop()
    mesh[1].run_ok("resume", first, patience_s=PATIENCE_S)
    until(lambda: mesh[1].job(started.stdout.strip()).get("state") == "completed", "both complete", mesh)
    assert not (laptop.folder / "out").exists()
    mesh[0].up("--open")
    wait_until_all_know(mesh)
    until(lambda: pixels(laptop.folder / "out") == pixels(laptop.folder / "second") == expected, "they arrive", mesh)
