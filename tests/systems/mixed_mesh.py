"""A Linux device and a Windows device of one owner."""

import contextlib
from functools import partial

import pytest

from tests.mesh import devices
from tests.mesh.devices import ROOT
from tests.netlab import Netlab
from tests.programs.hosts import permanent_folder
from tests.systems.guests import PATIENCE_S, Guest, WindowsGuest

wait_for = partial(devices.wait_for, patience_s=PATIENCE_S / 6)
from_each_side = pytest.mark.parametrize("order", [1, -1], ids=["linux", "windows"])
OPTIONS = "--open", "--slots", "1"


@contextlib.contextmanager
def mixed_mesh(code=ROOT):
    """Two devices of one owner, with the meshwit in a folder."""
    with permanent_folder() as folder, Netlab(2) as lab:
        pair = Guest(lab.host(0), folder / "linux", "linux"), WindowsGuest(lab.host(1), folder / "windows", "windows")
        try:
            for device in pair:
                device.import_paths.insert(0, code)
                device.variables["PYTHONSAFEPATH"] = "1"
                device.boot()
                device.adopt_scores()
                device.up(*OPTIONS, *(["--peer", pair[0].host.address] if device is pair[1] else []))
                wait_for(device.alive, "it is up", device)
            wait_for(lambda: all(len(device.alive()) == 2 for device in pair), "both know each other", *pair)
            for device, other in (pair, pair[::-1]):
                device.execute(f"import meshwit.control; meshwit.control.mine({other.name!r})")
            wait_until_owned(pair)
            yield pair
        finally:
            for device in pair:
                device.cut_power()


def wait_until_owned(pair):
    def is_owned(device):
        return any(peer["own"] and not peer["me"] and peer["state"] == "alive" for peer in device.get("peers"))

    wait_for(lambda: all(map(is_owned, pair)), "both have one owner", *pair)
