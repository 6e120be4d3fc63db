"""The messages of the handshake, as MessagePack maps. Core.

They are frozen: peers of any two protocols must be able to prove who they are, and to compare their numbers. Unknown
fields are ignored, so a new field needs a default. No field may go, or change its type or meaning.
"""

from typing import Annotated, Final, Literal

import msgspec

NONCE_BYTES: Final = 32

type Purpose = Literal["member", "join"]
type _Key = Annotated[bytes, msgspec.Meta(min_length=32, max_length=32)]
type _Nonce = Annotated[bytes, msgspec.Meta(min_length=NONCE_BYTES, max_length=NONCE_BYTES)]
type _Protocol = Annotated[int, msgspec.Meta(ge=0, le=65535)]


class About(msgspec.Struct, frozen=True, omit_defaults=True):
    """The part of `PeerInfo` that a peer claims without proof."""

    name: str = ""
    version: str = ""
    controllers: dict[str, str] = {}
    addresses: tuple[tuple[str, int], ...] = ()
    datagram_counter: int = 0


class Hello(msgspec.Struct, frozen=True, tag="hello", tag_field="type"):
    """Opens the handshake.

    Attributes:
        mesh: the hash of the client's mesh under `nonce`; empty if the client wants to join.
        can_bridge: if the protocols differ, the client wants a bridge instead of a refusal.
    """

    key: _Key
    nonce: _Nonce
    purpose: Purpose = "member"
    mesh: bytes = b""
    protocol: _Protocol = 1
    instance: bytes = b""
    can_bridge: bool = False


class Challenge(msgspec.Struct, frozen=True, tag="challenge", tag_field="type"):
    """Authenticates the server. `protocol` and `can_bridge` are the server's."""

    key: _Key
    nonce: _Nonce
    signature: bytes
    protocol: _Protocol = 1
    chain: bytes = b""
    instance: bytes = b""
    can_bridge: bool = False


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
    """Rejects the other side. `code` is an error kind; with an unknown one, the other side only shows `message`."""

    code: str = "protocol"
    message: str = ""
    protocol: _Protocol = 1
    name: str = ""


type Message = Hello | Challenge | Proof | HandshakeAccepted | Refusal
