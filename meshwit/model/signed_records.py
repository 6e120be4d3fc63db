"""Signed records: statements of a peer about itself, which can be verified anywhere.

The signature ties a record to its owner, whose id is the hash of the key in the record. Membership is not checked here.
A record is replaced only by one with the same owner and topic and a higher version.
"""

from hashlib import sha256
from typing import Final, Protocol

import msgspec

from meshwit.model.ids import PeerId, is_id, peer_id

RECORD_BYTES_MAX: Final = 16 * 1024
"""Limit for a payload."""
TOPIC_LENGTH_MAX: Final = 64
_LABEL: Final = b"meshwit record 1\0"


class Signer(Protocol):
    """Holds a private key. The real signer is a device key; that of a simulation need not be secret."""

    @property
    def public_key(self) -> bytes:
        """The Ed25519 public key, 32 bytes."""

    def sign(self, message: bytes) -> bytes:
        """The signature, 64 bytes."""


class Verifier(Protocol):
    """Checks a signature; never raises."""

    def __call__(self, public_key: bytes, message: bytes, signature: bytes) -> bool:
        """True if the holder of that key signed the message."""


class Record(msgspec.Struct, frozen=True, array_like=True):
    """A statement of a peer under one topic.

    Attributes:
        owner: id of the peer.
        topic: the subject: `member`, `load`, `expel:<id>`.
        version: a higher one replaces a lower one; milliseconds since 1970 if the owner has no better counter.
        payload: MessagePack in the form of the topic; an empty payload withdraws the record.
        expires_at: seconds since 1970 after which the record can be deleted; 0 for never.
        key: the owner's public key.
        signature: covers all other fields.
    """

    owner: PeerId
    topic: str
    version: int
    payload: bytes
    expires_at: int
    key: bytes
    signature: bytes


def sign_record(signer: Signer, topic: str, version: int, payload: bytes, expires_at: int = 0) -> Record:
    """A record of the signer. Raises ValueError if topic or payload is too long."""
    if len(topic) > TOPIC_LENGTH_MAX or len(payload) > RECORD_BYTES_MAX:
        raise ValueError(f"the record {topic[:80]!r} is too long: {len(payload)} bytes, {RECORD_BYTES_MAX} are allowed")
    owner = peer_id(signer.public_key)
    message = _signed_bytes(owner, topic, version, payload, expires_at)
    return Record(owner, topic, version, payload, expires_at, signer.public_key, signer.sign(message))


def content_topic(kind: str, payload: bytes) -> str:
    """A topic that identifies its payload."""
    return f"{kind}:{sha256(payload).hexdigest()[:40]}"


def record_error(record: Record, verify: Verifier) -> str:
    """The reason why a record is invalid; empty if it is valid. Expiry and membership are not checked."""
    if not is_id(record.owner) or len(record.key) != 32 or peer_id(record.key) != record.owner:
        return "the key is not the owner's"
    if len(record.topic) > TOPIC_LENGTH_MAX or len(record.payload) > RECORD_BYTES_MAX:
        return "too long"
    if not 0 <= record.version < 2**63 or not 0 <= record.expires_at < 2**63:
        return "a number is out of range"
    message = _signed_bytes(record.owner, record.topic, record.version, record.payload, record.expires_at)
    return "" if verify(record.key, message, record.signature) else "the signature is wrong"


def _signed_bytes(owner: PeerId, topic: str, version: int, payload: bytes, expires_at: int) -> bytes:
    return _LABEL + msgspec.msgpack.encode((owner, topic, version, payload, expires_at))
