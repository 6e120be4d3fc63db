"""Fetches one blob: decides which chunk to request from which source. Core.

Rarest first: of the chunks that a source has, those are requested that the fewest other sources have; ties follow an
order that each fetcher shuffles for itself. A first holder (named by the user of the blob, and complete) is asked only
for chunks that no other source has. So fetchers that start together take different chunks from it, and the rest from
each other. If it says that another peer is about to have a chunk, the fetch waits a while, and then insists.

Every chunk is verified by the manifest, and the whole by the id. If the whole is wrong, the manifest was false: all
chunks are dropped, and its source is not asked again.

Invariants: a chunk is open, owed by one or more sources, being written, or here. The rarity of a chunk counts the
usable sources with the same manifest, without first holders.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING

from meshwit.lazy import lazy_module
from meshwit.model.ids import PeerId
from meshwit.peer.blobs import effects as do
from meshwit.peer.blobs.chunk_picker import ChunkPicker
from meshwit.peer.blobs.chunk_sources import ChunkSource, FetchSources, Mask, is_consistent
from meshwit.peer.blobs.effects import Effect, KeepOutcome, SendBlobMessage
from meshwit.peer.blobs.manifest import FetchRandom, Manifest, chunk_count
from meshwit.peer.blobs.messages import HASH_BYTES, AskHashes, Chunk, Denial, HasChunks, Hashes, WantChunks
from meshwit.peer.blobs.settings import BlobSettings
from meshwit.peer.blobs.site_import import Site, SiteImport

if TYPE_CHECKING:
    import numpy as np
else:
    np = lazy_module("numpy")

UNASKED = "sent chunks of a blob that were not requested"
WHOLE_AGAIN = 4
"""Polling interval multiplier for a complete source, which has no updates."""
FAULTS_MAX = 3
"""Number of times that the disk may lose chunks."""
FALSE_MANIFEST = "sent an incorrect list of the chunks of a blob"


class BlobFetch:
    """A blob that is being fetched. Methods append their effects to `out`.

    Attributes:
        manifest: None until a source has sent it.
        have: the verified chunks.
        over: the fetch has ended, successfully or not.
        news: verified chunks that have not been announced yet.
        manifest_unreported: the manifest has not been announced yet.
    """

    def __init__(
        self,
        hash: bytes,
        size: int,
        *,
        chance: FetchRandom,
        settings: BlobSettings,
        linked: Callable[[PeerId], bool],
        room: Callable[[], int],
        site: Site,
        now: float,
    ) -> None:
        self.hash = hash
        self.size = size
        self.count = chunk_count(size, settings.chunk_bytes)
        self.sources = FetchSources(hash, size, settings, linked, now)
        self.manifest: Manifest | None = None
        self.have: Mask = np.zeros(self.count, np.bool_)
        self.over = False
        self.news: list[int] = []
        self.manifest_unreported = True
        self._settings = settings
        self._linked = linked
        self._room = room
        self._site = site
        self._has_asked_site = False
        self.site_import = SiteImport(site.me)
        self._manifest_fetch = ManifestFetch(hash, size, self.count, settings.chunk_bytes)
        self._keeping: dict[int, ChunkSource] = {}
        self._checking = False
        self._faults = 0
        self._picker = ChunkPicker(self.count, chance, settings, now)
        self._progress_at = now
        if self.count == 1:
            self.manifest = Manifest(size, hash, settings.chunk_bytes)

    # --- beginning -------------------------------------------------------------------------------------------------

    def begin(self, manifest: Manifest | None, have: Iterable[int], now: float, out: list[Effect]) -> None:
        """Start, with the manifest and the verified chunks of an earlier attempt, if any."""
        if manifest is not None and manifest.size == self.size and manifest.count == self.count:
            self.manifest = manifest
            for index in have:
                self.have[index] = True
            self._picker.open[:] = ~self.have
        elif self.manifest is not None:
            out.append(do.KeepManifest(self.hash, self.size, self.manifest.hashes))
        self._maybe_check(out)
        self._end_if_hopeless(now, out)

    def add(self, peer: PeerId, named: bool, now: float, out: list[Effect]) -> None:
        """Add a source, or use one again that may have the blob by now."""
        source = self.sources.get(peer)
        if source is None:
            if len(self.sources) >= self._settings.sources_max and (
                not named or not self.sources.make_room(self._manifest_fetch.source)
            ):
                return
            source = self.sources[peer] = ChunkSource(peer, named, now, self._settings)
        elif source.absent or (named and not source.named):
            source.named = source.named or named
            if source.absent:
                source.absent, source.out = False, ""
            self._recount(now)
        if named:
            self.sources.heard_at = max(self.sources.heard_at, now)
        if not source.out and source.answer_since is None and now - source.asked_at > self._settings.ask_soon_s:
            self.sources.ask(source, now, out)

    def decide_import(self, now: float, out: list[Effect]) -> bool:
        """Decide whether to use the sources at other sites; True if the decision changed."""
        for source in self.sources.values():
            source.is_remote = self._site.is_remote(source.peer)
        if not self._has_asked_site:
            if not any(source.is_remote for source in self.sources.values()):
                return False
            self._has_asked_site = True
            for peer in self._site.linked_peers():
                if not self._site.is_remote(peer) and peer not in self.sources:
                    self.add(peer, False, now, out)
        changed = self.site_import.update(self.sources.live(now), self._progress_at, now)
        if changed:
            self._recount(now)
            self._plan_all(now, out)
        return changed

    def _may_use(self, peer: PeerId) -> bool:
        return self._linked(peer) and (self.site_import.is_importing or not self._site.is_remote(peer))

    # --- reports of sources ----------------------------------------------------------------------------------------

    def on_report(self, peer: PeerId, has: HasChunks, now: float, out: list[Effect]) -> None:
        """A source reports its chunks."""
        source = self.sources.get(peer)
        if source is None or source.out:
            return
        self._note_activity(source, now)
        source.answer_since = None
        if has.size != self.size:
            self._drop_source(source, f"reports a size of {has.size} bytes, not {self.size}", now, out)
            return
        if not is_consistent(has, self.count):
            self._accuse(source, "sent an inconsistent report of its chunks of a blob", now, out)
            return
        refuted = has.digest in self._manifest_fetch.refuted
        if refuted and has.whole:
            self._accuse(source, FALSE_MANIFEST, now, out)
            return
        source.update(has, self.count, refuted)
        self._recount(now)
        self._seek_manifest(now, out)
        self._plan(source, now, out)

    def on_more_chunks(self, peer: PeerId, indexes: Sequence[int], now: float, out: list[Effect]) -> None:
        """A source reports further chunks."""
        source = self.sources.get(peer)
        if source is None or source.out or source.has is None:
            return
        if any(index >= self.count for index in indexes):
            self._accuse(source, "reported chunks that a blob does not have", now, out)
            return
        self._note_activity(source, now)
        new = [index for index in set(indexes) if not source.has[index]]
        source.has[new] = True
        if source in self._rarity_sources(now):
            self._picker.rarity[new] += 1
        for index in new:
            self._picker.deferred.pop(index, None)
        self._plan(source, now, out)

    def on_page(self, peer: PeerId, hashes: Hashes, now: float, out: list[Effect]) -> None:
        """A page of the manifest has arrived."""
        source = self.sources.get(peer)
        if source is None or source is not self._manifest_fetch.source or self.manifest is not None:
            return
        self._note_activity(source, now)
        source.answer_since = None
        if not self._manifest_fetch.is_next(hashes):
            return
        try:
            manifest = self._manifest_fetch.add_page(source, hashes, now, out)
        except InvalidManifestError:
            self._accuse(source, FALSE_MANIFEST, now, out)
            return
        self._progress_at = now
        if manifest is None:
            return
        self.manifest = manifest
        self.manifest_unreported = True
        out.append(do.KeepManifest(self.hash, self.size, manifest.hashes))
        self._recount(now)
        self._plan_all(now, out)

    def on_chunk(self, peer: PeerId, chunk: Chunk, excused: bool, now: float, out: list[Effect]) -> None:
        """A chunk has arrived. `excused`: it may answer an earlier fetch."""
        source = self.sources.get(peer)
        if source is None or chunk.index not in source.ever:
            if not excused:
                out.append(do.SourceMisbehaved(peer, UNASKED))
            return
        index = chunk.index
        source.record_chunk(index, now)
        self._note_activity(source, now)
        if self.manifest is None or source.out or self.have[index] or index in self._keeping:
            self._plan(source, now, out)
            return
        if len(chunk.data) != self.manifest.bytes_of(index):
            self._reopen([index])
            self._accuse(source, "sent a chunk of wrong length", now, out)
            return
        self._picker.open[index] = False
        self._keeping[index] = source
        out.append(do.KeepChunk(self.hash, index, chunk.data, self.manifest.hash_of(index)))
        self._plan(source, now, out)

    def refused(
        self,
        peer: PeerId,
        indexes: Sequence[int],
        why: int,
        retry_s: float,
        now: float,
        out: list[Effect],
        elsewhere: PeerId | None = None,
    ) -> None:
        """A source refuses chunks, or the whole blob."""
        source = self.sources.get(peer)
        if source is None or source.out:
            return
        self._note_activity(source, now)
        returned = [index for index in indexes if source.asked.pop(index, None) is not None]
        if not indexes:
            source.answer_since = None
        self._reopen(returned)
        if why == Denial.ABSENT:
            source.absent = True
            self._drop_source(source, "does not have it", now, out)
        elif why == Denial.LACKING:
            if source.has is not None:
                source.has[returned] = False
                source.whole = source.whole and not returned
            self._recount(now)
        elif why == Denial.ELSEWHERE and elsewhere is not None and elsewhere != peer:
            until = now + self._settings.deferred_s if self._may_use(elsewhere) else now
            self._picker.defer(returned, until, elsewhere)
            source.busy_until = now + self._settings.redirected_s
            self.add(elsewhere, False, now, out)
        else:
            source.busy_until = now + retry_s
            source.shrink()
            if not indexes:
                source.asked_at = now - self._settings.ask_again_s + retry_s
        self._plan_all(now, out)

    def link_down(self, peer: PeerId, now: float, out: list[Effect]) -> None:
        """The link to a source is down: nothing comes from it until the next link."""
        source = self.sources.get(peer)
        if source is not None:
            self._pause_source(source, now)
            source.late.clear()
            self._plan_all(now, out)

    def link_up(self, peer: PeerId, now: float, out: list[Effect]) -> None:
        """The link to a source is up: it can be asked again."""
        source = self.sources[peer]
        if not source.out:
            source.heard(now)
            self.sources.ask(source, now, out)

    # --- verification ----------------------------------------------------------------------------------------------

    def on_chunk_stored(self, index: int, what: KeepOutcome, now: float, out: list[Effect]) -> None:
        """A chunk was verified and written."""
        source = self._keeping.pop(index, None)
        if source is None or self.manifest is None or self.over:
            return
        if what is KeepOutcome.KEPT:
            self.have[index] = True
            self._progress_at = now
            self._picker.mark_present(index)
            self.news.append(index)
            self._maybe_check(out)
        elif what is KeepOutcome.CORRUPT:
            self._picker.open[index] = True
            self._accuse(source, "sent a chunk that does not match its hash", now, out)
        else:
            self._fail("the disk of this device did not accept the bytes of {blob}", out)

    def checked(self, right: bool | None, bad: Sequence[int], now: float, out: list[Effect]) -> None:
        """The whole was hashed; None: the disk failed. `bad` chunks differ on disk from what was written."""
        if self.over or not self._checking:
            return
        self._checking = False
        if right:
            self.over = True
            out.append(do.Fetched(self.hash))
        elif bad and self._faults < FAULTS_MAX:
            self._faults += 1
            self.have[list(bad)] = False
            self._reopen(bad)
            self._plan_all(now, out)
        elif right is None or bad:
            self._fail("the disk of this device did not keep the bytes of {blob}", out)
        else:
            self._refute(now, out)

    def _maybe_check(self, out: list[Effect]) -> None:
        if self.manifest is not None and not self._checking and not self._keeping and self.have.all():
            self._checking = True
            out.append(do.CheckWhole(self.hash))

    def _refute(self, now: float, out: list[Effect]) -> None:
        digest = self.manifest.digest if self.manifest is not None else b""
        giver = self._manifest_fetch.source
        self._start_over(out)
        self._manifest_fetch.refuted.add(digest)
        same = [each for each in self.sources.values() if each.digest == digest and not each.out]
        for source in same:
            source.digest, source.has = b"", np.zeros(self.count, np.bool_)
        for source in same:
            if source.whole or source is giver:
                self._accuse(source, FALSE_MANIFEST, now, out, innocent=not source.whole)
        self._seek_manifest(now, out)
        self._end_if_hopeless(now, out)

    def _start_over(self, out: list[Effect]) -> None:
        out.append(do.DropPart(self.hash))
        self.manifest = None
        self._manifest_fetch.start_over()
        self.have = np.zeros(self.count, np.bool_)
        self._picker.start_over()
        self._keeping.clear()
        self.news.clear()
        for source in self.sources.values():
            source.release()

    # --- time ------------------------------------------------------------------------------------------------------

    def tick(self, now: float, out: list[Effect]) -> None:
        """Time has passed."""
        for source in self.sources.values():
            if source.out:
                continue
            if source.is_silent(now):
                self._pause_source(source, now)
            self._reopen(source.cancel_overdue(now))
            again_s = self._settings.ask_again_s * (WHOLE_AGAIN if source.whole else 1)
            if source.usable(now) and now - source.asked_at > again_s:
                self.sources.ask(source, now, out)
        self._recount(now)
        self._seek_manifest(now, out)
        self._plan_all(now, out)
        if not self._checking and not self._keeping:
            reason = self.sources.stall_reason(now, self._progress_at)
            if reason:
                self._fail(reason, out)

    # --- choosing --------------------------------------------------------------------------------------------------

    @property
    def busy(self) -> int:
        """Number of chunks in transit or being written."""
        return len(self._keeping) + self.sources.owed_count

    def _seek_manifest(self, now: float, out: list[Effect]) -> None:
        """Choose a source for the manifest; drop a manifest that no present source shares."""
        if self.over or self._checking:
            return
        live = self.sources.live(now)
        if self.manifest is not None:
            digest = self.manifest.digest
            if self.count == 1 or not any(source.digest for source in live):
                return
            if any(not source.out and source.digest == digest for source in self.sources.values()):
                return
            self._start_over(out)
        self._manifest_fetch.seek(live, now, out)

    def _plan_all(self, now: float, out: list[Effect]) -> None:
        """Request chunks from all sources: first holders last, and those that owe least first."""
        for source in sorted(self.sources.values(), key=lambda each: (each.first, len(each.asked))):
            self._plan(source, now, out)

    def _plan(self, source: ChunkSource, now: float, out: list[Effect]) -> None:
        """Request as many chunks from a source as allowed."""
        manifest = self.manifest
        if self.over or manifest is None or source.has is None or not source.usable(now) or now < source.busy_until:
            return
        room = min(source.room, self._settings.window_fetch - self.busy, self._room())
        if room <= 0 or not self._may_use(source.peer) or source.digest != manifest.digest:
            return
        others = self._rarity_sources(now) if source.is_remote else ()
        at_site = [each.has for each in others if each.has is not None and self.site_import.supplies(each)]
        indexes = self._picker.pick(source, room, now, at_site)
        for index in indexes:
            source.ask(index, now)
        for insist in (False, True):
            some = [index for index in indexes if (index in self._picker.insist) is insist]
            if some:
                out.append(do.SendBlobMessage(source.peer, WantChunks(self.hash, some, insist)))

    def _rarity_sources(self, now: float) -> list[ChunkSource]:
        """Sources whose chunks are less rare for it: live ones with the same manifest, but for first holders."""
        if self.manifest is None:
            return []
        digest = self.manifest.digest
        return [
            source
            for source in self.sources.live(now)
            if source.has is not None and source.digest == digest and not source.first and self._may_use(source.peer)
        ]

    def _recount(self, now: float) -> None:
        self._picker.recount(self._rarity_sources(now))

    # --- sources that fail -----------------------------------------------------------------------------------------

    def _note_activity(self, source: ChunkSource, now: float) -> None:
        self.sources.heard_at = now
        if source.paused_until > now:
            source.heard(now)
            self._recount(now)
        else:
            source.heard(now)

    def _reopen(self, indexes: Iterable[int]) -> None:
        for index in indexes:
            if not self.have[index] and index not in self._keeping:
                self._picker.open[index] = not any(index in source.asked for source in self.sources.values())

    def _pause_source(self, source: ChunkSource, now: float) -> None:
        self._reopen(source.set_aside(now))
        if self._manifest_fetch.source is source and self.manifest is None:
            self._manifest_fetch.source = None
        self._picker.wait_no_longer(source.peer, now)
        self._recount(now)

    def _drop_source(self, source: ChunkSource, why: str, now: float, out: list[Effect]) -> None:
        """Stop using a source."""
        source.out = why
        self._pause_source(source, now)
        self._seek_manifest(now, out)
        self._end_if_hopeless(now, out)
        self._plan_all(now, out)

    def _accuse(self, source: ChunkSource, why: str, now: float, out: list[Effect], innocent: bool = False) -> None:
        """Stop using a source that broke the rules. An `innocent` one was deceived itself, and is not reported."""
        if not innocent:
            out.append(do.SourceMisbehaved(source.peer, why))
        self._drop_source(source, why, now, out)

    def _end_if_hopeless(self, now: float, out: list[Effect]) -> None:
        if not self._checking and not self._keeping and all(source.out for source in self.sources.values()):
            self._fail("{blob} is not available: " + self.sources.reasons(), out)

    def _fail(self, why: str, out: list[Effect]) -> None:
        if not self.over:
            self.over = True
            out.append(do.FetchFailed(self.hash, why.replace("{blob}", f"the blob {self.hash.hex()[:10]}")))


class InvalidManifestError(Exception):
    """A page does not fit the blob, or the pages are not the manifest that the source announced."""


class ManifestFetch:
    """The chunk hashes of one blob, fetched page by page from one source at a time.

    The sources of one blob may name different manifests, and only the complete blob shows which of them is correct.

    Attributes:
        source: asked for the manifest; after the last page the source that gave it. None if there is none.
        refuted: digests of manifests that were false.
    """

    def __init__(self, hash: bytes, size: int, count: int, chunk_bytes: int) -> None:
        self.source: ChunkSource | None = None
        self.refuted: set[bytes] = set()
        self._hash = hash
        self._size = size
        self._count = count
        self._chunk_bytes = chunk_bytes
        self._pages = bytearray()

    def seek(self, live: Sequence[ChunkSource], now: float, out: list[Effect]) -> None:
        """Ask the best live source for the manifest, unless the one that is being asked is still live."""
        if self.source is not None and self.source in live:
            return
        self._pages.clear()
        with_manifest = [source for source in live if source.digest]
        self.source = max(with_manifest, key=lambda source: (source.whole, not source.named), default=None)
        if self.source is not None:
            self._request_page(self.source, now, out)

    def is_next(self, page: Hashes) -> bool:
        """True if the page continues the hashes that are here."""
        return page.first * HASH_BYTES == len(self._pages)

    def add_page(self, source: ChunkSource, page: Hashes, now: float, out: list[Effect]) -> Manifest | None:
        """Append the next page; returns the manifest after the last one. Raises FalseManifestError."""
        missing = self._count * HASH_BYTES - len(self._pages)
        if not page.hashes or len(page.hashes) % HASH_BYTES or len(page.hashes) > missing:
            raise InvalidManifestError
        self._pages += page.hashes
        if len(page.hashes) < missing:
            self._request_page(source, now, out)
            return None
        manifest = Manifest(self._size, bytes(self._pages), self._chunk_bytes)
        self._pages.clear()
        if manifest.digest != source.digest:
            raise InvalidManifestError
        return manifest

    def start_over(self) -> None:
        """Drop the pages and the source; refuted manifests stay refuted."""
        self.source = None
        self._pages.clear()

    def _request_page(self, source: ChunkSource, now: float, out: list[Effect]) -> None:
        source.answer_since = now
        out.append(SendBlobMessage(source.peer, AskHashes(self._hash, len(self._pages) // HASH_BYTES)))
