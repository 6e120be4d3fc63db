"""Gossip service of a simulated peer: the product's, over simulated datagrams, with an observer.

The product's `Sealer` seals and opens the datagrams, so that repeated and damaged ones are dropped. `TokenBuckets`
limit datagrams of hosts that send unreadable ones, as in `transport.datagrams`.
"""

import random
from collections import Counter
from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import Final

import msgspec

from meshwit.gossip.config import GossipConfig
from meshwit.gossip.effects import Effect
from meshwit.gossip.linked_gossip import LinkedGossip
from meshwit.model.ids import PeerId
from meshwit.peer.mesh import peer_records
from meshwit.peer.mesh.gossip_service import GossipService, MemberEvent
from meshwit.peer.mesh.peer_records import MemberProfile
from meshwit.peer.transport.addresses import Address
from meshwit.peer.transport.datagram_encryption import SALT_BYTES, Opened, Sealer
from meshwit.peer.transport.datagrams import FORGED_PER_HOST_S, Handler
from meshwit.peer.transport.host_limits import TokenBuckets
from simulations.hosts import Host
from simulations.jobs.clock import Clock
from simulations.jobs.links import MESH, Membership, SimulatedLinks
from simulations.jobs.transport import address_of
from simulations.keys import SimulatedKey, verify
from simulations.network import Network

EPOCH_MS: Final = 1_800_000_000_000
"""Wall clock time at the start of a run, in milliseconds since 1970, on devices whose clock has not jumped."""


class Secret(msgspec.Struct, frozen=True):
    """Secret that seals the datagrams of the mesh."""

    id: bytes
    key: bytes


SECRETS: Final = (Secret(MESH[:8], MESH.ljust(32, b".")),)


@lru_cache(maxsize=256)
def admits(peer: PeerId, payload: bytes) -> str:
    """Reason why the sender of a `member` record is no member; empty if it is one."""
    member = peer_records.decode(payload, MemberProfile)
    return "" if member is not None and member.chain.startswith(Membership.chain) else "no member of this mesh"


class SimulatedDatagrams:
    """Datagrams over the simulated network, in place of `transport.datagrams`.

    Attributes:
        rejected: datagrams that were dropped, by reason.
    """

    def __init__(self, host: Host, clock: Clock, network: Network, sealer: Sealer) -> None:
        self.rejected: Counter[str] = Counter()
        self._host = host
        self._clock = clock
        self._network = network
        self._sealer = sealer
        self._handlers: dict[int, Handler] = {}
        self._budget = TokenBuckets(FORGED_PER_HOST_S, 4 * FORGED_PER_HOST_S)

    def on_datagram(self, kind: int, handler: Handler) -> None:
        """Set the handler for a kind of datagram."""
        self._handlers[kind] = handler

    def send(self, address: Address, kind: int, payload: bytes) -> bool:
        """Send one datagram."""
        if (target := self._network.routers.host_at(address[0], self._host)) is not None:
            self._network.send(self._host, target, self._sealer.seal(kind, payload))
        return True

    def received(self, source: Host, datagram: bytes) -> None:
        """Take a datagram from the network."""
        now = self._clock.now
        if self._budget.left(source.name, now) < 1:
            self.rejected["flood"] += 1
            return
        opened = self._sealer.open(datagram)
        if not isinstance(opened, Opened):
            self.rejected[opened.why] += 1
            self._budget.spend(source.name, now)
        elif opened.kind in self._handlers:
            self._handlers[opened.kind](opened.sender, address_of(self._network, source, self._host), opened.payload)


class WatchedGossip(GossipService):
    """See the module. To be made on the running loop of the device.

    Args:
        addresses: returns the addresses of a peer.
        on_event: called with events of members, in order. An exception in it ends the run.
        seen: called with every effect.
    """

    def __init__(
        self,
        host: Host,
        clock: Clock,
        rng: random.Random,
        links: SimulatedLinks,
        datagrams: SimulatedDatagrams,
        addresses: Callable[[PeerId], Sequence[Address]],
        on_event: Callable[[MemberEvent], None],
        seen: Callable[[Effect], None],
        config: GossipConfig | None = None,
    ) -> None:
        key = SimulatedKey(host.name)
        core = LinkedGossip(key.id, config or GossipConfig(), rng, key, verify, admits, wall_ms(clock))
        super().__init__(core, links, datagrams, addresses, links.guarded(on_event), lambda _peer, _why: None)
        self._seen = seen

    def _perform(self, effects: list[Effect]) -> None:
        for effect in effects:
            self._seen(effect)
        super()._perform(effects)


def wall_ms(clock: Clock) -> int:
    """Wall clock time of a device, in milliseconds since 1970."""
    return EPOCH_MS + round(clock.wall * 1000)


def sealer_of(peer: PeerId, clock: Clock, rng: random.Random) -> Sealer:
    """Sealer for the datagrams of one process."""
    return Sealer(peer, lambda: SECRETS, wall_ms(clock) * 1000, rng.randbytes(SALT_BYTES))
