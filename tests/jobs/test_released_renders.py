"""Renders across an upgrade: with a peer that still runs the release, and from the files that the release stored."""

import pytest

from tests.jobs.studio import held, moving_scene, pixels, rendered_alone, studio
from tests.mesh.devices import wait_for
from tests.plugins.blender_scenes import real_blender
from tests.programs.hosts import Shell
from tests.released.releases import FOLDER, TODAY, Release, environment

__all__ = ["real_blender"]
pytestmark = pytest.mark.long


def test_renders_work_before_and_after_the_peer_is_restarted(tmp_path):
    released = environment(Release(FOLDER / "016adeb").unpack(tmp_path / "released"))
    with studio(1, tmp_path, variables=released) as (device,):
        shell = Shell(tmp_path / "work", device)
        expected = rendered_alone(moving_scene(shell.folder))
        device.variables |= environment(TODAY)
        shell("meshwit render s.blend --out new && meshwit render s.blend --out new --again 102 --cut tiles")
        assert pixels(shell.folder / "new") == expected
        assert "restart it" in shell("meshwit render s.blend --detach", 1).stderr

        device.variables |= released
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
        wait_for(lambda: not any((device.home / "renders").iterdir()), "it is delivered", device)
        assert pixels(shell.folder / "out") == expected
