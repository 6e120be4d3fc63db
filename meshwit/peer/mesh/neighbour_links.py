"""Keeps this peer linked to the members that `neighbour_selection` chooses, as members come and go. Shell."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from typing import Final

from meshwit.ids import PeerId
from meshwit.peer.mesh.neighbour_selection import wanted_links
from meshwit.peer.system.delayed_call import DelayedCall
from meshwit.peer.wire.addresses import Address
from meshwit.peer.wire.links import Links

SECOND_DIAL_S: Final = 1.5
"""Of two peers the one with the lower id dials; the other dials only if there is no link after this time."""
SETTLE_S: Final = 0.05
"""Wait after a change of members before links are chosen again: changes come in bursts."""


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
