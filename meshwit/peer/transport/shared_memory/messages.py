"""Messages between two linked peers that may share a device, one for each frame of Channel.DEVICE. Core.

Each side offers its folder, and proves that the folder is its own. A peer that can read there proves that in turn.
"""

import hashlib
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from meshwit.lazy import lazy_object
from meshwit.model.ids import PeerId

NONCE_BYTES: Final = 16
SECRET_BYTES: Final = 32
PROOF_BYTES: Final = 32
NAMES_MAX: Final = 4096
"""Segments in one message."""

type Proof = Annotated[bytes, Meta(min_length=PROOF_BYTES, max_length=PROOF_BYTES)]


class MemoryOffer(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """Offers the sender's segments in a folder of this name to a peer that proves that it can read there.

    Attributes:
        folder: name only; each side knows where such folders are.
        nonce: makes the proof valid for this link only.
        owned: proves that the sender knows the secret in the folder.
        store: the folder of the sender's blob store.
    """

    folder: Annotated[str, Meta(max_length=200)]
    nonce: Annotated[bytes, Meta(min_length=NONCE_BYTES, max_length=NONCE_BYTES)]
    owned: Proof
    store: Annotated[str, Meta(max_length=4096)]


class MemoryProof(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """Proves that the sender knows the secret in the offered folder."""

    proof: Proof


class MemoryFreed(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """Reports segments of the receiver that are no longer in use here; each mention ends one use."""

    names: Annotated[list[Annotated[str, Meta(max_length=100)]], Meta(max_length=NAMES_MAX)]


type Message = MemoryOffer | MemoryProof | MemoryFreed

_decoder: Final[msgspec.msgpack.Decoder[Message]] = lazy_object(lambda: msgspec.msgpack.Decoder(Message))


def encode(message: Message) -> bytes:
    """The payload of a frame."""
    return msgspec.msgpack.encode(message)


def decode(payload: bytes) -> Message | None:
    """The message; None if the payload is malformed."""
    try:
        return _decoder.decode(payload)
    except msgspec.MsgspecError, ValueError, RecursionError:
        return None


def proof(secret: bytes, what: str, nonce: bytes, prover: PeerId, challenger: PeerId) -> bytes:
    """The proof for `challenger` that `prover` knows a secret; useless for any other peer or link."""
    message = msgspec.msgpack.encode((what, nonce, prover, challenger))
    return hashlib.blake2b(message, digest_size=PROOF_BYTES, key=secret).digest()
