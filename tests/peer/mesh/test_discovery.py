"""Peers on one network find each other by records that reveal nothing to others; floods are limited."""

import asyncio
import json
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from zeroconf import DNSAddress, DNSIncoming, DNSOutgoing, DNSQuestion

from meshwit.model.ids import mesh_id
from meshwit.peer.mesh.lan import discovery
from meshwit.peer.mesh.lan.discovery import Discovery, browse
from meshwit.peer.mesh.lan.interfaces import Interface, InterfaceKind
from meshwit.peer.mesh.lan.mdns_responder import CLOSE_LIMIT_S, Responder
from meshwit.peer.mesh.lan.sightings import (
    ADDRESSES_MAX,
    NEWS_BURST,
    SERVICE,
    SIGHTINGS_MAX,
    Sighting,
    Sightings,
    mesh_hash,
    read_sighting,
)
from tests.mesh.untidy_networks import ANNEX, LAN, VPN, plug, shared, vlans, wired
from tests.netlab import Host, Netlab, command, require_netlab
from tests.patience import PATIENCE_S, advance_clock, run_steadily

pytestmark = pytest.mark.also_in("lowest")

MESH = mesh_id(b"the mesh's public key")
HASH = mesh_hash(MESH)
INSTANCE = "0123456789abcdef" * 2
NAME = f"{INSTANCE}.{SERVICE}"
FIELDS = {b"m": HASH.encode()}


def sighting(number: int = 0, *hosts: str, port: int = 7723) -> Sighting:
    return Sighting(HASH, tuple((host, port) for host in hosts or ("10.0.0.1",)), port, f"{number:032x}")


# --- what a record says ------------------------------------------------------------------------------------------


def test_mesh_hash_is_stable_and_opaque():
    assert mesh_hash(MESH) == HASH
    assert mesh_hash(mesh_id(b"another")) != HASH
    assert len(HASH) == 20
    assert HASH not in MESH


def test_a_record_is_read_and_its_addresses_ordered():
    hosts = ["fe80::1%3", "fd00::1", "10.0.0.1", "fe80::2", "224.0.0.1", "0.0.0.0", "rubbish host", "10.0.0.1"]
    read = read_sighting(NAME, FIELDS, 7723, hosts)
    assert read == Sighting(HASH, (("10.0.0.1", 7723), ("fd00::1", 7723), ("fe80::1%3", 7723)), 7723, INSTANCE)
    many = read_sighting(NAME, FIELDS, 7723, [f"10.0.0.{each}" for each in range(1, 50)])
    assert many is not None
    assert len(many.addresses) == ADDRESSES_MAX


@pytest.mark.parametrize(
    ("name", "fields", "port", "hosts"),
    [
        (f"Ada's laptop.{SERVICE}", FIELDS, 7723, ["10.0.0.1"]),
        (f"{INSTANCE}._http._tcp.local.", FIELDS, 7723, ["10.0.0.1"]),
        (NAME, {}, 7723, ["10.0.0.1"]),
        (NAME, {b"m": None}, 7723, ["10.0.0.1"]),
        (NAME, {b"m": b"\xff" * 20}, 7723, ["10.0.0.1"]),
        (NAME, {b"m": b"0" * 2000}, 7723, ["10.0.0.1"]),
        (NAME, FIELDS, 0, ["10.0.0.1"]),
        (NAME, FIELDS, None, ["10.0.0.1"]),
        (NAME, FIELDS, 70_000, ["10.0.0.1"]),
        (NAME, FIELDS, 7723, ["fe80::1"]),
        (NAME, FIELDS, 7723, []),
    ],
)
def test_unknown_record_format_is_ignored(name, fields, port, hosts):
    assert read_sighting(name, fields, port, hosts) is None


@given(
    st.text(max_size=80),
    st.dictionaries(st.binary(max_size=4) | st.just(b"m"), st.none() | st.binary(max_size=40), max_size=4),
    st.none() | st.integers(),
    st.lists(st.text(max_size=40), max_size=12),
)
def test_record_parsing_never_raises(name, fields, port, hosts):
    for instance in (name, NAME):
        read_sighting(instance, fields, port, hosts)


# --- sightings ---------------------------------------------------------------------------------------------------


def test_peer_is_reported_once_per_address():
    seen = Sightings()
    assert seen.add(sighting(1), "4", 0) == sighting(1)
    assert seen.add(sighting(1), "4", 1) is None
    assert seen.add(sighting(1, "fd00::1"), "6", 1) == sighting(1, "10.0.0.1", "fd00::1")
    assert list(seen) == [sighting(1, "10.0.0.1", "fd00::1")]


def test_peer_is_lost_when_no_listener_hears_it():
    seen = Sightings()
    seen.add(sighting(1), "4", 0)
    seen.add(sighting(1), "6", 0)
    assert seen.remove(sighting(1).instance, "4") is None
    assert seen.remove(sighting(1).instance, "4") is None
    assert seen.remove(sighting(1).instance, "6") == sighting(1)
    assert seen.remove("nobody", "6") is None
    assert len(seen) == 0


def test_own_record_is_ignored():
    seen = Sightings()
    seen.ignore(sighting(1).instance)
    assert seen.add(sighting(1), "4", 0) is None
    assert len(seen) == 0


def test_network_change_reports_all_again():
    seen = Sightings()
    seen.add(sighting(1), "4", 0)
    seen.clear()
    assert seen.add(sighting(1), "4", 1) is not None


def test_flood_is_bounded_and_admits_real_peer():
    seen = Sightings()
    reported = [seen.add(sighting(number), "4", 0.001 * number) for number in range(5_000)]
    assert len(seen) == SIGHTINGS_MAX
    assert NEWS_BURST <= sum(each is not None for each in reported) < NEWS_BURST + 100
    assert seen.add(sighting(9_999), "4", 30) is not None


# --- the adapter -------------------------------------------------------------------------------------------------


def test_no_interfaces_is_reported_and_not_fatal():
    async def main() -> None:
        found: list[Sighting] = []
        alone = Discovery(found.append)
        await alone.start(survey=list)
        await alone.announce(HASH, 7723)
        assert "no interface" in alone.fault
        assert (alone.sightings, found) == ([], [])
        await alone.unannounce()
        await alone.close()
        await alone.close()

    asyncio.run(asyncio.wait_for(main(), 20))


def test_missing_interface_is_tolerated():
    async def main() -> None:
        gone = [Interface("eth9", InterfaceKind.REAL, ("203.0.113.77/24", "2001:db8::77/64"))]
        alone = Discovery(lambda _: None)
        await alone.start(survey=lambda: gone)
        await alone.announce(HASH, 7723)
        assert "203.0.113.77" in alone.fault
        await alone.close()
        assert await browse(0.05, survey=lambda: gone) == []

    asyncio.run(asyncio.wait_for(main(), 20))


def test_sockets_close_although_the_farewell_times_out():
    async def main() -> None:
        responder = Responder(4, lambda _: None, lambda _: None)
        await responder.open({"127.0.0.1": Interface("lo", InterfaceKind.LOOPBACK, ("127.0.0.1/8",))})
        await responder.announce(INSTANCE, INSTANCE, HASH, 7723)
        zeroconf = responder._zeroconf.zeroconf
        transports = [reader.transport for reader in zeroconf.engine.readers]
        closing = asyncio.create_task(responder.close())
        while zeroconf.registry.async_get_service_infos():
            await asyncio.sleep(0)
        advance_clock(CLOSE_LIMIT_S)
        await closing
        assert transports and all(each.is_closing() for each in transports)

    run_steadily(main())


PEER = """
import asyncio, json, sys
from meshwit.peer.mesh.lan.discovery import Discovery
from meshwit.peer.mesh.lan.interfaces import current_interfaces

def tell(*words):
    print(json.dumps(words), flush=True)

async def main():
    here = Discovery(
        lambda each: tell("found", each.mesh_hash, each.instance, each.addresses),
        lambda each: tell("lost", each.instance),
    )
    await here.start(current_interfaces)
    await here.announce(sys.argv[1], 7723)
    tell("up", here.fault)
    while (line := await asyncio.to_thread(sys.stdin.readline)) == "unannounce\\n":
        await here.unannounce()
    await here.close()
    tell("closed")

asyncio.run(main())
"""
BROWSER = """
import asyncio, json
from meshwit.peer.mesh.lan.discovery import browse
found = asyncio.run(browse(10, lambda each: True))
print(json.dumps([[each.mesh_hash, each.addresses] for each in found]))
"""
ENVIRONMENT = {"PYTHONPATH": str(Path(__file__).parents[3])}


class Running:
    """Discovery in its own process, on one host of the lab."""

    def __init__(self, host: Host, reported: str = HASH) -> None:
        self.process = host.popen(
            [sys.executable, "-c", PEER, reported],
            env=ENVIRONMENT,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        self.instances: set[str] = set()
        self._unread: list[list[Any]] = []

    def say(self, word: str) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(f"{word}\n")
        self.process.stdin.flush()

    def until(self, kind: str) -> list[Any]:
        """The next output of that kind; others that come before it are kept for later calls."""
        for place, words in enumerate(self._unread):
            if words[0] == kind:
                return self._unread.pop(place)
        limit = threading.Timer(PATIENCE_S, self.process.kill)
        limit.start()
        try:
            return self._read_until(kind)
        finally:
            limit.cancel()

    def _read_until(self, kind: str) -> list[Any]:
        assert self.process.stdout is not None
        for line in self.process.stdout:
            words: list[Any] = json.loads(line)
            if words[0] == "found":
                self.instances.add(words[2])
            if words[0] == kind:
                return words
            self._unread.append(words)
        raise AssertionError(f"ended without {kind!r}")


@pytest.fixture
def lab() -> Iterator[Netlab]:
    require_netlab()
    with Netlab(3) as made:
        yield made


def hosts_of(found: Sequence[Any]) -> list[str]:
    return [host for host, _ in found[3]]


@pytest.mark.processes
def test_addresses_are_announced_per_interface(tmp_path):
    """Linux lets one socket join the group on 20 interfaces. The listener's two networks lie on both sides of that."""
    many = [plug(0, ANNEX), shared("usb0"), shared("docker0"), plug(0, VPN), *vlans(0, 19), plug(0, LAN)]
    with wired([many, [plug(1, LAN)], [plug(2, ANNEX)]], tmp_path, ipv6=False) as (lab, _):
        Running(lab.host(0)).until("up")
        # A question from the port of mDNS is answered by multicast, and one from another port by unicast.
        for index, segment, port in ((1, LAN, 5353), (1, LAN, 0), (2, ANNEX, 5353), (2, ANNEX, 0)):
            question = DNSOutgoing(0, multicast=False, id_=index + port)  # zeroconf ignores a repeated packet
            question.add_question(DNSQuestion(SERVICE, 12, 1))
            with lab.host(index).entered(), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as asker:
                own = socket.inet_aton(plug(index, segment).host)
                asker.settimeout(PATIENCE_S)
                asker.bind(("", port))
                asker.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, own)
                asker.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, socket.inet_aton("224.0.0.251") + own)
                asker.sendto(question.packets()[0], ("224.0.0.251", 5353))
                hosts: list[str] = []
                while not hosts:
                    records = DNSIncoming(asker.recv(9000)).answers()
                    hosts = [socket.inet_ntoa(each.address) for each in records if isinstance(each, DNSAddress)]
            assert hosts == [plug(0, segment).host]


@pytest.mark.processes
def test_hosts_discover_each_other(lab):
    first, second = Running(lab.host(0)), Running(lab.host(1))
    assert (first.until("up"), second.until("up")) == (["up", ""], ["up", ""])
    for watcher, other in ((first, lab.host(1)), (second, lab.host(0))):
        # The record names no host, no user and no mesh: hash, port, addresses.
        _, reported, _, _ = found = watcher.until("found")
        assert reported == HASH
        assert hosts_of(found)[0] == other.address
    browsed = json.loads(lab.host(2).run([sys.executable, "-c", BROWSER], env=ENVIRONMENT))
    assert browsed[0][0] == HASH
    assert browsed[0][1][0][0] in {lab.host(0).address, lab.host(1).address}


@pytest.mark.processes
def test_hosts_lose_withdrawn_records_and_ignore_own(lab):
    first, second = Running(lab.host(0)), Running(lab.host(1))
    own = second.until("found")[2]
    other = first.until("found")[2]
    assert own != other
    second.say("unannounce")
    assert first.until("lost") == ["lost", other]
    second.say("close")
    second.until("closed")
    first.say("close")
    first.until("closed")
    assert own not in first.instances
    assert other not in second.instances


@pytest.mark.processes
def test_hosts_find_all_peers_of_one_device(lab):
    several = [Running(lab.host(0), str(number) * 20) for number in range(3)]
    watcher = Running(lab.host(1))
    meshes: set[str] = set()
    while len(meshes) < 3:
        meshes.add(watcher.until("found")[1])
    assert meshes == {"0" * 20, "1" * 20, "2" * 20}
    for device in several:
        while len(device.instances) < 3:
            device.until("found")


@pytest.mark.processes
def test_hosts_use_late_interface(lab):
    lab.cut(0)
    late, waiting = Running(lab.host(0)), Running(lab.host(1))
    waiting.until("up")
    late.until("up")
    lab.heal(0)
    assert lab.host(0).address in hosts_of(waiting.until("found"))
    assert lab.host(1).address in hosts_of(late.until("found"))


@pytest.mark.processes
def test_hosts_see_only_new_address_of_moved_peer(lab):
    watcher, moving = Running(lab.host(0)), Running(lab.host(1))
    moving.until("up")
    name = watcher.until("found")[2]
    lab.host(1).readdress("10.77.9.9")
    while set(hosts_of(found := watcher.until("found"))) & {lab.host(1).address, lab.host(1).address6}:
        pass
    assert "10.77.9.9" in hosts_of(found)
    assert found[2] == name


@pytest.mark.processes
def test_hosts_tolerate_packet_loss(lab):
    for index in (0, 1):
        lab.loss(index, 20)
    first, second = Running(lab.host(0)), Running(lab.host(1))
    first.until("found")
    second.until("found")


LISTENER = """
import socket, sys
listener = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
listener.settimeout(float(sys.argv[2]))
listener.bind(("", 5353))
membership = socket.inet_aton("224.0.0.251") + socket.inet_aton(sys.argv[1])
listener.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, membership)
print("ready", flush=True)
while not (datagram := listener.recv(9000))[2] & 0x80:  # a question
    pass
print(datagram.hex(), flush=True)
"""


@pytest.mark.processes
def test_hosts_keep_record_for_19_minutes(lab):
    """So long a peer that was killed stays listed; the default of mDNS is 75 minutes."""
    arguments = [sys.executable, "-c", LISTENER, lab.host(1).address, str(PATIENCE_S)]
    listener = lab.host(1).popen(arguments, stdout=subprocess.PIPE, text=True)
    assert listener.stdout is not None
    assert listener.stdout.readline() == "ready\n"
    Running(lab.host(0))
    records = DNSIncoming(bytes.fromhex(listener.stdout.readline())).answers()
    assert [each.ttl for each in records if each.name == SERVICE] == [1125]
    assert max(each.ttl for each in records) == 1125


@pytest.mark.processes
def test_hosts_scope_link_local_addresses(lab):
    """One peer is on the network, the other at the end of a direct cable; both have link-local addresses only."""
    here, near, direct = lab
    if here.address6 not in here.run(["ip", "addr"]):
        pytest.skip("no IPv6 here")
    command("ip", "-n", direct.name, "link", "delete", "eth0")
    command("ip", "-n", here.name, "link", "add", "eth1", "type", "veth", "peer", "name", "eth0", "netns", direct.name)
    for host, interface, number in ((here, "eth0", 1), (here, "eth1", 2), (near, "eth0", 3), (direct, "eth0", 4)):
        lines = [
            f"link set {interface} addrgenmode none",
            f"addr flush dev {interface}",
            f"link set {interface} up",
            f"addr add fe80::{number}/64 dev {interface} nodad",
        ]
        command("ip", "-n", host.name, "-batch", "-", text="\n".join(lines))
    zones = {each["ifname"]: each["ifindex"] for each in json.loads(here.run(["ip", "-json", "link"]))}

    watcher = Running(here)
    Running(near, "3" * 20)
    Running(direct, "4" * 20)
    seen = {}
    while len(seen) < 2:
        found = watcher.until("found")
        seen[found[1]] = hosts_of(found)
    assert seen == {"3" * 20: [f"fe80::3%{zones['eth0']}"], "4" * 20: [f"fe80::4%{zones['eth1']}"]}


HOLDER = """
import socket
holder = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
holder.bind(("", 5353))
print("ready", flush=True)
input()
"""


@pytest.mark.processes
def test_exclusive_port_conflict_is_reported(lab):
    pipes: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    holder = lab.host(0).popen([sys.executable, "-c", HOLDER], **pipes)
    assert holder.stdout is not None
    assert holder.stdout.readline() == b"ready\n"
    peer = Running(lab.host(0))
    assert lab.host(0).address in peer.until("up")[1]
    peer.say("close")
    peer.until("closed")


def test_polling_finds_new_interfaces(monkeypatch):
    """The interfaces are read again and again; changes take effect without a restart."""
    monkeypatch.setattr(discovery, "LOOK_EVERY_S", 0.01)
    asked: list[int] = []

    def survey() -> list[Interface]:
        asked.append(1)
        return [] if len(asked) < 3 else [Interface("eth9", InterfaceKind.REAL, ("203.0.113.77/24",))]

    async def main() -> None:
        here = Discovery(lambda _: None)
        await here.start(survey)
        assert here.interfaces == ()
        while not here.interfaces:
            await asyncio.sleep(0.01)
        await here.close()

    asyncio.run(asyncio.wait_for(main(), 20))
