"""Blobs on their way into and out of a sandbox, which never sees the device's store.

Inputs are linked into a read-only folder. Results come through the pipe as `BlobChunk`s, and the peer hashes them
itself, so it never opens a path that the sandbox controls.
"""

import contextlib
import hashlib
import re
import shutil
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from meshwit.blob import Blob
from meshwit.files.blob_store import BlobStore
from meshwit.peer.exec.messages import BlobChunk
from meshwit.system import SYSTEM
from meshwit.system.file_replacement import replace_with_same_content


class LayeredStore(BlobStore):
    """The store inside a sandbox: its own folder over the read-only inputs."""

    def __init__(self, folder: Path, inputs: Path) -> None:
        super().__init__(folder)
        self._inputs = inputs

    def _place(self, digest: str) -> Path:
        given = self._inputs / digest
        return given if given.exists() else super()._place(digest)

    def _keep(self, blob: Blob, chunks: Iterator[memoryview | bytes]) -> Blob:
        return blob if (self._inputs / blob.hash).exists() else super()._keep(blob, chunks)


class BlobGate:
    """The peer's side, for one sandbox.

    Attributes:
        known: hash and size of the blobs that the sandbox was given or has sent. Its results may name no others.
        received_bytes: sent since the caller last reset it.
        on_stored: called with the hash and size of each blob that it has sent.
    """

    def __init__(self, store: Path, inputs: Path) -> None:
        self.known: set[tuple[str, int]] = set()
        self.received_bytes = 0
        self.on_stored: Callable[[str, int], None] = lambda *_: None
        self._store = store
        self._inputs = inputs
        self._part = inputs.with_name("arriving")
        self._digest = hashlib.blake2b(digest_size=32)

    def provide(self, blobs: Iterable[tuple[str, int]]) -> None:
        """Make blobs readable inside. A task that lacks one reports that itself."""
        for name, size in blobs:
            if re.fullmatch("[0-9a-f]{64}", name) and not (target := self._inputs / name).exists():
                source = BlobStore.place_in(self._store, name)
                with contextlib.suppress(OSError):
                    try:
                        SYSTEM.hard_link(source, target)
                    except OSError:
                        Path(shutil.copyfile(source, self._part.with_name("copy"))).rename(target)
                    self.known.add((name, size))

    def withdraw(self, blobs: Iterable[tuple[str, int]]) -> None:
        """Remove inputs, whose links would otherwise keep their disk space after the store has deleted them."""
        for name, _ in self.known.intersection(blobs):
            with contextlib.suppress(OSError):
                (self._inputs / name).unlink()

    def receive(self, chunk: BlobChunk) -> None:
        """Take the next part of a blob. Raises OSError."""
        self.received_bytes += max(len(chunk.data), 4096)  # even an empty file takes space
        self._digest.update(chunk.data)
        with self._part.open("ab") as file:
            file.write(chunk.data)
            size = file.tell()
        if chunk.is_last:
            name, self._digest = self._digest.hexdigest(), hashlib.blake2b(digest_size=32)
            place = BlobStore.place_in(self._store, name)
            place.parent.mkdir(exist_ok=True)
            self._part.chmod(0o600)
            replace_with_same_content(self._part, place)
            self.known.add((name, size))
            self.on_stored(name, size)
