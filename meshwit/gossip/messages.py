"""Messages between gossiping peers: MessagePack arrays, one message per datagram or frame.

All messages but the smallest carry news: claims (the state of a member), records (small ones), and notes (that a
version of a record exists, so that a peer without it can request it). The decoder checks the limits of each field.
"""

from collections.abc import Callable
from typing import Annotated, Final, cast

import msgspec

from meshwit.model.ids import ID_BYTES, PeerId, id_bytes, id_text, peer_id
from meshwit.model.signed_records import RECORD_BYTES_MAX, TOPIC_LENGTH_MAX, Record

NUMBER_MAX: Final = 2**62
ITEMS_MAX: Final = 8192
type RawId = Annotated[bytes, msgspec.Meta(min_length=ID_BYTES, max_length=ID_BYTES)]
type Number = Annotated[int, msgspec.Meta(ge=0, le=NUMBER_MAX)]
type Topic = Annotated[str, msgspec.Meta(max_length=TOPIC_LENGTH_MAX)]
type Hash = Annotated[bytes, msgspec.Meta(max_length=8)]


class MemberClaim(msgspec.Struct, array_like=True, frozen=True):
    """The claim that a member is in some state: (subject, state, incarnation, accuser or empty, reason)."""

    subject: RawId
    state: Annotated[int, msgspec.Meta(ge=1, le=4)]
    incarnation: Number
    by: Annotated[bytes, msgspec.Meta(max_length=ID_BYTES)] = b""
    why: Annotated[int, msgspec.Meta(ge=0, le=2)] = 0


class GossipRecord(msgspec.Struct, array_like=True, frozen=True):
    """A record without its owner's id, which is the hash of the key."""

    key: Annotated[bytes, msgspec.Meta(min_length=32, max_length=32)]
    topic: Topic
    version: Number
    payload: Annotated[bytes, msgspec.Meta(max_length=RECORD_BYTES_MAX)]
    expires_at: Number
    signature: Annotated[bytes, msgspec.Meta(min_length=64, max_length=64)]


class VersionNote(msgspec.Struct, array_like=True, frozen=True):
    """The note that the sender has this version of a record."""

    owner: RawId
    topic: Topic
    version: Number


type Claims = Annotated[list[MemberClaim], msgspec.Meta(max_length=ITEMS_MAX)]
type Records = Annotated[list[GossipRecord], msgspec.Meta(max_length=ITEMS_MAX)]
type Notes = Annotated[list[VersionNote], msgspec.Meta(max_length=ITEMS_MAX)]


class Ping(msgspec.Struct, array_like=True, frozen=True, tag=1):
    """Asks the receiver for an `Ack`.

    `known` is the digest of the receiver's records that the sender has; `shared` is that of the shared records.
    """

    seq: Number
    known: Hash
    shared: Hash
    claims: Claims = []
    records: Records = []
    notes: Notes = []


class Ack(msgspec.Struct, array_like=True, frozen=True, tag=2):
    """Answers a `Ping`, or a `PingReq` whose target has answered."""

    seq: Number
    claims: Claims = []
    records: Records = []
    notes: Notes = []


class PingReq(msgspec.Struct, array_like=True, frozen=True, tag=3):
    """Asks the receiver to ping `target` within so many milliseconds."""

    seq: Number
    target: RawId
    within_ms: Number
    claims: Claims = []
    records: Records = []
    notes: Notes = []


class Nack(msgspec.Struct, array_like=True, frozen=True, tag=4):
    """Answers a `PingReq` whose target has not answered."""

    seq: Number


class News(msgspec.Struct, array_like=True, frozen=True, tag=5):
    """Carries news alone. `compare` asks the receiver to send or request whatever differs from the notes."""

    claims: Claims = []
    records: Records = []
    notes: Notes = []
    compare: bool = False


class DigestEntry(msgspec.Struct, array_like=True, frozen=True):
    """One member in a digest: its state, and a hash over the versions of its records."""

    subject: RawId
    state: Annotated[int, msgspec.Meta(ge=1, le=4)]
    incarnation: Number
    records: Hash


class Digest(msgspec.Struct, array_like=True, frozen=True, tag=6):
    """The states of the members with ids from `low` to `high`; `room` is True if the sender has room for more of them.

    `shared` is a hash over the versions of the shared records.
    """

    low: RawId
    high: RawId
    entries: Annotated[list[DigestEntry], msgspec.Meta(max_length=ITEMS_MAX)]
    shared: Hash
    room: bool


class WantRecords(msgspec.Struct, array_like=True, frozen=True, tag=7):
    """Requests records: (owner, topic); an empty topic stands for all topics of that owner."""

    items: Annotated[list[tuple[RawId, Topic]], msgspec.Meta(max_length=2048)]


type Message = Ping | Ack | PingReq | Nack | News | Digest | WantRecords

_encoder: Final = msgspec.msgpack.Encoder()
_decoder: Final[msgspec.msgpack.Decoder[Message]] = msgspec.msgpack.Decoder(Message)

encode = _encoder.encode


def decode(raw: bytes) -> Message:
    """Decodes a message. Raises ValueError if it is malformed."""
    try:
        return _decoder.decode(raw)
    except (msgspec.MsgspecError, ValueError, RecursionError, OverflowError) as fault:
        raise ValueError(str(fault)) from None


def to_wire(record: Record) -> GossipRecord:
    """Convert a record to wire form."""
    return GossipRecord(record.key, record.topic, record.version, record.payload, record.expires_at, record.signature)


def from_wire(wire: GossipRecord) -> Record:
    """The record in its stored form; it is not verified."""
    return Record(owner_of(wire.key), wire.topic, wire.version, wire.payload, wire.expires_at, wire.key, wire.signature)


# Each message converts many ids, so these are direct references without a call in between.
id_of: Final = cast(Callable[[bytes], PeerId], id_text)
"""The peer id for 20 bytes."""
raw_of: Final = cast(Callable[[PeerId], bytes], id_bytes)
"""The 20 bytes of a peer id."""
owner_of: Final = cast(Callable[[bytes], PeerId], peer_id)
"""The id of the peer with that public key."""
