"""Mesh of simulated gossip peers: adds, starts and kills them, and compares what they believe of each other."""

from collections.abc import Iterable, Mapping

import msgspec

from meshwit.gossip.config import GossipConfig
from meshwit.gossip.members import MemberState
from meshwit.model.ids import PeerId
from simulations.formed_mesh import fill_views
from simulations.gossip_checks import GossipChecks
from simulations.gossip_peer import GossipPeer
from simulations.hosts import LAN, Conditions, Host
from simulations.keys import SimulatedKey
from simulations.network import Network
from simulations.scenario import Run

EPOCH_MS = 1_800_000_000_000
"""Wall clock time at the start of a run, in milliseconds since 1970."""

STEPS_PER_CHECK_DIVISOR = 8
"""A check takes longer the more members there are. Up to this number of peers each step is checked, above it a
share."""


def configured(config: GossipConfig, settings: Mapping[str, float]) -> GossipConfig:
    """Configuration with other values; those of integer fields are made integers. Raises KeyError for an unknown
    name."""
    names = {each.name: each.type for each in msgspec.structs.fields(config)}
    changes = {name: int(value) if names[name] is int else value for name, value in settings.items()}
    return msgspec.structs.replace(config, **changes)


class GossipMesh:
    """Peers of one run, in the order of their names.

    Attributes:
        peers: latest process of each peer, by id.
        profile_bytes: length of a `member` record: names, addresses, a chain of certificates.
        watch: checks all effects.
    """

    def __init__(
        self,
        run: Run,
        conditions: Conditions = LAN,
        config: GossipConfig | None = None,
        profile_bytes: int = 600,
        steps_per_check: int = 0,
    ) -> None:
        self.run = run
        self.simulation = run.simulation
        self.network = Network(run.simulation, conditions)
        self.config = configured(config or GossipConfig(), run.settings)
        self.profile_bytes = profile_bytes
        self.epoch_ms = EPOCH_MS
        self.watch = GossipChecks(run, steps_per_check or max(1, run.size // STEPS_PER_CHECK_DIVISOR))
        self.peers: dict[PeerId, GossipPeer] = {}
        self._hosts: dict[PeerId, Host] = {}
        self._ids: list[PeerId] = []
        self._starts = 0

    # --- peers -------------------------------------------------------------------------------------------------------

    def id_of(self, host: Host) -> PeerId:
        """Peer on a host."""
        return self._ids[host.index]

    def host_of(self, peer: PeerId) -> Host:
        """Host of a peer."""
        return self._hosts[peer]

    def running(self) -> list[GossipPeer]:
        """Peers whose process runs, also if the network cable is pulled."""
        return [each for each in self.peers.values() if each.running]

    def add(self, count: int) -> list[GossipPeer]:
        """Add and start peers that do not know each other yet."""
        added = []
        for _ in range(count):
            host = self.network.add_host(f"peer{len(self._ids)}")
            peer = SimulatedKey(host.name).id
            self._ids.append(peer)
            self._hosts[peer] = host
            self.watch.named(peer, host.name)
            added.append(self.start(host))
        return added

    def start(self, host: Host) -> GossipPeer:
        """Start a new process on a host; it knows no other peer."""
        self._starts += 1
        peer = GossipPeer(self, host, self._starts)
        self.peers[peer.id] = peer
        peer.start()
        return peer

    def gather(self, count: int, spread_s: float = 2.0, contacts: int = 1, settle_s: float = 30.0) -> list[GossipPeer]:
        """Add peers and let them form a mesh: each joins through some earlier ones, and then there is time to
        settle."""
        rng = self.simulation.rng("gather")
        added = self.add(count)
        for number, peer in enumerate(added[1:], 1):
            for _ in range(min(contacts, number)):
                contact = added[rng.randrange(number)]
                self.simulation.after(spread_s * number / count, peer.join, contact.id)
        self.simulation.run(self.simulation.now + spread_s + settle_s)
        return added

    def formed(self, count: int, settle_s: float = 10.0) -> list[GossipPeer]:
        """Add peers whose mesh is already formed, and let it settle."""
        added = self.add(count)
        fill_views(added, self.simulation.now)
        self.simulation.run(self.simulation.now + settle_s)
        return added

    def kill(self, peer: GossipPeer) -> None:
        """End the process of a peer at once."""
        self.watch.gone(peer)
        self.network.kill(peer.host)

    def unplug(self, peer: GossipPeer) -> None:
        """Pull the network cable of a peer."""
        self.watch.disturbed([peer.id])
        self.network.unplug(peer.host)

    # --- beliefs -----------------------------------------------------------------------------------------------------

    @staticmethod
    def state(observer: GossipPeer, subject: PeerId) -> MemberState | None:
        """State of a peer according to another; None if that one does not know it."""
        member = observer.core.members.get(subject)
        return None if member is None else member.state

    def holds_alive(self, observer: GossipPeer, subject: PeerId) -> bool:
        """True if the observer believes that the subject is alive, or only suspects it."""
        state = self.state(observer, subject)
        return state is not None and state <= MemberState.SUSPECT

    def all_know(self, observers: Iterable[GossipPeer], subjects: Iterable[GossipPeer]) -> bool:
        """True if each observer believes that each subject is alive."""
        wanted = list(subjects)
        return all(
            self.holds_alive(observer, subject.id)
            for observer in observers
            for subject in wanted
            if observer is not subject
        )

    def bytes_out(self) -> int:
        """Bytes sent by all hosts so far."""
        return sum(host.traffic.bytes_out for host in self.network.hosts)
