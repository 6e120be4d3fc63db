"""Decides which chunks are sent to which peers: slots, queues, and recent requests. Core.

Fetchers that start together should not all take the same chunks from one holder. So a chunk that was sent to a peer
that is still fetching is not sent again for a while: the holder names that peer instead. A fetcher that could not get
the chunk there insists.
"""

from collections import OrderedDict, deque
from collections.abc import Callable, Sequence
from typing import Final

from meshwit.model.ids import PeerId, id_bytes
from meshwit.peer.blobs.effects import Effect, GiveChunk, SendBlobMessage
from meshwit.peer.blobs.manifest import FetchRandom, Manifest
from meshwit.peer.blobs.messages import FETCHERS_MAX, Denial, RefuseChunks
from meshwit.peer.blobs.settings import BlobSettings

BUSY_MS: Final = 500
FEW_CHUNKS: Final = 16
"""In a blob with fewer chunks each is sent twice: the second copy doubles the speed at which it spreads."""


class _Slot:
    """A peer that is served: since when, and the time of its last request."""

    def __init__(self, now: float) -> None:
        self.since = now
        self.used_at = now


class Uploads:
    """Decides which chunks are sent to which peer."""

    def __init__(self, chance: FetchRandom, settings: BlobSettings, linked: Callable[[PeerId], bool]) -> None:
        self._chance = chance
        self._settings = settings
        self._linked = linked
        self._slots: dict[PeerId, _Slot] = {}
        self._turned_away_at = -1e9
        self._queues: OrderedDict[PeerId, deque[tuple[bytes, int]]] = OrderedDict()
        self._active: dict[tuple[PeerId, bytes, int], None] = {}
        self._followers: OrderedDict[bytes, dict[PeerId, float]] = OrderedDict()
        self._given: dict[bytes, dict[int, list[PeerId]]] = {}

    # --- followers -------------------------------------------------------------------------------------------------

    def asked(self, peer: PeerId, hash: bytes, now: float) -> None:
        """Note that a peer fetches this blob."""
        followers = self._followers.setdefault(hash, {})
        self._followers.move_to_end(hash)
        followers.pop(peer, None)
        followers[peer] = now
        if len(followers) > self._settings.followers_max:
            del followers[next(iter(followers))]
        if len(self._followers) > self._settings.blobs_max:
            gone, _ = self._followers.popitem(last=False)
            self._given.pop(gone, None)

    def followers(self, hash: bytes) -> list[PeerId]:
        """Peers that asked for the blob recently, the latest last."""
        return list(self._followers.get(hash, ()))

    def fetchers(self, hash: bytes, but: PeerId) -> list[bytes]:
        """Some of them, to be named in the answer to `but`."""
        others = [str(peer) for peer in self.followers(hash) if peer != but]
        if len(others) > FETCHERS_MAX:
            others = self._chance.sample(others, FETCHERS_MAX)
        return [id_bytes(peer) for peer in others]

    # --- requests --------------------------------------------------------------------------------------------------

    def want(
        self,
        peer: PeerId,
        hash: bytes,
        manifest: Manifest,
        indexes: Sequence[int],
        insist: bool,
        redirect: bool,
        now: float,
        out: list[Effect],
    ) -> None:
        """A peer requests chunks that are here. With `redirect` it may be sent to peers that have received them."""
        small = manifest.size <= self._settings.small_bytes
        if not small and not self._acquire_slot(peer, now):
            out.append(SendBlobMessage(peer, RefuseChunks(hash, list(indexes), Denial.BUSY, retry_ms=BUSY_MS)))
            return
        elsewhere: dict[PeerId, list[int]] = {}
        busy: list[int] = []
        given = self._given.setdefault(hash, {})
        copies = 1 if manifest.count >= FEW_CHUNKS else 2
        queue = self._queues.get(peer)
        waiting = sum(len(each) for each in self._queues.values())
        for index in dict.fromkeys(indexes):
            others = self._others(peer, hash, given.get(index, ()))
            if redirect and not small and not insist and len(others) >= copies:
                elsewhere.setdefault(others[int(self._chance.random() * len(others))], []).append(index)
                continue
            if queue is not None and len(queue) >= self._settings.queue_peer_max:
                busy.append(index)
                continue
            if waiting >= self._settings.queue_all_max:
                busy.append(index)
                continue
            if queue is None:
                queue = self._queues[peer] = deque()
            queue.append((hash, index))
            waiting += 1
            takers = given.setdefault(index, [])
            if peer not in takers and hash in self._followers:
                takers[:] = [*others[-1:], peer]
        if busy:
            out.append(SendBlobMessage(peer, RefuseChunks(hash, busy, Denial.BUSY, retry_ms=BUSY_MS)))
        for other, some in elsewhere.items():
            out.append(SendBlobMessage(peer, RefuseChunks(hash, some, Denial.ELSEWHERE, id_bytes(other))))
        self.serve(out)

    def _others(self, peer: PeerId, hash: bytes, takers: Sequence[PeerId]) -> list[PeerId]:
        followers = self._followers.get(hash, {})
        if peer in takers:
            return []
        return [each for each in takers if each in followers and self._linked(each)]

    def _acquire_slot(self, peer: PeerId, now: float) -> bool:
        slot = self._slots.get(peer)
        if slot is not None:
            wanted_by_others = now - self._turned_away_at < self._settings.slot_tenure_s
            if not wanted_by_others or now - slot.since < self._settings.slot_tenure_s:
                slot.used_at = now
                return True
            del self._slots[peer]
            self._turned_away_at = -1e9
            return False
        if len(self._slots) >= self._settings.slots:
            self._turned_away_at = now
            return False
        self._slots[peer] = _Slot(now)
        return True

    # --- serving ---------------------------------------------------------------------------------------------------

    def serve(self, out: list[Effect]) -> None:
        """Start reading as many chunks as allowed at once, one peer after another."""
        while self._queues and len(self._active) < self._settings.gives_max:
            peer, queue = next(iter(self._queues.items()))
            hash, index = queue.popleft()
            self._queues.move_to_end(peer)
            if not queue:
                del self._queues[peer]
            if (peer, hash, index) not in self._active:
                self._active[peer, hash, index] = None
                out.append(GiveChunk(peer, hash, index))

    def done(self, peer: PeerId, hash: bytes, index: int, now: float, out: list[Effect]) -> None:
        """A chunk was sent, or could not be sent."""
        self._active.pop((peer, hash, index), None)
        slot = self._slots.get(peer)
        if slot is not None:
            slot.used_at = now
        self.serve(out)

    def link_down(self, peer: PeerId) -> None:
        """Stop sending to this peer, and stop naming it to others."""
        self._queues.pop(peer, None)
        self._slots.pop(peer, None)
        for followers in self._followers.values():
            followers.pop(peer, None)

    def tick(self, now: float, out: list[Effect]) -> None:
        """Free unused slots, and forget peers that have not asked for long."""
        for peer, slot in list(self._slots.items()):
            if now - slot.used_at > self._settings.slot_idle_s and peer not in self._queues:
                del self._slots[peer]
        for hash, followers in list(self._followers.items()):
            for peer, asked_at in list(followers.items()):
                if now - asked_at > self._settings.follower_s:
                    del followers[peer]
            if not followers:
                del self._followers[hash]
                self._given.pop(hash, None)
        for hash in [each for each in self._given if each not in self._followers]:
            del self._given[hash]
        self.serve(out)

    @property
    def is_sending(self) -> bool:
        """False if `tick` can only forget followers."""
        return bool(self._slots or self._queues or self._active)

    @property
    def idle(self) -> bool:
        """True if `tick` has nothing to do."""
        return not self.is_sending and not self._followers
