"""One simulated peer: the product's `JobServices`, `AvailablePeers` and `MemberContact` on a device in virtual time."""

import contextlib
from collections.abc import Sequence, Sized
from functools import partial
from typing import Final, Protocol

import msgspec

from meshwit.codec import Buffer
from meshwit.gossip.effects import Effect
from meshwit.gossip.swim import Gossip
from meshwit.model.ids import PeerId
from meshwit.peer.control.api import PeerError
from meshwit.peer.jobs.available_peers import AvailablePeers
from meshwit.peer.jobs.job_services import JobServices
from meshwit.peer.jobs.replicated_jobs import ReplicatedJobs
from meshwit.peer.leader.leader_service import LeaderService
from meshwit.peer.leader.process.leader_proxy import LeaderProxy
from meshwit.peer.mesh import peer_records
from meshwit.peer.mesh.gossip_service import MemberEvent
from meshwit.peer.mesh.lan.sightings import Sighting
from meshwit.peer.mesh.peer_records import LoadProfile, MemberProfile
from meshwit.peer.protocol.messages import PeerMessage
from meshwit.peer.protocol.replication import (
    AppendRecords,
    LeaderHeartbeat,
    LeaderNotice,
    LeaderQuery,
    LogPositions,
    SideQuery,
    SideReport,
    StandbyRefusal,
    StandbyRequest,
)
from meshwit.peer.protocol.tasks import HandoverDone, HeldBatches, KeptResults, ResultsDurable, TaskResults
from meshwit.peer.rates.activity_rates import Rate, encode_rates
from meshwit.peer.replication.records import JobSpec
from meshwit.peer.replication.replication_service import ReplicationService
from meshwit.peer.transport.frames import Channel
from meshwit.peer.transport.link import Link
from simulations.hosts import End, Host
from simulations.jobs.clock import Clock
from simulations.jobs.contact import SimulatedContact, SimulatedMesh
from simulations.jobs.device import Device
from simulations.jobs.device_loop import DeviceLoop
from simulations.jobs.job_device import job_device, watched_types
from simulations.jobs.lab import OFFER, compile_lab_script, controllers_of
from simulations.jobs.links import Membership
from simulations.jobs.observer import JobObserver
from simulations.jobs.replication_service import thread_of
from simulations.jobs.transport import PORT, address_of
from simulations.jobs.worker_service import SimulatedPool
from simulations.network import Network

CHAIN_BYTES: Final = 400
"""Approximate size of a chain of certificates."""
REPEATED: Final = (
    LeaderNotice,
    StandbyRequest,
    StandbyRefusal,
    LogPositions,
    AppendRecords,
    LeaderHeartbeat,
    LeaderQuery,
    SideQuery,
    SideReport,
    TaskResults,
    ResultsDurable,
    HeldBatches,
    KeptResults,
    HandoverDone,
)
"""Messages that must do no harm if they come twice, the second time late."""
REPEATS: Final = 0.2
REPEAT_LATE_S: Final = 1.0
MESSAGES_PER_CHECK: Final = 4
"""Messages per check of the worker: a check takes longer than most messages."""


class Mesh(Protocol):
    """Mesh of simulated peers; implemented by `mesh.JobsMesh`."""

    network: Network

    @property
    def watch(self) -> JobObserver:
        """Observer of what peers do with jobs."""

    def sent(self, message: PeerMessage, buffers: Sequence[Buffer]) -> bytes:
        """Store a message, and return the bytes that are sent in its place."""

    def arrived(self, payload: bytes) -> tuple[PeerMessage, Sequence[Buffer]] | None:
        """Message for which these bytes were sent; None if there is none."""

    def gossiped(self, peer: JobsPeer, effect: Effect) -> None:
        """Check an effect of a peer's gossip."""


class JobsPeer:
    """One process of a peer; a restart makes a new one. A `ContactListener`.

    Attributes:
        services: its services for jobs.
        contact: its contact with the mesh.
        links: links that jobs use, by peer.
        misbehaved: number of complaints about other peers.
    """

    def __init__(self, mesh: Mesh, device: Device) -> None:
        device.starts += 1
        self.mesh = mesh
        self.device = device
        self.me = device.id
        simulation = mesh.network.simulation
        clock = self.clock = Clock(simulation, device.host, device.offset, device.suspended_s)
        self.links: dict[PeerId, Link] = {}
        self.misbehaved = 0
        self._received = 0
        self._rng = rng = simulation.rng(f"{device.name}/{device.starts}")
        self.loop = DeviceLoop(clock, thread_of(device, clock, rng))  # type: ignore[abstract]  # no sockets
        self._pool = SimulatedPool(device, simulation, mesh.watch, self.loop)
        self.processes = self._pool.processes
        with self.loop.running():
            self.contact = SimulatedContact(
                device,
                clock,
                mesh.network,
                simulation.rng(f"{device.name}/{device.starts} in its mesh"),
                self._gossiped,
            )
            self.services = JobServices(
                job_device(device, clock, self._pool, self._send, lambda: list(self.links)),
                SimulatedMesh(self.contact.members, self._complain),
                watched_types(device, mesh.watch, rng),
            )
            self._peers = AvailablePeers(self.services, self.contact.members.roster, lambda: list(self.links))
        self.loop.start(self.services.open())
        device.host.process = self
        self.contact.links.on_message(Channel.JOB, self._from_link)
        member = MemberProfile(
            device.name,
            Membership.chain.ljust(CHAIN_BYTES, b"."),
            slots=device.slots,
            meshwit="1.0.0",
            addresses=(address_of(mesh.network, device.host)[0],),
            port=PORT,
            controllers=controllers_of(device.version) if device.has_lab or not device.admits_lacking else {},
        )
        with self.loop.running():
            self.contact.start(self, member, self._speed_records(), self._load)

    def _gossiped(self, effect: Effect) -> None:
        self.mesh.gossiped(self, effect)

    def _complain(self) -> None:
        self.misbehaved += 1

    @property
    def leader_service(self) -> LeaderService:
        """Leads jobs."""
        return self.services.leader_service

    @property
    def replicated(self) -> ReplicatedJobs:
        """Jobs led here that outlive this peer."""
        assert self.services.replicated is not None
        return self.services.replicated

    @property
    def replication(self) -> ReplicationService:
        """Replicates these jobs."""
        return self.replicated.replication

    @property
    def core(self) -> Gossip:
        """Core of its gossip."""
        return self.contact.members.gossip_service.gossip

    @property
    def name(self) -> str:
        """Name in the trace."""
        return self.device.name

    @property
    def id(self) -> PeerId:
        """Id of the peer."""
        return self.me

    def check(self) -> None:
        """Check the invariants of its cores."""
        for check in (self.replication.core.check, self.services.worker_service.host.check):
            self.mesh.watch.check_core(self.me, check)
        for job in self.leader_service.jobs:
            assert not isinstance(job.leader, LeaderProxy)
            self.mesh.watch.check_core(self.me, job.leader.check)

    def leftovers(self) -> dict[str, int]:
        """Count of objects that must be gone once all jobs have ended and the mesh is whole, by kind; without zeros."""
        replication, worker_service, links = self.replication, self.services.worker_service, self.contact.links
        gossip = self.contact.members.gossip_service
        held: dict[str, Sized] = {
            "led jobs": self.leader_service.jobs,
            "led steps": self.leader_service._steps,
            "opened steps": self.leader_service._messenger._steps,
            "written logs": replication._recorder.logs,
            "shipments to standbys": replication._shipper._shipments,
            "incoming records": replication._incoming._last,
            "waiting connections": replication._gate,
            "takeovers": replication._takeovers,
            "tasks of the replication service": replication._tasks,
            "tasks of replicated jobs": self.replicated._tasks,
            "hosted steps": worker_service.host._steps,
            "batches of the worker service": worker_service._left,
            "tasks of the worker service": worker_service._tasks,
            "batches in the pool": self._pool._batches,
            "claims": self._pool.claims,
            "messages to itself": self.services.mailbox,
            "dials": links._dials,
            "handshakes": links._dialer._pending,
            "dials of gossip": gossip._dials,
            "messages that wait for a link": gossip._waiting,
        }
        return {kind: len(each) for kind, each in held.items() if each}

    def end(self) -> None:
        """Kill the process."""
        self.clock.lives = False
        self.processes.kill()

    def start(self, spec: JobSpec) -> None:
        """Lead a new job."""
        self.services.router.heartbeats.start()
        self.replicated.begin(spec, compile_lab_script(spec.text), [], [])

    def set_portable(self, job: str, *, is_portable: bool) -> None:
        """Say whether the standbys of a job could continue it."""
        self.loop.call_soon(partial(self.replication.set_portable, job, is_portable=is_portable))

    def release(self, job: str) -> None:
        """Prepare to say that this device may be switched off."""
        self.loop.create_task(self.replication.release(job))

    def resume(self, job: str, again: bool | None, *, is_asked: bool = True) -> None:
        """Lead a job on that no peer leads, or that is paused here, if that is possible."""

        async def resume() -> None:
            with contextlib.suppress(PeerError):
                if any(each.id == job for each in self.leader_service.jobs):
                    self.services.known_jobs.steer(job, "resume", self.me)
                else:
                    await self.replicated.resume(job, again, is_asked=is_asked)

        self.loop.create_task(resume())

    def variables(self, job: str) -> dict[str, object] | None:
        """State and variables of an ended job, as a client of this peer gets them; None if it gets an error."""
        try:
            _, outcome = self.loop.start(self.replicated.outcome(job))
        except PeerError:
            return None
        return {"state": outcome.state, **outcome.variables}

    # --- the mesh, as a `ContactListener` ----------------------------------------------------------------------------

    def greet(self, link: Link) -> bool:
        """Accept every link: all peers are members."""
        return True

    def link_up(self, link: Link) -> None:
        """A peer is linked."""
        self._unlinked(link.peer)
        self.links[link.peer] = link
        self.services.linked(link.peer)
        self._peers.link_up(link.peer)

    def link_down(self, peer: PeerId) -> None:
        """The link to a peer has ended."""
        self._unlinked(peer)
        self._peers.link_down()

    def _unlinked(self, peer: PeerId) -> None:
        if self.links.pop(peer, None) is not None:
            self.services.unlinked(peer)

    def path_measured(self, peer: PeerId) -> None:
        """The path to a linked peer has changed."""
        self._peers.path_measured(peer)

    def member_event(self, event: MemberEvent) -> None:
        """Gossip has news of a member."""
        self._peers.member_event(event)

    def other_mesh_seen(self, sighting: Sighting) -> None:
        """Do nothing: there is only one mesh."""

    def record_changed(self, owner: PeerId, topic: str, payload: bytes) -> None:
        """Use a new record of a peer."""
        self._peers.record_changed(owner, topic)

    def _load(self) -> LoadProfile:
        return LoadProfile(free_slots=self.services.free_slots, jobs=self.services.busy_jobs)

    def publish_speed(self) -> None:
        """Publish the announced speed."""
        for topic, payload in self._speed_records().items():
            self.contact.members.publish(topic, payload)

    def _speed_records(self) -> dict[str, bytes]:
        device, activities = self.device, [name for name in OFFER.activities if name.startswith("Lab.")]
        rates = [Rate(activity, "1.0.0", device.announced_speed, "work/s", 0.0) for activity in activities]
        return {
            peer_records.SCORE: msgspec.msgpack.encode({"score": device.announced_speed * device.slots}),
            peer_records.RATES: encode_rates(rates),
        }

    # --- events of the network ---------------------------------------------------------------------------------------

    def datagram_received(self, source: Host, payload: bytes) -> None:
        """Take a datagram."""
        with self.loop.running():
            self.contact.datagram_received(source, payload)

    def stream_accepted(self, end: End) -> None:
        """Take a connection of a peer that dialled."""
        with self.loop.running():
            self.contact.stream_accepted(end)

    def stream_received(self, end: End, payload: bytes) -> None:
        """Take data from a connection."""
        with self.loop.running():
            self.contact.stream_received(end, payload)

    def stream_closed(self, end: End, reason: str) -> None:
        """A connection has ended."""
        with self.loop.running():
            self.contact.stream_closed(end, reason)

    # --- messages ----------------------------------------------------------------------------------------------------

    def _send(self, peer: PeerId, message: PeerMessage, buffers: Sequence[Buffer]) -> None:
        link = self.links.get(peer)
        if link is not None:
            link.send(Channel.JOB, self.mesh.sent(message, buffers))

    def _from_link(self, link: Link, payload: bytes) -> None:
        """Take a message from a link."""
        peer = link.peer
        parcel = self.mesh.arrived(payload)
        if parcel is None:
            self.misbehaved += 1
            return
        if self.links.get(peer) is not link:
            return
        self.services.note_activity(peer)
        message, buffers = parcel
        if self.device.repeats and isinstance(message, REPEATED) and self._rng.random() < REPEATS:
            self.clock.later(self._rng.random() * REPEAT_LATE_S, self._repeat, link, message, buffers)
        self.services.received(peer, message, buffers)
        self._received += 1
        if self._received % MESSAGES_PER_CHECK == 0:
            self.mesh.watch.check_core(self.me, self.services.worker_service.host.check)

    def _repeat(self, link: Link, message: PeerMessage, buffers: Sequence[Buffer]) -> None:
        if self.links.get(link.peer) is link:
            self.services.received(link.peer, message, buffers)
