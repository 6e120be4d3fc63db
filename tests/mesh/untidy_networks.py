"""Networks as studios have them: a model that says who reaches whom, and namespaces that are wired like it."""

import random
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from tests.mesh.devices import Device, devices
from tests.netlab import Netlab, command

INTERFACES_MAX = 24
LAN, ANNEX, FAR, VPN = "lan", "annex", "far", "vpn"
"""Segments. A router joins `LAN` and `FAR`; nothing else is routed."""
_PREFIXES = {LAN: "192.168.1", ANNEX: "192.168.2", FAR: "192.168.3", VPN: "100.64.0"}
_SHARED = {"proton0": "10.2.0.2/32", "usb0": "10.55.0.1/24", "docker0": "172.17.0.1/16"}


class Port(NamedTuple):
    """An interface. Without a segment, its cable leads nowhere."""

    name: str
    address: str
    segment: str = ""

    @property
    def host(self) -> str:
        return self.address.partition("/")[0]


Ports = Sequence[Port]
"""The interfaces of one host, in the order of their creation."""


def plug(index: int, segment: str, name: str = "") -> Port:
    """The interface of a host on a segment."""
    usual = {LAN: "eth0", ANNEX: "eth1", FAR: "eth0", VPN: "wg0"}
    return Port(name or usual[segment], f"{_PREFIXES[segment]}.{10 + index}/24", segment)


def shared(name: str) -> Port:
    """An interface that has the same address on every host."""
    return Port(name, _SHARED[name])


def vlans(index: int, count: int) -> list[Port]:
    """Interfaces on networks that no other host has."""
    return [Port(f"vlan{number}", f"10.{100 + index}.{number}.1/24") for number in range(1, count + 1)]


def segments(ports: Ports) -> set[str]:
    return {each.segment for each in ports} - {""}


def are_neighbours(one: Ports, other: Ports) -> bool:
    """True if two hosts share a network that is no VPN."""
    return bool(segments(one) & segments(other) - {VPN})


def routes(source: Ports, target: Ports) -> list[str]:
    """The addresses at which one host reaches another."""
    reached = segments(source)
    if reached & {LAN, FAR}:
        reached |= {LAN, FAR}
    return [each.host for each in target if each.segment in reached]


def draw_host(rng: random.Random, index: int, connected: Sequence[str], common: Sequence[str]) -> list[Port]:
    """A host on these segments, with the `common` shared interfaces and some of its own, in any order."""
    names = {LAN: ["eth0", "wlan0", "eth0.10"], VPN: ["wg0", "tailscale0"]}
    ports = [plug(index, each, rng.choice(names.get(each, [""]))) for each in connected]
    ports += [shared(name) for name in common]
    if rng.random() < 0.3:  # looks like a common network, but is none
        ports.append(Port("eth2", f"192.168.56.{10 + index}/24"))
    ports += vlans(index, max(0, rng.choice([1, 4, 14, INTERFACES_MAX, INTERFACES_MAX]) - len(ports)))
    rng.shuffle(ports)
    if rng.random() < 0.5:
        ports.sort(key=lambda each: bool(each.segment))
    return ports


def draw_common(rng: random.Random) -> list[str]:
    """The names of the shared interfaces of a network."""
    return [name for name in _SHARED if rng.random() < 0.6]


@contextmanager
def wired(hosts: Sequence[Ports], folder: Path, *, ipv6: bool = True) -> Iterator[tuple[Netlab, list[Device]]]:
    """Devices with these interfaces. The router silently drops what it cannot deliver, as the internet does."""
    router = [Port("eth0", f"{_PREFIXES[LAN]}.1/24", LAN), Port("eth1", f"{_PREFIXES[FAR]}.1/24", FAR)]
    with devices(len(hosts) + 1, folder) as (lab, made):
        lines = [f"link add {name} up type bridge mcast_snooping 0" for name in _PREFIXES]
        _batch(lab.switch, lines)
        for host, ports in zip(lab, [*hosts, router], strict=True):
            settings = f"echo {int(not ipv6)} > /proc/sys/net/ipv6/conf/default/disable_ipv6 || true"
            host.run(["sh", "-c", f"{settings}; echo {int(ports is router)} > /proc/sys/net/ipv4/ip_forward"])
            _batch(host.name, ["link delete eth0"])
            connect(lab, host.index, ports)
            gateways = [each.host for each in router if each.segment in segments(ports)]
            default = ["blackhole default"] if ports is router else [f"default via {each}" for each in gateways]
            _batch(host.name, [f"route add {each}" for each in default])
        yield lab, made[:-1]


def connect(lab: Netlab, index: int, ports: Ports) -> None:
    """Gives a host more interfaces."""
    host, outer, inner = lab.host(index), [], []
    for port in ports:
        cable = f"p{index}-{port.name}"
        outer.append(f"link add {cable} up type veth peer name {port.name} netns {host.name}")
        outer += [f"link set {cable} master {port.segment}"] if port.segment else []
        inner += [f"addr add {port.address} dev {port.name}", f"link set {port.name} up"]
    _batch(lab.switch, outer)
    _batch(host.name, inner)


def uses_vpn(device: Device, other: Ports) -> bool:
    """True if the kernel of a device has a TCP connection to the VPN address of another host."""
    hosts = [each.host for each in other if each.segment == VPN]
    return any(device.host.run(["ss", "-Htn", "state", "established", "dst", host]).strip() for host in hosts)


def _batch(namespace: str, lines: Sequence[str]) -> None:
    command("ip", "-n", namespace, "-batch", "-", text="\n".join(lines))
