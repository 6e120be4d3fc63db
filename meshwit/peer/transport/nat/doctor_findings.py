"""Explain how this device and its members are reached, and what to do about NAT. Core."""

from collections.abc import Iterator, Sequence
from typing import Final

from meshwit.model.sizes import rough_size
from meshwit.peer.control.views import Finding, NetworkView, PeerView, format_route, format_traffic
from meshwit.peer.transport.addresses import Address, format_address
from meshwit.peer.transport.nat.reachability import routable

LINKS_SHOWN_MAX: Final = 16
ADDRESSES_SHOWN_MAX: Final = 8


def remedy(port: int) -> str:
    """How to make a device reachable from other networks."""
    return (
        "restart its peer with `meshwit up --map-port` to ask the router for a port, or with `--public-address HOST` "
        f"(and forward TCP port {port} to it, if you can); then make a new token"
    )


def explain_silence(addresses: Sequence[Address], issuer: str, port: int, *, has_outside: bool) -> str:
    """Why a token's addresses may not answer, and what to do."""
    public = [each for each in addresses if routable(each[:1])]
    tried = ", ".join(map(format_address, (public or addresses)[:ADDRESSES_SHOWN_MAX])) or "any address"
    if len(public or addresses) > ADDRESSES_SHOWN_MAX:
        tried += " or its other addresses"
    cause = (
        "NAT or a firewall blocks the connection, or its peer is not running"
        if public
        else "these addresses are private, so NAT hides them from other networks"
    )
    lines = [f"no member answers at {tried}: {cause}", f"on {issuer}, {remedy(port)}"]
    if has_outside:
        lines.append("or add `--public-address HOST` here, with your own router's public address, to get a reply code")
    return "\n".join(lines)


def diagnose_reach(network: NetworkView, hosts: Sequence[str], port: int, *, is_alone: bool) -> Iterator[Finding]:
    """Findings on whether other sites can dial this device; `hosts` are the addresses of its interfaces."""
    if network.mapping_error and network.proven:
        yield Finding(what="port mapping: failed, but is not needed", why=network.mapping_error)
    elif network.mapping_error:
        do = f"enable UPnP on the router, or forward TCP port {port} and use --public-address"
        yield Finding(state="warn", what="port mapping: no port is open", why=network.mapping_error, do=do)
    if network.proven:
        yield Finding(what=f"other networks: they reach this device at {', '.join(network.proven)}")
    elif network.public and network.checked:
        yield Finding(
            state="warn",
            what=f"other networks: a member could not dial this device back; it announces {', '.join(network.public)}",
            why="NAT or a firewall blocks incoming connections",
            do=f"forward or allow TCP port {port}, unless reply codes or another reachable member are enough",
        )
    elif network.public:
        yield Finding(what=f"other networks: {', '.join(network.public)} is announced, and no member has tested it yet")
    elif network.checked:
        cause = "a firewall" if set(network.outside) <= set(hosts) else "NAT"
        seen = ", ".join(network.outside)
        yield Finding(
            what=f"other networks: they see this device as {seen}, and {cause} blocks incoming connections",
            why="its links to them are those that it opens itself, directly or through a relay",
        )
    elif is_alone and hosts and not any("." in host for host in routable(hosts)):
        yield Finding(
            state="warn",
            what="other networks: this device has a private address, so NAT hides it from them",
            why="a mesh across networks needs one reachable member, or an exchange of codes",
            do=f"on the device that invites, {remedy(port)}",
        )
    if network.relayed_bytes:
        load = f"{rough_size(network.relayed_bytes)} so far, for {network.circuits} links now"
        yield Finding(what=f"relay: {load}, at up to {network.relay_mbit:g} Mbit/s")


def describe_links(peers: Sequence[PeerView]) -> Iterator[Finding]:
    """One finding per link, relayed ones first."""
    linked = sorted((each for each in peers if each.route), key=lambda each: (not each.relay, each.route, each.name))
    for peer in linked[:LINKS_SHOWN_MAX]:
        round_trip = f"{peer.round_trip_s * 1000:.1f} ms, " if peer.round_trip_s else ""
        yield Finding(what=f"link to {peer.name}: {format_route(peer)}, {round_trip}{format_traffic(peer)}")
