"""Runs blob transfers on an asyncio loop: fetches blobs for this device, and uploads them to others. Shell.

All effects go through `_perform`. A small pool of threads reads, hashes and writes files; the loop only forwards
finished results. Data that a link does not accept is offered again for two seconds, then refused.
"""

import asyncio
import contextlib
import random
import re
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final, assert_never

from meshwit.blob import is_transient
from meshwit.cancel_shield import wait_shielded
from meshwit.files.blob_store import BlobStore
from meshwit.model.ids import PeerId
from meshwit.peer.blobs.effects import (
    CheckWhole,
    DropPart,
    Effect,
    Fetched,
    FetchFailed,
    GiveChunk,
    GiveOutcome,
    KeepChunk,
    KeepManifest,
    KeepOutcome,
    LookUp,
    SendBlobMessage,
    SourceMisbehaved,
)
from meshwit.peer.blobs.manifest import Manifest
from meshwit.peer.blobs.messages import Chunk, encode
from meshwit.peer.blobs.partial_file import PartialFile, manifest_of_file, read_chunk
from meshwit.peer.blobs.settings import BlobSettings
from meshwit.peer.blobs.site_import import Site
from meshwit.peer.blobs.transfers import BlobTransfers

THREADS: Final = 3
"""These threads read, write and hash files. While one hashes a large file, two remain for chunks."""
SEND_AGAIN_S: Final = 0.05
SEND_TRIES_MAX: Final = 40
DIALS_MAX: Final = 3
"""Peers dialled at the same time because they have a blob."""
_HASH: Final = re.compile(r"[0-9a-f]{64}")


class BlobError(OSError):
    """A blob is unavailable; the message is human-readable."""


class BlobService:
    """The blobs of the mesh for one peer. Must be created on the running loop.

    Args:
        store: the blob store of this device.
        send: sends one frame to a peer; returns False if the link's queue is full, or there is no link.
        linked: returns True if there is a link to the peer.
        misbehaved: receives peers that broke the rules, and how.
        dial: tries to link to a peer that has a blob; None if no peer can be dialled.
        beside: returns the store folder of a peer that has proved to be of this device and user.
    """

    def __init__(
        self,
        store: BlobStore,
        send: Callable[[PeerId, bytes], bool],
        linked: Callable[[PeerId], bool],
        misbehaved: Callable[[PeerId, str], None],
        settings: BlobSettings = BlobSettings(),  # noqa: B008 - frozen
        chance: random.Random | None = None,
        dial: Callable[[PeerId], Awaitable[None]] | None = None,
        beside: Callable[[PeerId], Path | None] = lambda _: None,
        site: Site = Site(),  # noqa: B008 - immutable
    ) -> None:
        self.store = store
        self._send = send
        self._linked = linked
        self._misbehaved = misbehaved
        self._dial = dial
        self._beside = beside
        self._dialling: set[PeerId] = set()
        self._loop = asyncio.get_running_loop()
        self._core = BlobTransfers(chance or random.Random(), linked, settings, site)
        self._pool = ThreadPoolExecutor(THREADS, "blobs")
        self._slots = asyncio.Semaphore(settings.fetches_max)
        self._fetches: dict[str, asyncio.Task[Path]] = {}
        self._sources: dict[str, list[PeerId]] = {}
        self._waiters: dict[str, int] = {}
        self._results: dict[bytes, asyncio.Future[None]] = {}
        self._files: dict[bytes, asyncio.Task[None]] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._timer: asyncio.TimerHandle | None = None
        self._closed = False
        self._shortcut: Callable[[PeerId, str, int], Awaitable[bool]] | None = None

    # --- fetching --------------------------------------------------------------------------------------------------

    @property
    def is_fetching(self) -> bool:
        """Whether any blob is on its way to this device."""
        return bool(self._fetches)

    async def fetch(self, hash: str, size: int, sources: Sequence[PeerId]) -> Path:
        """The file of a blob; fetched from these peers and from others that fetch it, unless it is here.

        Several calls share one fetch, which ends when the last of them is cancelled. Raises BlobError.
        """
        if self._closed or not _HASH.fullmatch(hash):
            raise BlobError(f"{hash[:80]!r} is not a hash of a blob" if not self._closed else "the peer is closing")
        task = self._fetches.get(hash)
        if task is None:
            self._sources[hash] = list(dict.fromkeys(sources))
            task = self._fetches[hash] = self._loop.create_task(self._fetch(hash, size))
            task.add_done_callback(lambda _: self._fetch_over(hash))
        else:
            self.add_sources(hash, sources)
        self._waiters[hash] = self._waiters.get(hash, 0) + 1
        try:
            return await wait_shielded(task)
        except asyncio.CancelledError:
            if task.cancelled() and self._closed:
                raise BlobError("the peer is closing") from None
            raise
        finally:
            self._waiters[hash] -= 1
            if not self._waiters[hash]:
                del self._waiters[hash]
                task.cancel()

    def add_sources(self, hash: str, sources: Sequence[PeerId]) -> None:
        """Add peers that have a blob that is being fetched."""
        current = self._sources.get(hash)
        if current is not None:
            current.extend(peer for peer in sources if peer not in current)
            self._perform(self._core.add_sources(bytes.fromhex(hash), sources, self._loop.time()))
            self._seek(sources)

    def offer_shortcut(self, fetch: Callable[[PeerId, str, int], Awaitable[bool]]) -> None:
        """Try a function first for transient blobs. It takes a source, a name and a size, and returns if it worked."""
        self._shortcut = fetch

    def stored(self) -> None:
        """Note a new file in the store, which may exceed its limit now."""
        self.store.has_grown = True

    def pin(self, hash: str) -> None:
        """Keep a blob from eviction until as many calls of `unpin`."""
        self.store.pin(hash)

    def unpin(self, hash: str) -> None:
        """Undo one `pin`."""
        self.store.unpin(hash)

    def allow_eviction(self) -> None:
        """Allow eviction: all needed blobs are pinned."""
        self.store.allow_eviction()

    async def _fetch(self, hash: str, size: int) -> Path:
        raw = bytes.fromhex(hash)
        self.store.pin(hash)
        try:
            path = await self._run_in_pool(self.store.find, hash, size)
            if path is not None:
                return path
            async with self._slots:
                path = await self._adopt(hash, size) or await self._take_shortcut(hash, size)
                if path is not None:
                    self.stored()
                    return path
                part = await self._run_in_pool(PartialFile(self.store, hash).load)
                result = self._results[raw] = self._loop.create_future()
                self._seek(self._sources[hash])
                try:
                    self._perform(self._core.fetch(raw, size, self._sources[hash], self._loop.time(), part))
                    await result
                except BlobError:
                    path = await self._run_in_pool(self.store.find, hash, size)
                    if path is not None:  # another process of this device was faster
                        return path
                    raise
                finally:
                    self._results.pop(raw, None)
                    self._core.cancel(raw)
            path = await self._run_in_pool(self.store.find, hash, size)
            if path is None:
                raise BlobError(f"the blob {hash[:10]} was fetched, but is gone from the disk of this device")
            self.stored()
            return path
        finally:
            self.store.unpin(hash)

    async def _adopt(self, hash: str, size: int) -> Path | None:
        """The file of a blob taken over from the store of a source on this device; None if there is none."""
        folders = dict.fromkeys(self._beside(peer) for peer in self._sources[hash])
        for folder in folders:
            if folder is not None and folder != self.store.folder:
                path = await self._run_in_pool(self.store.adopt, folder, hash, size)
                if path is not None:
                    return path
        return None

    async def _take_shortcut(self, hash: str, size: int) -> Path | None:
        """The file of a transient blob that its source has sent whole; None if it must come in chunks."""
        source = next(iter(self._sources[hash]), None)
        if source and self._shortcut and is_transient(hash) and await self._shortcut(source, hash, size):
            return BlobStore.place_in(self.store.folder, hash)
        return None

    def _seek(self, sources: Sequence[PeerId]) -> None:
        """Dial some sources that are not linked; linked ones deliver meanwhile."""
        if self._dial is None or self._closed:
            return
        for peer in sources:
            if len(self._dialling) >= DIALS_MAX:
                break
            if peer not in self._dialling and not self._linked(peer):
                self._dialling.add(peer)
                self._start(self._dial_and_report(peer, self._dial))

    async def _dial_and_report(self, peer: PeerId, dial: Callable[[PeerId], Awaitable[None]]) -> None:
        try:
            await dial(peer)
        finally:
            self._dialling.discard(peer)

    def _fetch_over(self, hash: str) -> None:
        task = self._fetches.pop(hash)
        self._sources.pop(hash, None)
        if not task.cancelled():
            task.exception()  # waiting callers get the exception; there may be none

    # --- messages and links ----------------------------------------------------------------------------------------

    def received(self, peer: PeerId, payload: bytes | bytearray | memoryview) -> None:
        """Handle one frame of the blob channel."""
        if not self._closed:
            self._perform(self._core.receive(peer, payload, self._loop.time()))

    def link_up(self, peer: PeerId) -> None:
        """A link is up: fetches that wait for that peer need not wait for their next attempt."""
        if not self._closed:
            self._perform(self._core.link_up(peer, self._loop.time()))

    def link_down(self, peer: PeerId) -> None:
        """A link is down."""
        if not self._closed:
            self._perform(self._core.link_down(peer, self._loop.time()))

    def close(self) -> None:
        """Stop; fetches fail, and their chunks are kept for a later attempt."""
        self._closed = True
        if self._timer is not None:
            self._timer.cancel()
        for task in [*self._tasks, *self._fetches.values()]:
            task.cancel()
        self._pool.shutdown(wait=False, cancel_futures=True)

    # --- effects ---------------------------------------------------------------------------------------------------

    def _perform(self, effects: Sequence[Effect]) -> None:
        for effect in effects:
            match effect:
                case SendBlobMessage(peer, message):
                    self._send_once(peer, encode(message))
                case GiveChunk(peer, hash, index):
                    self._start(self._send_chunk(peer, hash, index))
                case LookUp(hash):
                    self._start(self._look_up(hash))
                case KeepManifest(hash, size, hashes):
                    self._on_part(hash, self._begin(hash, Manifest(size, hashes)))
                case KeepChunk(hash, index, data, digest):
                    self._on_part(hash, self._store_chunk(hash, index, data, digest))
                case CheckWhole(hash):
                    self._on_part(hash, self._check(hash))
                case DropPart(hash):
                    self._on_part(hash, self._run_in_pool(PartialFile(self.store, hash.hex()).drop))
                case Fetched(hash):
                    self._resolve(hash, None)
                case FetchFailed(hash, why):
                    self._resolve(hash, why)
                case SourceMisbehaved(peer, why):
                    self._misbehaved(peer, why)
                case _:
                    assert_never(effect)
        due = self._loop.time() + self._core.tick_s
        if (self._timer is None or due < self._timer.when()) and not self._core.idle and not self._closed:
            if self._timer is not None:
                self._timer.cancel()
            self._timer = self._loop.call_at(due, self._tick)

    def _tick(self) -> None:
        self._timer = None
        self._perform(self._core.tick(self._loop.time()))

    def _resolve(self, hash: bytes, why: str | None) -> None:
        result = self._results.get(hash)
        if result is not None and not result.done():
            if why is None:
                result.set_result(None)
            else:
                result.set_exception(BlobError(why))

    def _send_once(self, peer: PeerId, payload: bytes) -> None:
        """Send a small message; it is lost if the link is full, and peers that wait for it ask again."""
        if self._linked(peer):
            self._send(peer, payload)

    async def _send_chunk(self, peer: PeerId, hash: bytes, index: int) -> None:
        data = await self._run_in_pool(read_chunk, self.store, hash.hex(), index)
        given = GiveOutcome.GONE
        if data is not None:
            payload = encode(Chunk(hash, index, data))
            given = GiveOutcome.CLOGGED
            for _ in range(SEND_TRIES_MAX):
                if not self._linked(peer):
                    break
                if self._send(peer, payload):
                    given = GiveOutcome.GIVEN
                    break
                await asyncio.sleep(SEND_AGAIN_S)
        self._perform(self._core.on_chunk_sent(peer, hash, index, given, self._loop.time()))

    async def _look_up(self, hash: bytes) -> None:
        manifest = await self._run_in_pool(_manifest, self.store, hash.hex())
        self._perform(self._core.on_lookup(hash, manifest, self._loop.time()))

    async def _begin(self, hash: bytes, manifest: Manifest) -> None:
        try:
            await self._run_in_pool(PartialFile(self.store, hash.hex()).begin, manifest)
        except OSError as reason:
            self._core.cancel(hash)
            self._resolve(hash, f"its disk did not accept a file in {self.store.folder}: {reason.strerror}")

    async def _store_chunk(self, hash: bytes, index: int, data: bytes, digest: bytes) -> None:
        outcome: KeepOutcome = await self._run_in_pool(PartialFile(self.store, hash.hex()).keep, index, data, digest)
        self._perform(self._core.on_chunk_stored(hash, index, outcome, self._loop.time()))

    async def _check(self, hash: bytes) -> None:
        part = PartialFile(self.store, hash.hex())
        right: bool | None = None
        bad: list[int] = []
        with contextlib.suppress(OSError):
            right = await self._run_in_pool(part.finish)
        if right is False:
            bad = await self._run_in_pool(part.find_corrupt_chunks)
        self._perform(self._core.on_blob_checked(hash, right, self._loop.time(), bad))

    # --- threads ---------------------------------------------------------------------------------------------------

    async def _run_in_pool[T](self, function: Callable[..., T], *arguments: Any) -> T:
        return await self._loop.run_in_executor(self._pool, function, *arguments)

    def _start(self, work: Coroutine[Any, Any, Any]) -> None:
        task = self._loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def _on_part(self, hash: bytes, work: Coroutine[Any, Any, None]) -> None:
        """Run operations on one partial file in order."""
        before = self._files.get(hash)

        async def after() -> None:
            if before is not None:
                await asyncio.wait([before])
            await work

        task = self._files[hash] = self._loop.create_task(after())
        self._tasks.add(task)

        def over(_: object) -> None:
            self._tasks.discard(task)
            if self._files.get(hash) is task:
                del self._files[hash]
            work.close()

        task.add_done_callback(over)


def _manifest(store: BlobStore, hash: str) -> Manifest | None:
    path = store.find(hash)
    if path is None:
        return None
    try:
        return manifest_of_file(path)
    except OSError, ValueError:
        return None
