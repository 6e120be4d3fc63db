"""Starts the parts of a peer in order, and stops them in reverse. Shell.

A part that cannot start ends the peer with a message. Parts that the mesh can do without (multicast, the directory)
leave a finding for `meshwit doctor`.
"""

import asyncio
import errno
import os
import socket
import time
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Final

import msgspec

from meshwit.bench.capabilities import capabilities
from meshwit.bench.cores import usable_cores
from meshwit.bench.gpus import known_gpus
from meshwit.environments.descriptions import BUILDS_ENVIRONMENTS
from meshwit.extras import install_command
from meshwit.lazy import is_installed
from meshwit.model.signed_records import RECORD_BYTES_MAX
from meshwit.peer.components import PeerComponents
from meshwit.peer.control import runtime_file
from meshwit.peer.control.api import PeerApi
from meshwit.peer.control.browser.upload_copies import UploadCopies
from meshwit.peer.control.peer_options import JoinPrompt, UpError, UpOptions
from meshwit.peer.control.server import ControlServer
from meshwit.peer.delivery.delivery_service import DeliveryService
from meshwit.peer.delivery.python_jobs import PythonJobs
from meshwit.peer.delivery.routes import delivery_routes
from meshwit.peer.delivery.training_jobs import TrainingJobs
from meshwit.peer.engine import JobEngine
from meshwit.peer.exchange.service import ExchangeService
from meshwit.peer.jobs.installation.package_surveys import PackageSurveys
from meshwit.peer.jobs.job_requests import sandbox_of, settings_of
from meshwit.peer.jobs.queue.cluster_watch import watch_clusters
from meshwit.peer.jobs.queue.queued_jobs import QueuedJobs
from meshwit.peer.jobs.queue.scheduled_jobs import ScheduledJobs
from meshwit.peer.jobs.queue.work_monitor import WorkMonitor
from meshwit.peer.jobs.uploaded_scenes import upload_routes
from meshwit.peer.mesh.address_book import AddressBookFile, listening_ports
from meshwit.peer.mesh.event_feed import EventFeed
from meshwit.peer.mesh.lan.interfaces import local_networks, prefer_lan
from meshwit.peer.mesh.local_record import OwnMember
from meshwit.peer.mesh.membership.membership_keeper import MembershipKeeper
from meshwit.peer.mesh.membership.mesh_search import MeshPlace, MeshSearch
from meshwit.peer.mesh.membership.named_hosts import check_named_hosts
from meshwit.peer.mesh.membership.reply_exchange import plan_exchange
from meshwit.peer.mesh.peer_records import ENDS_AT, MemberProfile, encode, sanitize
from meshwit.peer.mesh.saved_state import device_id, load_state, ports_of_other_profiles, rest_of_device, save_state
from meshwit.peer.people.removals import PeopleRemoval
from meshwit.peer.people.routes import people_routes
from meshwit.peer.transport.addresses import Address
from meshwit.peer.transport.datagram_encryption import SALT_BYTES, Sealer
from meshwit.peer.transport.datagrams import Datagrams
from meshwit.peer.transport.links import Links
from meshwit.peer.transport.nat import port_mapping
from meshwit.peer.transport.peer_info import PeerInfo
from meshwit.peer.transport.sockets import bind_sockets
from meshwit.peer.transport.tls import make_certificate
from meshwit.peer.transport.tls_transport import TlsTransport
from meshwit.peer.trust.certificates import NAME_LENGTH_MAX, clean_name, expelled_in
from meshwit.peer.trust.join_effects import Joined
from meshwit.peer.trust.join_tokens import read_token
from meshwit.peer.trust.membership import Membership
from meshwit.peer.trust.private_files import save_private
from meshwit.peer.trust.profile_store import Home, Profile
from meshwit.plugins.discovery import BrokenController, installed
from meshwit.plugins.registry import ControllerClash, controller_versions
from meshwit.requirements.allowed_functions import function_capabilities
from meshwit.requirements.installed_programs import FINDS_PROGRAMS
from meshwit.requirements.resources import device_supply
from meshwit.system import SYSTEM
from meshwit.version import __version__
from meshwit.workspace.commits.journal import recover as recover_folders
from meshwit.workspace.commits.journal_folders import share_undo_folder
from meshwit.workspace.file_view.availability import view_capabilities

HOSTS: Final = ("0.0.0.0", "::")
LOOPBACK: Final = "127.0.0.1"
_ADDRESSES_BYTES: Final = 2048
"""Room for the addresses, which are added later and change."""


@asynccontextmanager
async def running_parts(
    api: PeerApi,
    home: Home,
    profile: Profile,
    options: UpOptions,
    prompt: JoinPrompt,
    event_feed: EventFeed,
    contacts: Sequence[Address],
    on_expelled: Callable[[str], None],
    on_merge: Callable[[Joined], None],
) -> AsyncIterator[tuple[PeerComponents, ExchangeService]]:
    """Parts of a peer that is a member of a mesh, is connected to others, and answers its owner.

    Args:
        contacts: addresses where members may be found, besides those in the address book.
        on_expelled: called with the name of the mesh when this peer learns that it was expelled from it.
        on_merge: called with the membership in another mesh, to which this peer should move.

    Raises:
        UpError: the peer cannot start.
        TrustError: a file of the profile cannot be used.
    """
    if options.map_port and not is_installed(port_mapping.LIBRARY):
        raise UpError("--map-port needs a package that is not installed", install_command("router"))
    share_undo_folder(home.folder)
    await asyncio.to_thread(recover_folders)
    saved = load_state(profile.folder)
    options = saved.completed(options)
    chosen = msgspec.structs.replace(
        saved,
        when=options.when or saved.when,
        name=options.name,
        slots=options.slots,
        properties=options.properties or {},
        resources=options.resources or {},
        sandbox=bool(options.sandbox),
        sandbox_limits=options.sandbox_limits,
        functions=options.functions or (),
        rests_until=rest_of_device(profile.folder),
        public_addresses=options.public_addresses or (),
        relay_rate=options.relay_rate,
        environments_bytes=options.environments_bytes,
    )
    save_state(profile.folder, chosen)  # admission may take days
    membership = profile.load_membership()
    if membership is not None:
        _check_member(membership, options)
        membership = msgspec.structs.replace(membership, open=options.open)
    name = options.name
    if not profile.certificate_file.exists():
        save_private(profile.certificate_file, make_certificate(profile.key.private_pem()))
    keeper = MembershipKeeper(profile, membership)
    own = OwnMember(MemberProfile(name or host_name(), b""))
    sealer = Sealer(profile.key.id, keeper.secrets, time.time_ns() // 1000, os.urandom(SALT_BYTES))

    def info() -> PeerInfo:
        member = own.profile
        return PeerInfo(
            id=profile.key.id,
            key=profile.key.public_key,
            name=member.name,
            version=__version__,
            controllers=member.controllers,
            addresses=tuple((host, member.port) for host in member.addresses),
            datagram_counter=sealer.counter,
        )

    async with AsyncExitStack() as stack:
        links = Links(profile.key, TlsTransport(profile.certificate_file, profile.key_file), keeper, info)
        links.networks = local_networks
        stack.push_async_callback(links.close)
        datagrams = Datagrams(sealer, keeper.is_expelled)
        stack.callback(datagrams.close)
        cut_off = runtime_file.read(profile.folder) is not None

        @stack.callback
        def start_ends() -> None:
            if not api.starts_again:
                runtime_file.remove(profile.folder, runtime_file.starting_record())

        book_file = AddressBookFile(profile.address_book_file)
        if membership is not None:
            place = _known_place(membership, options, prompt)
            runtime_file.write(profile.folder, runtime_file.starting_record())
            await check_named_hosts(home, links, keeper, options)
        else:
            _check_port(options.port)  # before a mesh is founded or joined in vain
            search = MeshSearch(home, profile, options, prompt, links, name or host_name())
            place = await search.enter()
            keeper.adopt(msgspec.structs.replace(place.membership, open=options.open))
            # Commands wait from here on. Before, they would have waited for an admission that may take days.
            runtime_file.write(profile.folder, runtime_file.starting_record())
            prompt.say(place.message)
            await search.confirm_ownership(place)
        called = member_name(name, place.membership.name, saved.freed_name)
        try:
            own.profile = await asyncio.to_thread(member_profile, options, called, device_id(home.folder), keeper.chain)
        except (ValueError, BrokenController, ControllerClash) as error:
            raise UpError(str(error)) from error
        if place.exchange is not None:
            book_file.book.add_meeting(place.exchange.issuer, place.exchange.meeting)
        parts = PeerComponents(
            home=home,
            keeper=keeper,
            links=links,
            sealer=sealer,
            datagrams=datagrams,
            book_file=book_file,
            own=own,
            options=options,
            event_feed=event_feed,
            on_expelled=on_expelled,
            on_merge=on_merge,
        )
        if options.mine and parts.persons.undecided:  # it was a member before, or its host has not proved who it is
            prompt.say("this device has no owner: set one with `meshwit mine`")
        settings = settings_of(own.profile.slots, options, profile.folder)
        engine = await stack.enter_async_context(
            JobEngine(installed(), settings, profile.key.id, own.profile.name, parts)
        )
        monitor = WorkMonitor(engine, parts.bulletin, lambda: parts.benchmark_service.own_score)
        deliveries = DeliveryService(engine, parts.bulletin, home.folder, profile.folder)
        python_jobs = PythonJobs(engine, deliveries)
        trainings = TrainingJobs(engine, deliveries.folders, home.folder)
        scheduled = ScheduledJobs(
            engine,
            parts.bulletin,
            parts.policy,
            online=parts.online,
            stores_jobs=parts.roster.stores_jobs,
            report=event_feed.publish,
            deliveries=deliveries,
            home=home.folder,
        )
        jobs = QueuedJobs(engine, parts.roster, parts.bulletin, parts.policy, monitor, scheduled, home.folder)
        stack.callback(jobs.known_jobs.callers.keep_summaries(profile.folder, engine.name).flush)
        jobs.listen(links)
        # Nothing else is awaited until midway through `parts.start`. Members that keep a link to this peer dial it
        # immediately, and its components must be listening by then.
        port = await _listen(links, datagrams, options.port, saved.port)
        save_state(profile.folder, msgspec.structs.replace(chosen, port=port))
        own.change(port=port)
        stack.push_async_callback(parts.close)
        local_peers = [(LOOPBACK, each) for each in ports_of_other_profiles(profile.folder)]
        await parts.start(jobs, [*place.contacts, *contacts, *local_peers])
        for work in (monitor.run(), scheduled.run(), jobs.report_waiting(), jobs.report_absent_workers()):
            parts.spawn(work)
        parts.spawn(UploadCopies(jobs, profile.folder).run())
        parts.spawn(watch_clusters(profile.folder, engine.leader_service))
        parts.start_limits(api.peers)
        exchange = ExchangeService(parts, options, api.peers)
        stack.push_async_callback(exchange.close)
        if options.person and parts.persons.undecided:
            parts.persons.name_owner(options.person)
        parts.notices.add_local_event(
            "started",
            f"this peer started{', after it had ended without notice, as in a power cut' if cut_off else ''}",
            time.strftime("%H:%M"),
        )
        removal = PeopleRemoval(parts.people, jobs, parts.policy, parts.bulletin)
        control = ControlServer(
            api,
            profile.folder,
            jobs=jobs,
            for_command=options.for_command,
            routes=[
                *people_routes(parts.people, jobs, parts.limits, removal),
                *upload_routes(jobs, engine.blobs),
                *delivery_routes(deliveries, scheduled),
                *python_jobs.routes,
                parts.health.route,
                parts.updates.route,
                PackageSurveys(jobs).route,
                *exchange.routes,
            ],
            usage=monitor.usage,
        )
        await control.start()
        control.shared_page.choose_host = prefer_lan
        stack.push_async_callback(control.close)
        stack.push_async_callback(trainings.close)
        parts.spawn(deliveries.run())
        parts.spawn(removal.run(control.shared_page))
        yield parts, exchange


def member_name(wanted: str, certified: str, freed: str = "") -> str:
    """A member's name: the owner's choice or the host name, plus any numeric suffix from its certificate.

    Args:
        freed: the name without the suffix, if its previous holder was permanently removed.
    """
    name = clean_name(wanted or host_name())
    stem, _, number = certified.rpartition("-")
    if number.isdecimal() and stem == name[: NAME_LENGTH_MAX - 6]:
        return name if stem == freed else certified
    return name if wanted else certified


def host_name() -> str:
    """Name of this device, used if its owner gives none."""
    return clean_name(SYSTEM.host_name().split(".")[0])


def _check_member(membership: Membership, options: UpOptions) -> None:
    """Raise UpError if the device was expelled, or an option is only for devices that are in no mesh."""
    name = membership.mesh_name
    if expelled_in(membership.chain, membership.expelled) is not None:
        raise UpError(
            f"this device was expelled from {name}",
            "it can only come back as a new device: meshwit leave, then meshwit up",
        )
    if options.new:
        raise UpError(f"this device is already in the mesh {name}", "leave it first: meshwit leave")
    if options.invite:
        try:
            token = read_token(options.invite, time.time())
        except ValueError:
            return  # a member needs none
        if token.mesh != membership.mesh:
            raise UpError(
                f"this device is in the mesh {name}, the invite is for {token.mesh_name}", "leave first: meshwit leave"
            )


def _known_place(membership: Membership, options: UpOptions, prompt: JoinPrompt) -> MeshPlace:
    """A member's place. A token supplies the mesh's current addresses if the known ones have changed."""
    try:
        token = read_token(options.invite, time.time())
    except ValueError:
        return MeshPlace(membership)
    exchange = plan_exchange(token, membership.id, options.public_addresses) if options.public_addresses else None
    if exchange is not None:
        prompt.say(f"if the devices do not find each other: {exchange.instructions}")
    return MeshPlace(membership, token.addresses, exchange=exchange)


def _check_port(wanted: int) -> None:
    """Raise UpError if the wanted port is in use."""
    try:
        for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
            for sock in bind_sockets(HOSTS, wanted, kind):
                sock.close()
    except OSError as error:
        raise _port_error(wanted, error) from error


def _port_error(wanted: int, problem: OSError | None) -> UpError:
    reason = problem.strerror or problem if problem else ""
    if wanted:
        return UpError(f"port {wanted} cannot be used: {reason}", "choose another one with --port, or leave it out")
    return UpError(f"no port can be used: {reason}")


async def _listen(links: Links, datagrams: Datagrams, wanted: int, before: int) -> int:
    """Listen with TCP and UDP on one port: the wanted one, or else the one used before, or else the first free one."""
    ports = [wanted] if wanted else [*([before] if before else []), *listening_ports()]
    problem: OSError | None = None
    for candidate in ports:
        try:
            port = await datagrams.start(HOSTS, candidate)
            if candidate in (0, port):
                return await links.start(HOSTS, port)
            problem = OSError(errno.EADDRINUSE, os.strerror(errno.EADDRINUSE))
        except OSError as error:
            problem = error
        datagrams.close()
    raise _port_error(wanted, problem)


def member_profile(options: UpOptions, name: str, device: str, chain: bytes) -> MemberProfile:
    """The profile without addresses and port; takes some tenths of a second, to ask drivers and import controllers.

    Raises:
        ValueError: a property set by the owner has an invalid name, or the profile is too long for a record.
        BrokenController, ControllerClash: an installed controller cannot be used.
    """
    usable = installed().usable()
    found = (
        {"peer": name, "peer.started": int(time.time()), FINDS_PROGRAMS: True}
        | ({ENDS_AT: int(options.ends_at)} if options.ends_at else {})
        | device_supply(options.resources or {}, known_gpus().found).capabilities()
        | view_capabilities()
        | capabilities(options.properties or {})
        | function_capabilities(options.functions or (), pickle=options.allow_pickle)
    )
    if options.environments_bytes != 0:
        found[BUILDS_ENVIRONMENTS] = True
    if sandbox := sandbox_of(options):
        found |= sandbox.capabilities()
    for more in usable.values():
        found |= more
    profile = MemberProfile(
        name=name,
        chain=chain,
        device=device,
        meshwit=__version__,
        system=sanitize(f"{SYSTEM.title} {found['os.version']}, {found['arch']}"),
        capabilities={key: value for key, value in found.items() if isinstance(value, bool | int | float | str)},
        controllers=versions_of(usable),
        slots=options.slots if options.slots is not None else usable_cores(),
        when=options.when or "always",
        open=options.open,
        builds={name: package.build for name, package in installed().packages.items() if package.build},
    )
    length = len(encode(profile))
    if length > RECORD_BYTES_MAX - _ADDRESSES_BYTES:
        raise ValueError(
            f"the profile of this device has {length} bytes, too many: use fewer or shorter properties and controllers"
        )
    return profile


def versions_of(controllers: Iterable[str]) -> dict[str, str]:
    """The versions of installed controllers, by class reference."""
    versions = controller_versions(installed())
    return {each: versions[each] for each in controllers}
