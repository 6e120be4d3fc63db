"""Track how other sites see this device, and at which addresses they can dial it. Core.

An **outside** host is where this device's connections appear to come from. A **public** address accepts connections:
its owner declared it, the router mapped it, or a member at another site proved it by dialling back.
"""

import ipaddress
from collections.abc import Iterable, Sequence
from typing import Final

from meshwit.model.ids import PeerId
from meshwit.peer.transport.addresses import Address, is_private
from meshwit.peer.transport.nat.messages import PUBLIC_MAX

_OBSERVERS_MAX: Final = 64


class Reachability:
    """This device's outside hosts and public addresses.

    Attributes:
        declared: addresses from `--public-address`.
        mapped: the address that the router forwards here, if any.
        proven: for each proven address, the member that dialled it.
        is_checked: a member has tried to dial back since the last move.
    """

    def __init__(self) -> None:
        self.declared: tuple[Address, ...] = ()
        self.mapped: Address | None = None
        self.proven: dict[Address, PeerId] = {}
        self.is_checked = False
        self._observed: dict[PeerId, str] = {}

    @property
    def public(self) -> tuple[Address, ...]:
        """The addresses to announce."""
        return tuple(dict.fromkeys([*self._claimed, *reversed(self.proven)]))[:PUBLIC_MAX]

    @property
    def _claimed(self) -> list[Address]:
        return [*self.declared, *([self.mapped] if self.mapped else [])]

    def outside(self, interfaces: Iterable[str], neighbours: Iterable[str] = ()) -> tuple[str, ...]:
        """At most one outside host per IP version, IPv6 first. `neighbours` are those of other devices at this site."""
        latest_first = reversed(self._observed.values())
        observed = sorted(latest_first, key=is_private)
        shared = [host for host in neighbours if ":" not in host]
        hosts = [*observed, *(host for host, _ in self._claimed), *routable(interfaces), *shared]
        return first_per_version(filter(is_remote_host, hosts))

    def observe(self, observer: PeerId, host: str) -> None:
        """Record the host that a member sees. If it saw another before, that one is no longer this device's."""
        if not is_remote_host(host):
            return
        before = self._observed.pop(observer, host)
        if before != host and (":" in before) == (":" in host):
            self._observed = {peer: each for peer, each in self._observed.items() if each != before}
            self.proven = {address: peer for address, peer in self.proven.items() if address[0] != before}
        self._observed[observer] = host
        if len(self._observed) > _OBSERVERS_MAX:
            del self._observed[next(iter(self._observed))]

    def candidates(self, observer: PeerId, port: int) -> list[Address]:
        """The addresses that a member should dial back: those that no other member has proved."""
        host = self._observed.get(observer)
        ports = dict.fromkeys([*(each for _, each in self._claimed), port])
        return [(host, each) for each in ports if host and self.proven.get((host, each), observer) == observer]

    def record_check(self, observer: PeerId, address: Address, *, answered: bool) -> None:
        """Record a dial-back. One member's failure does not undo another's proof: its own firewall may be the cause."""
        if self._observed.get(observer) != address[0]:
            return
        self.is_checked = True
        if answered:
            self.proven[address] = observer
            if len(self.proven) > PUBLIC_MAX:
                del self.proven[next(iter(self.proven))]
        elif self.proven.get(address) == observer:
            del self.proven[address]

    def forget_observations(self) -> None:
        """Start over after this device's own addresses have changed."""
        self._observed.clear()
        self.proven.clear()
        self.is_checked = False


def routable(hosts: Iterable[str]) -> list[str]:
    """The hosts that are not in a private range."""
    return [host for host in hosts if not is_private(host)]


def first_per_version(hosts: Iterable[str]) -> tuple[str, ...]:
    """The first IPv6 host, then the first IPv4 host or name."""
    first: dict[bool, str] = {}
    for host in hosts:
        first.setdefault(":" not in host, host)
    return tuple(host for _, host in sorted(first.items()))


def same_version(hosts: Sequence[str], other: str) -> str:
    """The first host that can connect to `other`; empty if there is none."""
    return next((host for host in hosts if (":" in host) == (":" in other) and host != other), "")


def is_remote_host(host: str) -> bool:
    """True for a numeric unicast address that can belong to another site."""
    try:
        ip = ipaddress.ip_address(host)
    except ValueError:
        return False
    special = ip.is_loopback or ip.is_link_local or ip.is_multicast or ip.is_unspecified or ip.is_reserved
    return not (special or "%" in host or getattr(ip, "ipv4_mapped", None))
