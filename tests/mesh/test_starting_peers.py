"""A device stays one member while its peer starts, and while the service replaces that peer."""

import json
import os
import re
import signal
import subprocess
import sys
import time

import pytest

from meshwit.peer.control import runtime_file
from tests.mesh.devices import Device, devices, wait_for

pytestmark = pytest.mark.processes

SYSTEMCTL = """#!/bin/sh
[ "$2" != is-active ] || echo active
[ "$2" = restart ] || exit 0
[ ! -e "$HOME/broken" ] || exit 1
unit=$HOME/.config/systemd/user/meshwit.service
variables=$(sed -n 's/^Environment=//p' "$unit" | paste -s)
eval "env $variables $(sed -n 's/^ExecStart=//p' "$unit") &" >"$HOME/journal" 2>&1
echo $! >"$HOME/pid"
"""
"""A stand-in that starts the unit's command. `python -m tests.systems booted` has the real systemd."""
SLOW_START = """
import pathlib, sys, time
from meshwit.peer.control import runtime_file

folder = pathlib.Path(sys.argv[1])
runtime_file.write(folder, record := runtime_file.starting_record())
print(flush=True)
until = time.process_time() + float(sys.argv[2])
while time.process_time() < until:
    pass
runtime_file.write(folder, runtime_file.RuntimeFile(1, "", record.pid))
"""


@pytest.fixture
def device(tmp_path):
    with devices(1, tmp_path) as (_, [device]):
        (device.user_home / "systemctl").write_text(SYSTEMCTL)
        (device.user_home / "systemctl").chmod(0o755)
        path = f"{device.user_home}:{device.environment['PATH']}"
        device.variables["PATH"] = path
        yield device


def is_service_the_only_peer(device: Device) -> bool:
    running = [runtime.pid for _, runtime in runtime_file.list_running(device.home)]
    service = int((device.user_home / "pid").read_text())
    return running == [service] and len(runtime_file.profile_folders(device.home)) == 1


@pytest.mark.long
@pytest.mark.main_path
@pytest.mark.parametrize("options", [(), ("--name", "renamed")], ids=["same", "renamed"])
def test_service_replaces_the_running_peer(device, options):
    before = json.loads(device.run_ok("up", "--background", "--new", "--json"))["mesh"]["me"]
    device.run_ok("service", "install", "--", *options, patience_s=180)
    assert is_service_the_only_peer(device)
    assert [peer["id"] for peer in device.get("peers")] == [before["id"]]


@pytest.mark.long
def test_peer_survives_a_failed_install_and_a_later_start_of_the_service(device):
    device.up("--new")
    device.wait_until_up()
    (device.user_home / "broken").touch()
    assert device.run("service", "install").returncode == 1
    (device.user_home / "broken").unlink()

    assert device.popen(["systemctl", "--user", "restart"], env=device.environment).wait() == 0
    wait_for(lambda: "takes its place" in (device.user_home / "journal").read_text(), "the service finds the peer")
    assert device.peer.poll() is None
    device.kill()
    wait_for(lambda: is_service_the_only_peer(device), "the service takes over")


@pytest.mark.long
def test_tutorial_works_while_the_first_peer_is_still_starting(tmp_path):
    """Stopping the first peer plays a busy machine."""
    with devices(2, tmp_path) as (_, [first, second]):
        streams = {"env": first.environment, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
        peer = first.popen([first.python, "-m", "meshwit", "up", "--name", first.name], **streams)
        assert any("created the mesh" in line for line in peer.stderr)
        peer.send_signal(signal.SIGSTOP)
        second.up("--mine", "--plain", typed=True)
        wait_for(lambda: "mesh" in second.read_log(), "the second device has searched", second)
        invite = first.popen([first.python, "-m", "meshwit", "invite", "--mine"], **streams)
        assert "waiting for the peer" in invite.stderr.readline()
        peer.send_signal(signal.SIGCONT)

        code = re.search(r"\d+-[a-z]+-[a-z]+", invite.communicate()[0])[0]
        wait_for(lambda: "code:" in second.read_log(), "the second device asks for the code", second)
        second.type(code)
        wait_for(lambda: first.peers().get(second.name, {}).get("own"), "both have one owner", second)


@pytest.mark.parametrize("is_stale", [False, True], ids=["slow", "reused process id"])
def test_commands_wait_as_long_as_the_peer_works_on_its_start(tmp_path, monkeypatch, is_stale):
    monkeypatch.setattr(runtime_file, "REPORT_AFTER_S", 0.0)
    monkeypatch.setattr(runtime_file, "STARTS_WITHIN_S", 1.0)
    command = [sys.executable, "-c", SLOW_START, tmp_path, "60" if is_stale else "1.5"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        if is_stale:
            os.utime(tmp_path / runtime_file.FILE_NAME, (time.time() - 3600,) * 2)
        runtime_file.wait_for_start(tmp_path)
        process.kill()
    assert (runtime_file.read(tmp_path) is None) == is_stale


@pytest.mark.long
def test_a_service_that_reaches_fewer_members_is_reported(device):
    device.up("--new")
    device.wait_until_up()
    code = """
from meshwit.client.device import service_handover
service_handover.REJOINS_WITHIN_S = 0
for reached in ({"den"}, set()):
    print(any("not reach den" in found.what for found in service_handover.examine_service(None, reached)))
"""
    check = device.popen([device.python, "-c", code], env=device.environment, stdout=subprocess.PIPE, text=True)
    assert check.communicate()[0].split() == ["True", "False"]
