"""Encodes the events of a job in MessagePack, for other peers and for programs of the owner. Core."""

from typing import Any, Final

import msgspec

from meshwit.events import JobEvent, Printed, Traced, Waited
from meshwit.lazy import lazy_object

BEGINNING_CHARS: Final = 1000
"""Characters kept when a string is truncated to fit."""
_LENGTH_CHARS: Final = 30
_ENCODER: Final = msgspec.msgpack.Encoder()
_DECODER: Final[msgspec.msgpack.Decoder[JobEvent]] = lazy_object(lambda: msgspec.msgpack.Decoder(JobEvent))


def encode_printable(message: object) -> bytes:
    """Encode an event or message. Invalid Unicode becomes `?`, since activities can print anything."""
    try:
        return _ENCODER.encode(message)
    except UnicodeEncodeError:
        return _ENCODER.encode(_printable(msgspec.to_builtins(message, builtin_types=(bytes, memoryview, msgspec.Raw))))


def json_printable(message: object) -> bytes:
    """The same as JSON."""
    try:
        return msgspec.json.encode(message)
    except UnicodeEncodeError:
        return msgspec.json.encode(_printable(msgspec.to_builtins(message)))


def decode_event(data: bytes | msgspec.Raw) -> JobEvent | None:
    """Decode an event; None if it is invalid."""
    try:
        return _DECODER.decode(data)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return None


def text_chars(event: JobEvent) -> int:
    """Length of the task or script output in an event; 0 for other events."""
    return len(event.text) if isinstance(event, Printed | Traced | Waited) else 0


def shorten_event(event: JobEvent) -> JobEvent:
    """Replace long script output in an event with its prefix and length."""
    if not isinstance(event, Traced | Waited) or len(event.text) <= BEGINNING_CHARS + _LENGTH_CHARS:
        return event
    return msgspec.structs.replace(event, text=f"{event.text[:BEGINNING_CHARS]}… ({len(event.text):,} characters)")


def fit_event(event: JobEvent, room: int) -> tuple[JobEvent, bytes]:
    """The event and its bytes; `shorten_event` if they would be more than `room`."""
    if text_chars(event) <= room and len(whole := encode_printable(event)) <= room:
        return event, whole
    event = shorten_event(event)
    return event, encode_printable(event)


def _printable(value: Any) -> Any:
    match value:
        case str():
            return value.encode(errors="replace").decode()
        case list() | tuple():
            return [_printable(each) for each in value]
        case dict():
            return {_printable(key): _printable(each) for key, each in value.items()}
    return value
