"""Links of a simulated peer: the product's `transport.links`, over connections of a simulated network.

TLS and certificates are left out: `Membership` knows one mesh.
"""

import hashlib
import random
from collections import Counter
from collections.abc import Callable
from typing import Final

from meshwit.model.ids import PeerId
from meshwit.peer.transport.link import Handler
from meshwit.peer.transport.links import LinkObserver, Links
from meshwit.peer.transport.peer_info import PeerInfo
from simulations.hosts import End, Host
from simulations.jobs.clock import Clock
from simulations.jobs.transport import SimulatedStreams, address_of
from simulations.keys import SimulatedKey, verify
from simulations.network import Network

MESH: Final = b"the mesh of simulated jobs"


class Membership:
    """Membership of a simulated device: the `Authority` of the handshakes."""

    chain: Final = b"a member of " + MESH

    def __init__(self, signer: SimulatedKey) -> None:
        self.signer = signer

    def mesh_hash(self, nonce: bytes) -> bytes:
        """Salted hash of the mesh."""
        return hashlib.blake2b(nonce, digest_size=32, key=MESH).digest()

    def admits(self, chain: bytes, key: bytes) -> str:
        """Reason why a peer is no member; empty if it is one."""
        return "" if chain == self.chain else "no member of this mesh"


class SimulatedLinks(Links):
    """See the module. To be made on the running loop of the device; it listens at once.

    Attributes:
        streams: connections over the simulated network.
    """

    def __init__(
        self, host: Host, clock: Clock, network: Network, rng: random.Random, counter: Callable[[], int]
    ) -> None:
        key = SimulatedKey(host.name)

        def about() -> PeerInfo:
            return PeerInfo(
                id=key.id,
                key=key.public_key,
                name=host.name,
                addresses=(address_of(network, host),),
                datagram_counter=counter(),
            )

        self.streams = SimulatedStreams(host, clock, network)
        super().__init__(key, self.streams, Membership(key), about, verify=verify, rng=rng, entropy=rng.randbytes)
        self._clock = clock
        self._listener = self.streams.listener(self._settings, self._incoming)
        self._listener.on_ticket = lambda ticket, stream: self.on_ticket(ticket, stream)
        self.networks = lambda: [network.routers.network_of(host)]
        self._listener.start((), 0)

    def on_message(self, channel: int, handler: Handler) -> None:
        """Set the handler of a channel. An exception in it ends the run; `Link` itself would only log it."""
        super().on_message(channel, self.guarded(handler))

    def report_to(self, owner: LinkObserver) -> None:
        """Set the observer of links. An exception in it ends the run."""
        super().report_to(GuardedOwner(self, owner))

    def guarded[**P](self, handler: Callable[P, None]) -> Callable[P, None]:
        """Wrap a handler so that an exception in it ends the run, though its caller only logs it."""

        def call(*arguments: P.args, **named: P.kwargs) -> None:
            try:
                handler(*arguments, **named)
            except Exception as reason:
                self._clock.simulation.at(self._clock.simulation.now, _raise, reason)
                raise

        return call

    def ends_of(self, peer: PeerId) -> list[End]:
        """Ends of the connections of a link."""
        link = self.links.get(peer)
        transports = self.streams.transports.values()
        return [each.end for each in transports if link is not None and each.connection.owner is link]

    def counts(self) -> Counter[str]:
        """Number of connections, dials and handshakes, which must not pile up; for tests."""
        return Counter(wires=self.connection_count, dials=len(self._dials), pending=len(self._dialer._pending))


class GuardedOwner:
    """Observer of links whose exceptions end the run."""

    def __init__(self, links: SimulatedLinks, owner: LinkObserver) -> None:
        self.link_up = links.guarded(owner.link_up)
        self.link_down = links.guarded(owner.link_down)
        self.dial_failed = links.guarded(owner.dial_failed)


def _raise(reason: Exception) -> None:
    raise reason
