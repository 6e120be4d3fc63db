"""A peer works around problems of its device, or reports them to the owner."""

import os
import re
import shutil
import time
from collections.abc import Iterator
from contextlib import suppress

import pytest

from meshwit.peer.mesh.peer_views import UNLINKED
from meshwit.peer.monitors.device_alerts import SLEPT_S
from tests.mesh.devices import Device, devices, open_mesh, wait_for, wait_until_all_know
from tests.netlab import Netlab, command, require_netlab

pytestmark = pytest.mark.processes

Mesh = tuple[Netlab, Device, Device]


@pytest.fixture(scope="module")
def shared_mesh(tmp_path_factory) -> Iterator[Mesh]:
    """Two devices; the home of the second one is on a small disk."""
    require_netlab()
    with devices(2, tmp_path_factory.mktemp("troubled")) as (lab, (first, second)):
        second.home.mkdir()
        command("mount", "-t", "tmpfs", "-o", "size=16m,mode=700", "tmpfs", str(second.home))
        try:
            open_mesh([first, second])
            yield lab, first, second
        finally:
            command("umount", "--lazy", str(second.home))


@pytest.fixture
def mesh(shared_mesh) -> Mesh:
    """The same, whole."""
    _, *both = shared_mesh
    for device in both:
        if device.peer is None:
            device.up()
    wait_until_all_know(both)
    return shared_mesh


def notices(device: Device) -> str:
    """What `meshwit peers` prints below its table."""
    return device.run("peers").stderr


@pytest.mark.long
def test_transfer_survives_mtu_black_hole(mesh, tmp_path):
    lab, first, second = mesh
    content = os.urandom(300_000)
    (tmp_path / "data.bin").write_bytes(content)
    (tmp_path / "read.wit").write_text('Job:Main() { Blob:data = Files.Read("data.bin"); }')
    lab.drop_large(second.host.index, 1300)
    try:
        job = first.run_ok("run", "--detach", str(tmp_path / "read.wit"), "--root", str(tmp_path)).split()[-1]
        first.run_ok("result", job, "--wait", "--out", str(tmp_path / "here"))
        second.run_ok("result", job, "--wait", "--out", str(tmp_path / "there"))
    finally:
        lab.join()
    assert [each.read_bytes() == content for each in (tmp_path / "there").iterdir()] == [True]


def test_kept_result_survives_cache_clearing(mesh, tmp_path):
    """The second device cannot keep the file: its home and its cache are on different disks."""
    _, first, second = mesh
    content = os.urandom(300_000)
    (tmp_path / "data.bin").write_bytes(content)
    (tmp_path / "read.wit").write_text('Job:Main() { Blob:data = Files.Read("data.bin"); }')
    job = first.run_ok("run", "--detach", str(tmp_path / "read.wit"), "--root", str(tmp_path)).split()[-1]
    first.run_ok("result", job, "--wait", "--out", str(tmp_path / "before"))
    (tmp_path / "data.bin").unlink()
    second.stop()
    for device in (first, second):
        # A running peer may write to its cache at any moment, so the folder is taken away in one step.
        shutil.rmtree(device.cache.rename(device.folder / "cleared"), ignore_errors=True)
        device.remember_scores()
    first.run_ok("result", job, "--out", str(tmp_path / "after"))
    assert [each.read_bytes() == content for each in (tmp_path / "after").iterdir()] == [True]


@pytest.mark.long
def test_live_member_without_link_is_reported(mesh):
    lab, first, second = mesh
    lab.drop_tcp(second.host.index)
    try:
        wait_for(lambda: UNLINKED in first.peers()["d1"]["note"], "it is noted", first, second, patience_s=90)
        wait_for(lambda: "connection: none to d1, though alive" in notices(first), "it is reported", first, second)
    finally:
        lab.join()
    wait_for(lambda: UNLINKED not in first.peers()["d1"]["note"], "the note ends", first, second, patience_s=90)
    wait_for(lambda: "connection:" not in notices(first), "the notice ends", first, second)


def test_a_device_that_slept_says_so(mesh):
    lab, _, second = mesh
    before = len(second.read_log())
    lab.freeze(second.peer.pid)
    try:
        time.sleep(SLEPT_S + 0.1)
    finally:
        lab.thaw(second.peer.pid)
    wait_for(lambda: "this device slept for" in second.read_log()[before:], "it is reported", second)


def test_vpn_capturing_local_network_is_reported(mesh):
    _, _, second = mesh
    ip = "ip", "-n", second.host.name
    command(*ip, "link", "add", "wg0", "type", "veth", "peer", "name", "veth0")
    try:
        command(*ip, "addr", "add", "10.99.0.2/24", "dev", "wg0")
        for name in ("wg0", "veth0"):
            command(*ip, "link", "set", name, "up")
        command(*ip, "route", "add", "10.77.0.0/29", "dev", "wg0")  # a part without hosts: links stay
        wait_for(lambda: "VPN: wg0 captures connections" in notices(second), "it is reported", second)
    finally:
        command(*ip, "link", "del", "wg0")
    wait_for(lambda: "VPN" not in notices(second), "the notice ends", second)


def test_peer_and_doctor_report_full_disk(mesh):
    _, _, second = mesh
    large, full = second.home / "large", f"disk: {second.home} is full"

    def fill() -> None:
        with large.open("ab", buffering=0) as file, suppress(OSError):
            while file.write(bytes(4096)):
                pass

    try:
        fill()
        wait_for(lambda: full in notices(second), "it is reported", second)
        second.stop()
        fill()  # a peer removes files when it ends
        output = second.run("doctor").stdout
        assert full in second.run("up", "--background").stderr
    finally:
        large.unlink()
    assert re.search(f"^fail +{re.escape(full)}", output, re.M), output
    assert "remove files that you do not need" in output and "give the folder to this user" not in output


def test_stopped_device_is_not_lost_after_restart(mesh):
    _, first, second = mesh
    second.stop()
    wait_for(lambda: first.peers()[second.name]["state"] == "left", "the goodbye", first)
    first.stop()
    first.up()
    wait_for(first.peers, "it answers", first)
    assert first.peers()[second.name]["state"] == "left"
