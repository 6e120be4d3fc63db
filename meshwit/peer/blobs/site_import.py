"""Decide which device fetches a blob from other sites, so that it crosses the uplink once. Core.

A fetcher first asks its neighbours. It **imports** the blob unless one of them has it or is importing it, and says so.
If two begin at once, the higher id stops; this takes a local round trip, less than the first answer from outside. The
others take the chunks from the importer as they arrive, and import themselves if it fails or stalls.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple

from meshwit.model.ids import PeerId
from meshwit.peer.blobs.chunk_sources import ChunkSource

STALLED_S: Final = 15.0
"""Time without a new chunk after which a fetcher stops relying on its site. Lower: duplicates on a slow uplink."""


class Site(NamedTuple):
    """This peer's place in the network. By default every peer is local."""

    me: PeerId = PeerId("")
    is_remote: Callable[[PeerId], bool] = lambda _peer: False
    linked_peers: Callable[[], Iterable[PeerId]] = tuple


class SiteImport:
    """The decision for one fetch."""

    def __init__(self, me: PeerId) -> None:
        self.is_importing = False
        self._me = me
        self._has_stalled = False
        self._offered_at = float("-inf")

    def update(self, live: Sequence[ChunkSource], progress_at: float, now: float) -> bool:
        """Decide again, given the usable sources and the time of the last progress; True if it changed."""
        before = self.is_importing
        local = [each for each in live if not each.is_remote]
        if not any(each.is_remote and each.has is not None for each in live):
            self._offered_at = now  # importing here would be no quicker
        self._has_stalled |= not before and now - max(progress_at, self._offered_at) > STALLED_S
        if len(local) == len(live) or self._has_stalled:
            self.is_importing = len(local) < len(live)
        elif before:
            self.is_importing = not any(each.whole or (each.is_importing and each.peer < self._me) for each in local)
        else:
            self.is_importing = not any(each.whole or each.is_importing or each.has is None for each in local)
        return self.is_importing != before

    def supplies(self, source: ChunkSource) -> bool:
        """True if this source's chunks should not be imported."""
        return not (source.is_remote or self._has_stalled)
