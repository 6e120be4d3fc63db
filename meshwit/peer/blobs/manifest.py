"""The manifest of a blob: its size and the hashes of its chunks. Core.

A manifest is only as reliable as its source, since the id of a blob is the hash of all its bytes. A blob of one chunk
needs none: its id is the hash of the chunk.
"""

import hashlib
from functools import cached_property
from typing import Protocol

import msgspec

from meshwit.peer.blobs.messages import CHUNK_BYTES, CHUNKS_MAX, HASH_BYTES


class Manifest(msgspec.Struct, frozen=True, dict=True):
    """Size in bytes, size of a chunk (except the last), and the concatenated chunk hashes."""

    size: int
    hashes: bytes
    chunk_bytes: int = CHUNK_BYTES

    @cached_property
    def digest(self) -> bytes:
        """The hash of the list of chunk hashes, which distinguishes manifests of one blob."""
        return content_hash(self.hashes)

    @property
    def count(self) -> int:
        """Number of chunks."""
        return len(self.hashes) // HASH_BYTES

    def hash_of(self, index: int) -> bytes:
        """The hash of one chunk."""
        return self.hashes[index * HASH_BYTES : (index + 1) * HASH_BYTES]

    def bytes_of(self, index: int) -> int:
        """Size of one chunk."""
        return min(self.chunk_bytes, self.size - index * self.chunk_bytes)


def content_hash(data: bytes | bytearray | memoryview) -> bytes:
    """BLAKE2b-256: the id of a blob or chunk."""
    return hashlib.blake2b(data, digest_size=HASH_BYTES).digest()


def chunk_count(size: int, chunk_bytes: int = CHUNK_BYTES) -> int:
    """Number of chunks for this many bytes; 0 bytes are one empty chunk. Raises ValueError for too many."""
    count = max(1, -(-size // chunk_bytes))
    if size < 0 or count > CHUNKS_MAX:
        raise ValueError(
            f"{size} bytes are too many or too few for a blob of at most {CHUNKS_MAX} chunks of {chunk_bytes} bytes"
        )
    return count


class FetchRandom(Protocol):
    """The methods of `random.Random` that the core uses."""

    def random(self) -> float:
        """A number from 0 up to 1."""

    def shuffle(self, x: list[int]) -> None:
        """Shuffle the list in place."""

    def sample(self, population: list[str], k: int) -> list[str]:
        """Choose `k` different elements."""
