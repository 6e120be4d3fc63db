"""A video rendered on four devices is complete and identical, even if its leader and standbys fail.

Every frame's pixels are compared with those of a film made in peace. What was recorded is not rendered again.
"""

from collections.abc import Iterator
from typing import NamedTuple

import pytest

from tests.mesh.devices import wait_for
from tests.mesh.video_jobs import FIRST, FRAMES, Studio, VideoJob, hash_frames, install, render_reference, studio_of
from tests.netlab import require_netlab
from tests.portability import require_mitsuba

pytestmark = pytest.mark.processes

NAMES = ["ada", "bob", "cleo", "dan"]
IN_FLIGHT = 2
"""Frames of one device that may be lost with it: one that runs, one whose result nobody else had yet."""


class Scene(NamedTuple):
    """A mesh that is whole, and the frames as they must be."""

    studio: Studio
    frames: list[str]


@pytest.fixture(scope="module")
def shared_scene(tmp_path_factory) -> Iterator[Scene]:
    require_mitsuba()
    pytest.importorskip("av")
    require_netlab()
    folder = tmp_path_factory.mktemp("studio")
    installed = install(folder / "installed")
    frames = render_reference(folder / "peace", installed)
    assert len(frames) == FRAMES
    with studio_of(NAMES, folder, installed) as studio:
        yield Scene(studio, frames)


@pytest.fixture
def scene(shared_scene) -> Scene:
    shared_scene.studio.restore()
    return shared_scene


def check(scene: Scene, video_job: VideoJob, allowed_twice: int) -> None:
    """The film is there, whole, and as in peace; no more frames than that were rendered twice."""
    assert hash_frames(video_job.out / "film.mp4") == scene.frames
    assert set(video_job.notes.began()) == set(range(1, FRAMES + 1))
    assert len(video_job.repeated_frames()) <= allowed_twice, video_job.notes.lines()


def test_the_leader_is_killed(scene, tmp_path):
    studio, leader = scene.studio, scene.studio.sites[0]
    video_job = VideoJob(studio, tmp_path)
    video_job.wait_until_replicated()
    leader.kill()
    before = len(video_job.notes.lines())
    video_job.wait_for_leader(studio.sites[1], leader.name)
    video_job.allow(FRAMES)
    studio.run_ok(video_job.run)
    assert hash_frames(video_job.out / "film.mp4") == scene.frames
    # Only recorded frames count: the scheduler also duplicates slow ones, such as those that wait at the gate.
    again = {item for item, _, _ in video_job.notes.lines()[before:] if item <= FIRST}
    assert len(again) <= IN_FLIGHT, video_job.notes.lines()


@pytest.mark.long
def test_the_leader_sleeps_and_wakes(scene, tmp_path):
    studio, leader = scene.studio, scene.studio.sites[0]
    video_job = VideoJob(studio, tmp_path)
    video_job.standbys()
    leader.freeze()
    try:
        video_job.wait_for_leader(studio.sites[1], leader.name)
        video_job.allow(2 * FIRST)
        video_job.wait_for_more()
        before = len(video_job.notes.lines())
    finally:
        leader.thaw()
    video_job.wait_for_leader(leader, leader.name)
    video_job.allow(FRAMES)
    studio.run_ok(video_job.run)
    # Until it heard of its successor it took the frames that it believed to be missing, and began some of them later.
    own = {item for item, name, _ in video_job.notes.lines()[before:] if name == leader.name}
    check(scene, video_job, len(own.intersection(video_job.repeated_frames())) + IN_FLIGHT + len(NAMES))


@pytest.mark.long
def test_leader_is_disconnected_and_reconnected(scene, tmp_path):
    """Two lead it for a while, each with what it has; then one does, with what both have."""
    studio, leader = scene.studio, scene.studio.sites[0]
    video_job = VideoJob(studio, tmp_path)
    video_job.standbys()
    before = len(video_job.notes.lines())
    studio.lab.cut(leader.host.index)
    try:
        video_job.wait_for_leader(studio.sites[1], leader.name)
        video_job.allow(2 * FIRST)
        video_job.wait_for_more()
    finally:
        studio.lab.heal(leader.host.index)
    video_job.wait_for_leader(leader, leader.name)
    alone = {item for item, name, _ in video_job.notes.lines()[before:] if name == leader.name}
    video_job.allow(FRAMES)
    studio.run_ok(video_job.run)
    check(scene, video_job, len(alone) + IN_FLIGHT + len(NAMES))


@pytest.mark.long
def test_the_leader_and_the_first_standby_are_killed_together(scene, tmp_path):
    studio, leader = scene.studio, scene.studio.sites[0]
    video_job = VideoJob(studio, tmp_path)
    first = studio.site(video_job.standbys()[0])
    leader.kill()
    first.kill()
    video_job.wait_for_leader(next(each for each in studio.sites if each.peer is not None), leader.name)
    video_job.allow(FRAMES)
    studio.run_ok(video_job.run)
    check(scene, video_job, 2 * IN_FLIGHT + len(NAMES))


@pytest.mark.long
def test_all_but_one_are_killed(scene, tmp_path):
    studio = scene.studio
    video_job = VideoJob(studio, tmp_path, "--standbys", "3")
    wait_for(lambda: len(video_job.standbys()) == 3, "all stand by", *studio.sites)
    survivor = studio.sites[2]
    for site in studio.sites:
        if site is not survivor:
            site.kill()
    video_job.allow(FRAMES)
    survivor.run_ok("result", video_job.id, "--wait", "--out", str(tmp_path / "there"))
    assert hash_frames(tmp_path / "there" / "film.mp4") == scene.frames
    studio.run_ok(video_job.run)
    check(scene, video_job, 3 * IN_FLIGHT + 1)


@pytest.mark.long
def test_the_whole_mesh_is_stopped_and_started_again(scene, tmp_path):
    studio = scene.studio
    video_job = VideoJob(studio, tmp_path, "--detach")
    studio.run_ok(video_job.run)
    standby = studio.site(video_job.standbys()[0])
    for site in studio.sites:
        site.peer.kill()
    for site in studio.sites:
        site.kill()
    studio.restore()
    states = ("interrupted", "running")  # it goes on by itself if nobody resumes it for a while
    wait_for(lambda: studio.jobs(standby)[video_job.id]["state"] in states, "it has not ended", *studio.sites)
    video_job.allow(FRAMES)
    standby.run("resume", video_job.id, "--out", str(video_job.out))
    standby.run_ok("result", video_job.id, "--wait", "--out", str(video_job.out))
    check(scene, video_job, len(NAMES) * IN_FLIGHT)
