"""Real peers join and take over a job on one machine, without root, namespaces or any other program."""

import contextlib
import json
import os
import random
import re
import socket

import pytest

from tests.mesh.devices import PATIENCE_S, Device, wait_for, wait_until_all_know
from tests.mesh.job_sites import WORK, ItemLog, install
from tests.netlab import ThisMachine
from tests.portability import needs_posix

ITEMS = 12


def find_free_port():
    """Return one below those that systems give to connections, so that only another search could take it meanwhile."""
    for port in random.Random().sample(range(20_000, 30_000), 100):
        with contextlib.suppress(OSError), socket.create_server(("", port)):
            return str(port)
    raise AssertionError("no port is free")


@pytest.fixture
def pair(tmp_path):
    """Two devices without multicast, so that they neither find nor disturb a real mesh."""
    installed = install(tmp_path / "site")
    made = [Device(ThisMachine(), tmp_path / name, name) for name in ("den", "laptop")]
    for device in made:
        paths = device.environment["PYTHONPATH"], str(installed)
        device.variables |= {"PYTHONPATH": os.pathsep.join(paths), "SITE_NAME": device.name, "MESHWIT_MULTICAST": "off"}
    yield made
    for device in made:
        device.stop()


@needs_posix("pty")
def test_a_device_joins_by_code_and_takes_over(pair, tmp_path):
    den, laptop = pair
    den.up("--new", "--slots", "1", "--port", port := find_free_port())
    den.wait_until_up()
    joining = "--peer", f"127.0.0.1:{port}", "--mine", "--plain"
    laptop.up(*joining, "--slots", "1", "--port", find_free_port(), typed=True)
    wait_for(lambda: "code:" in laptop.read_log(), "it asks for a code", laptop)
    laptop.type(re.search(r"\d+-[a-z]+-[a-z]+", den.run_ok("invite", "--mine"))[0])
    wait_until_all_know(pair)

    log = ItemLog(tmp_path / "notes")
    (script := tmp_path / "work.wit").write_text(WORK)
    with log.held_until_all_began(["den", "laptop"], *pair):
        job = den.run_ok("run", str(script), f"--notes={log}", f"--count={ITEMS}", "--seconds=0", "--detach").strip()
        log.wait_until(["den", "laptop"], 1, *pair)
        assert wait_for(lambda: laptop.job(job), "the standby knows the job", *pair)["leader"] == "den"
        den.kill()
    outcome = json.loads(laptop.run_ok("result", job, "--wait", "--json", patience_s=PATIENCE_S))
    assert outcome["variables"]["places"] == [f"laptop:{item}" for item in range(ITEMS)]
    assert laptop.job(job)["leader"] == "laptop"
