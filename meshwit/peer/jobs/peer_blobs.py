"""Blobs for the jobs of a peer: those of this device, and those that other peers hold. Shell."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from meshwit.blob import Blob
from meshwit.codec import Buffer
from meshwit.model.ids import PeerId
from meshwit.peer.blobs.service import BlobError, BlobService
from meshwit.peer.protocol.tasks import BlobRef


class PeerBlobs:
    """Stores and fetches blobs for jobs; a `JobBlobs`.

    Args:
        linked_peers: the currently linked peers.
    """

    def __init__(self, me: PeerId, exchange: BlobService, linked_peers: Callable[[], list[PeerId]]) -> None:
        self._me = me
        self._exchange = exchange
        self._linked_peers = linked_peers
        self.put: Callable[[Buffer], Blob] = exchange.store.put
        self.view: Callable[[str], Buffer] = exchange.store.view
        self.stored = exchange.stored
        self.pin = exchange.pin
        self.unpin = exchange.unpin
        self.let_go = exchange.let_go

    async def fetch(self, blobs: Sequence[BlobRef], holders: Sequence[PeerId]) -> str:
        """Fetch blobs to this device; returns the error, or an empty string."""
        sources = [peer for peer in dict.fromkeys(holders) if peer != self._me]
        try:
            for name, size in blobs:
                try:
                    await self._exchange.fetch(name, size, sources)
                except BlobError as first:
                    # Its holder may have lost it; standbys, and peers that ran tasks with it, may have it.
                    others = [peer for peer in self._linked_peers() if peer not in sources]
                    if not others:
                        raise
                    try:
                        await self._exchange.fetch(name, size, others)
                    except BlobError:
                        raise first from None  # it may name the full disk; that others lack the blob says nothing
        except BlobError as error:
            return str(error)
        return ""
