"""Find mesh members through the address book, user-specified hosts and the local network. Shell.

An mDNS sighting is only a hint for dialling. All known addresses are retried until a link is up; after that, gossip
supplies addresses.
"""

import asyncio
import logging
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import Any, Final, Protocol

from meshwit.model.ids import PeerId
from meshwit.peer.mesh.address_book import DEFAULT_PORT, AddressBook, resolve
from meshwit.peer.mesh.lan.sightings import Sighting
from meshwit.peer.timers.ticks import next_tick
from meshwit.peer.transport.addresses import Address, format_address
from meshwit.peer.transport.link_errors import DOUBLED, LinkError
from meshwit.peer.transport.links import Links

_log = logging.getLogger(__name__)

SEEK_EVERY_S: Final = (2.0, 60.0)
"""First and longest pause between rounds of dials while there is no link; it doubles."""
LOOK_EVERY_S: Final = 3.0
"""Interval at which the links are checked."""
TRIES_MAX: Final = 8
"""Dials at the same time, besides those of the named hosts; further ones wait for the next round."""


class Nearby(Protocol):
    """Peers on the local network; its methods are those of `lan.discovery.Discovery`."""

    @property
    def sightings(self) -> list[Sighting]: ...
    async def start(self) -> None: ...
    async def announce(self, mesh_hash: str, port: int) -> None: ...
    async def close(self) -> None: ...


class MemberFinder:
    """Looks for members from `start` to `close`.

    Args:
        mesh: hash of this peer's mesh, by `lan.sightings.mesh_hash`.
        nearby: must call `sighted`.
        spawn: runs a coroutine while the peer lives.
        addresses_of: returns where a peer may listen; empty if it must not be dialled.
        notify: reports an event to watchers: kind and text.
        book_changed: called when the address book has changed.
        other_mesh_seen: called with members of other meshes.
    """

    def __init__(
        self,
        mesh: str,
        links: Links,
        book: AddressBook,
        nearby: Nearby,
        *,
        spawn: Callable[[Coroutine[Any, Any, object]], None],
        addresses_of: Callable[[PeerId], Sequence[Address]],
        notify: Callable[[str, str], None],
        book_changed: Callable[[], None],
        other_mesh_seen: Callable[[Sighting], None],
        wall: Callable[[], float],
    ) -> None:
        self._wall = wall
        self._mesh = mesh
        self._links = links
        self._book = book
        self._nearby = nearby
        self._spawn = spawn
        self._addresses_of = addresses_of
        self._notify = notify
        self._book_changed = book_changed
        self._other_mesh_seen = other_mesh_seen
        self._loop = asyncio.get_running_loop()
        self._hosts: list[Address] = []
        self._reported: dict[Address, str] = {}
        """Why each user-specified address did not respond."""
        self._hosts_in_progress: set[Address] = set()
        self._trying = 0
        self._dialled = 0
        """Dials of earlier rounds."""

    async def start(self, port: int, hosts: Sequence[Address]) -> None:
        """Starts. `hosts` were named by the owner, by an invite, or by the member that admitted this peer."""
        self._hosts = list(dict.fromkeys((host, each or DEFAULT_PORT) for host, each in hosts))
        await self._nearby.start()
        await self._nearby.announce(self._mesh, port)
        self._spawn(self._seek_for_ever())

    async def close(self) -> None:
        """Stops."""
        await self._nearby.close()

    @property
    def is_trying(self) -> bool:
        """True while a dial to a possible member is in progress."""
        return self._trying > 0 or bool(self._hosts_in_progress)

    def sighted(self, sighting: Sighting) -> None:
        """Handles a peer seen on the local network."""
        if sighting.mesh_hash != self._mesh:
            self._other_mesh_seen(sighting)
            return
        linked = {link.address for link in self._links.links.values() if link.route == "local"}
        if linked.isdisjoint(sighting.addresses) or len(self._links.links) < 2:
            self._start_dial(partial(self._try, None, sighting.addresses))

    async def _seek_for_ever(self) -> None:
        pause_s, longest_s = SEEK_EVERY_S
        due = self._loop.time()
        if self._links.links:  # a sighting was faster, but the owner must still learn if a named host is outdated
            self._dial_named()
        while True:
            now = self._loop.time()
            if self._links.links:
                pause_s = SEEK_EVERY_S[0]
            elif now >= due:
                self._dial_named()
                self._dial_known()
                due, pause_s = now + pause_s, min(2 * pause_s, longest_s)
            await (next_tick(LOOK_EVERY_S) if self._links.links else asyncio.sleep(min(pause_s, LOOK_EVERY_S)))

    def _dial_named(self) -> None:
        """Dials the hosts of `start`. They need no free place, because silent sightings may hold all of those."""
        for address in self._hosts:
            self._spawn(self._try_named(address))

    async def _try_named(self, address: Address) -> None:
        if address in self._hosts_in_progress:
            return
        self._hosts_in_progress.add(address)
        try:
            await self._try_host(address)
        finally:
            self._hosts_in_progress.remove(address)

    def _dial_known(self) -> None:
        """Dials the members that are seen and those in the address book. If they are too many, they take turns."""
        seen = [each for each in self._nearby.sightings if each.mesh_hash == self._mesh]
        heard_last = sorted(self._book.peers, key=lambda peer: -self._book.peers[peer].heard_at)
        dials = [partial(self._try, None, each.addresses) for each in seen]
        dials += [partial(self._try_host, address) for address in self._book.hosts if address not in self._hosts]
        dials += [partial(self._try, peer, addresses) for peer in heard_last if (addresses := self._addresses_of(peer))]
        first = self._dialled % len(dials) if len(dials) > TRIES_MAX else 0
        for dial in (*dials[first:], *dials[:first]):
            self._start_dial(dial)
        self._dialled += TRIES_MAX // 2

    def _start_dial(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Starts a dial unless too many are in progress."""
        if self._trying < TRIES_MAX:
            self._spawn(self._run_counted(work))

    async def _run_counted(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        # The coroutine is made here: a peer that stops may cancel this task before it runs, and would leave one made
        # earlier unawaited.
        if self._trying >= TRIES_MAX:
            return
        self._trying += 1
        try:
            await work()
        finally:
            self._trying -= 1

    async def _try(self, peer: PeerId | None, addresses: Sequence[Address]) -> None:
        if not addresses:
            return
        try:
            await self._links.connect(peer, addresses)
        except LinkError as error:
            _log.info("no member of the mesh at %s: %s", ", ".join(map(format_address, addresses)), error)
            if error.is_expelled_by_peer:
                self._notify("refused", error.message)

    async def _try_host(self, address: Address) -> None:
        try:
            link = await self._links.connect(None, await resolve(address))
        except (OSError, LinkError) as error:
            where, why = format_address(address), str(error)
            if self._reported.get(address) != why and DOUBLED not in why:  # that one is a notice
                self._reported[address] = why
                self._notify("unreachable", why if where in why else f"{where}: {why}")
        else:
            self._reported.pop(address, None)
            self._book.add_host(address, self._wall())
            self._book_changed()
            _log.info("%s answers at %s", link.info.name, format_address(address))
