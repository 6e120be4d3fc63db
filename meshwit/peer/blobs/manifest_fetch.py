"""Fetches the manifest of a blob: chooses its source, joins its pages, and remembers manifests that proved false. Core.

The sources of one blob may name different manifests, and only the complete blob shows which of them is correct.
"""

from __future__ import annotations

from collections.abc import Sequence

from meshwit.peer.blobs.chunk_sources import ChunkSource
from meshwit.peer.blobs.effects import Effect, SendBlobMessage
from meshwit.peer.blobs.manifest import Manifest
from meshwit.peer.blobs.messages import HASH_BYTES, AskHashes, Hashes


class InvalidManifestError(Exception):
    """A page does not fit the blob, or the pages are not the manifest that the source announced."""


class ManifestFetch:
    """The chunk hashes of one blob, fetched page by page from one source at a time.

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
            self._ask_page(self.source, now, out)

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
            self._ask_page(source, now, out)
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

    def _ask_page(self, source: ChunkSource, now: float, out: list[Effect]) -> None:
        source.answer_since = now
        out.append(SendBlobMessage(source.peer, AskHashes(self._hash, len(self._pages) // HASH_BYTES)))
