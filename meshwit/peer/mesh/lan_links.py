"""Moves the links between neighbours to the local network. Shell.

A dial tries the local network first. But a VPN may be the only address that is known, or a device may arrive while its
link is up. The peer with the lower id then moves the link, so that two moves never compete.
"""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from typing import Any, Final

from meshwit.model.ids import PeerId
from meshwit.peer.transport.addresses import Address, is_inside, is_unrouted
from meshwit.peer.transport.links import Link, LinkError, Links

DIAL_S: Final = 2.0
"""Time for TCP to connect on the local network."""
PAUSES_S: Final = (1.0, 600.0)
"""First and longest pause after a failed move; it doubles. Two sites that use the same private network always fail."""


class LanLinks:
    """Watches the links that cross a router or a VPN.

    Args:
        addresses_of: returns where a peer may listen.
        spawn: runs a coroutine while the peer lives.
    """

    def __init__(
        self,
        me: PeerId,
        links: Links,
        addresses_of: Callable[[PeerId], Sequence[Address]],
        spawn: Callable[[Coroutine[Any, Any, object]], None],
    ) -> None:
        self._me = me
        self._links = links
        self._addresses_of = addresses_of
        self._spawn = spawn
        self._watched: dict[Link, asyncio.Event] = {}

    def watch(self, link: Link) -> None:
        """Handles a link that is new, or has another route."""
        if self._me < link.peer and link.route == "direct" and link not in self._watched:
            self._watched[link] = asyncio.Event()
            self._spawn(self._move(link))

    def reconsider(self, peer: PeerId | None = None) -> None:
        """Handles a peer whose link has ended or whose addresses have changed; None stands for all peers."""
        for link, changed in self._watched.items():
            if peer in (None, link.peer):
                changed.set()

    async def _move(self, link: Link) -> None:
        changed, pause_s = self._watched[link], PAUSES_S[0]
        try:
            while link.ended is None and link.route == "direct":
                changed.clear()
                if nearby := self._nearby_addresses(link):
                    with suppress(LinkError):
                        await self._links.move(link, nearby, DIAL_S)
                try:
                    async with asyncio.timeout(pause_s if nearby else None):
                        await changed.wait()
                    pause_s = PAUSES_S[0]
                except TimeoutError:
                    pause_s = min(2 * pause_s, PAUSES_S[1])
        finally:
            del self._watched[link]

    def _nearby_addresses(self, link: Link) -> list[Address]:
        """The peer's addresses on the local networks; none if the link already runs through one of those."""
        networks, own = self._links.networks(), self._links.own_addresses
        if is_inside(link.remote_host, networks):
            return []
        known = dict.fromkeys([*self._addresses_of(link.peer), *link.info.addresses])
        return [each for each in known if is_inside(each[0], networks) and not (is_unrouted(each[0]) or each in own)]
