"""Discovery of a simulated peer, in place of mDNS: a peer that starts announces itself three times, and each peer that
receives this answers."""

import asyncio
import random
from collections.abc import Callable
from typing import Final

from meshwit.model.ids import MeshId
from meshwit.peer.mesh.lan.sightings import Sighting, Sightings, mesh_hash
from simulations.hosts import Host
from simulations.jobs.links import MESH
from simulations.jobs.transport import PORT, address_of
from simulations.network import Network

MESH_HASH: Final = mesh_hash(MeshId(MESH.decode()))
ANNOUNCED: Final = b"\0 announced "
ANSWERED: Final = b"\0 answered "
"""Prefixes of the multicasts, which are followed by a name for this start. No sealed datagram begins with them."""
ANNOUNCEMENTS: Final = 3
ANNOUNCE_EVERY_S: Final = 0.225
ANSWER_S: Final = (0.02, 0.12)
"""Least and greatest delay of an answer (RFC 6762, section 6)."""


class SimulatedDiscovery:
    """Discovery over the simulated network, in place of `mesh.lan.discovery`. To be made on the running loop of the
    device.

    Args:
        found: called with new sightings.
    """

    def __init__(self, host: Host, network: Network, rng: random.Random, found: Callable[[Sighting], None]) -> None:
        self._host = host
        self._network = network
        self._rng = rng
        self._found = found
        self._instance = rng.randbytes(16).hex()
        self._sightings = Sightings()
        self._loop = asyncio.get_running_loop()

    @property
    def sightings(self) -> list[Sighting]:
        """Peers seen so far."""
        return list(self._sightings)

    async def start(self) -> None:
        """Do nothing: there is no socket to open."""

    async def announce(self, mesh_hash: str, port: int) -> None:
        """Announce this peer. All peers are in one mesh and have one port."""
        for number in range(ANNOUNCEMENTS):
            self._loop.call_later(number * ANNOUNCE_EVERY_S, self._announce)

    async def close(self) -> None:
        """Do nothing: simulated processes are killed."""

    def heard(self, source: Host, payload: bytes) -> bool:
        """Take a datagram; False if it is no multicast."""
        prefix = next((each for each in (ANNOUNCED, ANSWERED) if payload.startswith(each)), None)
        if prefix is None:
            return False
        if prefix == ANNOUNCED:
            self._loop.call_later(self._rng.uniform(*ANSWER_S), self._send, ANSWERED, source)
        instance = payload.removeprefix(prefix).decode("ascii", "replace")
        sighting = Sighting(MESH_HASH, (address_of(self._network, source),), PORT, instance)
        news = self._sightings.add(sighting, "4", self._loop.time())
        if news is not None:
            self._found(news)
        return True

    def _announce(self) -> None:
        for host in self._network.hosts:
            if host is not self._host and host.site == self._host.site:
                self._send(ANNOUNCED, host)

    def _send(self, prefix: bytes, host: Host) -> None:
        self._network.send(self._host, host, prefix + self._instance.encode())
