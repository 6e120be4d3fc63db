"""Transfer blobs to and from one outsider, through a store of its own. Shell.

The outsider sees only what it has sent and what was named to it. So it cannot use or probe other blobs by their hash,
and learns of no other holders. The store is deleted with the link.
"""

import asyncio
import contextlib
import os
import shutil
import tempfile
import threading
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from meshwit.blob import is_transient
from meshwit.files.blob_store import BlobStore
from meshwit.model.ids import PeerId
from meshwit.peer.blobs.partial_file import PartialFile
from meshwit.peer.blobs.service import BlobError, BlobService
from meshwit.peer.blobs.site_import import Site
from meshwit.peer.exec.shared_directory import ProcessDirectory
from meshwit.peer.protocol.tasks import BlobRef

_LARGE_TEMPORARY: Final = "/var/tmp"
"""Unlike `/tmp` it is on disk, and unlike the cache its path does not name the user to a sandbox."""


class _OutsiderStore(BlobStore):
    """A folder of its own, over the `shared` blobs of the device's store."""

    def __init__(self, folder: Path, main: BlobStore, shared: set[str]) -> None:
        super().__init__(folder)
        self._main = main
        self._shared = shared

    def find(self, hash: str, size: int = -1) -> Path | None:
        return super().find(hash, size) or (self._main.find(hash, size) if hash in self._shared else None)

    def readable_paths(self, hash: str) -> list[Path]:
        return [self.place_in(self._main.folder, hash)] * (hash in self._shared) + super().readable_paths(hash)


class OutsideBlobs:
    """The blobs of one link. Raises OSError.

    Args:
        main: the device's store.
        shared: the hashes in `main` that the outsider may read.
        send: sends a frame; False if the link is full.
        fail: ends the link for a violation.

    Attributes:
        kept: size and time of last use of the blobs that are stored for its borrowed work, the oldest first.
    """

    def __init__(
        self,
        peer: PeerId,
        main: BlobStore,
        shared: set[str],
        send: Callable[[bytes], bool],
        fail: Callable[[str], None],
    ) -> None:
        is_usable = "TMPDIR" not in os.environ and os.access(_LARGE_TEMPORARY, os.W_OK)
        self._directory = ProcessDirectory(Path(_LARGE_TEMPORARY if is_usable else tempfile.gettempdir()))
        self.store = _OutsiderStore(self._directory.path.resolve(), main, shared)
        self.service = BlobService(
            self.store,
            lambda _, frame: send(frame),
            lambda other: other == peer,
            lambda _, why: fail(why),
            site=Site(is_remote=lambda _: True),
        )
        self.kept: dict[str, tuple[int, float]] = {}
        self.kept_bytes = 0
        self._peer = peer
        self._main = main
        self._shared = shared
        self._arriving_bytes = 0

    async def fetch_inputs(self, blobs: Sequence[BlobRef]) -> None:
        """Fetch a borrower's blobs into its own folder. Raises OSError."""
        for name, size in blobs:
            if not (await self.service.fetch(name, size, [self._peer])).is_relative_to(self.store.folder):
                await asyncio.to_thread(self.store.adopt, self._main.folder, name, size)

    async def fetch_results(self, blobs: Sequence[BlobRef]) -> None:
        """Fetch a lender's blobs into the device's store. Raises OSError."""
        if any(is_transient(name) for name, _ in blobs):  # it could replace such a result after its verification
            raise BlobError("its results are not named by their content")
        total = sum(size for _, size in blobs)
        free = min(shutil.disk_usage(each.folder).free for each in (self.store, self._main))
        if self._arriving_bytes + total > free / 2:
            raise BlobError("its results would take more than half of the free disk space")
        self._arriving_bytes += total
        try:
            for name, size in blobs:
                await self.service.fetch(name, size, [self._peer])
                await asyncio.to_thread(self._main.adopt, self.store.folder, name, size)
                if self._main.find(name, size) is None:
                    raise BlobError("its results cannot be stored")
                self._shared.add(name)
        finally:
            self._arriving_bytes -= total
            for name in dict(blobs).keys() - self.kept.keys():
                self.delete(name)

    def keep(self, name: str, size: int, now: float) -> None:
        """Count a blob as stored and just used."""
        self.kept_bytes += size - self.kept.pop(name, (0,))[0]
        self.kept[name] = size, now

    def delete(self, name: str) -> None:
        """Delete a blob of the outsider's folder, whether complete or not."""
        self.kept_bytes -= self.kept.pop(name, (0,))[0]
        PartialFile(self.store, name).drop()
        with contextlib.suppress(OSError):
            BlobStore.place_in(self.store.folder, name).unlink()

    def close(self) -> None:
        """Fail all fetches and delete the folder."""
        self.service.close()
        threading.Thread(target=self._directory.remove, name="meshwit-removal").start()
