"""The sources of a fetch: the chunks that each has and owes, and how much can be requested from it at once. Core."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from meshwit.lazy import lazy_module
from meshwit.model.ids import PeerId, short_id
from meshwit.peer.blobs.effects import Effect, SendBlobMessage
from meshwit.peer.blobs.messages import HASH_BYTES, AskBlob, HasChunks
from meshwit.peer.blobs.settings import BlobSettings

if TYPE_CHECKING:
    import numpy as np
    import numpy.typing as npt
else:
    np = lazy_module("numpy")

type Mask = "npt.NDArray[np.bool_]"
GAIN: Final = 0.25
"""Weight of the newest latency in the smoothed one."""


class ChunkSource:
    """A peer that has, or will have, chunks of a blob.

    Attributes:
        named: named by the user of the blob, not learned from other peers.
        is_remote: it is at another site.
        is_importing: it fetches the blob from another site than its own.
        whole: it reports that it has all chunks.
        digest: digest of its manifest; empty if unknown.
        has: the chunks that it has; None until it has answered.
        asked: chunks that it owes, with the time of the request.
        late: chunks requested earlier that it no longer owes, with the time of the request. They may still arrive, and
            then show its latency.
        ever: all chunks ever requested from it; one that was given up and requested again may arrive twice.
        answer_since: time at which it was asked for its chunks or hashes; None if it owes no answer.
        out: the reason why it is no longer used; empty while it is.
    """

    def __init__(self, peer: PeerId, named: bool, now: float, settings: BlobSettings) -> None:
        self.peer = peer
        self.named = named
        self.whole = self.is_remote = self.is_importing = False
        self.digest = b""
        self.has: Mask | None = None
        self.asked: dict[int, float] = {}
        self.late: dict[int, float] = {}
        self.ever: set[int] = set()
        self.answer_since: float | None = None
        self.asked_at = -1e9
        self.heard_at = now
        self.paused_until = 0.0
        self.busy_until = 0.0
        self.silences = 0
        self.out = ""
        self.absent = False
        self.window = float(settings.window_first)
        self.latency = 0.0
        self._settings = settings

    def update(self, has: HasChunks, count: int, refuted: bool) -> None:
        """Apply its report of chunks. Chunks of a refuted manifest count as none."""
        with_manifest = bool(has.digest) and not refuted
        self.whole = has.whole
        self.is_importing = has.importing
        self.digest = has.digest if with_manifest else b""
        if has.whole:
            self.has = np.ones(count, np.bool_)
        elif with_manifest:
            self.has = np.unpackbits(np.frombuffer(has.bitmap, np.uint8), count=count).astype(np.bool_)
        else:
            self.has = np.zeros(count, np.bool_)

    @property
    def first(self) -> bool:
        """True for a first holder, whose upload all fetchers depend on, so that it must be spared."""
        return self.named and self.whole

    def usable(self, now: float) -> bool:
        """True if requests may be sent to it."""
        return not self.out and now >= self.paused_until

    @property
    def room(self) -> int:
        """Number of further chunks that may be requested from it."""
        return int(self.window) - len(self.asked)

    def heard(self, now: float) -> None:
        """Note a message from it."""
        self.heard_at = now
        self.silences = 0
        self.paused_until = 0.0

    def ask(self, index: int, now: float) -> None:
        """Note a request for a chunk."""
        self.asked[index] = now
        self.ever.add(index)
        self.late.pop(index, None)

    def record_chunk(self, index: int, now: float) -> None:
        """Note the arrival of a chunk. The window follows the latency, so that queues on the way stay short."""
        late = self.late.pop(index, None)
        since = self.asked.pop(index, late)
        if since is None:
            return
        took = now - since
        self.latency = took if not self.latency else self.latency + GAIN * (took - self.latency)
        if took < self._settings.latency_low_s:
            self.window = min(self.window + 1, self._settings.window_max)
        elif took > self._settings.latency_high_s:
            self.window = max(1.0, self.window * 0.8)

    def shrink(self) -> None:
        """Halve its window, because it could not keep up."""
        self.window = max(1.0, self.window / 2)

    @property
    def patience_s(self) -> float:
        """How long it may stay silent."""
        return max(self._settings.remote_silence_s if self.is_remote else self._settings.silence_s, 4 * self.latency)

    def is_silent(self, now: float) -> bool:
        """True if it owes something and has been silent for too long."""
        owed = [*self.asked.values()] if self.answer_since is None else [self.answer_since, *self.asked.values()]
        return bool(owed) and now - max(self.heard_at, min(owed)) > self.patience_s

    def set_aside(self, now: float) -> list[int]:
        """Pause it; returns the chunks to request elsewhere."""
        self.paused_until = now + min(self._settings.pause_s * 2**self.silences, self._settings.pause_max_s)
        self.silences = min(self.silences + 1, 16)
        self.answer_since = None
        self.shrink()
        return self.release()

    def release(self) -> list[int]:
        """Cancel all its open requests; returns their chunks."""
        owed = list(self.asked)
        self.late.update(self.asked)
        self.asked.clear()
        return owed

    def cancel_overdue(self, now: float) -> list[int]:
        """Cancel requests that are very late although it delivers others; returns their chunks."""
        late = [index for index, since in self.asked.items() if now - since > 2 * self.patience_s]
        for index in late:
            self.late[index] = self.asked.pop(index)
        return late


class FetchSources(dict[PeerId, ChunkSource]):
    """The sources of one fetch, by peer.

    Attributes:
        heard_at: time at which a source was last heard, or named by the user of the blob.
    """

    def __init__(
        self, hash: bytes, size: int, settings: BlobSettings, linked: Callable[[PeerId], bool], now: float
    ) -> None:
        super().__init__()
        self.heard_at = now
        self._question = AskBlob(hash, size)
        self._settings = settings
        self._linked = linked

    def ask(self, source: ChunkSource, now: float, out: list[Effect]) -> None:
        """Ask a source which chunks it has, if it is linked."""
        if self._linked(source.peer):
            source.asked_at = now
            if source.answer_since is None:
                source.answer_since = now
            out.append(SendBlobMessage(source.peer, self._question))

    def live(self, now: float) -> list[ChunkSource]:
        """Linked sources to which requests may be sent."""
        return [source for source in self.values() if source.usable(now) and self._linked(source.peer)]

    @property
    def owed_count(self) -> int:
        """Number of chunks that all sources together owe."""
        return sum(len(source.asked) for source in self.values())

    @property
    def lack_all(self) -> bool:
        """True if no source has a single chunk. Peers that all fetch the blob could ask each other for ever."""
        live = (source for source in self.values() if not source.out)
        return not any(source.whole or (source.has is not None and source.has.any()) for source in live)

    def stall_reason(self, now: float, progress_at: float) -> str:
        """A human-readable reason if the fetch has timed out; empty if it can still succeed."""
        # An answer from another site can wait behind other data for long, and its link ends if the peer is gone.
        is_queued = any(each.is_remote and not each.out and (each.whole or each.has is None) for each in self.values())
        if not is_queued and now - self.heard_at > self._settings.unheard_s:
            return "no peer that has {blob} answers"
        if not is_queued and self.lack_all and now - progress_at > self._settings.unheard_s:
            return "no peer that answers has any part of {blob}"
        return "no peer sends the missing parts of {blob}" if now - progress_at > self._settings.stuck_s else ""

    def make_room(self, needed: ChunkSource | None) -> bool:
        """Remove one source that was only heard of and never asked for a chunk, but not the needed one."""
        for peer, source in self.items():
            if not source.named and not source.ever and source is not needed:
                del self[peer]
                return True
        return False

    def reasons(self) -> str:
        """Human-readable reasons why the first four sources are unused."""
        texts = ", ".join(f"{short_id(each.peer)} {each.out}" for each in list(self.values())[:4])
        return texts or "no peer was named that has it"


def is_consistent(has: HasChunks, count: int) -> bool:
    """True if digest and bitmap have the lengths that a blob of `count` chunks needs."""
    if not has.digest:
        return not has.whole
    return len(has.digest) == HASH_BYTES and (has.whole or len(has.bitmap) == (count + 7) // 8)
