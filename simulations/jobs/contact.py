"""Contact of a simulated peer with its mesh: `mesh.member_contact` over a simulated network.

Links, datagrams and multicast are simulated. Gossip, the search for members and the choice of links are the product's.
"""

import asyncio
import random
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import Any

from meshwit.gossip.effects import Effect
from meshwit.model.ids import PeerId
from meshwit.peer.jobs.mesh_interface import NoMesh
from meshwit.peer.mesh.address_book import AddressBook
from meshwit.peer.mesh.gossip_service import MemberEvent
from meshwit.peer.mesh.lan.sightings import Sighting
from meshwit.peer.mesh.member_contact import ContactListener, MemberContact
from meshwit.peer.mesh.peer_records import LoadProfile, MemberProfile
from meshwit.peer.monitors.device_watch import LOOK_EVERY_S
from meshwit.peer.transport.addresses import Address
from simulations.hosts import End, Host
from simulations.jobs.clock import Clock
from simulations.jobs.device import Device
from simulations.jobs.discovery import MESH_HASH, SimulatedDiscovery
from simulations.jobs.gossip_service import SimulatedDatagrams, WatchedGossip, sealer_of, wall_ms
from simulations.jobs.links import SimulatedLinks
from simulations.jobs.transport import PORT
from simulations.network import Network


class DurableBook:
    """Address book of a device, which outlives its processes."""

    def __init__(self, book: AddressBook) -> None:
        self.book = book

    def changed(self) -> None:
        """Do nothing: the book need not be written."""


class SimulatedMesh(NoMesh):
    """Mesh for the jobs of a simulated peer, in which all peers are linked to each other."""

    def __init__(self, contact: MemberContact, complain: Callable[[], None]) -> None:
        self._roster = contact.roster
        self._complain = complain

    def name_of(self, peer: PeerId) -> str:
        """Name of a peer."""
        return self._roster.name(peer)

    def misbehaved(self, peer: PeerId, why: str) -> None:
        """Count the complaint."""
        self._complain()


class SimulatedContact:
    """See the module. To be made on the running loop of the device.

    Args:
        seen: called with every effect of gossip.

    Attributes:
        members: the product's `MemberContact`.
    """

    def __init__(
        self, device: Device, clock: Clock, network: Network, rng: random.Random, seen: Callable[[Effect], None]
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._seeks_members = device.seeks_members
        sealer = sealer_of(device.id, clock, rng)
        self.links = SimulatedLinks(device.host, clock, network, rng, lambda: sealer.counter)
        self.datagrams = SimulatedDatagrams(device.host, clock, network, sealer)

        def make_discovery(found: Callable[[Sighting], None]) -> SimulatedDiscovery:
            self._discovery = SimulatedDiscovery(device.host, network, rng, found)
            return self._discovery

        def make_gossip(
            addresses: Callable[[PeerId], Sequence[Address]], on_event: Callable[[MemberEvent], None]
        ) -> WatchedGossip:
            return WatchedGossip(
                host=device.host,
                clock=clock,
                rng=rng,
                links=self.links,
                datagrams=self.datagrams,
                addresses=addresses,
                on_event=on_event,
                seen=seen,
                config=device.gossip_config,
            )

        self.members = MemberContact(
            device.id,
            MESH_HASH,
            self.links,
            sealer,
            DurableBook(device.book),
            make_discovery,
            make_gossip,
            spawn=self.spawn,
            notify=lambda _kind, _text: None,
            is_expelled=lambda _peer: False,
            wall=lambda: wall_ms(clock) / 1000,
        )

    def start(
        self,
        listener: ContactListener,
        member: MemberProfile,
        records: dict[str, bytes],
        load: Callable[[], LoadProfile],
    ) -> None:
        """Start contact. `records` are further records that this peer publishes, by topic; `load` returns its load."""
        self.members.begin(listener, member)
        for topic, payload in records.items():
            self.members.publish(topic, payload)
        if self._seeks_members:
            self.spawn(self.members.finder.start(PORT, ()))
        self._loop.call_soon(partial(self._look_at_load, load))

    def _look_at_load(self, load: Callable[[], LoadProfile]) -> None:
        self._loop.call_later(LOOK_EVERY_S, self._look_at_load, load)
        self.members.publish_load(load(), self._loop.time())

    def spawn(self, work: Coroutine[Any, Any, object]) -> None:
        """Start a task. An exception in it ends the run at once."""
        self._loop.create_task(work).add_done_callback(lambda task: task.cancelled() or task.result())

    # --- events of the network ---------------------------------------------------------------------------------------

    def datagram_received(self, source: Host, payload: bytes) -> None:
        """Take a datagram or a multicast."""
        if not self._discovery.heard(source, payload):
            self.datagrams.received(source, payload)

    def stream_accepted(self, end: End) -> None:
        """Take a connection of a peer that dialled."""
        self.links.streams.accepted(end)

    def stream_received(self, end: End, payload: bytes) -> None:
        """Take data from a connection."""
        self.links.streams.received(end, payload)

    def stream_closed(self, end: End, reason: str) -> None:
        """A connection has ended."""
        self.links.streams.broken(end)
