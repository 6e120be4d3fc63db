"""Renders in which one device's Blender freezes, or always fails."""

import shutil

import pytest

from tests.jobs.hooked_blender import hooked_studio, make_shot
from tests.jobs.item_requests import await_job, list_items
from tests.mesh.devices import wait_for
from tests.plugins.blender_scenes import real_blender
from tests.programs.hosts import Shell

__all__ = ["real_blender"]
pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def studio(real_blender):
    with hooked_studio() as made:
        yield made


def test_a_frozen_frame_is_rendered_elsewhere(studio):
    work, orders, (home, other) = studio
    make_shot((shell := Shell(work / "frozen", home)).folder, 106)
    (orders / "freeze-104").touch()
    shell("meshwit render shot.blend --title frozen")
    names = [f"0{frame}.png" for frame in range(101, 107)]
    assert not (orders / "freeze-104").exists()
    assert sorted(file.name for file in (shell.folder / "out").glob("*.png")) == names
    items = list_items(other, await_job(other, "frozen"))
    assert {number: item["input"] for number, item in items.items()} == dict(enumerate(names, 101))


def test_repeated_failures_show_until_recovery(studio):
    work, orders, (home, other) = studio
    make_shot((shell := Shell(work / "failing", home)).folder, 112)
    (orders / "fail-d1").touch()

    def render_and_count():
        shutil.rmtree(shell.folder / "out", ignore_errors=True)
        shell("meshwit render shot.blend")
        return home.peers()["d1"]["failures"]

    assert any(render_and_count() for _ in range(10))
    wait_for(lambda: "code 7" in other.peers()["d1"]["note"], "the device knows")
    assert "failed" in home.run_ok("peers") and not home.peers()["d0"]["failures"]
    (orders / "fail-d1").unlink()
    assert not all(render_and_count() for _ in range(10))
