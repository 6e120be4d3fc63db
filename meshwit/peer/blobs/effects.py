"""Effects of blob transfers: each call returns a list of these, to be carried out in order."""

from enum import Enum, auto

import msgspec

from meshwit.model.ids import PeerId
from meshwit.peer.blobs.messages import Message


class KeepOutcome(Enum):
    """The result of a `KeepChunk`."""

    KEPT = auto()
    CORRUPT = auto()
    """The bytes do not match the hash; nothing was written."""
    FAILED = auto()
    """The disk of this device did not accept them."""


class GiveOutcome(Enum):
    """The result of a `GiveChunk`."""

    GIVEN = auto()
    GONE = auto()
    """The file no longer exists."""
    CLOGGED = auto()
    """The link accepted no more for too long."""


class SendBlobMessage(msgspec.Struct, frozen=True):
    """Send a message over the link to a peer; it may be lost."""

    peer: PeerId
    message: Message


class GiveChunk(msgspec.Struct, frozen=True):
    """Read a chunk and send it; answered by `on_chunk_sent`."""

    peer: PeerId
    hash: bytes
    index: int


class LookUp(msgspec.Struct, frozen=True):
    """Look for the blob in the store, and hash its chunks; answered by `on_lookup`."""

    hash: bytes


class KeepManifest(msgspec.Struct, frozen=True):
    """Start a partial file without chunks, replacing any other of this blob."""

    hash: bytes
    size: int
    hashes: bytes


class KeepChunk(msgspec.Struct, frozen=True):
    """Verify a chunk by its hash and write it into the partial file; answered by `on_chunk_stored`."""

    hash: bytes
    index: int
    data: bytes
    digest: bytes


class CheckWhole(msgspec.Struct, frozen=True):
    """Hash the partial file, and store it as the blob if it is correct; answered by `on_blob_checked`."""

    hash: bytes


class DropPart(msgspec.Struct, frozen=True):
    """Remove the partial file."""

    hash: bytes


class Fetched(msgspec.Struct, frozen=True):
    """The blob is in the store."""

    hash: bytes


class FetchFailed(msgspec.Struct, frozen=True):
    """The fetch failed; `why` is human-readable. Chunks so far are kept for a later attempt."""

    hash: bytes
    why: str


class SourceMisbehaved(msgspec.Struct, frozen=True):
    """A peer sent something that no honest peer sends."""

    peer: PeerId
    why: str


type Effect = (
    SendBlobMessage
    | GiveChunk
    | LookUp
    | KeepManifest
    | KeepChunk
    | CheckWhole
    | DropPart
    | Fetched
    | FetchFailed
    | SourceMisbehaved
)
