"""Diagnose why devices cannot see each other, and suggest fixes.

`meshwit.peer.mesh.doctor.network_checks` collects the observations; this module evaluates them. Each finding covers one
issue, and those that explain the most come first.
"""

import enum
from collections.abc import Iterator

import msgspec

from meshwit.peer.control.api import Finding
from meshwit.peer.control.views import NetworkView, PeerView, check_builds
from meshwit.peer.mesh.address_book import DEFAULT_PORT
from meshwit.peer.mesh.lan.interfaces import VARIABLE, Interface, InterfaceKind, reachable_addresses
from meshwit.peer.mesh.lan.sightings import Sighting
from meshwit.peer.mesh.peer_views import FULL_DISK
from meshwit.peer.transport.addresses import Address, format_address
from meshwit.peer.transport.nat.doctor_findings import describe_links, diagnose_reach

CLOCK_MIN_S = 1_767_225_600.0
"""The beginning of 2026: a clock that shows an earlier time is wrong."""
CLOCK_TOLERANCE_S = 600.0
"""Difference between clocks that certificates tolerate."""
DIALLED_SHOWN_MAX = 4
LOCAL_NETWORK_SINCE = 15
"""First macOS version that requires permission for local network access."""


class DialOutcome(enum.Enum):
    """The result of connecting to an address."""

    ANSWERED = "answers"
    REFUSED = "refuses"
    SILENT = "does not answer"
    UNREACHABLE = "cannot be reached"


class SightedPeer(msgspec.Struct, frozen=True):
    """A peer seen by mDNS, with the result of connecting to each of its addresses."""

    sighting: Sighting
    dialled: dict[Address, DialOutcome] = {}


class Observations(msgspec.Struct, frozen=True, kw_only=True):
    """Observations on this device. Error messages are empty if there was no error.

    Attributes:
        running: a peer of this user runs here.
        interfaces: all of them; a skipped one has the reason.
        multicast: by address, the reason why a multicast datagram sent from it did not come back.
        discovery_fault: the reason why mDNS did not start.
        firewalls: names of the active ones.
        macos: number of the macOS version; 0 on other systems.
        restrictions: settings of the system that hinder a peer.
        port: at which the running peer listens; 0 if none runs.
        own_port: by address of this device, the result of connecting to the running peer there.
        default_port_fault: the reason why the default port is not available, if no peer runs.
        own_mesh: hash of this device's mesh; empty if it is in none.
        own_mesh_name: name of that mesh.
        seen: peers of other devices seen by mDNS.
        other_meshes: names of other meshes that the running peer met.
        peers_alive: peers in the mesh, this one included.
        has_met_members: its mesh has had another member.
        lost: names of members that vanished without a goodbye.
        clock_s: seconds since 1970.
        newest_file_s: latest modification time of a file in the home folder.
        version: of meshwit on this device.
        versions: of the members, by name.
        home: the configuration folder.
        home_fault: the reason why that folder cannot be written.
        full_disks: the findings about the disks to which a peer and its tasks write.
        open_keys: key files that other users can read.
        profile_faults: other errors in keys and memberships, each with its remedy.
        notices: problems that the running peer has reported.
        network: how other networks reach the running peer.
        peers: its live members.
    """

    running: bool = False
    interfaces: tuple[Interface, ...] = ()
    multicast: dict[str, str] = {}
    discovery_fault: str = ""
    firewalls: tuple[str, ...] = ()
    macos: int = 0
    restrictions: tuple[Finding, ...] = ()
    port: int = 0
    own_port: dict[str, DialOutcome] = {}
    default_port_fault: str = ""
    own_mesh: str = ""
    own_mesh_name: str = ""
    seen: tuple[SightedPeer, ...] = ()
    other_meshes: tuple[str, ...] = ()
    peers_alive: int = 0
    has_met_members: bool = False
    lost: tuple[str, ...] = ()
    clock_s: float = CLOCK_MIN_S
    newest_file_s: float = 0.0
    version: str = ""
    versions: dict[str, str] = {}
    home: str = ""
    home_fault: str = ""
    full_disks: tuple[Finding, ...] = ()
    open_keys: tuple[str, ...] = ()
    profile_faults: tuple[tuple[str, str], ...] = ()
    notices: tuple[Finding, ...] = ()
    network: NetworkView = NetworkView()
    peers: tuple[PeerView, ...] = ()


def diagnose_network(observed: Observations) -> list[Finding]:
    """Return the findings, worst first and passed checks last."""
    found = [
        *observed.notices,
        *_check_peer(observed),
        *_check_home(observed),
        *_check_disks(observed),
        *observed.restrictions,
        *_check_interfaces(observed),
        *_check_multicast(observed),
        *_check_port(observed),
        *_check_other_peers(observed),
        *diagnose_reach(
            observed.network,
            reachable_addresses(each for each in observed.interfaces if each.kind is not InterfaceKind.LOOPBACK),
            observed.port or DEFAULT_PORT,
            is_alone=observed.peers_alive <= 1 and not observed.seen,
        ),
        *describe_links(observed.peers),
        *_check_meshes(observed),
        *_check_firewalls(observed),
        *_check_local_network(observed),
        *_check_clock(observed),
        *_check_versions(observed),
        *check_builds(observed.peers),
        *_check_ipv6(observed),
    ]
    order = ("fail", "warn", "ok")
    return sorted(found, key=lambda each: order.index(each.state))


def _check_peer(observed: Observations) -> Iterator[Finding]:
    if observed.running:
        many = f"{observed.peers_alive} devices" if observed.peers_alive > 1 else "this device alone"
        yield Finding(what=f"peer: running, the mesh {observed.own_mesh_name!r} is {many}")
        if observed.lost:
            yield Finding(
                state="warn",
                what=f"members: no answer from {', '.join(observed.lost)}",
                why=f"switched off, asleep, or without network{_unlinked_answers(observed)}",
                do="if one should be here, run `meshwit doctor` on it; if it is gone permanently: meshwit forget NAME",
            )
    else:
        yield Finding(
            state="fail",
            what="peer: not running on this device",
            why="others can neither see it nor use it",
            do="start it: meshwit up",
        )


def _unlinked_answers(observed: Observations) -> str:
    """An extra cause to report if more devices accept connections than are linked: the handshake needs larger
    packets."""
    members = (each for each in observed.seen if each.sighting.mesh_hash == observed.own_mesh)
    answering = sum(DialOutcome.ANSWERED in each.dialled.values() for each in members)
    path = "; or it answers, but a VPN or switch between loses packets of 1,280 bytes: raise its MTU"
    return path if answering >= observed.peers_alive else ""


def _check_home(observed: Observations) -> Iterator[Finding]:
    if observed.home_fault:
        yield Finding(
            state="fail",
            what=f"configuration: {observed.home} cannot be written",
            why=observed.home_fault,
            do="give the folder to this user, or name another one in MESHWIT_HOME",
        )
    for path in observed.open_keys:
        yield Finding(
            state="fail",
            what=f"configuration: {path} can be read by other users",
            why="whoever holds the key can pose as this device",
            do=f"run: chmod 600 '{path}'",
        )
    for what, do in observed.profile_faults:
        yield Finding(state="fail", what=f"configuration: {what}", why="no peer can start with it", do=do)
    if not (observed.home_fault or observed.full_disks or observed.open_keys or observed.profile_faults):
        yield Finding(what=f"configuration: {observed.home} is private and writable")


def _check_disks(observed: Observations) -> Iterator[Finding]:
    reported = {notice.what for notice in observed.notices}
    yield from (finding for finding in observed.full_disks if finding.what not in reported)
    if names := [peer.name for peer in observed.peers if FULL_DISK in peer.note]:
        yield Finding(
            state="warn",
            what=f"disk: full on {', '.join(names)}",
            why="tasks that write there fail or are repeated",
            do="run `meshwit doctor` there: it names the disk, and whether MESHWIT_SCRATCH can replace it",
        )


def _check_interfaces(observed: Observations) -> Iterator[Finding]:
    used = [each for each in observed.interfaces if not each.skipped]
    listed = "; ".join(f"{each.name}: {each.skipped}" for each in observed.interfaces if each.skipped)
    shown = ", ".join(f"{each.name} ({each.hosts[0]})" for each in used)
    kinds = {each.kind for each in used}
    vpn = [each.name for each in observed.interfaces if each.kind is InterfaceKind.VPN and each.addresses]
    connect = "connect this device to the network of the others"
    if not used and any(f"among {VARIABLE}" in each.skipped for each in observed.interfaces):
        yield Finding(
            state="fail", what=f"interfaces: none is named as {VARIABLE} says", why=listed, do=f"correct {VARIABLE}"
        )
    elif not kinds & {InterfaceKind.REAL, InterfaceKind.SWITCH} and _has_link_to_other_device(observed):
        names = ", ".join([*(each.name for each in used), *vpn])
        yield Finding(what=f"interfaces: only virtual ones ({names}), which reach the linked members")
    elif not used or kinds == {InterfaceKind.LOOPBACK}:
        why = (
            f"only a VPN is up ({', '.join(vpn)}), and it carries no multicast"
            if vpn
            else listed or "there is no other"
        )
        do = _naming_advice(observed) if vpn else connect
        yield Finding(state="fail", what="interfaces: none leads to other devices", why=why, do=do)
    elif not kinds & {InterfaceKind.REAL, InterfaceKind.SWITCH}:
        yield Finding(
            state="warn",
            what=f"interfaces: only {shown} is in use, and it is virtual",
            why="it leads to what runs on this device, not to other devices",
            do=f"{connect}, or name the right interface in {VARIABLE}",
        )
    else:
        yield Finding(what=f"interfaces: {shown}", why=f"not used: {listed}" if listed else "")
    hosts4 = [host for each in used for host in each.hosts if ":" not in host]
    if hosts4 and all(host.startswith("169.254.") for host in hosts4):
        yield Finding(
            state="warn",
            what=f"interfaces: {shown} has a self-assigned address",
            why="no router answered; devices at a router are not seen from here",
            do="unless this is a cable from device to device, look at the connection to the router",
        )


def _naming_advice(observed: Observations) -> str:
    """How to reach a member by its address. A device that found nobody at its first start has a mesh of its own."""
    joining = "meshwit up --peer HOST"
    if not observed.own_mesh:
        return f"name a member: {joining}"
    rejoining = f"meshwit down, then {joining}" if observed.running else joining
    moving = f"join the mesh of another device by its address: meshwit leave, then {joining}"
    return f"name a member of {observed.own_mesh_name!r}: {rejoining}" if observed.has_met_members else moving


def _has_link_to_other_device(observed: Observations) -> bool:
    hosts = (each.address.rpartition(":")[0].strip("[]") for each in observed.peers if each.route)
    own = {host for each in observed.interfaces for host in each.hosts}
    return any(host and host not in own for host in hosts)


def _check_multicast(observed: Observations) -> Iterator[Finding]:
    for host, reason in observed.multicast.items():
        if reason:
            yield Finding(
                state="fail",
                what=f"multicast: none from {host}",
                why=reason,
                do=f"let UDP port 5353 in and out through the firewall, or {_naming_advice(observed)}",
            )
    leads = any(each.kind is not InterfaceKind.LOOPBACK for each in observed.interfaces if not each.skipped)
    if leads and observed.discovery_fault and not any(observed.multicast.values()):
        yield Finding(
            state="fail",
            what="multicast: mDNS did not start",
            why=observed.discovery_fault,
            do=_naming_advice(observed),
        )
    if leads and observed.multicast and not any(observed.multicast.values()) and not observed.discovery_fault:
        yield Finding(what=f"multicast: works on {', '.join(observed.multicast)}")


def _check_port(observed: Observations) -> Iterator[Finding]:
    if observed.default_port_fault:
        yield Finding(
            state="warn",
            what=f"port: {DEFAULT_PORT} is taken",
            why=f"{observed.default_port_fault}; the peer will take one of the next",
            do="others that name this device by --peer have to name the port too",
        )
    silent = [host for host, dialled in observed.own_port.items() if dialled is not DialOutcome.ANSWERED]
    if silent:
        yield Finding(
            state="fail",
            what=f"port: {observed.port} does not answer on {', '.join(silent)}",
            why="not even this device reaches its own peer there: a firewall, or it listens elsewhere",
            do=f"let TCP and UDP port {observed.port} in through the firewall",
        )
    elif observed.own_port:
        yield Finding(what=f"port: {observed.port} answers on {', '.join(observed.own_port)}")
    if observed.running and observed.port and observed.port != DEFAULT_PORT:
        yield Finding(
            what=f"port: {observed.port} instead of {DEFAULT_PORT}",
            do=f"others that name this device by --peer write HOST:{observed.port}",
        )


def _check_other_peers(observed: Observations) -> Iterator[Finding]:
    for seen in observed.seen:
        results = set(seen.dialled.values())
        tried = list(seen.dialled)[:DIALLED_SHOWN_MAX]
        place = ", ".join(format_address(address) for address in tried) or "no address"
        if DialOutcome.ANSWERED in results:
            yield Finding(what=f"other device: {place} is seen and answers")
        elif DialOutcome.REFUSED in results:
            yield Finding(
                state="warn",
                what=f"other device: {place} is seen, but nothing is listening there",
                why="a peer that was killed stays listed for up to 19 minutes",
                do="start it there: meshwit up",
            )
        else:
            yield Finding(
                state="fail",
                what=f"other device: {place} is seen, but does not answer",
                why="its firewall, or a Wi-Fi that keeps its clients apart (client isolation, guest network)",
                do=f"there, let TCP and UDP port {seen.sighting.port} in; "
                "at the access point, switch client isolation off or use another network",
            )
    if not observed.seen and observed.multicast and not any(observed.multicast.values()):
        alone = observed.peers_alive <= 1
        yield Finding(
            state="warn" if alone else "ok",
            what="other device: none is seen by mDNS",
            why=(
                "no peer is running near here, or multicast is lost on the way: guest networks, some access "
                "points and switches, and devices in another subnet"
            )
            if alone
            else "the members were found by their addresses",
            do=f"on the other device: meshwit up, then meshwit doctor; or {_naming_advice(observed)}" if alone else "",
        )


def _check_meshes(observed: Observations) -> Iterator[Finding]:
    hashes = {each.sighting.mesh_hash for each in observed.seen} - {observed.own_mesh}
    names = ", ".join(repr(each) for each in observed.other_meshes)
    if not hashes and not names:
        return
    many = names or (f"{len(hashes)} other meshes" if len(hashes) > 1 else "another mesh")
    if observed.own_mesh:
        only_others = observed.peers_alive <= 1 and all(
            seen.sighting.mesh_hash != observed.own_mesh for seen in observed.seen
        )
        yield Finding(
            state="warn" if only_others else "ok",
            what=f"mesh: there is {many} on this network",
            why=f"this device is in {observed.own_mesh_name!r}; it sees the others and stays out"
            if only_others
            else "",
            do="to move this device there: meshwit leave, then meshwit up" if only_others else "",
        )
    else:
        yield Finding(what=f"mesh: there is {many} on this network", do="to join it: meshwit up")


def _is_isolated(observed: Observations) -> bool:
    """True if no other member is here, or one that is seen does not answer."""
    return observed.peers_alive <= 1 or any(DialOutcome.ANSWERED not in each.dialled.values() for each in observed.seen)


def _check_local_network(observed: Observations) -> Iterator[Finding]:
    if observed.macos >= LOCAL_NETWORK_SINCE and _is_isolated(observed):
        yield Finding(
            state="warn",
            what=f"local network: macOS {observed.macos} lets only allowed programs use it",
            why="it asks at the first use, but a peer that starts at log-in cannot be asked, and finds nobody",
            do="System Settings, Privacy & Security, Local Network: allow Python, and the terminal that starts it",
        )


def _check_firewalls(observed: Observations) -> Iterator[Finding]:
    if not observed.firewalls:
        return
    port = observed.port or DEFAULT_PORT
    isolated = _is_isolated(observed)
    rules = {
        "ufw": f"sudo ufw allow {port}, sudo ufw allow 5353/udp",
        "firewalld": f"sudo firewall-cmd --permanent --add-port={port}/tcp --add-port={port}/udp --add-service=mdns, "
        "then sudo firewall-cmd --reload",
        "Windows": "Windows Security, Firewall, Allow an app: tick Python for private networks, and set the network to "
        "private",
        "macOS": "System Settings, Network, Firewall, Options: allow incoming connections for Python",
    }
    for firewall in observed.firewalls:
        yield Finding(
            state="warn" if isolated else "ok",
            what=f"firewall: {firewall} is on",
            why=f"it may keep others from TCP and UDP port {port} and from UDP port 5353; whether it does, only they "
            "can tell",
            do=rules.get(firewall, f"let TCP and UDP port {port} and UDP port 5353 in") if isolated else "",
        )


def _check_clock(observed: Observations) -> Iterator[Finding]:
    set_it = "set the clock of this device, preferably by enabling network time"
    if observed.clock_s < CLOCK_MIN_S:
        yield Finding(
            state="fail", what="clock: years behind", why="certificates appear to be dated in the future", do=set_it
        )
    elif observed.newest_file_s > observed.clock_s + CLOCK_TOLERANCE_S:
        behind = (observed.newest_file_s - observed.clock_s) / 60
        yield Finding(
            state="warn",
            what=f"clock: went back by {behind:.0f} minutes or more",
            why="a file of this configuration has a date in the future",
            do=set_it,
        )
    elif not any(each.what.startswith("clock") for each in observed.notices):
        yield Finding(what="clock: plausible")


def _check_versions(observed: Observations) -> Iterator[Finding]:
    others = {name: each for name, each in observed.versions.items() if each and each != observed.version}
    if not others:
        return
    shown = ", ".join(f"{name} has {each}" for name, each in sorted(others.items())[:DIALLED_SHOWN_MAX])
    more = len(others) - DIALLED_SHOWN_MAX
    yield Finding(
        what=f"version: {observed.version} here; {shown}{f' and {more} more differ' if more > 0 else ''}",
        why="they use the same protocol, and so work together",
        do="on the device with the newest version: meshwit update",
    )


def _check_ipv6(observed: Observations) -> Iterator[Finding]:
    used = [each for each in observed.interfaces if not each.skipped]
    if used and not any(":" in host for each in used for host in each.hosts):
        yield Finding(what="IPv6: not available", why="IPv4 is sufficient")
