"""Track which peer produced each result blob. Core."""

from collections.abc import Iterable
from typing import Final

from meshwit.model.ids import PeerId
from meshwit.model.outsiders import is_outsider
from meshwit.peer.protocol.tasks import BlobRef

MAKERS_MAX: Final = 16_384
"""Limit of blobs; more than a step has items that run near their data. If the maker is unknown, the leader's own copy
is used."""


class BlobOrigins:
    """Producers by blob hash."""

    def __init__(self) -> None:
        self._makers: dict[str, PeerId] = {}

    def made(self, blobs: Iterable[BlobRef], peer: PeerId) -> None:
        """Record the producer of blobs, evicting the oldest entries over the limit. Lenders serve no members."""
        for name, _ in () if is_outsider(peer) else blobs:
            self._makers.pop(name, None)
            self._makers[name] = peer
        while len(self._makers) > MAKERS_MAX:
            del self._makers[next(iter(self._makers))]

    def of(self, name: str) -> PeerId | None:
        """A blob's producer."""
        return self._makers.get(name)

    def holders(self, leader: PeerId, name: str) -> frozenset[PeerId]:
        """Peers that have a blob: always the leader, since results count only once their blobs are there."""
        return frozenset((leader, self.of(name) or leader))

    def of_all(self, blobs: Iterable[BlobRef]) -> list[PeerId]:
        """The producers of these blobs, in order."""
        return list(dict.fromkeys(self._makers[name] for name, _ in blobs if name in self._makers))
