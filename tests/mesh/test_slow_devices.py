"""A device whose score is far below the caller's still shares work that lasts long enough."""

import sys

import pytest

from tests.mesh.devices import label_devices
from tests.netlab import require_netlab
from tests.programs.hosts import Shell, own_devices

pytestmark = pytest.mark.long
PROGRAM = """
import os, time, meshwit

def place(_):
    time.sleep(0.2)
    return os.environ["MESHWIT_TEST_DEVICE"]

with meshwit.Executor() as executor:
    print(*sorted(set({})))
"""
CALLS = {
    "map": "executor.map(place, range(600))",
    "submit": "future.result() for future in [executor.submit(place, number) for number in range(600)]",
}


@pytest.fixture
def shell(tmp_path):
    """A new mesh for each test, since the first calls on d1 show that its score is wrong."""
    require_netlab()

    def prepare(made):
        label_devices(made)
        made[1].remember_scores(slowdown=12)

    with own_devices(2, tmp_path, "--slots", "6", prepare=prepare) as made:
        yield Shell(tmp_path / "work", made[0])


@pytest.mark.parametrize("interface", CALLS)
def test_slow_device_shares_calls_that_wait_at_the_caller(shell, interface):
    (shell.folder / "calls.py").write_text(PROGRAM.format(CALLS[interface]))
    assert shell(f"{sys.executable} calls.py").stdout == "d0 d1\n"
