"""Dials members that hold something needed here, such as a blob, and are not linked, as happens in a large mesh. Shell.

These links stay until they end by themselves, so their number is limited.
"""

import logging
from collections.abc import Callable, Sequence
from typing import Final

from meshwit.model.ids import PeerId
from meshwit.peer.transport.addresses import Address
from meshwit.peer.transport.link_errors import LinkError
from meshwit.peer.transport.links import Links

_log = logging.getLogger(__name__)

DIALLED_MAX: Final = 16
"""Links made in this way. Lower: all data comes from few peers; higher: more memory and descriptors."""


class MemberDialer:
    """Opens links to members on request.

    Args:
        addresses_of: returns where a member may listen; empty if the peer is not a member, or its addresses are not
        known.
    """

    def __init__(self, links: Links, addresses_of: Callable[[PeerId], Sequence[Address]]) -> None:
        self._links = links
        self._addresses_of = addresses_of
        self._dialled: set[PeerId] = set()

    async def reach(self, peer: PeerId) -> None:
        """Tries to open a link to a member. Never raises."""
        up = self._links.links
        self._dialled.intersection_update(up)
        addresses = self._addresses_of(peer)
        if peer in up or not addresses or len(self._dialled) >= DIALLED_MAX:
            return
        try:
            await self._links.connect(peer, addresses)
        except LinkError as error:
            _log.info("%s holds needed data but cannot be reached: %s", peer, error)
        else:
            self._dialled.add(peer)
