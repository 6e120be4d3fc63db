"""Writes and reads long MessagePack in parts, so that other threads run in between; see `long_lists`.

A value of much `weight` is divided until each part is light enough for one call of msgspec. The bytes are the same as
from one call for the whole.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import accumulate, chain, islice
from operator import length_hint
from typing import TYPE_CHECKING, Any, Final, TypeAlias

import msgspec
from msgspec.msgpack import Ext

from meshwit.long_lists import PART_ITEMS
from meshwit.long_texts import from_utf8, text_parts

if TYPE_CHECKING:
    LongBytes: TypeAlias = bytes | memoryview
    """A field of a message that may hold what `uncopied` returns."""
    ViewedBytes: TypeAlias = bytes | memoryview
    """The same, and decoded as a view of its message."""
else:
    LongBytes = bytes  # msgspec takes one such type only
    ViewedBytes = memoryview

PART_WEIGHT: Final = 10_000
"""Takes up to 5 ms to be encoded."""
PART_BYTES: Final = 128 * 1024
"""MessagePack of one part, which takes as long to be decoded."""
COPIED_BYTES_MAX: Final = 4 * 1024 * 1024
"""Take as long to be copied into fresh memory."""
_BYTES_PER_ITEM: Final = 200
_FEW: Final = 16
_ITEM_BYTES_MIN: Final = 16
"""Shorter items, such as numbers, are decoded faster than they are told apart."""
_SHORT_ITEMS_MAX: Final = 250_000
_LEVELS: Final = 12
"""Depth to which long values are looked for in bytes; each level reads over all of them once."""
_SCALARS: Final = frozenset({type(None), bool, int, float})
_PLAIN: Final = _SCALARS | {str}
_SEQUENCES, _DICTS, _UNKNOWN = {list, tuple}, {dict}, {object}

_ITEMS: Final = msgspec.msgpack.Decoder(list[msgspec.Raw])
_FIELDS: Final = msgspec.msgpack.Decoder(dict[str, msgspec.Raw])


def uncopied(data: bytes | memoryview) -> LongBytes:
    """Bytes of their own if they are few; otherwise as they are."""
    return bytes(data) if len(data) <= COPIED_BYTES_MAX else data


def same_bytes(one: LongBytes, other: LongBytes) -> bool:
    """As `==`, which takes twenty times as long for views as for bytes."""
    parts = (slice(at, at + PART_BYTES) for at in range(0, len(one), PART_BYTES))
    return len(one) == len(other) and all(bytes(one[part]) == bytes(other[part]) for part in parts)


# --- writing ---------------------------------------------------------------------------------------------------------


class PackedValue:
    """A value that is encoded already, within one that is not."""

    __slots__ = ("nbytes", "pieces")

    def __init__(self, pieces: list[bytes]) -> None:
        self.pieces = pieces
        self.nbytes = sum(map(len, pieces))


def _whole(value: object) -> msgspec.Raw:
    if not isinstance(value, PackedValue):
        raise TypeError(f"a value of type {type(value).__name__} cannot be encoded")
    return msgspec.Raw(b"".join(value.pieces))


_encode: Final = msgspec.msgpack.Encoder(enc_hook=_whole).encode


def weight(value: Any, enough: int = PART_WEIGHT) -> int:
    """The `extent` of a value as one number."""
    items, size = extent(value, enough)
    return items + size // _BYTES_PER_ITEM


def extent(value: Any, enough: int) -> tuple[int, int]:
    """The items within a value, and the length of its texts, bytes and arrays. Counting ends beyond `enough` items."""
    items, size = 1, 0
    level: list[Any] = [value]
    while level:
        kinds = set(map(type, level)) if len(level) > _FEW else _UNKNOWN
        if kinds <= _PLAIN:
            return items, size + (sum(map(length_hint, level)) if str in kinds else 0)
        if kinds == _DICTS:
            inner: list[Collection[Any]] = list(map(dict.values, level))
        elif kinds <= _SEQUENCES:
            inner = level
        else:
            inner, more = _told_apart(level)
            size += more
        items += sum(map(len, inner))
        level = list(chain.from_iterable(inner)) if items <= enough else []
    return items, size


def _told_apart(values: list[Any]) -> tuple[list[Collection[Any]], int]:
    """The contents of the collections among values, and the length of the others."""
    inner, size = [], 0
    for each in values:
        kind = type(each)
        if kind in _SCALARS:
            continue
        if kind is str or kind is bytes:
            size += len(each)
        elif kind is list or kind is tuple or kind is dict:
            inner.append(each.values() if kind is dict else each)
        elif isinstance(each, msgspec.Struct):
            inner.append(msgspec.structs.astuple(each))
        elif type(length := len(each.data) if kind is Ext else getattr(each, "nbytes", 0)) is int:
            size += length
    return inner, size


def packed(value: object) -> bytes:
    """As `msgspec.msgpack.encode`."""
    if weight(value) <= PART_WEIGHT:
        return _encode(value)
    pieces = list(_pieces(value))
    data = b"".join(pieces)  # releases the lock, as long as all are `bytes`
    while pieces:
        pieces.pop()
    return data


def packed_pieces(value: object) -> list[bytes]:
    """The same, not joined."""
    return list(_items([value]))


def packed_list(count: int, parts: Iterable[Sequence[Any]]) -> PackedValue:
    """A list of so many items, of which only one part exists at a time."""
    return PackedValue([_list_mark(count), *(piece for part in parts for piece in _items(part))])


def packed_extension(code: int, value: object) -> Ext | PackedValue:
    """An extension that holds a value."""
    if weight(value) <= PART_WEIGHT:
        return Ext(code, _encode(value))
    inner = PackedValue(list(_pieces(value)))
    if inner.nbytes <= PART_BYTES:
        return Ext(code, b"".join(inner.pieces))
    return PackedValue([_long_mark(0xC9, inner.nbytes), bytes([code]), *inner.pieces])


def _pieces(value: Any) -> Iterator[bytes]:
    """A heavy value, encoded."""
    match value:
        case PackedValue():
            yield from value.pieces
        case str():
            parts = [part.encode() for part in text_parts(value)]
            yield _long_mark(0xDB, sum(map(len, parts)))
            yield from parts
        case bytes():
            yield from (_long_mark(0xC6, len(value)), value)
        case memoryview():
            yield _long_mark(0xC6, len(value))
            yield from (bytes(value[at : at + PART_BYTES]) for at in range(0, len(value), PART_BYTES))
        case list() | tuple():
            yield _list_mark(len(value))
            yield from _items(value)
        case dict():
            yield _count_mark(0x80, 0xDE, len(value))
            entries = iter(value.items())
            while part := [each for entry in islice(entries, PART_WEIGHT // 4) for each in entry]:
                yield from _items(part)
        case msgspec.Struct() if not value.__struct_config__.omit_defaults:
            yield from _pieces(_fields(value))
        case _:
            yield _encode(value)


def _items(values: Sequence[Any]) -> Iterator[bytes]:
    """The items of a list, without its mark. Each part is as long as the weight of the one before suggests."""
    at, count = 0, PART_ITEMS
    while part := values[at : at + count]:
        heavy = weight(part[0] if len(part) == 1 else part)
        if heavy <= PART_WEIGHT:
            yield _encode(part)[len(_list_mark(len(part))) :]
            at, count = at + len(part), max(1, len(part) * PART_WEIGHT * 3 // (4 * heavy))
        elif len(part) == 1:
            yield from _pieces(part[0])
            at += 1
        else:
            count = max(1, len(part) // 4)


def _fields(value: Any) -> list[Any] | dict[str, Any]:
    config = value.__struct_config__
    fields = {} if config.tag is None else {config.tag_field: config.tag}
    fields.update(zip(value.__struct_encode_fields__, msgspec.structs.astuple(value), strict=True))
    return list(fields.values()) if config.array_like else fields


def _list_mark(count: int) -> bytes:
    return _count_mark(0x90, 0xDC, count)


def _count_mark(few: int, more: int, count: int) -> bytes:
    if count < 16:
        return bytes([few + count])
    return bytes([more]) + count.to_bytes(2, "big") if count < 65_536 else _long_mark(more + 1, count)


def _long_mark(mark: int, length: int) -> bytes:
    return bytes([mark]) + length.to_bytes(4, "big")


# --- reading ---------------------------------------------------------------------------------------------------------


def fields_of(data: Any, long: str) -> dict[str, Any]:
    """The values of a map, still encoded. If the field `long` comes last, it is not even read over."""
    if len(data) > PART_BYTES:
        before, key, _ = bytes(data[:PART_BYTES]).partition(_encode(long))
        with suppress(msgspec.DecodeError):
            if key and long in (found := _FIELDS.decode(before + key + _encode(None))):
                return {**found, long: memoryview(data)[len(before) + len(key) :]}
    return _FIELDS.decode(data)


def item_bounds(data: LongBytes) -> list[int] | None:
    """The places at which the items of an encoded list begin, and its end; None if it is no list."""
    try:
        sizes = list(map(len, _ITEMS.decode(data)))
    except (msgspec.DecodeError, RecursionError):
        return None
    return list(accumulate(sizes, initial=len(data) - sum(sizes)))


def picked_pieces(data: LongBytes, bounds: Sequence[int], positions: Sequence[int]) -> list[LongBytes]:
    """The encoded list of some items of another one with these `item_bounds`, as views of it."""
    runs: list[list[int]] = []
    for position in positions:
        if not runs or runs[-1][1] != position:
            runs.append([position, position])
        runs[-1][1] += 1
    return [_list_mark(len(positions)), *(memoryview(data)[bounds[first] : bounds[stop]] for first, stop in runs)]


def decoded_in_parts(data: Any, decode: Callable[..., Any], levels: int = _LEVELS) -> Any:
    """The value in MessagePack; `decode` reads a short one, and takes the options of msgspec."""
    if len(data) <= PART_BYTES:
        return decode(data)
    view = memoryview(data)
    mark, length = view[0], int.from_bytes(view[1:5], "big")
    if mark == 0xDB and COPIED_BYTES_MAX < length == len(data) - 5:
        return from_utf8(view[5:])
    if not levels:
        return decode(data)
    if mark == 0xDF:  # a map of more than 65,535; as such a list
        return decode(data, type=dict[Any, object], dec_hook=_as_it_is)
    if 0x80 <= mark < 0x90 or mark == 0xDE:  # a map of up to 65,535
        return {name: decoded_in_parts(value, decode, levels - 1) for name, value in _FIELDS.decode(data).items()}
    is_list = 0x90 <= mark < 0xA0 or mark in (0xDC, 0xDD)
    if not is_list or (mark == 0xDD and len(data) / _ITEM_BYTES_MIN < length <= _SHORT_ITEMS_MAX):
        return decode(data)
    if mark == 0x91:  # the one result of a call
        return [decoded_in_parts(view[1:], decode, levels - 1)]
    if mark == 0xDD:  # too many items to be told apart at once; Python switches threads in the hook
        return decode(data, type=list[object], dec_hook=_as_it_is)
    values = []
    for part in _grouped(_ITEMS.decode(data)):
        if len(part) == 1:
            values.append(decoded_in_parts(part[0], decode, levels - 1))
        else:
            values += decode(b"".join([_list_mark(len(part)), *part]))
    return values


def _as_it_is(_: type, item: object) -> object:
    return item


def _grouped(items: Iterable[Any]) -> Iterator[list[Any]]:
    """Encoded items in parts; a longer item is a part by itself."""
    part: list[Any] = []
    size = 0
    for item in items:
        size += len(item)
        if part and size > PART_BYTES:
            yield part
            part, size = [], len(item)
        part.append(item)
    yield part
