"""Addresses of peers, host and port, each in one normal form.

A host is a numeric address or a name. IPv4 written as IPv6 becomes IPv4. A link-local address keeps its zone, since it
cannot be reached without. Names are not resolved here.
"""

import ipaddress
from collections.abc import Collection, Iterable, Sequence
from functools import lru_cache
from typing import Any, Final

type Address = tuple[str, int]
"""Host (numeric or a name) and port."""

PORT_MAX: Final = 65535
HOST_LENGTH_MAX: Final = 255
ADDRESSES_MAX: Final = 32
"""Addresses of one peer that are announced, stored and dialled. Lower: a device with many interfaces cannot be reached
on some of them. Higher: a dial ends before it has tried all."""
_PRIVATE: Final = tuple(
    map(ipaddress.ip_network, ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fc00::/7"))
)


def normalize_address(host: str, port: int) -> Address:
    """The normal form of an address. Raises ValueError if it is invalid."""
    if not 0 <= port <= PORT_MAX:
        raise ValueError(f"{port} is not a port: use 0 to {PORT_MAX}")
    return _host(host), port


def from_socket(name: Any) -> Address:
    """The address in a socket name, `(host, port)` or `(host, port, flow, scope)`."""
    host, port = str(name[0]), int(name[1])
    if len(name) > 3 and name[3] and "%" not in host:
        host = f"{host}%{name[3]}"
    return normalize_address(host, port)


def parse_address(text: str, default_port: int = 0) -> Address:
    """Parse `host`, `host:port`, `[::1]:port` or `::1`. Raises ValueError with a readable message."""
    text = text.strip()
    host, port_text = text, ""
    if text.startswith("["):
        host, closed, rest = text[1:].partition("]")
        if not closed or (rest and not rest.startswith(":")):
            raise ValueError(f"{text!r} is not an address: write [::1]:7000")
        port_text = rest[1:]
    elif text.count(":") == 1:
        host, _, port_text = text.partition(":")
    if port_text and not (port_text.isascii() and port_text.isdigit() and len(port_text) <= 5):
        raise ValueError(f"{port_text!r} is not a port: write a number up to {PORT_MAX}")
    return normalize_address(host, int(port_text) if port_text else default_port)


def format_address(address: Address) -> str:
    """The address as text: `10.0.0.7:7000`, `[fe80::1%2]:7000`."""
    host, port = address
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


@lru_cache(maxsize=4096)
def is_private(host: str) -> bool:
    """True for an address that the internet does not route. Other addresses may still be unreachable."""
    return is_unrouted(host) or is_inside(host, _PRIVATE)


def is_unrouted(host: str) -> bool:
    """True for loopback and link-local addresses, which never cross a router."""
    try:
        ip = ipaddress.ip_address(host.partition("%")[0])
    except ValueError:
        return False
    return ip.is_loopback or ip.is_link_local


def is_inside(host: str, networks: Iterable[ipaddress.IPv4Network | ipaddress.IPv6Network]) -> bool:
    """True for a numeric address in one of these networks."""
    try:
        ip = ipaddress.ip_address(host.partition("%")[0])
    except ValueError:
        return False
    return any(ip in network for network in networks)


def is_neighbour(host: str, networks: Iterable[ipaddress.IPv4Network | ipaddress.IPv6Network]) -> bool:
    """True if a stranger is on the local network. A public IPv4 subnet is not: other customers share it."""
    return is_unrouted(host) or (is_inside(host, networks) and (":" in host or is_private(host)))


def is_nearby(host: str, networks: Iterable[ipaddress.IPv4Network | ipaddress.IPv6Network]) -> bool:
    """True if a host needs neither a router nor a VPN from a device with these local networks."""
    return is_unrouted(host) or is_inside(host, networks)


def in_dialling_order(
    addresses: Iterable[Address],
    networks: Sequence[ipaddress.IPv4Network | ipaddress.IPv6Network],
    own: Collection[Address] = (),
) -> list[Address]:
    """Another peer's addresses: those on the local networks first, and otherwise in their order.

    Args:
        own: where this peer listens. Such an address leads back here even if the other device has it too, as with
            some VPNs. It is left out, unless there is no other.
    """
    unique = list(dict.fromkeys(addresses))
    others = [each for each in unique if each not in own] or unique
    return sorted(others, key=lambda each: not is_nearby(each[0], networks))


@lru_cache(maxsize=4096)
def _host(text: str) -> str:
    if not 0 < len(text) <= HOST_LENGTH_MAX or not text.isprintable() or any(c in text for c in " []/@"):
        raise ValueError(f"{text[:80]!r} is not a host")
    bare, _, zone = text.partition("%")
    try:
        ip = ipaddress.ip_address(bare)
    except ValueError:
        if ":" in text or zone:
            raise ValueError(f"{text[:80]!r} is not a host") from None
        return text.lower()
    if isinstance(ip, ipaddress.IPv6Address):
        if ip.ipv4_mapped is not None:
            return str(ip.ipv4_mapped)
        if ip.is_link_local and zone:
            return f"{ip}%{zone}"
    return str(ip)
