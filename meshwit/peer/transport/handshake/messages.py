"""The messages of the handshake, as MessagePack maps. Core.

Unknown fields are ignored, and missing ones have defaults. New fields need a default, and no field changes its type.
`Hello` and `Refusal` must stay readable for ever: without them peers cannot compare versions.
"""

from typing import Annotated, Final, Literal

import msgspec

PROTOCOL_MIN: Final = 1
PROTOCOL: Final = 1
"""This peer speaks the versions from PROTOCOL_MIN to PROTOCOL."""
NONCE_BYTES: Final = 32

type Purpose = Literal["member", "join"]
type _Key = Annotated[bytes, msgspec.Meta(min_length=32, max_length=32)]
type _Nonce = Annotated[bytes, msgspec.Meta(min_length=NONCE_BYTES, max_length=NONCE_BYTES)]
type _Version = Annotated[int, msgspec.Meta(ge=0, le=65535)]


class About(msgspec.Struct, frozen=True, omit_defaults=True):
    """The part of `PeerInfo` that a peer claims without proof."""

    name: str = ""
    version: str = ""
    controllers: dict[str, str] = {}
    addresses: tuple[tuple[str, int], ...] = ()
    datagram_counter: int = 0
    can_move: bool = False


class Hello(msgspec.Struct, frozen=True, tag="hello", tag_field="type"):
    """Opens the handshake. `mesh` is the hash of the client's mesh under `nonce`; empty if the client wants to join."""

    key: _Key
    nonce: _Nonce
    purpose: Purpose = "member"
    mesh: bytes = b""
    protocol_min: _Version = 1
    protocol_max: _Version = 1
    version: str = ""
    instance: bytes = b""


class Challenge(msgspec.Struct, frozen=True, tag="challenge", tag_field="type"):
    """Selects the version and authenticates the server."""

    key: _Key
    nonce: _Nonce
    signature: bytes
    protocol: _Version = 1
    chain: bytes = b""
    instance: bytes = b""


class Proof(msgspec.Struct, frozen=True, tag="proof", tag_field="type"):
    """Authenticates the client.

    `gone` is the id of its last lost connection to this server. `replaces` is the id of the connection from which it
    moves the link to this one.
    """

    signature: bytes
    chain: bytes = b""
    about: About = About()
    gone: bytes = b""
    replaces: bytes = b""


class HandshakeAccepted(msgspec.Struct, frozen=True, tag="ready", tag_field="type"):
    """Admits the client."""

    about: About = About()


class Refusal(msgspec.Struct, frozen=True, tag="refusal", tag_field="type"):
    """Rejects the other side. `code` is an error kind; unknown ones, from newer peers, count as `protocol`."""

    code: str = "protocol"
    message: str = ""
    protocol_min: _Version = 0
    protocol_max: _Version = 0
    name: str = ""


type Message = Hello | Challenge | Proof | HandshakeAccepted | Refusal
