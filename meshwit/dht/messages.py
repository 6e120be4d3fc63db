"""Messages between nodes: the layout of `rpcudp` with our arguments.

A message is one byte kind (0 request, 1 answer), 20 bytes message id, then MessagePack; a request is `[method,
arguments]`. msgspec reads and writes them: it produces the same bytes as the package's `umsgpack`, checks types and
limits recursion. Arguments are arrays.
"""

import ipaddress
from functools import lru_cache
from typing import Any, Final

import msgspec

from meshwit.model.ids import ID_BYTES, peer_id
from meshwit.model.signed_records import Record

REQUEST: Final = 0
ANSWER: Final = 1
MESSAGE_ID_BYTES: Final = 20
HEAD_BYTES: Final = 1 + MESSAGE_ID_BYTES
STORED_AT_ONCE_MAX: Final = 8
"""Records in one `store`."""


class DirectoryRecord(msgspec.Struct, frozen=True, array_like=True):
    """A record on the wire, without its owner, which is the hash of its key."""

    topic: str
    version: int
    payload: bytes
    expires_at: int
    key: bytes
    signature: bytes

    def record(self) -> Record:
        """The record; it is not verified."""
        return Record(
            peer_id(self.key), self.topic, self.version, self.payload, self.expires_at, self.key, self.signature
        )


class NodeAddress(msgspec.Struct, frozen=True, array_like=True):
    """The address of a node: id, packed IP address (4 or 16 bytes), port."""

    id: bytes
    host: bytes
    port: int


class NodePing(msgspec.Struct, frozen=True, array_like=True):
    """Asks for the node id, as a sign of life."""

    node: bytes


class Stored(msgspec.Struct, frozen=True, array_like=True):
    """A record to store, at that level."""

    level: int
    record: msgspec.Raw


class StoreRecords(msgspec.Struct, frozen=True, array_like=True):
    """Request to store records. The response has one `StoreReply` for each."""

    node: bytes
    records: list[Stored]


class StoreReply(msgspec.Struct, frozen=True, array_like=True):
    """The result for one record: a `StoreOutcome`, the number of owners under the key, and the version that prevented
    it."""

    keeping: int
    owners: int = 0
    version: int = 0


class FindNode(msgspec.Struct, frozen=True, array_like=True):
    """Request for the nodes near a key. The response lists `NodeAddress`es, closest first."""

    node: bytes
    key: bytes


class FindValue(msgspec.Struct, frozen=True, array_like=True):
    """Asks for the records under a key, in the order of a hash with `salt`, from number `offset` on."""

    node: bytes
    key: bytes
    salt: int = 0
    offset: int = 0


class Value(msgspec.Struct, frozen=True, array_like=True):
    """Some of the records under a key, their number, the start of the next page (0 for none), and closer nodes."""

    records: list[DirectoryRecord]
    nodes: list[NodeAddress]
    owners: int = 0
    next: int = 0


class RawValue(msgspec.Struct, frozen=True, array_like=True):
    """A `Value` whose records are encoded already."""

    records: list[msgspec.Raw]
    nodes: list[NodeAddress]
    owners: int = 0
    next: int = 0


Request = NodePing | StoreRecords | FindNode | FindValue
METHODS: Final[dict[type[Any], str]] = {
    NodePing: "ping",
    StoreRecords: "store",
    FindNode: "find_node",
    FindValue: "find_value",
}
_REQUESTS: Final = {name: msgspec.msgpack.Decoder(form) for form, name in METHODS.items()}
_CALL: Final = msgspec.msgpack.Decoder(tuple[str, msgspec.Raw])
_ANSWERS: Final[dict[type[Any], msgspec.msgpack.Decoder[Any]]] = {
    NodePing: msgspec.msgpack.Decoder(bytes),
    StoreRecords: msgspec.msgpack.Decoder(list[StoreReply]),
    FindNode: msgspec.msgpack.Decoder(list[NodeAddress]),
    FindValue: msgspec.msgpack.Decoder(Value),
}
_RECORD: Final = msgspec.msgpack.Decoder(DirectoryRecord)
_ENCODER: Final = msgspec.msgpack.Encoder()


class MalformedError(ValueError):
    """The bytes are not a valid message."""


def encode_request(message_id: bytes, request: Request) -> bytes:
    """The datagram of a request."""
    return bytes([REQUEST]) + message_id + _ENCODER.encode((METHODS[type(request)], request))


def encode_answer(message_id: bytes, answer: Any) -> bytes:
    """Encode a response datagram."""
    return bytes([ANSWER]) + message_id + _ENCODER.encode(answer)


def decode_request(body: bytes) -> Request | None:
    """The request; None for an unknown method. Raises MalformedError."""
    name, arguments = _decode(_CALL, body)
    decoder = _REQUESTS.get(name)
    request: Request | None = None if decoder is None else _decode(decoder, bytes(arguments))
    return request


def decode_answer(form: type[Any], body: bytes) -> Any:
    """Decode the response to a request of that type. Raises MalformedError."""
    return _decode(_ANSWERS[form], body)


def encode_record(record: Record) -> bytes:
    """Encode a record for the wire."""
    return _ENCODER.encode(
        DirectoryRecord(record.topic, record.version, record.payload, record.expires_at, record.key, record.signature)
    )


def decode_record(raw: bytes) -> Record:
    """The record in these bytes; it is not verified. Raises MalformedError."""
    return _decode(_RECORD, raw).record()


@lru_cache(maxsize=8192)
def pack_host(host: str) -> bytes:
    """The 4 or 16 bytes of an IP address; empty for a host name, and for a link-local IPv6 address."""
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return b""
    return b"" if address.is_link_local and address.version == 6 else address.packed


@lru_cache(maxsize=8192)
def unpack_host(packed: bytes) -> str:
    """The IP address in these bytes; empty if no peer can have it."""
    if len(packed) not in (4, 16):
        return ""
    address = ipaddress.ip_address(packed)
    return "" if address.is_multicast or address.is_unspecified else str(address)


def is_key(raw: bytes) -> bool:
    """True if it has the length of keys and node ids."""
    return len(raw) == ID_BYTES


def _decode[T](decoder: msgspec.msgpack.Decoder[T], body: bytes) -> T:
    try:
        return decoder.decode(body)
    except (msgspec.MsgspecError, ValueError, RecursionError) as error:
        raise MalformedError(str(error)) from None
