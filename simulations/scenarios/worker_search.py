"""Jobs in a mesh that is far larger than a view: the leader finds its workers in the directory.

Every peer runs the product's gossip, links, directory and job services. To keep a run within minutes, the mesh starts
formed: views, routing tables and the entries of speed classes are filled in. Only the leader opens links, and the
others probe seldom and push no rumors. The peers with a GPU publish their own entries.
"""

import bisect
from typing import Final

import msgspec

from meshwit.dht.directory import Directory
from meshwit.dht.keys import LEVEL_MAX, key_of, topic_of
from meshwit.dht.routing import Contact
from meshwit.gossip.config import GossipConfig
from meshwit.gossip.effects import MemberJoined, RecordChanged
from meshwit.model.ids import PeerId, id_bytes
from meshwit.outcome import JobState
from meshwit.peer.jobs.worker_search.worker_search import WorkerSearch
from meshwit.peer.mesh import peer_records
from meshwit.peer.mesh.directory_advertiser import LOOKED_AT_FIRST_S, TTL_S, Advertiser, offers, score_class
from meshwit.peer.transport.datagrams import DatagramKind
from simulations.formed_mesh import fill_views
from simulations.jobs.gossip_service import wall_ms
from simulations.jobs.mesh import JobsMesh
from simulations.jobs.peer import JobsPeer
from simulations.jobs.scripts import plain_grid
from simulations.jobs.transport import address_of
from simulations.keys import SimulatedKey, verify
from simulations.scenario import Figure, Run, Scenario

GPUS: Final = 5
SPEEDS: Final = (1.0, 2.0)
CONTACTS: Final = 20
"""Initial contacts of a routing table: this many on each side by id, and as many at random."""
STALE_SHARE: Final = 0.01
"""Peers that are dead, but still listed."""
KILLED_WORKERS: Final = 3
QUIET: Final = GossipConfig(
    probe_period_s=30,
    probe_period_large_s=30,
    sync_join_s=600,
    sync_period_s=600,
    revive_period_s=30,
    gossip_period_s=30,
    fanout=0,
)
LIMIT_S: Final = 60.0


class WideMesh:
    """A formed mesh, whose peers with a GPU are outside the view of `leader`."""

    def __init__(self, run: Run) -> None:
        self.mesh = mesh = JobsMesh(run)
        for _ in range(run.size):
            device = mesh.add(1, mesh.rng.choice(SPEEDS))
            device.seeks_members, device.capabilities = False, {}
        self._addresses = {device.id: address_of(mesh.network, device.host) for device in mesh.devices}
        shared_book = mesh.devices[-1].book
        for device in mesh.devices:
            shared_book.add_announced(device.id, [self._addresses[device.id]], 0.0)
        for device in mesh.devices[1:]:
            device.book, device.gossip_config = shared_book, QUIET
        self.leader, *others = peers = [mesh.start(device) for device in mesh.devices]
        for peer in others:
            peer.contact.members.close()
        fill_views(peers, run.simulation.now)
        self._ring = sorted(mesh.running, key=id_bytes)
        self._nearest: dict[bytes, list[PeerId]] = {}
        self._directories = {peer.id: self._start_directory(peer) for peer in peers}
        outside = [peer for peer in others if peer.id not in self.leader.core.members]
        chosen = mesh.rng.sample(outside, GPUS + round(STALE_SHARE * run.size))
        self.gpus, stale = chosen[:GPUS], chosen[GPUS:]
        for peer in peers:
            (self._add_gpu if peer in self.gpus else self._list_speed)(peer)
        self._start_leader()
        run.simulation.run(run.simulation.now + LOOKED_AT_FIRST_S + 1)
        for peer in stale:
            mesh.kill(peer.device)

    def _start_directory(self, peer: JobsPeer) -> Directory:
        datagrams, place = peer.contact.datagrams, bisect.bisect_left(self._ring, id_bytes(peer.id), key=id_bytes)
        with peer.loop.running():
            directory = Directory(
                me=peer.id,
                signer=SimulatedKey(peer.name),
                verify=verify,
                admits=self._addresses.__contains__,
                send=lambda address, payload: datagrams.send(address, DatagramKind.DIRECTORY, payload),
                clock=lambda: wall_ms(peer.clock) / 1000,
                rng=self.mesh.simulation.rng(f"directory of {peer.name}"),
            )
            datagrams.on_datagram(DatagramKind.DIRECTORY, directory.received)
            near = self._ring[max(0, place - CONTACTS) : place + CONTACTS]
            for other in (*self.mesh.rng.sample(self._ring, CONTACTS), *near):
                directory.protocol.router.add_contact(Contact(id_bytes(other), self._addresses[other], peer.clock.now))
        return directory

    def _list_speed(self, peer: JobsPeer) -> None:
        """Store a peer's entry where `Publisher` would."""
        own, topic = self._directories[peer.id], topic_of("capability", score_class(peer.device.speed))
        record = own._sign(topic, 0, msgspec.msgpack.encode([self._addresses[peer.id]]), TTL_S)
        for level in range(LEVEL_MAX + 1):
            key = key_of(topic, peer.id[:level])
            if key not in self._nearest:
                distances = {other: int.from_bytes(id_bytes(other)) ^ int.from_bytes(key) for other in self._ring}
                self._nearest[key] = sorted(distances, key=distances.__getitem__)[: own.settings.k]
            replies = [self._directories[holder].storage.answer(key, record, level) for holder in self._nearest[key]]
            if all(2 * reply.owners <= own.settings.owners_max for reply in replies):
                return

    def _add_gpu(self, peer: JobsPeer) -> None:
        members, capabilities = peer.contact.members, peer.device.capabilities
        member = members.roster.member(peer.id)
        assert capabilities is not None and member is not None
        capabilities["gpu"] = True
        with peer.loop.running():
            members.publish(
                peer_records.MEMBER, peer_records.encode(msgspec.structs.replace(member, capabilities=capabilities))
            )
        advertiser = Advertiser(
            me=peer.id,
            directory=self._directories[peer.id],
            where=lambda: [self._addresses[peer.id]],
            wanted=lambda: offers(capabilities, (), peer.device.speed, peer.core.known_count),
        )
        peer.contact.spawn(advertiser.run())

    def _start_leader(self) -> None:
        leader, members = self.leader, self.leader.contact.members
        with leader.loop.running():
            for member in leader.core.alive():
                members.gossip_service._perform([MemberJoined(member.id), *map(RecordChanged, member.records.values())])
            directory, spawn = self._directories[leader.id], leader.contact.spawn
            WorkerSearch(
                leader.leader_service, members, directory, spawn=spawn, is_own=lambda _: False
            ).members_changed()

    def submit(self, *, items: int, task_s: float, requires: str = "") -> str:
        """Start a job at the leader."""
        script = plain_grid(items, requires)
        script.mean_s = task_s
        with self.leader.loop.running():
            return self.mesh.submit(self.leader.device, script)

    def finish(self, job: str) -> None:
        """Wait for the end of a job; `Checks` compares its results."""
        mesh = self.mesh
        mesh.simulation.run_until(lambda: job in mesh.watch.outcomes, mesh.simulation.now + LIMIT_S, 0.1)
        states = [state for _, state, _ in mesh.watch.outcomes.get(job, ())]
        mesh.run.expect(states == [JobState.COMPLETED], f"{job} has the outcomes {states}")


def play(run: Run) -> None:
    """Run a GPU job, and then a large plain job that loses some of the workers that it has found."""
    wide, simulation = WideMesh(run), run.simulation
    mesh, gpus, view = wide.mesh, {peer.id for peer in wide.gpus}, set(wide.leader.core.members)
    run.expect(not gpus & view, "a peer with a GPU is in the leader's view")
    began, job = simulation.now, wide.submit(items=2 * GPUS, task_s=1.0, requires="gpu")
    wide.finish(job)
    used = mesh.watch.first_task_at[job]
    run.expect(used.keys() == gpus, f"{len(used)} peers ran the GPU job")
    run.sample("all GPUs at work", max(used.values(), default=simulation.now) - began)

    began, job = simulation.now, wide.submit(items=2 * run.size, task_s=6.0)
    used = mesh.watch.first_task_at[job]
    simulation.run_until(
        lambda: len(used) > run.size / 2 and len(used.keys() - view) > KILLED_WORKERS, began + LIMIT_S, 0.1
    )
    run.sample("half of the peers at work", simulation.now - began)
    for peer in [peer for peer in used if peer not in view and peer != wide.leader.id][-KILLED_WORKERS:]:
        mesh.kill(mesh.device(peer))
    wide.finish(job)
    run.sample("peers used", len(used))
    run.sample("share of peers used", len(used) / run.size)


WORKER_SEARCH: Final = Scenario(
    name="worker-search",
    summary="a leader finds five GPUs outside its view, and then most of the mesh for a large job",
    play=play,
    figures=(
        Figure("all GPUs at work", "max", "s", 5.0),
        Figure("half of the peers at work", "max", "s"),
        Figure("peers used", "min", "peers"),
        Figure("share of peers used", "min", "", 0.75, at_least=True),
    ),
    sizes=(400,),
    long_sizes=(2000,),
)
