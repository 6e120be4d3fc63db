"""Selects the network interfaces of this device that lead to other devices, and says why the others do not.

Real interfaces are recognised by their names, as systems and virtual networks assign them: no better sign exists on all
systems. People name bridges as they like, also those of containers; on Linux a bridge is real if a real interface is
part of it. If no real interface is up, the next best kind is used: a Hyper-V switch (it takes over the address of the
real adapter that it is bridged with), then other virtual networks, then loopback, over which peers of one device find
each other. Names in `MESHWIT_INTERFACES` override all this.
"""

import enum
import ipaddress
import os
import re
import time
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import lru_cache
from typing import Any, Final, Protocol

import msgspec
import psutil

from meshwit.peer.transport.addresses import ADDRESSES_MAX
from meshwit.system import SYSTEM

VARIABLE: Final = "MESHWIT_INTERFACES"
"""Comma-separated names or addresses of the interfaces to use."""

type IpAddress = ipaddress.IPv4Address | ipaddress.IPv6Address
type IpNetwork = ipaddress.IPv4Network | ipaddress.IPv6Network


class InterfaceKind(enum.IntEnum):
    """The kind of an interface, by its name; lower ones are preferred."""

    REAL = 0
    SWITCH = 1
    VIRTUAL = 2
    LOOPBACK = 3
    VPN = 4
    BLUETOOTH = 5
    SPECIAL = 6


_WHAT: Final = {
    InterfaceKind.REAL: "a real interface",
    InterfaceKind.SWITCH: "a virtual switch of Hyper-V",
    InterfaceKind.VIRTUAL: "a virtual network of this device",
    InterfaceKind.LOOPBACK: "loopback: it leads nowhere else",
    InterfaceKind.VPN: "a VPN: it carries no multicast",
    InterfaceKind.BLUETOOTH: "Bluetooth",
    InterfaceKind.SPECIAL: "an interface that the system keeps for itself",
}
_KINDS: Final = (
    (InterfaceKind.LOOPBACK, r"lo\d*|loopback.*|.*loopback adapter.*"),
    (InterfaceKind.BLUETOOTH, r"bnep\d+|pan\d+|bluetooth.*"),
    (
        InterfaceKind.VPN,
        r"utun\d+|tun\d*|tap\d*|wg\d*|wg-.*|ppp\d+|ipsec\d+|tailscale.*|zt\w+|zerotier.*|nordlynx.*|nordvpn.*|proton.*"
        r"|openvpn.*|.*tap-windows.*|.*wintun.*|wireguard.*|.*vpn.*|nebula\d*|hamachi.*|ham\d+|cloudflare.*|netbird.*",
    ),
    (
        InterfaceKind.SPECIAL,
        r"awdl\d+|llw\d+|anpi\d+|gif\d+|stf\d+|xhc\d+|sit\d+|gre\d+|gretap\d+|erspan\d+|ip6tnl\d+|tunl\d+|ip_vti\d+"
        r"|ip6_vti\d+|dummy\d+|ifb\d+|nlmon\d+|teql\d+|isatap.*|teredo.*|6to4.*|local area connection\* \d+"
        r"|.*wi-fi direct.*|(?:v4-|r_)?rmnet.*|(?:v4-)?ccmni\d+|p2p0|p2p-.*",
    ),
    (
        InterfaceKind.VIRTUAL,
        r"docker.*|br-[0-9a-f]{12}|veth(?!ernet).*|virbr.*|vnet\d+|vmnet\d+|vmenet\d+|bridge1\d\d|vboxnet\d+|.*virtualbox.*|.*vmware.*"
        r"|lxcbr\d+|lxdbr\d+|lxc.*|incusbr.*|podman\d+|cni\d+|cni-.*|flannel.*|cali.*|cilium.*|kube-.*|nerdctl\d+"
        r"|vethernet \((?:default switch|wsl.*|nat|docker.*)\)|waydroid\d+|anbox\d+",
    ),
    (InterfaceKind.SWITCH, r"vethernet.*"),
)
_parse_interface: Final = lru_cache(maxsize=256)(ipaddress.ip_interface)
_PATTERNS: Final = tuple((kind, re.compile(pattern, re.IGNORECASE)) for kind, pattern in _KINDS)


class Interface(msgspec.Struct, frozen=True):
    """One network interface.

    Attributes:
        name: given by the system.
        kind: derived from the name.
        addresses: with prefix lengths, `192.168.1.7/24`; IPv4 first, link-local IPv6 last and with its zone if the
            system reports it (`fe80::1%eth0/64`).
        skipped: the reason why the interface is not used; empty if it is.
    """

    name: str
    kind: InterfaceKind
    addresses: tuple[str, ...] = ()
    skipped: str = ""

    @property
    def hosts(self) -> tuple[str, ...]:
        """The addresses without prefix lengths."""
        return tuple(each.rsplit("/", 1)[0] for each in self.addresses)


class SystemAddress(Protocol):
    """An address as psutil reports it."""

    @property
    def address(self) -> str: ...
    @property
    def netmask(self) -> str | None: ...


class SystemStats(Protocol):
    """The state of an interface as psutil reports it."""

    @property
    def isup(self) -> bool: ...


def kind_of(name: str) -> InterfaceKind:
    """The kind of an interface, by its name."""
    return next((kind for kind, pattern in _PATTERNS if pattern.fullmatch(name)), InterfaceKind.REAL)


def select_interfaces(
    addresses: Mapping[str, Sequence[SystemAddress]],
    stats: Mapping[str, SystemStats],
    only: Iterable[str] = (),
    inner_bridges: Collection[str] = (),
) -> list[Interface]:
    """All interfaces; each skipped one has the reason.

    Args:
        addresses, stats: results of `psutil.net_if_addrs` and `psutil.net_if_stats`.
        only: names or addresses of the only interfaces to use; empty for a free choice.
        inner_bridges: names of bridges that lead to containers and virtual machines only.
    """
    wanted = {each.strip().lower() for each in only} - {""}
    found = [
        Interface(name, InterfaceKind.VIRTUAL if name in inner_bridges else kind_of(name), _addresses(assigned))
        for name, assigned in addresses.items()
    ]
    faults = {each.name: _why_unusable(each, stats.get(each.name)) for each in found}
    if wanted:
        chosen = {each.name for each in found if wanted & {each.name.lower(), *each.hosts}}
        reason = f"not among {VARIABLE}"
    else:
        kinds = [each.kind for each in found if not faults[each.name] and each.kind <= InterfaceKind.LOOPBACK]
        best = min(kinds, default=InterfaceKind.REAL)
        chosen = {each.name for each in found if each.kind == best}
        reason = ""
    return [
        msgspec.structs.replace(
            interface,
            skipped=faults[interface.name] or ("" if interface.name in chosen else reason or _WHAT[interface.kind]),
        )
        for interface in found
    ]


def usable_interfaces(
    addresses: Mapping[str, Sequence[SystemAddress]],
    stats: Mapping[str, SystemStats],
    only: Iterable[str] = (),
) -> list[Interface]:
    """The interfaces on which to look for peers, as `select_interfaces` selects them."""
    return [each for each in select_interfaces(addresses, stats, only) if not each.skipped]


def current_interfaces() -> list[Interface]:
    """All interfaces of this device now, as `select_interfaces` selects them with `MESHWIT_INTERFACES`."""
    try:
        addresses = psutil.net_if_addrs()
    except OSError, psutil.Error:  # an interface disappeared during the call
        return []
    try:
        stats = psutil.net_if_stats()
    except OSError, psutil.Error:  # Android denies it; an interface with an address then counts as up
        stats = {}
    return select_interfaces(addresses, stats, configured_names(), inner_bridges(addresses))


def inner_bridges(names: Iterable[str]) -> frozenset[str]:
    """The given interfaces that are bridges without a real interface; empty if the system does not report this."""
    found = set()
    for name in names:
        ports = SYSTEM.bridge_ports(name)
        if ports is not None and all(kind_of(port) is not InterfaceKind.REAL for port in ports):
            found.add(name)
    return frozenset(found)


def own_hosts() -> frozenset[str]:
    """All current addresses of this device, on interfaces up or down; empty if unavailable."""
    try:
        found = psutil.net_if_addrs()
    except OSError, psutil.Error:
        return frozenset()
    return frozenset(host.rsplit("/", 1)[0] for each in found.values() for host in _addresses(each))


def configured_names() -> list[str]:
    """The names in `MESHWIT_INTERFACES`."""
    return [each.strip() for each in os.environ.get(VARIABLE, "").split(",") if each.strip()]


def reachable_addresses(interfaces: Iterable[Interface]) -> list[str]:
    """Addresses at which others may reach this device: of the interfaces in use, then of VPNs, without link-local IPv6.

    A link-local address names another interface on every device: only a peer that receives it on the link knows which.
    Of too many addresses, the first ones of each interface stay.
    """
    found = list(interfaces)
    inner = [each for each in found if not each.skipped]
    outer = [each for each in found if each.kind is InterfaceKind.VPN and each.addresses and each not in inner]
    ranks = {
        host: rank
        for each in (*inner, *outer)
        for rank, host in enumerate(each.hosts)
        if not (":" in host and ip_address(host).is_link_local)
    }
    kept = sorted(ranks, key=ranks.__getitem__)[:ADDRESSES_MAX]
    return [host for host in ranks if host in kept]


def prefer_lan(host: str, interfaces: Iterable[Interface] | None = None) -> str:
    """One of this device's addresses; but if it belongs to a VPN, which neighbours cannot reach, one on the LAN."""
    found = list(current_interfaces() if interfaces is None else interfaces)
    if not any(each.kind is InterfaceKind.VPN and each.skipped and host in each.hosts for each in found):
        return host
    local = (each for each in found if not each.skipped and each.kind is not InterfaceKind.LOOPBACK)
    return next((other for each in local for other in each.hosts if ":" not in other), host)


def networks(interfaces: Iterable[Interface]) -> list[IpNetwork]:
    """The networks of this device, loopback and VPNs included, link-local IPv6 excluded."""
    found = [_parse_interface(text) for each in interfaces for text in each.addresses if "%" not in text]
    return [each.network for each in found if not (each.version == 6 and each.is_link_local)]


def local_networks() -> list[IpNetwork]:
    """The networks of this device without VPNs, at most a second old: strangers can cause many calls."""
    return _local_networks(int(time.monotonic()))


def forget_local_networks() -> None:
    """Makes `local_networks` current after a change. A link keeps the route that it was given when it opened."""
    _local_networks.cache_clear()


@lru_cache(maxsize=1)
def _local_networks(_second: int) -> list[IpNetwork]:
    return networks(each for each in current_interfaces() if each.kind is not InterfaceKind.VPN)


def ip_address(text: str) -> IpAddress:
    """The address without its zone. Raises ValueError."""
    return ipaddress.ip_address(text.split("%")[0])


def _why_unusable(interface: Interface, stats: Any) -> str:
    if stats is not None and not stats.isup:
        return "down, or no cable"
    if not interface.addresses:
        return "has no address"
    return ""


def _addresses(found: Sequence[SystemAddress]) -> tuple[str, ...]:
    """Addresses with prefix lengths: IPv4 first; link-local ones last, since they need zones."""
    ranked: list[tuple[tuple[bool, int], str]] = []
    for listed_address in found:
        try:
            address = ip_address(listed_address.address)
        except ValueError:
            continue  # a hardware address
        if address.is_unspecified or address.is_multicast:
            continue
        prefix = _prefix(address, listed_address.netmask)
        rank = address.is_link_local, address.version
        ranked.append((rank, f"{listed_address.address}/{prefix}"))
    return tuple(text for _, text in sorted(ranked, key=lambda each: each[0]))


def _prefix(address: IpAddress, netmask: str | None) -> int:
    """The prefix length; a usual one if the system reports none (Windows, IPv6)."""
    try:
        return int(ipaddress.ip_address(netmask or "")).bit_count()
    except ValueError:
        return 24 if address.version == 4 else 64
