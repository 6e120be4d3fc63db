"""A device whose score is far below the caller's still shares work that lasts long enough."""

import sys

import pytest

from tests.mesh.devices import label_devices
from tests.netlab import require_netlab
from tests.programs.hosts import Shell, own_devices

pytestmark = pytest.mark.long
PROGRAM = """
import os, sys, time, meshwit

def place(_):
    time.sleep(0.2)
    return os.environ["MESHWIT_TEST_DEVICE"]

with meshwit.Executor() as executor:
    if sys.argv[1] == "map":
        places = executor.map(place, range(150))
    else:
        places = [future.result() for future in [executor.submit(place, number) for number in range(150)]]
    print(*sorted(set(places)))
"""


@pytest.mark.parametrize("interface", ["map", "submit"])
def test_slow_device_shares_calls_that_wait_at_the_caller(tmp_path, interface):
    require_netlab()

    def prepare(made):
        label_devices(made)
        made[1].remember_scores(slowdown=12)

    with own_devices(2, tmp_path, "--slots", "1", prepare=prepare) as made:
        shell = Shell(tmp_path / "work", made[0])
        (shell.folder / "calls.py").write_text(PROGRAM)
        assert shell(f"{sys.executable} calls.py {interface}").stdout == "d0 d1\n"
