"""Contact with the members of the mesh: finds them, links to some, gossips with all, and stores their records. Shell.

Contact starts with `begin`. A `ContactListener` is called with each event after this module has processed it. Simulated
peers use this class too, over a simulated network.
"""

import asyncio
from collections.abc import Callable, Collection, Coroutine, Iterable, Sequence
from contextlib import suppress
from typing import Any, Final, Protocol

import msgspec

from meshwit.gossip.effects import (
    Connect,
    MemberDied,
    MemberForgotten,
    MemberJoined,
    MemberLeft,
    MemberRecovered,
    MemberSuspected,
    RecordChanged,
)
from meshwit.gossip.members import MemberState
from meshwit.model.ids import PeerId
from meshwit.model.network_path import NetworkPath
from meshwit.model.signed_records import Record
from meshwit.peer.mesh import peer_records
from meshwit.peer.mesh.address_book import AddressBook
from meshwit.peer.mesh.gossip_service import GossipService, MemberEvent
from meshwit.peer.mesh.lan.sightings import Sighting
from meshwit.peer.mesh.lan_links import LanLinks
from meshwit.peer.mesh.load_reports import AnnouncedLoad
from meshwit.peer.mesh.member_finder import MemberFinder, Nearby
from meshwit.peer.mesh.neighbour_selection import LINKS_MAX, wanted_links
from meshwit.peer.mesh.peer_records import LoadProfile, MemberProfile
from meshwit.peer.mesh.peer_views import UNLINKED_AFTER_S
from meshwit.peer.mesh.remote_members import RemoteMembers
from meshwit.peer.mesh.roster import Roster
from meshwit.peer.timers.delayed_call import DelayedCall
from meshwit.peer.transport.addresses import Address
from meshwit.peer.transport.datagram_encryption import Sealer
from meshwit.peer.transport.link import Link
from meshwit.peer.transport.link_errors import LinkEnd, LinkError
from meshwit.peer.transport.links import Links
from meshwit.peer.transport.nat.messages import PUBLIC_TOPIC, decode_public
from meshwit.peer.transport.nat.path_monitor import PathMonitor
from meshwit.peer.transport.nat.remote_links import RemoteLinks
from meshwit.peer.transport.nat.traversal import Traversal
from meshwit.peer.trust import ownership_claims
from meshwit.peer.trust.certificates import Chain, decode_chain

PRESENCE_EVERY_S: Final = 900.0
LATELY_S: Final = 3 * 86_400.0
"""How long an offline member is expected to return."""
SECOND_DIAL_S: Final = 1.5
"""The peer with the lower id dials first. The other dials only if there is no link after this time."""
SUPERSEDED_MS: Final = 600_000
"""A version that is lower by more comes from a device whose clock was set back."""
REDIALLED_DEAD_MAX: Final = 16
SETTLE_S: Final = 0.05
"""Wait after a change of members before links are chosen again: changes come in bursts."""


class ContactListener(Protocol):
    """Receives contact events; in production, the peer itself."""

    def greet(self, link: Link) -> bool:
        """Sends the messages that must precede gossip on a new link. False if its peer is no longer a member."""

    def link_up(self, link: Link) -> None:
        """A peer is linked, and gossip knows it."""

    def link_down(self, peer: PeerId) -> None:
        """The link to a peer has ended."""

    def path_measured(self, peer: PeerId) -> None:
        """A linked peer's entry in `Roster.paths` has changed."""

    def member_event(self, event: MemberEvent) -> None:
        """A member joined, left, died or came back."""

    def record_changed(self, owner: PeerId, topic: str, payload: bytes) -> None:
        """A member, this peer included, has a new record, which is in the roster."""

    def other_mesh_seen(self, sighting: Sighting) -> None:
        """A member of another mesh is on the local network."""


class BookFile(Protocol):
    """An address book that outlives the process."""

    @property
    def book(self) -> AddressBook:
        """The address book."""

    def changed(self) -> None:
        """The book may have changed."""


class MemberContact:
    """Keeps this peer in contact with the members.

    Args:
        me: this peer.
        mesh_hash: identifies its mesh on the local network.
        make_nearby: makes the discovery of peers on the local network; its argument handles each peer found.
        make_gossip: makes the gossip service; its arguments return the addresses of a peer, and handle events.
        spawn: runs a coroutine while the peer lives.
        notify: reports an event to people: kind and text.
        is_expelled: True for a peer that must not be dialled.
        wall: seconds since 1970.

    Attributes:
        roster: the latest records of each member.
        finder: looks for members.
        traversal: links to members behind NAT.
    """

    def __init__(
        self,
        me: PeerId,
        mesh_hash: str,
        links: Links,
        sealer: Sealer,
        book_file: BookFile,
        make_nearby: Callable[[Callable[[Sighting], None]], Nearby],
        make_gossip: Callable[[Callable[[PeerId], Sequence[Address]], Callable[[MemberEvent], None]], GossipService],
        *,
        spawn: Callable[[Coroutine[Any, Any, object]], None],
        notify: Callable[[str, str], None],
        is_expelled: Callable[[PeerId], bool],
        wall: Callable[[], float],
    ) -> None:
        self.me = me
        self.links = links
        self.book = book_file.book
        self.roster = Roster()
        self._book_file = book_file
        self._sealer = sealer
        self._is_expelled = is_expelled
        self._wall = wall
        self.gossip_service = make_gossip(self.addresses_of, self._member_event)
        self.finder = MemberFinder(
            mesh_hash,
            links,
            self.book,
            make_nearby(self._on_sighting),
            spawn=spawn,
            addresses_of=self.reachable,
            notify=notify,
            book_changed=book_file.changed,
            other_mesh_seen=self._other_mesh_seen,
            wall=wall,
        )
        self._neighbour_links = NeighbourLinks(me, links, self.linkable, self.addresses_of)
        self.traversal = Traversal(me, links, self, spawn)
        self.remote_members = RemoteMembers(
            me, links, self.book, spawn=spawn, alive=self.linkable, is_expelled=is_expelled, wall=wall
        )
        self._remote_links = RemoteLinks(self._path_measured)
        self._lan_links = LanLinks(me, links, self.addresses_of, spawn)
        self._spawn = spawn
        self._announced_load = AnnouncedLoad()
        self._loop = asyncio.get_running_loop()
        self._unlinked_at: dict[PeerId, float] = {}
        self.on_temporary_gone: Callable[[PeerId], None] = lambda _: None
        self._forgotten: list[tuple[str, str, float]] = []
        self._notify = notify
        self._claim_versions: dict[PeerId, int] = {}
        self._listener: ContactListener

    def begin(self, listener: ContactListener, member: MemberProfile) -> None:
        """Announces this peer on all links from now on; `listener` receives the events."""
        self._listener = listener
        self.links.report_to(self)
        self.links.on_rerouted = self._on_reroute
        self._spawn(self.remote_members.run())
        payload = peer_records.encode(member)
        self.gossip_service.start(payload)
        self._learn(self.me, peer_records.MEMBER, payload)

    def close(self) -> None:
        """Stops maintaining links."""
        self._neighbour_links.close()

    # --- members -----------------------------------------------------------------------------------------------------

    def addresses_of(self, peer: PeerId) -> list[Address]:
        """Returns where a peer may listen, the best address first."""
        return self.links.in_order(self.book.candidates(peer, self._wall()))

    def reachable(self, peer: PeerId) -> list[Address]:
        """Returns the same for a peer that may be dialled; nothing for an expelled one."""
        return [] if self._is_expelled(peer) else self.addresses_of(peer)

    def public_of(self, peer: PeerId) -> Sequence[Address]:
        """Where a member says that other sites can dial it."""
        entry = self.book.peers.get(peer)
        return entry.public if entry is not None else ()

    def is_on_battery(self, peer: PeerId) -> bool:
        """True if a member reports that it is not plugged in."""
        load = self.roster.load(peer)
        return load is not None and load.plugged_in is False

    def announce_public(self, addresses: Sequence[Address]) -> None:
        """Publish this device's public addresses."""
        self.publish(PUBLIC_TOPIC, msgspec.msgpack.encode(addresses))

    def relay_found(self) -> None:
        """Dial the members without a link again, including those that were lost most recently."""
        self.links.redial_now()
        dead = [each for each in self.gossip_service.gossip.members.values() if each.state is MemberState.DEAD]
        latest = sorted(dead, key=lambda each: -each.died_at)[:REDIALLED_DEAD_MAX]
        self.gossip_service.run(lambda _gossip, _now: [Connect(each.id) for each in latest])

    def moved(self, hosts: Collection[str]) -> None:
        """Handle a change of this device's addresses; `hosts` are all that it has now."""
        self.links.own_addresses_changed(hosts)
        self.remote_members.moved()
        self.traversal.reachability.forget_observations()
        self.traversal.check_addresses()

    def linkable(self) -> list[PeerId]:
        """The members that are alive and not expelled."""
        return [member.id for member in self.gossip_service.gossip.alive() if not self._is_expelled(member.id)]

    def chains(self) -> dict[PeerId, Chain]:
        """The certificates of all members that have announced themselves, also of those that are away."""
        found = {}
        for peer, entry in self.book.peers.items():
            with suppress(ValueError):  # a damaged file
                if chain := decode_chain(entry.chain):
                    found[peer] = chain
        return found | self.roster.chains()

    async def note_presence(self) -> None:
        """Periodically record who is online, until cancelled, so that last-seen times survive a restart."""
        while True:
            await asyncio.sleep(PRESENCE_EVERY_S)
            self.book.heard([member.id for member in self.gossip_service.gossip.alive()], self._wall())
            self._book_file.changed()

    def most_are_online(self) -> bool:
        """True if at least half of the members seen in the last few days, including this one, are online."""
        lately = self._wall() - LATELY_S
        seen = {peer for peer, entry in self.book.peers.items() if entry.chain and entry.heard_at > lately}
        alive = {member.id for member in self.gossip_service.gossip.alive()}
        missing = {peer for peer in seen - alive if not self._is_expelled(peer)}
        return len(alive) + 1 >= len(missing)

    def clocks(self) -> dict[str, float]:
        """The last clock reading from each other live member, by name."""
        loads = {member.id: self.roster.load(member.id) for member in self.gossip_service.gossip.alive()}
        return {
            self.roster.name(peer): load.clock
            for peer, load in loads.items()
            if load is not None and load.clock and peer != self.me
        }

    def unlinked(self) -> list[str]:
        """Names of the members that are alive, but to which there has been no link for a while."""
        members = self.gossip_service.gossip.members
        alive = (peer for peer in self._unlinked_at if peer in members and members[peer].present)
        return [self.roster.name(peer) for peer in alive if self.unlinked_s(peer) >= UNLINKED_AFTER_S]

    def unlinked_s(self, peer: PeerId) -> float:
        """Time for which a member that is alive has had no link to this peer; 0 if there is one, or need not be."""
        since = self._unlinked_at.get(peer)
        return 0.0 if since is None or self.gossip_service.gossip.known_count > LINKS_MAX else self._loop.time() - since

    def forget(self, peer: PeerId) -> None:
        """Removes a peer that is gone for good, here and from the lists of all members."""
        name = self.roster.name(peer) or (entry.name if (entry := self.book.peers.get(peer)) else "")
        self._drop(peer)
        self._forgotten = [*self._forgotten, (peer, name, self._wall())][-peer_records.FORGOTTEN_MAX :]
        self.publish(peer_records.FORGOTTEN, peer_records.encode(peer_records.ForgottenProfile(tuple(self._forgotten))))

    def _drop(self, peer: PeerId) -> None:
        if (member := self.roster.member(peer)) and peer_records.ENDS_AT in member.capabilities:
            self.on_temporary_gone(peer)
        self.book.forget(peer)
        self._claim_versions.pop(peer, None)
        self._book_file.changed()
        self.gossip_service.run(lambda gossip, now: gossip.forget(peer, now))
        self.roster.forget(peer)

    def _forget_too(self, forgotten: peer_records.ForgottenProfile | None) -> None:
        """Remove peers that another member reports as permanently gone, unless heard from since."""
        alive = {member.id for member in self.gossip_service.gossip.alive()}
        for peer, _, at in forgotten.members[: peer_records.FORGOTTEN_MAX] if forgotten is not None else ():
            entry = self.book.peers.get(PeerId(peer))
            if entry is not None and entry.heard_at < at and peer not in alive:
                self._drop(PeerId(peer))

    # --- own records -------------------------------------------------------------------------------------------------

    def publish(self, topic: str, payload: bytes, expires_at: int = 0) -> None:
        """Announces a record to all members, this peer included."""
        self._learn(self.me, topic, payload)
        self.gossip_service.publish(topic, payload, expires_at)
        if topic == peer_records.MEMBER:  # this device may be on another network now
            self._lan_links.reconsider()

    def publish_load(self, load: LoadProfile, now: float) -> None:
        """Stores the present load, and announces it to others if it affects their decisions."""
        payload = peer_records.encode(load)
        self._learn(self.me, peer_records.LOAD, payload)
        if self._announced_load.is_due(load, now, len(self.gossip_service.gossip.members)):
            self.gossip_service.publish(peer_records.LOAD, payload)

    def _learn(self, owner: PeerId, topic: str, payload: bytes) -> None:
        self.roster.store(owner, topic, payload)
        self._listener.record_changed(owner, topic, payload)

    # --- links, as a `LinkObserver` -------------------------------------------------------------------------------

    def link_up(self, link: Link) -> None:
        """Handles a new link."""
        if not self._listener.greet(link):
            link.close("expelled")  # during the handshake
            return
        self._sealer.expect(link.peer, link.info.datagram_counter)
        self._unlinked_at.pop(link.peer, None)
        self._note_route(link)
        self.gossip_service.link_up(link)
        self.traversal.link_up(link)
        self._listener.link_up(link)

    def _on_reroute(self, link: Link) -> None:
        self._note_route(link)
        self.traversal.refresh()
        self._listener.path_measured(link.peer)

    def _update_route(self, link: Link) -> bool:
        member = self.roster.member(link.peer)
        return member is not None and self.links.update_route(link, member.addresses)

    def _note_route(self, link: Link) -> None:
        self._update_route(link)
        if link.info.addresses and link.relay is None:
            self.book.add_reached(link.peer, link.address, self._wall(), link.info.name)
            self._book_file.changed()
        self._lan_links.watch(link)
        self._remote_links.watch(link)
        self._store_path(link, self._remote_links.monitors.get(link.peer))

    def _path_measured(self, link: Link, monitor: PathMonitor | None) -> None:
        self._store_path(link, monitor)
        self._listener.path_measured(link.peer)

    def _store_path(self, link: Link, monitor: PathMonitor | None) -> None:
        self.gossip_service.gossip.vouch(link.peer, None if monitor is None else link.round_trip_s)
        if monitor is None:
            self.roster.paths.pop(link.peer, None)
        else:
            delay_s = monitor.patience_s + link.backlog_s
            self.roster.paths[link.peer] = NetworkPath(monitor.round_trip_s, monitor.bytes_per_s, delay_s)

    def link_down(self, peer: PeerId, end: LinkEnd) -> None:
        """Handles the end of a link."""
        self._unlinked_at[peer] = self._loop.time()
        self._lan_links.reconsider(peer)
        self._remote_links.unwatch(peer)
        self.roster.paths.pop(peer, None)
        self.traversal.link_down(peer)
        self.gossip_service.link_down(peer, end)
        self._listener.link_down(peer)

    def dial_failed(self, peer: PeerId, error: LinkError) -> None:
        """Handles a failed dial, a hint that the peer is gone."""
        if error.is_expelled_by_peer:
            self._notify("refused", error.message)
        self.gossip_service.dial_failed(peer, error)

    # --- events ------------------------------------------------------------------------------------------------------

    def _on_sighting(self, sighting: Sighting) -> None:
        self.finder.sighted(sighting)

    def _other_mesh_seen(self, sighting: Sighting) -> None:
        self._listener.other_mesh_seen(sighting)

    def _member_event(self, event: MemberEvent) -> None:
        match event:
            case RecordChanged(record=record):
                if not self._is_superseded(record):
                    self._record_changed(record.owner, record.topic, record.payload)
                return
            case MemberForgotten(peer=peer):
                self.roster.forget(peer)
                self.traversal.forget(peer)
                self._unlinked_at.pop(peer, None)
            case MemberDied(peer=peer):
                self._neighbour_links.member_died(peer)
            case MemberLeft(peer=peer) if peer in self.links.links or peer in self._unlinked_at:  # otherwise stale
                self.book.heard([peer], self._wall(), left=True)
                self._book_file.changed()
            case MemberJoined(peer=peer) | MemberRecovered(peer=peer):
                if peer not in self.links.links:
                    self._unlinked_at[peer] = self._loop.time()
        self._listener.member_event(event)
        if not isinstance(event, MemberSuspected):
            self._neighbour_links.members_changed()

    def _is_superseded(self, record: Record) -> bool:
        """Gossip forgets the records of a member that seems dead, and may then accept an older one.

        It soon corrects that, but a claim from before a device had an owner would end its ownership for good.
        """
        if record.topic != ownership_claims.TOPIC:
            return False
        if 0 < self._claim_versions.get(record.owner, 0) - record.version < SUPERSEDED_MS:
            return True
        self._claim_versions[record.owner] = record.version
        return False

    def _record_changed(self, owner: PeerId, topic: str, payload: bytes) -> None:
        if topic == peer_records.FORGOTTEN:
            self._forget_too(peer_records.decode(payload, peer_records.ForgottenProfile))
        self.roster.store(owner, topic, payload)
        member = self.roster.member(owner)
        if topic == peer_records.MEMBER and member is not None:
            listening = [(host, member.port) for host in member.addresses]
            self.book.add_announced(owner, listening, self._wall(), member.name, member.chain)
            for link in list(self.links.links.values()):
                if owner in (self.me, link.peer) and self._update_route(link):
                    self._on_reroute(link)
        elif topic == PUBLIC_TOPIC:
            self.book.set_public(owner, decode_public(payload))
        if topic in (peer_records.MEMBER, PUBLIC_TOPIC):
            self._book_file.changed()
            self._neighbour_links.addresses_changed(owner)
            self._lan_links.reconsider(owner)
            self.traversal.retry_upgrade(owner)
        self._listener.record_changed(owner, topic, payload)


class NeighbourLinks:
    """Maintains the links of a running peer until `close`.

    Args:
        alive: returns the members believed to be alive, of those that may be linked.
        addresses_of: returns where a peer may listen.
    """

    def __init__(
        self,
        me: PeerId,
        links: Links,
        alive: Callable[[], Iterable[PeerId]],
        addresses_of: Callable[[PeerId], Sequence[Address]],
    ) -> None:
        self._me = me
        self._links = links
        self._alive = alive
        self._addresses_of = addresses_of
        self._loop = asyncio.get_running_loop()
        self._chosen: frozenset[PeerId] = frozenset()
        self._late: dict[PeerId, asyncio.TimerHandle] = {}
        self._choosing = DelayedCall(SETTLE_S, self._choose)

    def members_changed(self) -> None:
        """Handles a member that joined, left, died or came back."""
        self._choosing.request()

    def addresses_changed(self, peer: PeerId) -> None:
        """Handles new addresses of a peer."""
        if peer in self._chosen and peer not in self._late:
            self._links.keep(peer, self._addresses_of(peer))

    def member_died(self, peer: PeerId) -> None:
        """Closes the link to a peer that does not answer: TCP alone would keep it for minutes."""
        link = self._links.links.get(peer)
        if link is not None:
            link.close("it does not answer", goodbye=False)

    def close(self) -> None:
        """Stops."""
        self._choosing.close()
        for timer in self._late.values():
            timer.cancel()

    def _choose(self) -> None:
        wanted = wanted_links(self._me, self._alive())
        for peer in sorted(self._chosen - wanted):
            self._links.stop_redialing(peer)
            late = self._late.pop(peer, None)
            if late is not None:
                late.cancel()
        for peer in sorted(wanted - self._chosen):
            if self._me < peer:
                self._links.keep(peer, self._addresses_of(peer))
            else:
                self._late[peer] = self._loop.call_later(SECOND_DIAL_S, self._dial_late, peer)
        self._chosen = wanted

    def _dial_late(self, peer: PeerId) -> None:
        del self._late[peer]
        self._links.keep(peer, self._addresses_of(peer))
