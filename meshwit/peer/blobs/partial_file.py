"""The files of an incomplete blob: `.part` holds its bytes, `.known` the verified chunks.

`.known` contains a magic number, the size and the chunk hashes, followed by the numbers of verified chunks, appended as
they arrive. A torn end is cut off. A chunk whose bytes did not reach the disk is detected on loading, since every
listed chunk is hashed again. So nothing needs to be flushed. Files are open only while they are used, because another
process of the device may complete the same blob meanwhile.
"""

import contextlib
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO, Final

from meshwit.blob import is_transient
from meshwit.files.blob_store import BlobStore, file_hash
from meshwit.files.cache_quota import record_write_error
from meshwit.peer.blobs.effects import KeepOutcome
from meshwit.peer.blobs.manifest import Manifest, chunk_count, content_hash
from meshwit.peer.blobs.messages import CHUNK_BYTES, HASH_BYTES
from meshwit.system.file_replacement import open_for_reading, replace_with_same_content

_MAGIC: Final = b"MWP1"
_NUMBER: Final = struct.Struct("<I")


class PartialFile:
    """The partial file of one blob in a store. Its methods block, and raise OSError unless stated otherwise."""

    def __init__(self, store: BlobStore, hash: str) -> None:
        self.hash = hash
        self._store = store
        self._path = store.part_path(hash)
        self._known = self._path.with_suffix(".known")

    def load(self) -> tuple[Manifest, list[int]] | None:
        """The manifest and verified chunks of an earlier attempt, each chunk hashed again; None if nothing is usable.
        Never raises."""
        try:
            raw = self._known.read_bytes()
            if raw[:4] != _MAGIC or len(raw) < 12:
                return None
            size = int.from_bytes(raw[4:12], "little")
            end = 12 + chunk_count(size) * HASH_BYTES
            if len(raw) < end:
                return None
            manifest = Manifest(size, raw[12:end])
            listed = raw[end : end + (len(raw) - end) // 4 * 4]
            have = {number for (number,) in _NUMBER.iter_unpack(listed) if number < manifest.count}
            with self._path.open("rb") as file:
                return manifest, [index for index in sorted(have) if _is_intact(file, manifest, index)]
        except OSError, ValueError:
            return None

    def begin(self, manifest: Manifest) -> None:
        """Start the file without chunks."""
        self._path.parent.mkdir(parents=True, exist_ok=True)
        self._path.write_bytes(b"")
        self._known.write_bytes(_MAGIC + manifest.size.to_bytes(8, "little") + manifest.hashes)

    def keep(self, index: int, data: bytes, digest: bytes) -> KeepOutcome:
        """Write a chunk if it matches its hash. Never raises."""
        # A transient blob has one source, which also supplies the digest, and TLS already protects both.
        if not is_transient(self.hash) and content_hash(data) != digest:
            return KeepOutcome.CORRUPT
        try:
            with self._path.open("r+b") as file:
                file.seek(index * CHUNK_BYTES)
                file.write(data)
            with self._known.open("ab") as file:
                file.write(_NUMBER.pack(index))
        except OSError as error:
            record_write_error(error, self._store.folder)
            return KeepOutcome.FAILED
        return KeepOutcome.KEPT

    def finish(self) -> bool:
        """Check the hash of the whole. If it is correct, the file enters the store under its name, and True is
        returned."""
        with self._path.open("rb") as file:
            if not is_transient(self.hash) and file_hash(file) != self.hash:
                return False
        replace_with_same_content(self._path, self._store.part_path(self.hash).with_name(self.hash[2:]))
        with contextlib.suppress(OSError):
            self._known.unlink()
        return True

    def find_corrupt_chunks(self) -> list[int]:
        """Chunks whose bytes on disk differ from those written. Never raises."""
        loaded = self.load()
        return [] if loaded is None else sorted(set(range(loaded[0].count)) - set(loaded[1]))

    def drop(self) -> None:
        """Remove both files. Never raises."""
        for path in (self._path, self._known):
            with contextlib.suppress(OSError):
                path.unlink()


def read_chunk(store: BlobStore, hash: str, index: int) -> bytes | None:
    """A chunk of a complete or partial blob; None if it is not there. Never raises."""
    for path in store.readable_paths(hash):
        with contextlib.suppress(OSError), open_for_reading(path) as file:
            file.seek(index * CHUNK_BYTES)
            return file.read(CHUNK_BYTES)
    return None


def manifest_of_file(path: Path) -> Manifest:
    """The manifest of a complete blob. Raises OSError; ValueError if it is too large to transfer."""
    chunk_count(path.stat().st_size)
    size = 0
    hashes = bytearray()
    for piece in _pieces(path):
        size += len(piece)
        hashes += content_hash(piece)
    return Manifest(size, bytes(hashes) or content_hash(b""))


def _pieces(path: Path) -> Iterator[bytes]:
    with open_for_reading(path) as file:
        while piece := file.read(CHUNK_BYTES):
            yield piece


def _is_intact(file: BinaryIO, manifest: Manifest, index: int) -> bool:
    file.seek(index * CHUNK_BYTES)
    return content_hash(file.read(manifest.bytes_of(index))) == manifest.hash_of(index)
