"""`meshwit install` sends what a controller depends on."""

import pytest

from tests.environments.packages import install, layered_python, publish
from tests.netlab import require_netlab
from tests.programs.hosts import own_devices

CONTROLLER = """
import units
from meshwit.plugins import Controller, Int, activity

class Scale(Controller):
    @activity
    def Factor(self) -> Int:
        return units.FACTOR
"""


@pytest.mark.long
def test_a_controller_gets_its_dependencies_without_an_index(tmp_path):
    require_netlab()

    def prepare(made):
        for device in reversed(made):
            device.python, packages = layered_python(device.folder / "venv")
            device.variables |= {"PIP_NO_INDEX": "1", "UV_OFFLINE": "1"}
        install(packages, "units", "2.0", code="FACTOR = 1000")

    points = {"scale-1.0.dist-info/entry_points.txt": "[meshwit.controllers]\nscale = scale:Scale"}
    wheel = publish(tmp_path, "scale", "1.0", "units", code=CONTROLLER, files=points)
    with own_devices(2, tmp_path, prepare=prepare) as (home, other):
        home.run_ok("install", str(wheel), patience_s=300)
        installed = {each.name for each in other.folder.glob("venv/lib/*/*/*-info")}
        assert installed == {"scale-1.0.dist-info", "units-2.0.dist-info"}
        assert not (other.cache / "environments").exists()
