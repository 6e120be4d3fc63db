"""Messages between peers about blobs: one per frame, as MessagePack arrays with a tag. Core.

A fetcher asks (`AskBlob`). A source reports what it has (`HasChunks`), and sends the list of chunk hashes by pages
(`Hashes`) and the chunks (`Chunk`).
"""

from enum import IntEnum
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from meshwit.lazy import lazy_object
from meshwit.model.ids import ID_BYTES

CHUNK_BYTES: Final = 256 * 1024
"""A frame holds 1 MiB. Smaller chunks need more messages; larger ones reach waiting peers later."""
CHUNKS_MAX: Final = 1 << 18
"""64 GiB. The list of hashes is then 8 MiB, which is kept in memory."""
HASH_BYTES: Final = 32
PAGE_HASHES: Final = 8192
"""Chunk hashes in one message: 256 KiB."""
INDEXES_MAX: Final = 4096
"""Chunks named in one message."""
FETCHERS_MAX: Final = 32
"""Other fetchers named in one answer."""

type Hash = Annotated[bytes, Meta(min_length=HASH_BYTES, max_length=HASH_BYTES)]
type MaybeHash = Annotated[bytes, Meta(max_length=HASH_BYTES)]
type Index = Annotated[int, Meta(ge=0, lt=CHUNKS_MAX)]
type Indexes = Annotated[list[Index], Meta(max_length=INDEXES_MAX)]
type Size = Annotated[int, Meta(ge=0, le=CHUNKS_MAX * CHUNK_BYTES)]
type RawPeer = Annotated[bytes, Meta(min_length=ID_BYTES, max_length=ID_BYTES)]


class Denial(IntEnum):
    """The reason for a refusal."""

    ABSENT = 1
    """The peer does not have the blob."""
    LACKING = 2
    """The peer does not have these chunks yet."""
    BUSY = 3
    """Later: the peer serves as many others as it can, or is still reading the blob itself."""
    ELSEWHERE = 4
    """Another fetcher has these chunks, or is about to."""


class AskBlob(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """Asks which chunks a peer has. The sender fetches the blob, and receives news about it for a while."""

    hash: Hash
    size: Size


class HasChunks(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The chunks that a source has: all (`whole`), or those in `bitmap`, most significant bit first.

    `digest` is the hash of the list of chunk hashes, empty if the source has no list yet. `fetchers` asked for the blob
    recently. `importing`: the source fetches the blob for its site.
    """

    hash: Hash
    size: Size
    whole: bool
    digest: MaybeHash
    bitmap: Annotated[bytes, Meta(max_length=CHUNKS_MAX // 8)] = b""
    fetchers: Annotated[list[RawPeer], Meta(max_length=FETCHERS_MAX)] = []
    importing: bool = False


class AskHashes(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """Requests chunk hashes from number `first` on."""

    hash: Hash
    first: Index


class Hashes(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """Consecutive chunk hashes from number `first` on."""

    hash: Hash
    first: Index
    hashes: Annotated[bytes, Meta(max_length=PAGE_HASHES * HASH_BYTES)]


class WantChunks(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """Requests chunks. With `insist`, another peer was said to have them and did not deliver."""

    hash: Hash
    indexes: Indexes
    insist: bool = False


class Chunk(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """One chunk."""

    hash: Hash
    index: Index
    data: Annotated[bytes, Meta(max_length=CHUNK_BYTES)]


class RefuseChunks(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """Refuses chunks; without `indexes`, it answers an `AskBlob`. `peer` has the chunks instead; `retry_ms` is for
    BUSY."""

    hash: Hash
    indexes: Indexes
    why: int
    peer: Annotated[bytes, Meta(max_length=ID_BYTES)] = b""
    retry_ms: Annotated[int, Meta(ge=0, le=60_000)] = 500


class Got(msgspec.Struct, frozen=True, array_like=True, tag=8):
    """Reports that the sender has these chunks now."""

    hash: Hash
    indexes: Indexes


type Message = AskBlob | HasChunks | AskHashes | Hashes | WantChunks | Chunk | RefuseChunks | Got

_DECODER: Final[msgspec.msgpack.Decoder[Message]] = lazy_object(lambda: msgspec.msgpack.Decoder(Message))
_ENCODER: Final = msgspec.msgpack.Encoder()


def encode(message: Message) -> bytes:
    """The message as the payload of a frame."""
    return _ENCODER.encode(message)


def decode(payload: bytes | bytearray | memoryview) -> Message | None:
    """The message; None if the payload is not a valid message."""
    try:
        return _DECODER.decode(payload)
    except msgspec.MsgspecError, ValueError, RecursionError:
        return None
