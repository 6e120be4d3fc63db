"""`doctor` names every reason why devices do not see each other, with its remedy."""

import asyncio
import json
import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from meshwit.model.ids import mesh_id
from meshwit.peer.control.api import Finding, MeshView, PeerView
from meshwit.peer.control.views import NetworkView
from meshwit.peer.mesh.doctor.diagnosis import CLOCK_MIN_S, DialOutcome, Observations, SightedPeer, diagnose_network
from meshwit.peer.mesh.doctor.network_checks import diagnose, observe
from meshwit.peer.mesh.lan.interfaces import VARIABLE, Interface, InterfaceKind
from meshwit.peer.mesh.lan.sightings import Sighting, mesh_hash
from meshwit.peer.mesh.peer_views import FULL_DISK
from tests.netlab import Netlab, load_filters, require_netlab
from tests.selection import skip_as_not_applicable

REAL = Interface("eth0", InterfaceKind.REAL, ("192.168.1.7/24", "fd00::7/64"))
VPN = Interface("tun0", InterfaceKind.VPN, ("10.9.0.2/24",), "a VPN: it carries no multicast")
DOCKER = Interface("docker0", InterfaceKind.VIRTUAL, ("172.17.0.1/16",))
LOOPBACK = Interface("lo", InterfaceKind.LOOPBACK, ("127.0.0.1/8",))
OWN = mesh_hash(mesh_id(b"own"))
OTHER = mesh_hash(mesh_id(b"other"))
DEN = ("192.168.1.8", 7723)
WELL = Observations(
    running=True,
    interfaces=(REAL,),
    multicast={"192.168.1.7": ""},
    port=7723,
    own_port={"192.168.1.7": DialOutcome.ANSWERED},
    own_mesh=OWN,
    own_mesh_name="ada's",
    peers_alive=3,
    clock_s=CLOCK_MIN_S + 1000,
    version="0.1.0",
    home="/home/ada/.config/meshwit",
)


def changed(**fields: object) -> Observations:
    return Observations(**{**{name: getattr(WELL, name) for name in WELL.__struct_fields__}, **fields})


def seen(dialled: DialOutcome, mesh: str = OWN) -> tuple[SightedPeer, ...]:
    return (SightedPeer(Sighting(mesh, (DEN,), 7723, "0" * 32), {DEN: dialled}),)


def problems(observed: Observations) -> list[Finding]:
    return [each for each in diagnose_network(observed) if each.state != "ok"]


def test_a_full_disk_is_reported_once_and_so_is_that_of_a_member():
    full = Finding(state="fail", what="disk: /tmp is full")
    assert problems(changed(full_disks=(full,), notices=(full,))) == problems(changed(full_disks=(full,))) == [full]
    (finding,) = problems(changed(peers=(PeerView(name="den", note=FULL_DISK), PeerView(name="attic"))))
    assert finding.what == "disk: full on den" and "MESHWIT_SCRATCH" in finding.do


def test_healthy_device_has_no_hints():
    assert problems(WELL) == []
    assert [each.what.split(":")[0] for each in diagnose_network(WELL)] == [
        *("peer", "configuration", "interfaces", "multicast", "port", "other device", "clock"),
    ]


@pytest.mark.parametrize(
    ("fields", "state", "what", "do"),
    [
        ({"running": False}, "fail", "not running", "meshwit up"),
        ({"home_fault": "Permission denied"}, "fail", "cannot be written", "MESHWIT_HOME"),
        ({"open_keys": ("/h/key.pem",)}, "fail", "/h/key.pem can be read by other users", "chmod 600 '/h/key.pem'"),
        ({"interfaces": ()}, "fail", "none leads to other devices", "connect"),
        ({"interfaces": (LOOPBACK,)}, "fail", "none leads to other devices", "connect"),
        ({"interfaces": (LOOPBACK, VPN)}, "fail", "none leads to other devices", "--peer HOST"),
        ({"interfaces": (DOCKER,)}, "warn", "only docker0 (172.17.0.1) is in use", VARIABLE),
        (
            {"interfaces": (Interface("eth0", InterfaceKind.REAL, ("10.0.0.1/8",), f"not among {VARIABLE}"),)},
            *("fail", f"none is named as {VARIABLE} says", "correct"),
        ),
        (
            {"interfaces": (Interface("eth0", InterfaceKind.REAL, ("169.254.3.4/16", "fe80::1%eth0/64")),)},
            *("warn", "a self-assigned address", "router"),
        ),
        ({"multicast": {"192.168.1.7": "dropped"}}, "fail", "multicast: none from 192.168.1.7", "5353"),
        ({"discovery_fault": "port taken"}, "fail", "mDNS did not start", "--peer HOST"),
        ({"own_port": {"192.168.1.7": DialOutcome.SILENT}}, "fail", "7723 does not answer on 192.168.1.7", "firewall"),
        ({"default_port_fault": "in use"}, "warn", "7723 is taken", "name the port"),
        (
            {"seen": seen(DialOutcome.SILENT)},
            "fail",
            "192.168.1.8:7723 is seen, but does not answer",
            "client isolation",
        ),
        ({"seen": seen(DialOutcome.UNREACHABLE)}, "fail", "192.168.1.8:7723 is seen, but does not answer", "isolation"),
        ({"seen": seen(DialOutcome.REFUSED)}, "warn", "nothing is listening there", "meshwit up"),
        ({"peers_alive": 1}, "warn", "none is seen by mDNS", "--peer HOST"),
        ({"peers_alive": 1, "seen": seen(DialOutcome.ANSWERED, OTHER)}, "warn", "another mesh", "meshwit leave"),
        ({"clock_s": 0.0}, "fail", "years behind", "set the clock"),
        ({"newest_file_s": CLOCK_MIN_S + 9000}, "warn", "went back by 133 minutes", "set the clock"),
        ({"macos": 15, "peers_alive": 1}, "warn", "local network: macOS 15", "Privacy & Security"),
    ],
)
def test_each_problem_has_hint(fields, state, what, do):
    (finding,) = [each for each in problems(changed(**fields)) if what in each.what]
    assert finding.state == state
    assert do in finding.do
    assert finding.why


@pytest.mark.parametrize(
    ("fields", "advice"),
    [
        ({"own_mesh": "", "running": False}, "member: meshwit up --peer HOST"),
        ({}, "meshwit leave, then meshwit up --peer HOST"),
        ({"has_met_members": True}, "meshwit down, then meshwit up --peer HOST"),
    ],
)
def test_advice_without_multicast_depends_on_the_membership(fields, advice):
    found = problems(changed(multicast={"192.168.1.7": "dropped"}, peers_alive=1, **fields))
    assert any(each.do.endswith(advice) for each in found)


def test_firewall_matters_only_with_missing_peer():
    assert problems(changed(macos=15)) == problems(changed(macos=14, peers_alive=3)) == []
    assert problems(changed(firewalls=("ufw", "firewalld", "Windows", "macOS", "nftables"))) == []
    named = [each for each in problems(changed(firewalls=("ufw",), peers_alive=1)) if "ufw" in each.what]
    assert "sudo ufw allow 7723" in named[0].do
    assert any(
        "nftables" in finding.what
        for finding in problems(changed(firewalls=("nftables",), seen=seen(DialOutcome.SILENT)))
    )


def test_benign_differences_are_not_problems():
    observed = changed(
        other_meshes=("bob's",),
        seen=seen(DialOutcome.ANSWERED, OTHER),
        versions={"den": "9.0"},
        port=7724,
        interfaces=(Interface("eth0", InterfaceKind.REAL, ("192.168.1.7/24",)),),
    )
    assert problems(observed) == []
    texts = [each.what for each in diagnose_network(observed)]
    for part in ("bob's", "den has 9.0", "7724 instead of 7723", "IPv6: not available"):
        assert any(part in text for text in texts)


def test_failures_come_first():
    states = [each.state for each in diagnose_network(changed(home_fault="full", firewalls=("ufw",), peers_alive=1))]
    assert states == sorted(states, key=("fail", "warn", "ok").index)


@pytest.fixture
def loopback(monkeypatch):
    """Nothing leaves this device: only loopback is examined, and no peer is looked for."""
    monkeypatch.setenv("MESHWIT_INTERFACES", "127.0.0.1")
    monkeypatch.setenv("MESHWIT_MULTICAST", "off")


@pytest.mark.processes
@pytest.mark.usefixtures("loopback")
def test_a_device_without_a_peer_is_examined(tmp_path):
    """The real checks, on whatever device this runs: the findings vary, a good end does not."""
    findings = asyncio.run(asyncio.wait_for(diagnose(tmp_path / "new", None), 20))
    assert any("not running" in each.what for each in findings)
    assert not any(each.what.startswith("configuration") for each in findings if each.state != "ok")


@pytest.mark.processes
@pytest.mark.usefixtures("loopback")
def test_checks_running_peer_and_default_port(tmp_path):
    async def main() -> None:
        server = await asyncio.start_server(lambda _, writer: writer.close(), "0.0.0.0", 0)
        async with server:
            port = server.sockets[0].getsockname()[1]
            mesh = MeshView(name="ada's", id=mesh_id(b"own"), port=port, peers_alive=2, me=PeerView(version="0.1.0"))
            peers = [PeerView(name="den", version="0.2.0"), PeerView(me=True)]
            observed = await observe(tmp_path, mesh, peers)
        assert observed.running
        assert observed.own_mesh == OWN
        assert set(observed.own_port.values()) <= {DialOutcome.ANSWERED}
        assert observed.versions == {"den": "0.2.0"}

    asyncio.run(asyncio.wait_for(main(), 20))


@pytest.mark.processes
@pytest.mark.usefixtures("loopback")
@pytest.mark.skipif(os.name != "posix", reason="modes of files are POSIX's")
def test_detects_readable_key_and_future_time(tmp_path):
    profile = tmp_path / "peers" / "1"
    profile.mkdir(parents=True)
    key = profile / "key.pem"
    key.write_bytes(b"")
    key.chmod(0o644)
    os.utime(key, (4e9, 4e9))
    observed = asyncio.run(asyncio.wait_for(observe(tmp_path, None), 20))
    assert observed.open_keys == (str(key),)
    assert observed.newest_file_s == 4e9


ENVIRONMENT = {"PYTHONPATH": str(Path(__file__).parents[3])}
EXAMINE = """
import asyncio, json, sys, msgspec
from pathlib import Path
from meshwit.peer.control.api import MeshView
from meshwit.peer.mesh.doctor.network_checks import diagnose
print(msgspec.json.encode(asyncio.run(diagnose(Path(sys.argv[1]), None))).decode())
"""
ANNOUNCE = """
import asyncio, sys
from meshwit.peer.mesh.lan.discovery import Discovery
async def main():
    discovery = Discovery(lambda _: None)
    await discovery.start()
    await discovery.announce("0" * 20, 7723)
    server = await asyncio.start_server(lambda _, writer: writer.close(), "0.0.0.0", 7723)
    print("ready", flush=True)
    await server.serve_forever()
asyncio.run(main())
"""


@pytest.mark.processes
def test_firewall_differs_from_client_isolation(tmp_path):
    """First multicast is blocked here; then a device is seen that accepts no connections."""
    require_netlab()

    def examine(lab: Netlab) -> list[str]:
        found = json.loads(lab.host(0).run([sys.executable, "-c", EXAMINE, str(tmp_path)], env=ENVIRONMENT))
        return [each["what"] for each in found if each.get("state", "ok") != "ok" and "peer: " not in each["what"]]

    with Netlab(2) as lab:
        lab.block_multicast(0)
        assert "multicast: none from 10.77.0.10" in examine(lab)
        lab.block_multicast(0, blocked=False)
        other = lab.host(1).popen([sys.executable, "-c", ANNOUNCE], env=ENVIRONMENT, stdout=subprocess.PIPE)
        assert other.stdout is not None
        assert other.stdout.readline() == b"ready\n"
        assert examine(lab) == []
        chain = "table inet closed { chain input { type filter hook input priority 1; tcp dport 7723 drop; }; }"
        load_filters(lab.host(1).name, chain)
        assert any("is seen, but does not answer" in each for each in examine(lab))


@pytest.mark.processes
@pytest.mark.usefixtures("loopback")
def test_a_taken_default_port_is_noticed(tmp_path):
    with socket.socket() as other:
        try:
            other.bind(("0.0.0.0", 7723))
            other.listen()
        except OSError:
            skip_as_not_applicable("port 7723 is in use on this device")
        observed = asyncio.run(asyncio.wait_for(observe(tmp_path, None), 20))
    assert observed.default_port_fault


@pytest.mark.parametrize(("alive", "mesh", "is_named"), [(1, OWN, True), (2, OWN, False), (1, OTHER, False)])
def test_small_mtu_is_reported_if_member_replies(alive, mesh, is_named):
    observed = changed(lost=("den",), peers_alive=alive, seen=seen(DialOutcome.ANSWERED, mesh))
    assert any("MTU" in each.why for each in problems(observed)) is is_named


@pytest.mark.parametrize("interfaces", [(LOOPBACK, VPN), (DOCKER,)])
def test_no_finding_denies_a_link_that_exists(interfaces):
    peers = (PeerView(name="den", route="direct", address="10.9.0.3:7723"),)
    network = NetworkView(proven=["10.9.0.2:7723"], mapping_error="no router answers")
    observed = changed(interfaces=interfaces, peers=peers, network=network)
    assert problems(observed) == [] and "no peer is running" not in str(diagnose_network(observed))


def test_offline_device_has_no_nat_or_multicast_finding():
    report = str(diagnose_network(changed(interfaces=(LOOPBACK,), multicast={"127.0.0.1": ""}, peers_alive=1)))
    assert "none leads" in report and "NAT" not in report and "multicast: works" not in report
