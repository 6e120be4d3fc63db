"""The commands of a mesh as people use them: what only real devices and a real terminal show."""

import json
import re
import signal

import pytest

from tests.mesh.devices import Device, devices, open_mesh, wait_for, wait_until_all_know
from tests.netlab import require_netlab

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("needs_netlab")]


@pytest.fixture(scope="module")
def needs_netlab():
    require_netlab()


def key_of(device: Device) -> bytes:
    return (device.home / "peers" / "1" / "key.pem").read_bytes()


def is_member(device: Device) -> bool:
    return (device.home / "peers" / "1" / "membership.msgpack").exists()


def ended(device: Device) -> int:
    """The exit code of its `meshwit up`, which ends by itself."""
    assert device.peer is not None
    wait_for(lambda: device.peer.poll() is not None, f"{device.name} ends", device)
    return device.peer.returncode


@pytest.mark.long
def test_mistyped_code_retries_and_interrupt_leaves_cleanly(tmp_path):
    """The place at the door stays, with its words. Whoever stops shows the mesh as it was, not as if all had gone."""
    with devices(2, tmp_path) as (_, (first, second)):
        first.up()
        first.wait_until_up()
        second.up(typed=True)
        words = wait_for(lambda: re.search(r"shows: ([a-z]+ [a-z]+)", second.read_log()), "it shows words", second)[1]
        second.type("otter")
        wait_for(lambda: "wrong code" in second.read_log(), "it says so", second)
        assert words in first.run("approve").stdout

        second.type(first.run_ok("invite"))
        wait_for(lambda: "your name" in second.read_log(), "it asks for a name", second)
        second.type("")
        wait_until_all_know([first, second])
        wait_for(lambda: "2 of 2 peers alive" in second.read_log(), "the table is there", second)
        before = len(second.read_log())
        second.peer.send_signal(signal.SIGINT)
        assert ended(second) == 0
        wait_for(lambda: first.peers()["d1"]["state"] == "left", "it said goodbye", first)
        second.stop()
        after = second.read_log()[before:]
        assert "stopping" in after
        assert "signed off" not in after and "left" not in after


@pytest.mark.long
def test_background_up_and_down(tmp_path):
    with devices(2, tmp_path) as (_, (first, second)):
        started = json.loads(first.run_ok("up", "--background", "--open", "--json"))
        assert started["state"] == "ready"
        done = second.run("up", "--background", "--open", "--name", "d1")
        assert done.returncode == 0, done.stderr
        assert set(re.findall("^d1|this peer|now", done.stdout, re.M)) == {"d1", "this peer", "now"}, done.stderr

        again = second.run("up", "--background", "--name", "another")
        assert "d1 is already running on this device" in again.stderr
        several = second.run("down")
        assert several.returncode == 2
        assert "--all" in several.stderr
        second.run_ok("down", "--all")
        assert second.run("down").returncode == 1
        assert second.run("peers").returncode == 1
        wait_for(
            lambda: {each["state"] for each in first.peers().values() if not each["me"]} == {"left"},
            "both said goodbye",
        )
        assert "stopped" in (second.home / "peers" / "1" / "peer.log").read_text()
        first.run_ok("down")


@pytest.mark.long
def test_leave_offline_and_rejoin_after_expulsion(tmp_path):
    with devices(2, tmp_path) as (_, made):
        open_mesh(made)
        first, second = made
        key, before = key_of(second), second.peers()["d1"]["id"]
        second.stop()
        assert second.run("leave").returncode == 2, "nobody was there to be asked"
        assert is_member(second)
        second.run_ok("leave", "--yes")
        assert not is_member(second)
        assert key_of(second) == key, "who leaves stays the same device"

        first.run_ok("expel", "d1", "--yes")
        second.up("--open")
        assert ended(second) == 1
        assert "meshwit leave" in second.read_log()
        second.run_ok("leave", "--yes")

        second.up("--open")
        wait_until_all_know(made)
        assert second.peers()["d1"]["id"] != before


@pytest.mark.long
def test_port_conflict_leaves_nothing_behind(tmp_path):
    """Or the next try, with another port, would be told that this device is in a mesh already."""
    with devices(1, tmp_path) as (lab, (first,)):
        first.up("--port", "7800")
        first.wait_until_up()
        other = Device(lab.host(0), tmp_path / "other", "other")
        other.up("--new", "--port", "7800")
        assert ended(other) == 1
        assert "port 7800 cannot be used" in other.read_log()
        assert not is_member(other)


def test_doctor_names_a_damaged_file_and_a_firewall(tmp_path):
    with devices(1, tmp_path) as (lab, (first,)):
        first.up()
        first.wait_until_up()
        first.stop()
        (first.home / "peers" / "1" / "membership.msgpack").write_bytes(b"x")
        (first.home / "peers" / "1" / "membership.msgpack").chmod(0o600)
        lab.block_udp(0)
        done = first.run("doctor")
        assert done.returncode == 1
        assert re.search("^fail +configuration: .*membership.msgpack is damaged", done.stdout, re.M)
        assert re.search("^fail +multicast: none from", done.stdout, re.M)
