"""Chooses the chunks to request from a source: rarest first, and from a first holder only those that no other peer has.
Core."""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from meshwit.lazy import lazy_module
from meshwit.model.ids import PeerId
from meshwit.peer.blobs.chunk_sources import ChunkSource, Mask
from meshwit.peer.blobs.manifest import FetchRandom
from meshwit.peer.blobs.settings import BlobSettings

if TYPE_CHECKING:
    import numpy as np
    import numpy.typing as npt
else:
    np = lazy_module("numpy")

type Chunks = "npt.NDArray[np.intp]"


class ChunkPicker:
    """Open chunks, the rarity of each, and the chunks to wait for.

    Attributes:
        open: chunks neither requested, nor being written, nor here.
        rarity: for each chunk, the number of sources that have it, without first holders.
        deferred: chunks that another fetcher should have soon: until when to wait, and for which peer.
        insist: chunks that a first holder must deliver even if another peer has them.
    """

    def __init__(self, count: int, chance: FetchRandom, settings: BlobSettings, now: float) -> None:
        self.open: Mask = np.ones(count, np.bool_)
        self.rarity = np.zeros(count, np.int64)
        self.deferred: dict[int, tuple[float, PeerId]] = {}
        self.insist: set[int] = set()
        self._settings = settings
        self._count = count
        self._first_asked_at = now
        order = list(range(count))
        chance.shuffle(order)
        self._order = np.array(order, np.int64)

    def pick(self, source: ChunkSource, room: int, now: float, spared: Iterable[Mask] = ()) -> list[int]:
        """Choose at most `room` open chunks to request from a source, except `spared` ones; they are no longer open."""
        if source.has is None or room <= 0:
            return []
        candidates = self.open & source.has
        for chunks in spared:
            candidates &= ~chunks
        if source.first:
            candidates &= self.rarity == 0
            for index, (until, _) in self.deferred.items():
                candidates[index] = candidates[index] and until <= now
        chosen: Chunks = np.flatnonzero(candidates)
        if source.first:
            if len(chosen):
                self._first_asked_at = now
            elif not source.asked and now - self._first_asked_at >= self._settings.starved_s:
                chosen = self._find_starved_chunk(now)
        if len(chosen) > room:
            rank = self.rarity[chosen] * self._count + self._order[chosen]
            chosen = chosen[np.argpartition(rank, room - 1)[:room]]
        self.open[chosen] = False
        return [int(index) for index in chosen]

    def mark_present(self, index: int) -> None:
        """Note that a chunk is here."""
        self.deferred.pop(index, None)
        self.insist.discard(index)

    def defer(self, indexes: Iterable[int], until: float, peer: PeerId) -> None:
        """Wait for these chunks until that time, then insist on them."""
        for index in indexes:
            self.deferred[index] = (until, peer)
            self.insist.add(index)

    def wait_no_longer(self, peer: PeerId, now: float) -> None:
        """Stop waiting for chunks from that peer."""
        for index, (until, who) in self.deferred.items():
            if who == peer:
                self.deferred[index] = (min(until, now), who)

    def recount(self, sources: Iterable[ChunkSource]) -> None:
        """Count again how many of these sources have each chunk."""
        self.rarity[:] = 0
        for source in sources:
            if source.has is not None:
                self.rarity += source.has

    def start_over(self) -> None:
        """Open all chunks again."""
        self.open[:] = True
        self.deferred.clear()
        self.insist.clear()

    def _find_starved_chunk(self, now: float) -> Chunks:
        """One chunk that other sources have too, but have had no room to deliver for long."""
        spare = self.open & (self.rarity > 0)
        spare[list(self.deferred)] = False
        chosen: Chunks = np.flatnonzero(spare)
        if len(chosen):
            self._first_asked_at = now
            chosen = chosen[[int(np.argmin(self._order[chosen]))]]
            self.insist.add(int(chosen[0]))
        return chosen
