"""Messages of joining, and checks of those from the other side, which is not trusted yet.

    open       JoinRequest -> Welcome
    approval   JoinRequest -> Nonce -> Reveal -> (a person approves) -> Welcome
    code       CodeAsk -> CodeReply -> CodeProof -> Welcome
    token      TokenAsk -> TokenReply -> TokenProof -> Welcome

Either side may end it with JoinRefusal. A joiner that waits for approval may send a CodeAsk instead.
"""

from typing import Final

import msgspec

from meshwit.model.signed_records import Record
from meshwit.peer.trust.certificates import name_error
from meshwit.peer.trust.join_effects import JoinMethod, JoinRefused, RefusalKind
from meshwit.peer.trust.join_tokens import Address
from meshwit.peer.trust.membership import MeshSecret

MESSAGE_BYTES_MAX: Final = 16 * 1024
NONCE_BYTES: Final = 32
PROOF_BYTES: Final = 32
ADDRESSES_MAX: Final = 32
EXPULSIONS_BYTES_MAX: Final = 6 * 1024
"""Limit in a welcome; the new member receives the other expulsions from its first links."""
_HOST_LENGTH_MAX: Final = 255
_TEXT_LENGTH_MAX: Final = 240


class JoinRequest(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """Asks for admission, with the hash of a nonce that is revealed only after the member's."""

    name: str
    commitment: bytes


class Nonce(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The member's nonce, and the name of its mesh."""

    nonce: bytes
    mesh_name: str


class Reveal(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """The nonce behind the commitment."""

    nonce: bytes


class CodeAsk(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """Claims to know the code with that number, and carries the joiner's share of SPAKE2."""

    name: str
    number: int
    share: bytes


class CodeReply(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """The member's share. It proves nothing yet, so it does not show whether a guess was right."""

    share: bytes


class CodeProof(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """Proves that both sides have derived the same key."""

    proof: bytes


class TokenAsk(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """Claims to have an invite into the mesh with that hash."""

    name: str
    nonce: bytes
    mesh_hash: bytes


class TokenReply(msgspec.Struct, frozen=True, array_like=True, tag=8):
    """The member's certificates, which prove that it is in that mesh."""

    nonce: bytes
    chain: bytes


class TokenProof(msgspec.Struct, frozen=True, array_like=True, tag=9):
    """The invite's certificates, and a signature by its key for this connection."""

    chain: bytes
    signature: bytes


class Welcome(msgspec.Struct, frozen=True, array_like=True, tag=10):
    """Admits the joiner: a `WelcomeBody`, and after a code the proof that its sender knows the code."""

    body: bytes
    proof: bytes = b""


class JoinRefusal(msgspec.Struct, frozen=True, array_like=True, tag=11):
    """A refusal. Its strings are sanitized before display."""

    why: int
    reason: str
    hint: str = ""
    ticket: bytes = b""


class WelcomeBody(msgspec.Struct, frozen=True, array_like=True):
    """Everything a device needs to become a member; `own` if its host claims the same owner."""

    way: JoinMethod
    mesh_key: bytes
    mesh_name: str
    chain: bytes
    secrets: tuple[MeshSecret, ...]
    expulsions: tuple[Record, ...] = ()
    addresses: tuple[Address, ...] = ()
    own: bool = False


Message = (
    JoinRequest
    | Nonce
    | Reveal
    | CodeAsk
    | CodeReply
    | CodeProof
    | TokenAsk
    | TokenReply
    | TokenProof
    | Welcome
    | JoinRefusal
)

_messages: Final[msgspec.msgpack.Decoder[Message]] = msgspec.msgpack.Decoder(Message)
_bodies: Final = msgspec.msgpack.Decoder(WelcomeBody)


def encode(message: Message | WelcomeBody) -> bytes:
    """The encoded message."""
    return msgspec.msgpack.encode(message)


def decode(raw: bytes) -> Message:
    """Decodes one message. Raises ValueError if it is malformed."""
    if len(raw) > MESSAGE_BYTES_MAX:
        raise ValueError(f"a message of {len(raw)} bytes is longer than joining needs")
    try:
        return _messages.decode(raw)
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        raise ValueError("a message that does not belong to joining") from None


def decode_body(raw: bytes) -> WelcomeBody:
    """Decodes the body of a welcome. Raises ValueError if it is malformed; certificates are not checked here."""
    try:
        return _bodies.decode(raw)
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        raise ValueError("a welcome that cannot be read") from None


def refused_by_other(message: JoinRefusal) -> JoinRefused:
    """Convert the other side's refusal to an effect, sanitizing its strings for the terminal."""
    kinds = {each.value for each in RefusalKind}
    return JoinRefused(
        sanitize(message.reason) or "the other side refused",
        sanitize(message.hint),
        RefusalKind(message.why) if message.why in kinds else RefusalKind.PROTOCOL,
        message.ticket,
    )


def sanitize(text: str) -> str:
    """Sanitize an untrusted string: one line, no control characters, limited length."""
    return " ".join("".join(each if each.isprintable() else " " for each in text[:_TEXT_LENGTH_MAX]).split())


def shown_name(name: str) -> str:
    """An untrusted name, or a question mark if it is invalid."""
    return "?" if name_error(name) else name


def valid_addresses(addresses: tuple[Address, ...]) -> tuple[Address, ...]:
    """The valid addresses, a limited number of them."""
    return tuple(
        (host, port)
        for host, port in addresses[:ADDRESSES_MAX]
        if 0 < len(host) <= _HOST_LENGTH_MAX and host.isprintable() and 0 < port < 65_536
    )


def first_that_fit(records: tuple[Record, ...]) -> tuple[Record, ...]:
    """The most senior records that fit in a welcome."""
    room, chosen = EXPULSIONS_BYTES_MAX, []
    for record in records:
        room -= len(record.payload) + 256
        if room < 0:
            break
        chosen.append(record)
    return tuple(chosen)
