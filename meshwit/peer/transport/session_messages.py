"""Messages between two linked peers about the link itself, on the SESSION channel. Core.

`Over` is the last message on a connection that a second one to the same peer replaces. `Switched` is the first message
on the connection that stays, if the sender has already sent on the other: that one must be read to its `Over` first.
"""

from typing import Final

import msgspec


class Goodbye(msgspec.Struct, frozen=True, tag="goodbye", tag_field="type"):
    """Ends the link on purpose."""

    reason: str = ""


class Over(msgspec.Struct, frozen=True, tag="over", tag_field="type"):
    """Ends the sender's use of this connection; it continues on another one."""


class Switched(msgspec.Struct, frozen=True, tag="switched", tag_field="type"):
    """Marks messages that must be read after the sender's `Over` on the other connection."""


class LinkPing(msgspec.Struct, frozen=True, tag="ping", tag_field="type"):
    """Asks for a `Pong` with the same number."""

    number: int = 0


class Pong(msgspec.Struct, frozen=True, tag="pong", tag_field="type"):
    """Answers a `LinkPing`."""

    number: int = 0


type SessionMessage = Goodbye | Over | Switched | LinkPing | Pong
_DECODER: Final = msgspec.msgpack.Decoder(SessionMessage)
_TAGGED: Final = msgspec.msgpack.Decoder(dict[str, msgspec.Raw])
_TAGS: Final = {"goodbye", "over", "switched", "ping", "pong"}


def encode_session(message: SessionMessage) -> bytes:
    """The encoded message."""
    return msgspec.msgpack.encode(message)


def decode_session(payload: bytes) -> SessionMessage | str | None:
    """Decode a message. Return None for an unknown type, or an error string if it is malformed."""
    try:
        message: SessionMessage = _DECODER.decode(payload)
        return message
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        pass
    try:
        tag = msgspec.msgpack.decode(_TAGGED.decode(payload)["type"])
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError, KeyError:
        return "a malformed session message"
    return "a session message with a wrong field" if not isinstance(tag, str) or tag in _TAGS else None
