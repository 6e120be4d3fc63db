"""Collect and evaluate, within five seconds, observations that may explain why devices cannot see each other.

Works with or without a running peer, changes nothing, and omits what the system does not expose.
"""

import asyncio
import contextlib
import os
import socket
import tempfile
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

import meshwit
from meshwit.model.ids import MeshId
from meshwit.peer.control.api import Finding, MeshView, PeerView
from meshwit.peer.exec.dedicated.sandbox import find_sandbox
from meshwit.peer.exec.shared_directory import SCRATCH_VARIABLE, scratch_root
from meshwit.peer.mesh.address_book import DEFAULT_PORT, AddressBookFile
from meshwit.peer.mesh.doctor.diagnosis import DialOutcome, Observations, SightedPeer, diagnose_network
from meshwit.peer.mesh.doctor.disk_space import (
    describe_full_disk,
    group_full_folders,
    list_written_folders,
    refuses_files,
)
from meshwit.peer.mesh.doctor.file_view_findings import diagnose_views
from meshwit.peer.mesh.lan.discovery import Discovery
from meshwit.peer.mesh.lan.interfaces import Interface, InterfaceKind, current_interfaces, ip_address, networks
from meshwit.peer.mesh.lan.multicast_probe import multicast_error
from meshwit.peer.mesh.lan.sightings import Sighting, mesh_hash
from meshwit.peer.transport.addresses import Address, in_dialling_order
from meshwit.peer.trust.certificates import expelled_in
from meshwit.peer.trust.errors import ExposedFileError, TrustError
from meshwit.peer.trust.keys import KEY_FILE, DeviceKey
from meshwit.peer.trust.membership import Membership
from meshwit.peer.trust.profile_store import read_membership
from meshwit.requirements.allowed_functions import SANDBOX
from meshwit.system import SYSTEM
from meshwit.system.full_disk import is_full
from meshwit.system.home import ADDRESS_BOOK_FILE, default_folder
from meshwit.system.sandbox.tiers import BUBBLEWRAP, apparmor_remedy
from meshwit.workspace.file_view.availability import view_capabilities

BROWSE_S: Final = 1.5
DIAL_LIMIT_S: Final = 2.5
LIMIT_S: Final = 5.0
SEEN_MAX: Final = 16


async def diagnose(
    home: Path | None, mesh: MeshView | None, peers: Sequence[PeerView] = (), instance: str = ""
) -> list[Finding]:
    """Findings about the connection between this device and others, worst first.

    Args:
        home: the configuration folder; None for the usual one.
        mesh: status of the running peer; None if none runs.
        peers: its members, for their versions and notes.
        instance: the name under which it is announced.
    """
    observed, sandbox = await asyncio.gather(
        observe(home, mesh, peers, instance), asyncio.to_thread(_sandbox_finding, home or default_folder(), mesh)
    )
    offered = mesh.me.capabilities if mesh else await asyncio.to_thread(view_capabilities)
    return [*diagnose_network(observed), *diagnose_views(offered, peers), sandbox]


def _sandbox_finding(home: Path, mesh: MeshView | None) -> Finding:
    """The tier in which the running peer confines other people's code, or the one that it could use."""
    found = find_sandbox(home)
    if mesh is not None and SANDBOX in mesh.me.capabilities:
        what = f"other people's code runs in a sandbox: {mesh.me.capabilities[SANDBOX]}"
    elif found.tier:
        what = f"the sandbox is off; `meshwit up --sandbox` would use {found.tier}"
    else:
        what = "no sandbox is available for other people's code"
    if found.problem.startswith(BUBBLEWRAP) and (remedy := apparmor_remedy()):
        why = f"AppArmor restricts user namespaces, and without bubblewrap `multiprocessing` fails ({found.problem})"
        is_on = mesh is not None and SANDBOX in mesh.me.capabilities
        return Finding(state="warn" if is_on else "ok", what=what, why=why, do=remedy)
    return Finding(state="ok", what=what, why=found.problem)


async def observe(
    home: Path | None, mesh: MeshView | None, peers: Sequence[PeerView] = (), instance: str = ""
) -> Observations:
    """The observations; takes five seconds at most."""
    folder = home or default_folder()
    interfaces = tuple(await asyncio.to_thread(current_interfaces))
    hosts = [host for each in interfaces if not each.skipped for host in each.hosts if ":" not in host]
    discovery_faults: list[str] = []
    seen: list[SightedPeer] = []
    faults: dict[str, str] = {}
    walls: list[str] = []
    restrictions: list[Finding] = []
    own_port: dict[str, DialOutcome] = {}
    port = mesh.port if mesh else 0

    async def find_peers() -> None:
        found, fault = await _browse()
        others = [each for each in found if each.instance != instance]
        discovery_faults.append(fault)
        seen.extend(await _dial_others(others[:SEEN_MAX], interfaces))

    async def probe_multicast() -> None:
        faults.update(zip(hosts, await asyncio.gather(*map(multicast_error, hosts)), strict=True))

    async def find_firewalls() -> None:
        walls.extend(await asyncio.to_thread(SYSTEM.firewalls))

    async def find_restrictions() -> None:
        found = await asyncio.to_thread(SYSTEM.restrictions)
        restrictions.extend(Finding(state="warn", **each._asdict()) for each in found)

    async def probe_own_port() -> None:
        if port:
            own_port.update({host: each for (host, _), each in (await _dial([(one, port) for one in hosts])).items()})

    # Checks that take too long are left out.
    work = [
        asyncio.ensure_future(each())
        for each in (find_peers, probe_multicast, find_firewalls, find_restrictions, probe_own_port)
    ]
    _, late = await asyncio.wait(work, timeout=LIMIT_S)
    for task in late:
        task.cancel()
    await asyncio.gather(*work, return_exceptions=True)
    fault, newest, keys = await asyncio.to_thread(_inspect_home, folder)
    stored = None if mesh else await asyncio.to_thread(_stored_membership, folder)
    own_id, own_name = (stored.mesh, stored.mesh_name) if stored else (mesh.id, mesh.name) if mesh else ("", "")
    me = mesh.me if mesh else PeerView()
    others_known = [each for each in peers if not each.me and each.state == "alive"]
    return Observations(
        running=mesh is not None,
        interfaces=interfaces,
        multicast=faults,
        discovery_fault="".join(discovery_faults),
        firewalls=tuple(walls),
        macos=int(SYSTEM.version().partition(".")[0] or 0) if SYSTEM.name == "macos" else 0,
        restrictions=tuple(restrictions),
        port=port,
        own_port=own_port,
        default_port_fault="" if mesh else await asyncio.to_thread(_default_port_error),
        own_mesh=mesh_hash(MeshId(own_id)) if own_id else "",
        own_mesh_name=own_name,
        seen=tuple(seen),
        other_meshes=tuple(mesh.other_meshes) if mesh else (),
        peers_alive=mesh.peers_alive if mesh else 0,
        has_met_members=await asyncio.to_thread(_has_met_members, folder) or any(not each.me for each in peers),
        lost=tuple(each.name for each in peers if each.state == "dead"),
        clock_s=time.time(),
        newest_file_s=newest,
        version=me.version or meshwit.__version__,
        versions={each.name: each.version for each in others_known},
        home=str(folder),
        home_fault=fault,
        full_disks=tuple(await asyncio.to_thread(_find_full_disks, folder)),
        open_keys=tuple(keys),
        profile_faults=tuple(await asyncio.to_thread(_profile_errors, folder)),
        network=(mesh or MeshView()).network,
        peers=tuple(others_known),
        notices=tuple(mesh.notices) if mesh else (),
    )


async def _browse() -> tuple[list[Sighting], str]:
    """Peers seen by mDNS, and the reason why mDNS does not work."""
    discovery = Discovery(lambda _: None)
    try:
        await discovery.start()
        await asyncio.sleep(BROWSE_S)
        return discovery.sightings, discovery.fault
    finally:
        await discovery.close()


async def _dial_others(others: Sequence[Sighting], interfaces: Sequence[Interface]) -> list[SightedPeer]:
    """Dials the sighted peers. An address that this device shares with one of them would lead back here."""
    hosts = {ip_address(host) for each in interfaces for host in each.hosts}
    local = networks(each for each in interfaces if each.kind is not InterfaceKind.VPN)
    own = {address for each in others for address in each.addresses if ip_address(address[0]) in hosts}
    ordered = {each: in_dialling_order(each.addresses, local, own) for each in others}
    dialled = await _dial(address for addresses in ordered.values() for address in addresses)
    return [SightedPeer(each, {address: dialled[address] for address in ordered[each]}) for each in others]


async def _dial(addresses: Iterable[Address]) -> dict[Address, DialOutcome]:
    unique = list(dict.fromkeys(addresses))
    return dict(zip(unique, await asyncio.gather(*map(_dial_one, unique)), strict=True))


async def _dial_one(address: Address) -> DialOutcome:
    """Connects and closes. Nothing is sent: the other side sees only a connection that ends."""
    try:
        async with asyncio.timeout(DIAL_LIMIT_S):
            _, writer = await asyncio.open_connection(*address)
    except TimeoutError:
        return DialOutcome.SILENT
    except ConnectionRefusedError:
        return DialOutcome.REFUSED
    except OSError:
        return DialOutcome.UNREACHABLE
    writer.close()
    with contextlib.suppress(OSError):
        await writer.wait_closed()
    return DialOutcome.ANSWERED


def _find_full_disks(home: Path) -> list[Finding]:
    try:
        scratch = scratch_root()
    except OSError as error:
        what = f"disk: the folder in {SCRATCH_VARIABLE} cannot be made"
        return [Finding(state="fail", what=what, why=str(error), do=f"correct {SCRATCH_VARIABLE}")]
    return list(map(describe_full_disk, group_full_folders(list_written_folders(home, scratch), refuses_files)))


def _inspect_home(folder: Path) -> tuple[str, float, list[str]]:
    """Inspect the folder: any write error except a full disk, the latest change, and keys readable by others."""
    fault = ""
    existing = next((each for each in (folder, *folder.parents) if each.exists()), folder)
    try:
        if existing == folder:
            tempfile.TemporaryFile(dir=folder).close()
        elif not os.access(existing, os.W_OK):
            fault = f"this user may not create it in {existing}"
    except OSError as error:
        if not is_full(error):
            fault = error.strerror or str(error)
    newest, keys = 0.0, []
    with contextlib.suppress(OSError):
        for path in [each for each in folder.glob("peers/*/*") if each.is_file()]:
            status = path.stat()
            newest = max(newest, status.st_mtime)
            if path.name == KEY_FILE and SYSTEM.is_open_to_others(status):
                keys.append(str(path))
    return fault, newest, keys


def _stored_membership(folder: Path) -> Membership | None:
    """The membership with which the peer of this device would start."""
    for path in sorted(folder.glob("peers/*")):
        with contextlib.suppress(TrustError):
            if (membership := read_membership(path)) is not None:
                return membership
    return None


def _has_met_members(folder: Path) -> bool:
    return any(AddressBookFile(path / ADDRESS_BOOK_FILE).book.peers for path in folder.glob("peers/*"))


def _profile_errors(folder: Path) -> list[tuple[str, str]]:
    """Key and membership errors, each with its fix; keys readable by others are reported separately."""
    faults = []
    for path in sorted(each for each in folder.glob("peers/*") if each.is_dir()):
        try:
            DeviceKey.load(path)
            membership = read_membership(path)
        except TrustError as error:
            if not isinstance(error, ExposedFileError):
                faults.append((error.message, error.hint))
            continue
        if membership is not None and expelled_in(membership.chain, membership.expelled) is not None:
            what = f"this device was expelled from {membership.mesh_name}"
            faults.append((what, "to join again as a new device: meshwit leave, then meshwit up"))
    return faults


def _default_port_error() -> str:
    """The reason why the default port is not available; empty if it is."""
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
        try:
            SYSTEM.prepare_listener(probe)
            probe.bind(("0.0.0.0", DEFAULT_PORT))
        except OSError as error:
            return error.strerror or str(error)
    return ""
