"""Addresses and NAT of simulated sites. A host without a router is on the one network 10.0.0.0/8."""

from functools import lru_cache
from ipaddress import IPv4Address, IPv4Network
from typing import Final, Literal

from simulations.hosts import Host

type RouterKind = Literal["public", "home", "loud", "symmetric"]
"""No NAT; NAT that preserves ports; the same, but it refuses instead of dropping; NAT with random ports."""

_FLAT: Final = IPv4Network("10.0.0.0/8")
_HOME: Final = IPv4Network("192.168.1.0/24")


class Router:
    """The router of a site. All sites behind NAT use the same private addresses."""

    def __init__(self, kind: RouterKind, number: int) -> None:
        self.kind = kind
        self.hosts: list[Host] = []
        self.network = IPv4Network(f"198.18.{number}.0/24") if kind == "public" else _HOME
        self.outside = IPv4Address(f"198.19.{number}.1")


class Routers(dict[str, Router]):
    """The routers by site, and the addresses that follow from them."""

    def __init__(self, hosts: list[Host]) -> None:
        super().__init__()
        self._hosts = hosts

    def network_of(self, host: Host) -> IPv4Network:
        """A host's local network."""
        return self[host.site].network if host.site in self else _FLAT

    def address_of(self, host: Host, seen_by: Host | None = None) -> str:
        """A host's own address, or the one that another host sees."""
        router = self.get(host.site)
        if router is None:
            return _flat_address(host.index)
        if seen_by is None or seen_by.site == host.site or router.kind == "public":
            return str(router.network[11 + router.hosts.index(host)])
        return str(router.outside)

    def host_at(self, address: str, source: Host) -> Host | None:
        """The host that receives what `source` sends to an address unasked."""
        if not self:
            return self._hosts[_flat_index(address)]
        visible = (each for each in self._hosts if each.site == source.site or self[each.site].kind == "public")
        return next((each for each in visible if self.address_of(each) == address), None)

    def refuses(self, address: str) -> bool:
        """True if a router answers connections to this address with a reset."""
        return any(each.kind == "loud" and str(each.outside) == address for each in self.values())

    def preserves_ports(self, host: Host) -> bool:
        """True if a host can punch."""
        return host.site in self and self[host.site].kind != "symmetric"


@lru_cache(maxsize=4096)
def _flat_address(index: int) -> str:
    return str(_FLAT[1 + index])


@lru_cache(maxsize=4096)
def _flat_index(address: str) -> int:
    return int(IPv4Address(address)) - int(_FLAT[1])
