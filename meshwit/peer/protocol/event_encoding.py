"""Encodes the events of a job in MessagePack, for other peers and for programs of the owner. Core."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import msgspec

from meshwit.events import JobEvent
from meshwit.lazy import lazy_object

_ENCODER: Final = msgspec.msgpack.Encoder()
_DECODER: Final[msgspec.msgpack.Decoder[JobEvent]] = lazy_object(lambda: msgspec.msgpack.Decoder(JobEvent))


def encode_printable(message: object, encode: Callable[[object], bytes] = _ENCODER.encode) -> bytes:
    """The event or message as bytes. Invalid Unicode in its texts becomes `?`, since activities can print anything."""
    try:
        return encode(message)
    except UnicodeEncodeError:
        return encode(_printable(msgspec.to_builtins(message, builtin_types=(bytes, memoryview, msgspec.Raw))))


def json_printable(message: object) -> bytes:
    """The same as JSON."""
    try:
        return msgspec.json.encode(message)
    except UnicodeEncodeError:
        return msgspec.json.encode(_printable(msgspec.to_builtins(message)))


def decode_event(data: bytes | msgspec.Raw) -> JobEvent | None:
    """Decode an event; None if this version does not know it."""
    try:
        return _DECODER.decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return None


def _printable(value: Any) -> Any:
    match value:
        case str():
            return value.encode(errors="replace").decode()
        case list() | tuple():
            return [_printable(each) for each in value]
        case dict():
            return {_printable(key): _printable(each) for key, each in value.items()}
    return value
