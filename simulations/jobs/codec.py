"""Codec of simulated peers: ten times as fast as the real one, for the few types that simulated jobs use."""

import datetime
import marshal
import uuid
from collections.abc import Sequence
from typing import Any, Final

from meshwit.codec import Buffer, Codec, CodecError, EncodedValue

MARSHAL_VERSION: Final = 2
"""Newer versions write references to objects that occur twice, so that equal values could give different bytes."""


class PlainCodec(Codec):
    """Codec for numbers, texts, lists, dicts, times and ids."""

    def __init__(self) -> None:
        super().__init__([])

    def encode_with_blobs(self, value: Any) -> EncodedValue:
        try:
            return EncodedValue(b"p" + marshal.dumps(value, MARSHAL_VERSION), [], [])
        except ValueError:
            return EncodedValue(b"w" + marshal.dumps(_wrapped(value), MARSHAL_VERSION), [], [])

    def decode(self, header: Buffer, buffers: Sequence[Buffer] = (), *, bounded: bool = False) -> Any:
        try:
            value = marshal.loads(memoryview(header)[1:])
            return _unwrapped(value) if header[:1] == b"w" else value
        except (ValueError, EOFError, TypeError) as reason:
            raise CodecError(f"not an encoded value: {reason}") from None

    def decode_around(self, header: Buffer, buffers: Sequence[Buffer], name: str) -> dict[str, Any]:
        found = self.decode(header)
        if not isinstance(found, dict):
            raise CodecError("not an encoded dict")
        return found


def _wrapped(value: object) -> Any:
    match value:
        case uuid.UUID():
            return ("guid", value.hex)
        case datetime.datetime():
            return ("moment", value.isoformat())
        case list():
            return [_wrapped(each) for each in value]
        case dict():
            return {key: _wrapped(each) for key, each in value.items()}
        case None | bool() | int() | float() | str() | tuple():
            return value
    raise CodecError(f"a {type(value).__name__} cannot be encoded")


def _unwrapped(value: Any) -> Any:
    match value:
        case ("guid", str(text)):
            return uuid.UUID(text)
        case ("moment", str(text)):
            return datetime.datetime.fromisoformat(text)
        case list():
            return [_unwrapped(each) for each in value]
        case dict():
            return {key: _unwrapped(each) for key, each in value.items()}
    return value
