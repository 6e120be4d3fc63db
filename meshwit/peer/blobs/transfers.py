"""Transfers blobs between peers: fetches and uploads, without files, links or a clock. Core.

It routes messages to their fetch, answers requests of others, and sends verified chunks of a blob that is still being
fetched. Every call returns the effects to carry out, in order. It never raises on data of a peer: an invalid message or
an unrequested answer becomes a `SourceMisbehaved`.

Limits: fetches, sources of each, chunks in transit (of one source, one blob, all), chunks waiting to be sent,
remembered manifests, blobs searched for in the store.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Final, assert_never

import msgspec

from meshwit.blob import is_transient
from meshwit.lazy import lazy_module
from meshwit.model.ids import PeerId, id_text
from meshwit.peer.blobs.blob_fetch import UNASKED, BlobFetch
from meshwit.peer.blobs.effects import (
    Effect,
    Fetched,
    FetchFailed,
    GiveOutcome,
    KeepOutcome,
    LookUp,
    SendBlobMessage,
    SourceMisbehaved,
)
from meshwit.peer.blobs.manifest import FetchRandom, Manifest, chunk_count
from meshwit.peer.blobs.messages import (
    HASH_BYTES,
    INDEXES_MAX,
    PAGE_HASHES,
    AskBlob,
    AskHashes,
    Chunk,
    Denial,
    Got,
    HasChunks,
    Hashes,
    Message,
    RefuseChunks,
    WantChunks,
    decode,
)
from meshwit.peer.blobs.settings import BlobSettings
from meshwit.peer.blobs.site_import import Site
from meshwit.peer.blobs.uploads import BUSY_MS, FEW_CHUNKS, Uploads

if TYPE_CHECKING:
    import numpy as np
else:
    np = lazy_module("numpy")

TICK_S: Final = 0.1
QUIET_TICK_S: Final = 2.0
LOOK_UP_ANSWER_S: Final = 1.0
"""A peer that waits for the hashes of a large blob gets an interim answer after this time, before it takes us for
silent."""
ASKERS_MAX: Final = 64
"""Peers that wait for the look-up of one blob."""
ENDED_MAX: Final = 128
"""Ended fetches that are remembered, so that late chunks are not reported as misbehaviour."""


class BlobTransfers:
    """Fetches and serves blobs.

    Args:
        chance: shuffles chunks and chooses peers; seeded in simulations.
        linked: returns True if there is a link to the peer.
    """

    def __init__(
        self,
        chance: FetchRandom,
        linked: Callable[[PeerId], bool],
        settings: BlobSettings = BlobSettings(),  # noqa: B008
        site: Site = Site(),  # noqa: B008
    ) -> None:
        self._site = site
        self._chance = chance
        self._linked = linked
        self._settings = settings
        self._uploads = Uploads(chance, settings, linked)
        self._fetches: dict[bytes, BlobFetch] = {}
        self._ended: OrderedDict[bytes, set[PeerId]] = OrderedDict()
        self._held: OrderedDict[bytes, Manifest] = OrderedDict()
        self._looking: dict[bytes, dict[PeerId, float]] = {}
        self._news_at = 0.0

    # --- requests of this device -----------------------------------------------------------------------------------

    def fetch(
        self,
        hash: bytes,
        size: int,
        sources: Sequence[PeerId],
        now: float,
        part: tuple[Manifest, Iterable[int]] | None = None,
    ) -> list[Effect]:
        """Fetch a blob of `size` bytes; ends with `Fetched` or `FetchFailed`.

        Args:
            part: manifest and verified chunks of an earlier attempt.
        """
        out: list[Effect] = []
        if hash in self._fetches:
            return self.add_sources(hash, sources, now)
        try:
            chunk_count(size, self._settings.chunk_bytes)
        except ValueError as reason:
            return [FetchFailed(hash, str(reason))]
        if len(self._fetches) >= self._settings.fetches_max:
            return [FetchFailed(hash, f"{len(self._fetches)} blobs are already being fetched")]
        fetch = self._fetches[hash] = BlobFetch(
            hash,
            size,
            chance=self._chance,
            settings=self._settings,
            linked=self._linked,
            room=self._room,
            # Whoever learns the name of a transient blob could offer any content for it.
            site=self._site._replace(linked_peers=tuple) if is_transient(hash.hex()) else self._site,
            now=now,
        )
        self._held.pop(hash, None)
        for peer in [*sources, *self._uploads.followers(hash)]:
            fetch.add(peer, peer in sources, now, out)
        manifest, have = part if part is not None else (None, ())
        fetch.begin(manifest, have, now, out)
        return self._settle(fetch, now, out)

    def add_sources(self, hash: bytes, sources: Sequence[PeerId], now: float) -> list[Effect]:
        """Add peers that have a blob, or are about to have it."""
        out: list[Effect] = []
        fetch = self._fetches.get(hash)
        if fetch is None:
            return out
        for peer in sources:
            fetch.add(peer, True, now, out)
        return self._settle(fetch, now, out)

    def cancel(self, hash: bytes) -> None:
        """Stop fetching; the chunks so far are kept for a later attempt."""
        fetch = self._fetches.pop(hash, None)
        if fetch is not None:
            self._remember_ended(fetch)

    def forget(self, hash: bytes) -> None:
        """Note that the blob is no longer in the store."""
        self._held.pop(hash, None)

    @property
    def tick_s(self) -> float:
        """The interval for `tick` at present."""
        return TICK_S if self._fetches or self._looking or self._uploads.is_sending else QUIET_TICK_S

    @property
    def idle(self) -> bool:
        """True if `tick` has nothing to do."""
        return not self._fetches and not self._looking and self._uploads.idle

    # --- messages of peers -----------------------------------------------------------------------------------------

    def receive(self, peer: PeerId, payload: bytes | bytearray | memoryview, now: float) -> list[Effect]:
        """Handle one frame of a peer."""
        message = decode(payload)
        if message is None:
            return [SourceMisbehaved(peer, "sent an invalid message about blobs")]
        out: list[Effect] = []
        fetch = self._fetches.get(message.hash)
        match message:
            case AskBlob():
                self._on_ask(peer, message, now, out)
            case AskHashes():
                self._on_ask_hashes(peer, message, out)
            case WantChunks():
                self._on_want(peer, message, now, out)
            case HasChunks():
                self._on_report(peer, message, fetch, now, out)
            case Hashes():
                if fetch is not None:
                    fetch.on_page(peer, message, now, out)
            case Chunk():
                excused = peer in self._ended.get(message.hash, ())
                if fetch is not None:
                    fetch.on_chunk(peer, message, excused, now, out)
                elif not excused:
                    out.append(SourceMisbehaved(peer, UNASKED))
            case RefuseChunks():
                if fetch is not None:
                    retry_s = message.retry_ms / 1000
                    elsewhere = _peer(message.peer)
                    fetch.refused(peer, message.indexes, message.why, retry_s, now, out, elsewhere)
            case Got():
                if fetch is not None:
                    fetch.on_more_chunks(peer, message.indexes, now, out)
            case _:
                assert_never(message)
        return self._settle(fetch, now, out)

    def link_down(self, peer: PeerId, now: float) -> list[Effect]:
        """The link to a peer is down."""
        out: list[Effect] = []
        self._uploads.link_down(peer)
        for waiting in self._looking.values():
            waiting.pop(peer, None)
        for fetch in list(self._fetches.values()):
            fetch.link_down(peer, now, out)
            self._settle(fetch, now, out)
        return out

    def link_up(self, peer: PeerId, now: float) -> list[Effect]:
        """The link to a peer is up: fetches with this source ask it again."""
        out: list[Effect] = []
        for fetch in list(self._fetches.values()):
            if peer in fetch.sources:
                fetch.link_up(peer, now, out)
        return out

    # --- results of effects ----------------------------------------------------------------------------------------

    def on_lookup(self, hash: bytes, manifest: Manifest | None, now: float) -> list[Effect]:
        """The result of a `LookUp`."""
        out: list[Effect] = []
        waiting = self._looking.pop(hash, {})
        if manifest is not None and hash not in self._fetches:
            self._hold(hash, manifest)
        for peer in waiting:
            self._answer(peer, hash, out)
            if hash in self._held:
                self._uploads.asked(peer, hash, now)
        return out

    def on_chunk_stored(self, hash: bytes, index: int, what: KeepOutcome, now: float) -> list[Effect]:
        """The result of a `KeepChunk`."""
        out: list[Effect] = []
        fetch = self._fetches.get(hash)
        if fetch is not None:
            fetch.on_chunk_stored(index, what, now, out)
            if now - self._news_at >= self._settings.news_s:
                self._report_changes(now, out)
        return self._settle(fetch, now, out)

    def on_blob_checked(self, hash: bytes, right: bool | None, now: float, bad: Sequence[int] = ()) -> list[Effect]:
        """The result of a `CheckWhole`: correct, wrong, or None if the disk failed.

        Args:
            bad: chunks that differ on disk from what was written.
        """
        out: list[Effect] = []
        fetch = self._fetches.get(hash)
        if fetch is not None:
            fetch.checked(right, bad, now, out)
        return self._settle(fetch, now, out)

    def on_chunk_sent(self, peer: PeerId, hash: bytes, index: int, what: GiveOutcome, now: float) -> list[Effect]:
        """The result of a `GiveChunk`."""
        out: list[Effect] = []
        if what is GiveOutcome.GONE:
            self._held.pop(hash, None)
            why = Denial.LACKING if hash in self._fetches else Denial.ABSENT
            out.append(SendBlobMessage(peer, RefuseChunks(hash, [index], why)))
        elif what is GiveOutcome.CLOGGED:
            out.append(SendBlobMessage(peer, RefuseChunks(hash, [index], Denial.BUSY, retry_ms=BUSY_MS)))
        self._uploads.done(peer, hash, index, now, out)
        return out

    def tick(self, now: float) -> list[Effect]:
        """Time has passed; call it every `tick_s` unless `idle`."""
        out: list[Effect] = []
        self._uploads.tick(now, out)
        for hash, waiting in self._looking.items():
            for peer, since in list(waiting.items()):
                if now - since > LOOK_UP_ANSWER_S:
                    del waiting[peer]
                    out.append(SendBlobMessage(peer, RefuseChunks(hash, [], Denial.BUSY, retry_ms=2 * BUSY_MS)))
        for fetch in list(self._fetches.values()):
            fetch.tick(now, out)
            self._settle(fetch, now, out)
        self._report_changes(now, out)
        return out

    # --- uploads ---------------------------------------------------------------------------------------------------

    def _on_ask(self, peer: PeerId, ask: AskBlob, now: float, out: list[Effect]) -> None:
        fetch = self._fetches.get(ask.hash)
        if fetch is not None and ask.size == fetch.size:
            fetch.add(peer, False, now, out)
        if fetch is not None or ask.hash in self._held:
            self._answer(peer, ask.hash, out)
            self._uploads.asked(peer, ask.hash, now)
            return
        waiting = self._looking.get(ask.hash)
        if waiting is None:
            if len(self._looking) >= self._settings.look_ups_max:
                out.append(SendBlobMessage(peer, RefuseChunks(ask.hash, [], Denial.BUSY, retry_ms=BUSY_MS)))
                return
            waiting = self._looking[ask.hash] = {}
            out.append(LookUp(ask.hash))
        if len(waiting) < ASKERS_MAX:
            waiting[peer] = now

    def _answer(self, peer: PeerId, hash: bytes, out: list[Effect]) -> None:
        has = self._has(hash)
        if has is None:
            out.append(SendBlobMessage(peer, RefuseChunks(hash, [], Denial.ABSENT)))
            return
        fetchers = self._uploads.fetchers(hash, peer)
        out.append(SendBlobMessage(peer, msgspec.structs.replace(has, fetchers=fetchers)))

    def _has(self, hash: bytes) -> HasChunks | None:
        fetch = self._fetches.get(hash)
        if fetch is not None:
            importing = fetch.site_import.is_importing
            if fetch.manifest is None:
                return HasChunks(hash, fetch.size, False, b"", importing=importing)
            bitmap = np.packbits(fetch.have).tobytes()
            return HasChunks(hash, fetch.size, False, fetch.manifest.digest, bitmap, importing=importing)
        held = self._held.get(hash)
        return None if held is None else HasChunks(hash, held.size, True, held.digest)

    def _manifest(self, hash: bytes) -> Manifest | None:
        fetch = self._fetches.get(hash)
        if fetch is not None:
            return fetch.manifest
        held = self._held.get(hash)
        if held is not None:
            self._held.move_to_end(hash)
        return held

    def _on_ask_hashes(self, peer: PeerId, ask: AskHashes, out: list[Effect]) -> None:
        manifest = self._manifest(ask.hash)
        if manifest is None or ask.first >= manifest.count:
            out.append(
                SendBlobMessage(
                    peer, RefuseChunks(ask.hash, [], Denial.LACKING if ask.hash in self._fetches else Denial.ABSENT)
                )
            )
            return
        page = manifest.hashes[ask.first * HASH_BYTES : (ask.first + PAGE_HASHES) * HASH_BYTES]
        out.append(SendBlobMessage(peer, Hashes(ask.hash, ask.first, page)))

    def _on_want(self, peer: PeerId, want: WantChunks, now: float, out: list[Effect]) -> None:
        manifest = self._manifest(want.hash)
        if manifest is None:
            why = Denial.LACKING if want.hash in self._fetches else Denial.ABSENT
            out.append(SendBlobMessage(peer, RefuseChunks(want.hash, want.indexes, why)))
            return
        if any(index >= manifest.count for index in want.indexes):
            out.append(SourceMisbehaved(peer, "requested chunks that a blob does not have"))
            return
        fetch = self._fetches.get(want.hash)
        here = [index for index in want.indexes if fetch is None or fetch.have[index]]
        lacking = [index for index in want.indexes if fetch is not None and not fetch.have[index]]
        if lacking:
            out.append(SendBlobMessage(peer, RefuseChunks(want.hash, lacking, Denial.LACKING)))
        if here:
            redirect = fetch is None and (manifest.count < FEW_CHUNKS or want.hash not in self._ended)
            self._uploads.want(
                peer=peer,
                hash=want.hash,
                manifest=manifest,
                indexes=here,
                insist=want.insist,
                redirect=redirect,
                now=now,
                out=out,
            )

    def _on_report(self, peer: PeerId, has: HasChunks, fetch: BlobFetch | None, now: float, out: list[Effect]) -> None:
        if fetch is None:
            return
        fetch.on_report(peer, has, now, out)
        source = fetch.sources.get(peer)
        if source is None or source.out:
            return
        for raw in has.fetchers:
            other = id_text(raw)
            if other != peer and self._linked(PeerId(other)):
                fetch.add(PeerId(other), False, now, out)

    # --- progress of fetches ---------------------------------------------------------------------------------------

    def _room(self) -> int:
        return self._settings.window_all - sum(fetch.busy for fetch in self._fetches.values())

    def _report_changes(self, now: float, out: list[Effect]) -> None:
        self._news_at = now
        for fetch in self._fetches.values():
            self._notify(fetch, out)

    def _notify(self, fetch: BlobFetch, out: list[Effect]) -> None:
        """Send news of a fetch to its followers: new chunks, or all of them if the manifest is new."""
        if fetch.manifest is None or not (fetch.news or fetch.manifest_unreported):
            return
        news, fetch.news = fetch.news[:], []
        message: Message = Got(fetch.hash, news)
        if fetch.manifest_unreported or len(news) > INDEXES_MAX:
            message = self._has(fetch.hash) or message
        fetch.manifest_unreported = False
        out.extend(SendBlobMessage(peer, message) for peer in self._uploads.followers(fetch.hash) if self._linked(peer))

    def _settle(self, fetch: BlobFetch | None, now: float, out: list[Effect]) -> list[Effect]:
        """Notify the site if a fetch starts or stops importing, and remove one that has ended from the list, once."""
        if fetch is not None and not fetch.over and fetch.decide_import(now, out) and (has := self._has(fetch.hash)):
            out.extend(SendBlobMessage(each.peer, has) for each in fetch.sources.live(now) if not each.is_remote)
        if fetch is None or not fetch.over or self._fetches.get(fetch.hash) is not fetch:
            return out
        del self._fetches[fetch.hash]
        self._remember_ended(fetch)
        if any(isinstance(each, Fetched) and each.hash == fetch.hash for each in out) and fetch.manifest is not None:
            self._hold(fetch.hash, fetch.manifest)
            has = self._has(fetch.hash)
            if has is not None:
                out.extend(
                    SendBlobMessage(peer, has) for peer in self._uploads.followers(fetch.hash) if self._linked(peer)
                )
        return out

    def _remember_ended(self, fetch: BlobFetch) -> None:
        self._ended[fetch.hash] = self._ended.pop(fetch.hash, set()) | set(fetch.sources)
        if len(self._ended) > ENDED_MAX:
            self._ended.popitem(last=False)

    def _hold(self, hash: bytes, manifest: Manifest) -> None:
        self._held[hash] = manifest
        self._held.move_to_end(hash)
        if len(self._held) > self._settings.blobs_max:
            self._held.popitem(last=False)


def _peer(raw: bytes) -> PeerId | None:
    try:
        return PeerId(id_text(raw)) if raw else None
    except ValueError:
        return None
