"""Python calls continue when a disk is full, and the excluded devices are reported."""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from tests.mesh.devices import Device, devices, label_devices, open_mesh, wait_for
from tests.mesh.test_remote_functions import results
from tests.netlab import command, require_netlab

pytestmark = pytest.mark.processes

PROGRAM = """
import logging

logged = []
handler = logging.Handler()
handler.emit = lambda record: logged.append(record.getMessage())
logging.getLogger("meshwit").addHandler(handler)
with meshwit.Executor() as executor:
    places = {place()}
    while not any("does not help" in each for each in logged):
        places |= set(executor.map(lambda _: place(), range(8)))
print(json.dumps([sorted(places), "; ".join(logged)]))
"""


@pytest.fixture
def two(tmp_path: Path) -> Iterator[list[Device]]:
    """Two devices of one person; the disk with the cache of the second one is full."""
    require_netlab()
    with devices(2, tmp_path) as (_, made):
        cache = made[1].cache.parent
        command("mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs", str(cache))
        try:
            made[1].remember_scores()
            label_devices(made)
            open_mesh(made, "--slots", "2")
            made[0].run_ok("mine", "d1")
            made[1].run_ok("mine", "d0")
            wait_for(lambda: made[0].peers()["d1"]["own"] and made[1].peers()["d0"]["own"], "d1 is d0's", *made)
            with (cache / "large").open("wb", buffering=0) as file, suppress(OSError):
                while file.write(bytes(4096)):
                    pass
            yield made
        finally:
            command("umount", "--lazy", str(cache))


def test_calls_continue_on_full_disk(two, tmp_path):
    (tmp_path / "beside.py").touch()
    (places, reported), _ = results(two[0], tmp_path, PROGRAM)
    assert places == ["d0"]
    assert "d1 does not help: it cannot get what the calls need: its disk did not accept" in reported
    assert "No space left on device" in reported
    (tmp_path / "beside.py").write_text("other = 'than the first device has'")
    (places, reported), _ = results(two[1], tmp_path, PROGRAM)
    assert places == ["d1"]
    assert "other devices do not get the modules of this program: [Errno 28] No space left on device" in reported
    assert "d0 does not help" in reported
