"""Peers that made the blobs of results, as far as a leader remembers. Core."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from meshwit.ids import PeerId
from meshwit.peer.protocol.tasks import BlobRef

MAKERS_MAX: Final = 16_384
"""Limit of blobs; more than a step has items that run near their data. If the maker is unknown, the leader's own copy
is used."""


class BlobOrigins:
    """Makers by the hash of the blob."""

    def __init__(self) -> None:
        self._makers: dict[str, PeerId] = {}

    def made(self, blobs: Iterable[BlobRef], peer: PeerId) -> None:
        """Note the maker of blobs; the oldest notes beyond the limit are dropped."""
        for name, _ in blobs:
            self._makers.pop(name, None)
            self._makers[name] = peer
        while len(self._makers) > MAKERS_MAX:
            del self._makers[next(iter(self._makers))]

    def of(self, name: str) -> PeerId | None:
        """Maker of a blob."""
        return self._makers.get(name)

    def holders(self, leader: PeerId, name: str) -> frozenset[PeerId]:
        """Peers that have a blob: always the leader, since results count only once their blobs are there."""
        return frozenset((leader, self.of(name) or leader))

    def of_all(self, blobs: Iterable[BlobRef]) -> list[PeerId]:
        """Makers of any of these blobs, in their order."""
        return list(dict.fromkeys(self._makers[name] for name, _ in blobs if name in self._makers))
