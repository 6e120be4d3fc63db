"""A render that 0.1.1 has left pending can be fetched. Its record has absolute paths, so the release makes it here."""

import pytest

from tests.jobs.studio import held, moving_scene, pixels, rendered_alone, studio
from tests.mesh.devices import wait_for
from tests.plugins.blender_scenes import real_blender
from tests.programs.hosts import Shell
from tests.released.releases import FOLDER, TODAY, Release, environment

__all__ = ["real_blender"]
pytestmark = pytest.mark.long


def test_a_pending_render_can_be_fetched_after_an_upgrade(tmp_path):
    released = environment(Release(FOLDER / "016adeb").unpack(tmp_path / "released"))
    with studio(1, tmp_path, variables=released) as (device,):
        shell = Shell(tmp_path / "work", device)
        expected = rendered_alone(moving_scene(shell.folder))
        with held(device, 102):
            command = shell.start("exec python -m meshwit render s.blend")
            wait_for(lambda: any((device.home / "renders").glob("*.json")), "it is submitted", device)
            command.kill()
            shell.finish(command, None)
        wait_for(lambda: "running" not in device.job_states(), "it has ended", device)
        device.stop()
        assert pixels(shell.folder / "out") != expected
        device.variables |= environment(TODAY)
        device.up()
        (job,) = wait_for(lambda: device.get("jobs"), "the job is listed", device)
        shell(f"meshwit result {job['id']} --out fetched")
        assert pixels(shell.folder / "fetched") == expected
        shell(f"meshwit result {job['id']}")
        assert pixels(shell.folder / "out") == expected
