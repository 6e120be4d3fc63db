"""Messages on the NETWORK channel, as MessagePack maps. Core.

Each peer sends a `PathStatus` on each new link.
"""

from collections.abc import Iterable
from contextlib import suppress
from typing import Annotated, Final

import msgspec

from meshwit.model.ids import PeerId
from meshwit.peer.transport.addresses import HOST_LENGTH_MAX, PORT_MAX, Address, normalize_address

PUBLIC_TOPIC: Final = "public"
"""The gossip topic of a member's public addresses."""
PUBLIC_MAX: Final = 4

type _Host = Annotated[str, msgspec.Meta(max_length=HOST_LENGTH_MAX)]
type _Port = Annotated[int, msgspec.Meta(ge=0, le=PORT_MAX)]
type _Ticket = Annotated[bytes, msgspec.Meta(max_length=64)]


class PathStatus(msgspec.Struct, frozen=True, tag="status", omit_defaults=True):
    """The sender's view of the network.

    Attributes:
        observed: the host that this link comes from, if it is direct and not local.
        outside: the sender's hosts as seen from other sites.
        relays: its owner lets it relay.
    """

    observed: _Host = ""
    outside: Annotated[tuple[_Host, ...], msgspec.Meta(max_length=PUBLIC_MAX)] = ()
    relays: bool = False


class AskDialBack(msgspec.Struct, frozen=True, tag="dial-back"):
    """Asks whether the sender answers on this port of its observed host. It cannot name another host."""

    port: _Port


class AskRelay(msgspec.Struct, frozen=True, tag="relay"):
    """Asks for a ticket to a member. An accepted request without a ticket means that only `Forward` is available."""

    target: PeerId


class AskPunch(msgspec.Struct, frozen=True, tag="punch"):
    """Asks the receiver to dial this address, and to reply with the address that it dials from."""

    host: _Host
    port: _Port


class AskDial(msgspec.Struct, frozen=True, tag="dial"):
    """Asks the receiver to replace a relayed link by dialling the sender's known addresses."""


type Question = AskDialBack | AskRelay | AskPunch | AskDial


class PathRequest(msgspec.Struct, frozen=True, tag="request"):
    """A question that expects a `PathReply` with the same number."""

    number: int
    question: Question


class PathReply(msgspec.Struct, frozen=True, tag="reply", omit_defaults=True):
    """The answer to a `PathRequest`."""

    number: int = 0
    accepted: bool = False
    ticket: _Ticket = b""
    host: _Host = ""
    port: _Port = 0


class RelayCall(msgspec.Struct, frozen=True, tag="call"):
    """A member is waiting at the sender for the receiver to present this ticket."""

    ticket: _Ticket


class Forward(msgspec.Struct, frozen=True, tag="forward"):
    """Asks the receiver to pass a message to a linked member."""

    target: PeerId
    message: PathRequest | PathReply


class Forwarded(msgspec.Struct, frozen=True, tag="forwarded"):
    """A message that was passed on. Its origin is unproven; only the handshake that follows proves an identity."""

    origin: PeerId
    message: PathRequest | PathReply


type Message = PathStatus | PathRequest | PathReply | RelayCall | Forward | Forwarded

_DECODER: Final[msgspec.msgpack.Decoder[Message]] = msgspec.msgpack.Decoder(Message)
_MALFORMED: Final = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)


def decode(payload: bytes) -> Message | None:
    """Decode a message; None if it is malformed."""
    with suppress(*_MALFORMED):
        return _DECODER.decode(payload)
    return None


def decode_public(payload: bytes) -> tuple[Address, ...]:
    """The valid addresses in a record of `PUBLIC_TOPIC`."""
    with suppress(*_MALFORMED):
        return _valid_addresses(msgspec.msgpack.decode(payload, type=list[Address])[:PUBLIC_MAX])
    return ()


def _valid_addresses(addresses: Iterable[Address]) -> tuple[Address, ...]:
    found = []
    for host, port in addresses:
        with suppress(ValueError):
            found.append(normalize_address(host, port))
    return tuple(each for each in found if each[1])
