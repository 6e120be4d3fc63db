"""The components of a running peer and the events between them. Shell.

Components are built bottom-up: each constructor takes its dependencies, and each start method takes an event
listener. `mesh.member_contact` handles member contact and `jobs.job_requests` handles jobs. This module connects
them to membership, the directory, benchmarks and the owner.
"""

import asyncio
import logging
import os
import random
import time
from collections.abc import Callable, Coroutine, Iterable, Sequence
from typing import Any, Final

from meshwit.dht.directory import Directory
from meshwit.gossip.config import GossipConfig
from meshwit.gossip.effects import (
    DeathReason,
    MemberDied,
    MemberJoined,
    MemberLeft,
    MemberRecovered,
    MemberSuspected,
)
from meshwit.gossip.linked_gossip import LinkedGossip
from meshwit.gossip.shared_state import loses_datagrams
from meshwit.model.ids import PeerId
from meshwit.model.job_options import JobTicket
from meshwit.peer.bulletin.bulletin_service import BulletinService
from meshwit.peer.cache.scratch_sweep import sweep_scratch
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.peer_options import UpOptions
from meshwit.peer.control.views import DeviceLimits, PeerView
from meshwit.peer.jobs.job_requests import JobRequests
from meshwit.peer.jobs.remote.leader_lookup import LeaderLookup
from meshwit.peer.jobs.worker_search.worker_search import WorkerSearch, reserve_sockets
from meshwit.peer.mesh import benchmark_queue, job_announcements
from meshwit.peer.mesh import peer_records as topics
from meshwit.peer.mesh.address_book import AddressBookFile
from meshwit.peer.mesh.benchmark_service import BenchmarkService
from meshwit.peer.mesh.directory_advertiser import WIDE, Advertiser, offers
from meshwit.peer.mesh.doctor.disk_space import list_written_folders
from meshwit.peer.mesh.event_feed import EventFeed
from meshwit.peer.mesh.gossip_service import GossipService, MemberEvent
from meshwit.peer.mesh.job_announcements import JobNews
from meshwit.peer.mesh.lan.discovery import Discovery
from meshwit.peer.mesh.lan.interfaces import current_interfaces
from meshwit.peer.mesh.lan.sightings import Sighting, mesh_hash
from meshwit.peer.mesh.local_record import OwnMember
from meshwit.peer.mesh.member_contact import MemberContact
from meshwit.peer.mesh.member_dialer import MemberDialer
from meshwit.peer.mesh.membership.admissions import Admissions
from meshwit.peer.mesh.membership.device_ownership import PersonKeeper
from meshwit.peer.mesh.membership.membership_keeper import MembershipKeeper
from meshwit.peer.mesh.membership.membership_sync import MembershipNews
from meshwit.peer.mesh.membership.merge_decision import NEW_S
from meshwit.peer.mesh.membership.mesh_merger import MeshMerger
from meshwit.peer.mesh.membership.pending_announcements import PendingNews
from meshwit.peer.mesh.other_protocols import OtherProtocols
from meshwit.peer.mesh.owner_notices import Notices
from meshwit.peer.mesh.protocol_violations import ProtocolViolations
from meshwit.peer.mesh.roster import Roster
from meshwit.peer.mesh.saved_state import note_freed_name
from meshwit.peer.monitors.device_alerts import DeviceEvents
from meshwit.peer.monitors.device_watch import DeviceWatch, refresh_addresses
from meshwit.peer.monitors.memory_release import release_memory
from meshwit.peer.people.device_health import DeviceHealth
from meshwit.peer.people.device_limits import OwnerLimits
from meshwit.peer.people.mesh_policy import MeshPolicy
from meshwit.peer.people.people_service import PeopleService
from meshwit.peer.policy.roles import Right
from meshwit.peer.public_access import PublicAccess
from meshwit.peer.transport.addresses import Address, format_address
from meshwit.peer.transport.datagram_encryption import Sealer
from meshwit.peer.transport.datagrams import DatagramKind, Datagrams
from meshwit.peer.transport.frames import Channel
from meshwit.peer.transport.links import Link, Links
from meshwit.peer.trust.certificates import decode_chain, expelled_in
from meshwit.peer.trust.join_effects import Joined
from meshwit.peer.trust.keys import verify
from meshwit.peer.trust.membership import Membership
from meshwit.peer.trust.profile_store import Home
from meshwit.peer.update_service import UpdateService
from meshwit.plugins.discovery import installed
from meshwit.plugins.registry import OWN

_log = logging.getLogger(__name__)

SAVE_EXPERIENCE_EVERY_S: Final = 60.0
"""Interval at which observed speeds and durations are written, if they have changed; they are also written at the
end."""


class PeerComponents:
    """A peer's components, managed by `startup.running_parts`. Implements `ContactListener` and `JobMesh`.

    Args:
        own: this peer's member record.
        on_expelled: called with the mesh name when this peer learns it was expelled.
        on_merge: called with the membership in another mesh that this peer should move to.

    Attributes:
        me: the id of this peer.
        jobs, device_watch, access: available after `start`.
    """

    jobs: JobRequests
    device_watch: DeviceWatch
    access: PublicAccess
    limits: OwnerLimits

    def __init__(
        self,
        home: Home,
        keeper: MembershipKeeper,
        links: Links,
        sealer: Sealer,
        datagrams: Datagrams,
        book_file: AddressBookFile,
        own: OwnMember,
        options: UpOptions,
        event_feed: EventFeed,
        on_expelled: Callable[[str], None],
        on_merge: Callable[[Joined], None],
    ) -> None:
        self.home = home
        self.keeper = keeper
        self.me = keeper.signer.id
        self.links = links
        self.datagrams = datagrams
        self.book_file = book_file
        self.book = book_file.book
        self._own = own
        self._options = options
        self.when = options.when or "always"
        self._event_feed = event_feed
        self._on_expelled = on_expelled
        self._on_merge = on_merge
        self._loop = asyncio.get_running_loop()
        self._tasks: set[asyncio.Task[object]] = set()
        self._closed = False
        self.complaints = ProtocolViolations(lambda peer, why: self._show("misbehaved", peer, why))
        self.notices = Notices(
            self.me,
            event_feed.publish,
            self.name_of,
            keeper.renew_key_when_leaving,
            self.complaints.add,
            self._loop.time,
        )
        links.on_double = self.notices.add_duplicate_identity
        self.contact = MemberContact(
            self.me,
            mesh_hash(keeper.mesh),
            links,
            sealer,
            book_file,
            self._make_discovery,
            self._make_gossip,
            spawn=self.spawn,
            notify=self._on_contact_event,
            is_expelled=keeper.is_expelled,
            wall=time.time,
        )
        self.gossip_service = self.contact.gossip_service
        self.gossip = self.gossip_service.gossip
        self.directory = Directory(
            self.me,
            keeper.signer,
            verify,
            lambda peer: not keeper.is_expelled(peer),
            lambda address, payload: datagrams.send(address, DatagramKind.DIRECTORY, payload),
            time.time,
            random.Random(os.urandom(16)),
        )
        self.mesh_merger = MeshMerger(
            keeper,
            links,
            own.profile.name,
            may_merge=options.open and not options.new,
            spawn=self.spawn,
            is_alone=lambda: self.is_alone,
            is_new=lambda: self.is_new,
            is_busy=lambda: self.jobs.leads_any,
            on_merge=self._merge,
        )
        self.persons = PersonKeeper(
            keeper,
            self.contact.publish,
            event_feed.publish,
            self.complaints.add,
            self.name_of,
            lambda peer: self.jobs.person_changed(peer),
        )
        self.is_own, self.recognizes_owner = self.persons.is_own, self.persons.recognizes_owner
        self.other_protocols = OtherProtocols(
            keeper,
            links,
            self.notices,
            addresses_of=self.contact.reachable,
            known_name=self._known_name,
            is_own=self.is_own,
            spawn=self.spawn,
        )
        self.updates = UpdateService(
            self.me,
            links,
            is_own=self.is_own,
            addresses_of=self.contact.reachable,
            spawn=self.spawn,
            is_temporary=bool(options.for_command or options.ends_at),
        )
        self.bulletin = BulletinService(keeper.signer, keeper.mesh, keeper.folder, links)
        self.policy = MeshPolicy(self.bulletin.replica, keeper.mesh, verify, self.persons.owners, self._known_name)
        self.on_owners: list[Callable[[], None]] = [self.policy.refresh]
        self.persons.on_owners = self._owners_changed
        self.people = PeopleService(keeper, self.bulletin, self.policy, self.contact.chains, self.online)
        self._role = self.people.role
        self.news = MembershipNews(keeper, links, self._approve_on_request, self.complaints.add)
        self._job_news = JobNews(self.me, self.gossip_service.publish, event_feed.publish, self.name_of)
        self.job_changed = self._job_news.changed
        self._pending = PendingNews(lambda: self.admissions.pending(), self.gossip_service.publish, event_feed.publish)
        self.admissions: Admissions = Admissions(
            keeper,
            self._names_of,
            lambda: self.access.entry_addresses(),
            self._pending.changed,
            self._admitted_as_own,
            lambda: self.policy.table.assigned,
        )
        self.admissions.on_admitted = lambda admitted: self.people.tokens.record(admitted, time.time())
        self.admissions.list_revoked_tokens = self.people.tokens.list_revoked
        self.benchmark_service = BenchmarkService(self.contact.publish, self.when, lambda: own.profile.capabilities)
        self._dialer = MemberDialer(links, self.contact.reachable)
        self._leader_lookup = LeaderLookup(
            self.me,
            self.directory,
            self.spawn,
            self._dialer.reach,
            lambda: len(self.links.links) + 1 < self.gossip.known_count,
        )
        self._expelled = frozenset(keeper.membership.expelled)

    def _on_contact_event(self, kind: str, text: str) -> None:
        if kind == "refused":
            self.keeper.note_refusal()
        self.notices.add_contact_event(kind, text)

    def _make_discovery(self, found: Callable[[Sighting], None]) -> Discovery:
        self.discovery = Discovery(found)
        return self.discovery

    def _make_gossip(
        self, addresses: Callable[[PeerId], Sequence[Address]], on_event: Callable[[MemberEvent], None]
    ) -> GossipService:
        core = LinkedGossip(
            self.me,
            GossipConfig(),
            random.Random(os.urandom(16)),
            self.keeper.signer,
            verify,
            self.keeper.admits_profile,
            time.time_ns() // 1_000_000,
            ack_age_s=lambda peer: link.read_ack_age_s() if (link := self.links.links.get(peer)) else None,
        )
        return GossipService(core, self.links, self.datagrams, addresses, on_event, self.notices.misbehaved)

    # --- start and stop ----------------------------------------------------------------------------------------------

    async def start(self, jobs: JobRequests, contacts: Sequence[Address]) -> None:
        """Start all parts. `contacts` are addresses where members may be found, besides those in the address book."""
        self.jobs = jobs
        self._worker_search = WorkerSearch(
            jobs.engine.leader_service,
            self.contact,
            self.directory,
            spawn=self.spawn,
            is_own=self.is_own,
            reserve_links=reserve_sockets,
        )
        self.policy.on_roles = self._roles_changed
        self.access = PublicAccess(self.contact, self._options, self.port)
        self.directory.protocol.send_over_link = self._send_to_directory
        self.links.on_message(
            Channel.DIRECTORY, lambda link, raw: self.directory.received(link.peer, link.address, raw)
        )
        self.admissions.pass_on = lambda issuer: self.contact.traversal.call(self.me, issuer)
        self.links.on_join = self.admissions.serve
        self.datagrams.on_datagram(DatagramKind.DIRECTORY, self.directory.received)
        self.keeper.on_change.append(self._membership_changed)
        refresh_addresses(self._own, current_interfaces())
        self.contact.begin(self, self._own.profile)
        self.persons.begin()
        self.other_protocols.start()
        self.spawn(self.access.map_port())
        self.spawn(self.access.check_addresses())
        if self.me in self.keeper.membership.expelled:  # expelled during startup
            self._on_expelled(self.keeper.membership.mesh_name)
        await self.contact.finder.start(self.port, [*self._options.peers, *contacts])
        self.contact.on_temporary_gone = self.persons.forget
        self.device_watch = DeviceWatch(
            self.contact,
            self._own,
            jobs.engine,
            self.benchmark_service,
            self.when,
            DeviceEvents(self.notices, list_written_folders(self.home.folder, jobs.engine.scratch.path.parent)),
            self.keeper.folder,
        )
        advertiser = Advertiser(self.me, self.directory, self.listening_addresses, self._offers)
        own = self.device_watch.run(), self._save_experience(), self.benchmark_service.run()
        of_mesh = self.mesh_merger.run(), self.contact.note_presence(), advertiser.run(), self.bulletin.run()
        for work in (*of_mesh, *own, release_memory(lambda: self.jobs.is_busy or self.jobs.undelivered > 0)):
            self.spawn(work)
        self.spawn(sweep_scratch(jobs.engine.scratch.path, lambda: self.jobs.is_busy))

    def _send_to_directory(self, peer: PeerId, datagram: bytes) -> bool:
        """Use the link where datagrams may not pass."""
        member = self.gossip.members.get(peer)
        needs_link = self.is_remote(peer) or (member is not None and loses_datagrams(member))
        if not needs_link or peer not in self.links.links:
            return False
        return self.links.links[peer].send(Channel.DIRECTORY, datagram)

    def start_limits(self, peers: Callable[[], list[PeerView]]) -> None:
        """Apply the owner's limits from now on; `peers` lists the devices."""

        def when_of(device: PeerId) -> str:
            member = self.roster.member(device)
            return member.when if member is not None else ""

        def apply(limits: DeviceLimits) -> None:
            self.when = limits.when or self.when
            self.device_watch.apply(limits)

        self.limits = OwnerLimits(self.bulletin, self.is_own, peers, when_of, apply)
        self.on_owners.append(self.limits.refresh)
        health = self.health = DeviceHealth(self.bulletin, self.policy, peers, self.device_watch.set_out_of_service)
        self.on_owners.append(health.refresh)
        leader_service = self.jobs.engine.leader_service
        leader_service.on_blame = health.blame
        leader_service.on_step_over = lambda over: health.clear(over.activity, over.seen)

    def _owners_changed(self) -> None:
        for notify in self.on_owners:
            notify()

    def goodbye(self) -> None:
        """Notify all members that this peer stops."""
        self.gossip_service.leave()

    async def close(self) -> None:
        """Stop all parts."""
        self._closed = True
        self.jobs.stop_takeovers()
        self.news.close()
        self.admissions.close()
        self.persons.close()
        self.mesh_merger.close()
        self.contact.close()
        self._pending.close()
        self._job_news.close()
        for task in list(self._tasks):
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self.people.mark_last_admin()
        await self.bulletin.flush()
        await self.jobs.save_experience()
        await self.contact.finder.close()
        await self.directory.close()
        await self.links.close()
        await self.contact.traversal.relay.close()
        self.gossip_service.close()
        self.datagrams.close()
        await self.book_file.close()

    def spawn(self, work: Coroutine[Any, Any, object]) -> None:
        """Run a coroutine until it ends or the peer stops."""
        if self._closed:
            work.close()
            return
        task = self._loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._on_task_done)

    def _on_task_done(self, task: asyncio.Task[object]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            _log.error("a part of this peer has failed", exc_info=error)

    # --- addresses and state -----------------------------------------------------------------------------------------

    @property
    def roster(self) -> Roster:
        """Records that members publish about themselves."""
        return self.contact.roster

    @property
    def port(self) -> int:
        """Port on which this peer listens, TCP and UDP."""
        return self._own.profile.port

    @property
    def own_address(self) -> str:
        """First address of this peer as text."""
        return next(map(format_address, self.listening_addresses()), "")

    def listening_addresses(self) -> list[Address]:
        """Addresses at which this peer can be reached."""
        return [(host, self.port) for host in self._own.profile.addresses]

    def address_of(self, peer: PeerId) -> str:
        """Address of a peer as text; empty if none is known."""
        link = self.links.links.get(peer)
        if link is not None and link.info.addresses:
            return format_address(link.address)
        return next(map(format_address, self.contact.addresses_of(peer)), "")

    @property
    def is_alone(self) -> bool:
        """True if this peer founded its mesh and knows no other member."""
        others = self.links.links or self.book.peers or self.admissions.admitted_lately
        return len(self.keeper.membership.chain) == 1 and not others

    @property
    def is_new(self) -> bool:
        """True if the mesh was just founded and all its members are open: they may all move to another mesh."""
        others = (self.roster.member(each.id) for each in self.gossip.alive())
        age_s = time.time() - self.keeper.membership.chain[0].issued_at
        return abs(age_s) < NEW_S and all(each is not None and each.open for each in others)

    # --- as a `JobMesh` ----------------------------------------------------------------------------------------------

    def name_of(self, peer: PeerId) -> str:
        """Display name of a peer."""
        return self.policy.name_of(peer)

    def _admitted_as_own(self, device: PeerId, inviter: PeerId) -> None:
        self.persons.admitted(device, inviter)
        self.policy.record_sponsor(device, inviter, time.time())
        self.spawn(self.bulletin.flush())

    def _known_name(self, peer: PeerId) -> str:
        entry = self.book.peers.get(peer)  # of a member that is away
        return self.roster.name(peer) or (entry.name if entry else "")

    def online(self) -> set[PeerId]:
        """The members that are alive or linked, including this one."""
        return {self.me, *self.links.links, *(each.id for each in self.gossip.alive())}

    def misbehaved(self, peer: PeerId, why: str) -> None:
        """Note a complaint about a peer that broke the rules."""
        self.complaints.add(peer, why)

    def is_remote(self, peer: PeerId) -> bool:
        """True for a linked peer at another site."""
        return peer in self.roster.paths

    async def reach(self, peer: PeerId) -> None:
        """Try to open a link to a member."""
        await self._dialer.reach(peer)

    def need_rates(self, activities: Sequence[str]) -> None:
        """Have all peers measure activities that a job uses."""
        self.benchmark_service.need(activities)

    async def find_leader(self, job: str) -> None:
        """Try to open a link to the leader of a job."""
        await self._leader_lookup.find(job)

    def leader_changed(self, job: str, leader: PeerId, epoch: int) -> None:
        """Announce a job's new leader to the members that are not linked to it."""
        self._leader_lookup.set_leader(job, leader, epoch)

    # --- as a `ContactListener` --------------------------------------------------------------------------------------

    def greet(self, link: Link) -> bool:
        """Exchange memberships on a new link before gossip, which relies on them. False if the peer is not a member."""
        if self.keeper.admits(link.info.chain, link.info.key):
            return False
        if link.info.addresses:
            self.directory.add_contact(link.peer, (link.address[0], link.info.addresses[0][1]))
        self.policy.meet(link.peer, decode_chain(link.info.chain))
        self.news.greet(link)
        return True

    def link_up(self, link: Link) -> None:
        """A peer is linked."""
        self.notices.accepted()
        self.other_protocols.forget(link.peer)
        self.bulletin.link_up(link)
        self.jobs.link_up(link)

    def link_down(self, peer: PeerId) -> None:
        """The link to a peer has ended."""
        self.bulletin.link_down(peer)
        self.jobs.link_down(peer)

    def path_measured(self, peer: PeerId) -> None:
        """The path to a linked peer has changed."""
        self.jobs.path_measured(peer)

    def other_mesh_seen(self, sighting: Sighting) -> None:
        """A member of another mesh was seen nearby."""
        self.mesh_merger.mesh_seen(sighting)

    def member_event(self, event: MemberEvent) -> None:
        """Report members joining and leaving."""
        self._worker_search.members_changed()
        self.jobs.member_event(event)
        match event:
            case MemberJoined(peer=peer):
                self._show("joined", peer, "is here")
            case MemberRecovered(peer=peer):
                self._show("recovered", peer, "is back")
            case MemberSuspected(peer=peer):
                self._show("suspected", peer, "does not answer")
            case MemberDied(peer=peer, why=why):
                self.directory.forget(peer)
                self._show("died", peer, "has stopped" if why is DeathReason.REFUSED else "is gone: it does not answer")
            case MemberLeft(peer=peer):
                self.directory.forget(peer)
                self._show("left", peer, "has signed off")

    def record_changed(self, owner: PeerId, topic: str, payload: bytes) -> None:
        """Pass a changed record to the parts that use it."""
        if topic == topics.MEMBER and (member := self.roster.member(owner)) is not None:
            self.policy.meet(owner, decode_chain(member.chain))
            self.policy.refresh()
        self.jobs.record_changed(owner, topic)
        self.persons.record_changed(owner, topic, payload)
        if topic == topics.FORGOTTEN:
            note_freed_name(self.keeper.folder, self._own.profile.name, payload)
        if owner == self.me:
            return
        if topic == benchmark_queue.TOPIC:
            self.benchmark_service.need_announced(payload)
        elif topic == topics.MEMBER:
            if owner not in self.links.links and (addresses := self.contact.addresses_of(owner)):
                self.directory.add_contact(owner, addresses[0])
        elif topic == topics.PENDING:
            self._pending.waiting_at(owner, [each for at, each in self.roster.pending() if at == owner])
        elif topic == job_announcements.TOPIC and self.policy.may_see(self.me, JobTicket(owner)):
            self._job_news.record_changed(owner, payload)

    def _show(self, kind: str, peer: PeerId, text: str) -> None:
        """Show an event on the next loop iteration: a new member's records, including its name, arrive after the
        join event."""
        self._loop.call_soon(self._show_now, kind, peer, text)

    def _show_now(self, kind: str, peer: PeerId, text: str) -> None:
        self._event_feed.publish(kind, f"{self.name_of(peer)} {text}", peer)

    # --- regular work ------------------------------------------------------------------------------------------------

    def _offers(self) -> dict[str, int]:
        """Keys under which the directory lists this peer."""
        members = self.gossip.known_count
        installed_activities = installed().offer.activities if members >= WIDE else {}
        owners = self.jobs.engine.leader_service.owners
        added = {name for name, owner in owners.items() if not owner.reference.startswith(OWN)}
        activities = [name for name, activity in installed_activities.items() if name in added and not activity.missing]
        return offers(self._own.profile.capabilities, activities, self.benchmark_service.own_score, members)

    async def _save_experience(self) -> None:
        while True:
            await asyncio.sleep(SAVE_EXPERIENCE_EVERY_S)
            self.people.mark_last_admin()
            await self.jobs.save_experience()

    # --- membership --------------------------------------------------------------------------------------------------

    def _merge(self, joined: Joined) -> None:
        self.admissions.close()
        self._on_merge(joined)

    def _membership_changed(self, membership: Membership) -> None:
        if expelled_in(membership.chain, membership.expelled) is not None:
            self._on_expelled(membership.mesh_name)
            return
        for peer in membership.expelled.keys() - self._expelled:
            self._show("expelled", peer, "was expelled")
        self._expelled = frozenset(membership.expelled)
        for peer, link in list(self.links.links.items()):
            if self.keeper.admits(link.info.chain, link.info.key):
                self.links.stop_redialing(peer)
                link.close("expelled")
        self.gossip_service.run(lambda gossip, now: gossip.recheck(now))

    def _roles_changed(self) -> None:
        self.keeper.add_expulsions(())
        self.jobs.roles_changed()
        before, self._role = self._role, self.people.role
        if before != self._role:
            self._event_feed.publish("role", f"the role of this device is now {self._role}")

    def _names_of(self, joiner: PeerId) -> set[str]:
        others: Iterable[str] = (self.roster.name(peer) for peer in self.gossip.members if peer != joiner)
        return {self._own.profile.name, *others} - {""}

    def _approve_on_request(self, waiting: str, by: PeerId) -> None:
        if not self.policy.may(by, Right.MANAGE):
            return
        try:
            self.admissions.approve(waiting)
        except PeerError as error:
            _log.info("%s asked to let %s in: %s", by, waiting, error)
