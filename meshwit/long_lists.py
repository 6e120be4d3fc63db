"""Works through long lists in parts, so that other threads run in between.

A function in C holds Python's global lock until it returns: one call on a million items stops the loop of a peer, on
whichever thread it is made.
"""

from __future__ import annotations

import heapq
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, Final, TypeVar

import msgspec

T = TypeVar("T")

PART_ITEMS: Final = 2_500
"""Items of one part: rows of a table take up to 5 ms to be encoded or sorted."""
PART_BYTES: Final = 128 * 1024
"""MessagePack of one part, which takes as long to be decoded."""
_ITEM_BYTES_MIN: Final = 16
"""Shorter items, such as numbers, are decoded faster than they are told apart."""
_FEW: Final = 16
"""Shorter lists and maps have their length in their first byte."""
_LEVELS: Final = 4
"""Depth to which long lists are looked for; each level reads over all bytes once."""

_ITEMS: Final = msgspec.msgpack.Decoder(list[msgspec.Raw])
FIELDS: Final = msgspec.msgpack.Decoder(dict[str, msgspec.Raw])
"""Decodes the names of a map, and leaves its values as they are."""


def parts_of(values: Sequence[T]) -> Iterator[Sequence[T]]:
    """The values in parts."""
    return (values[first : first + PART_ITEMS] for first in range(0, len(values), PART_ITEMS))


def one_by_one(values: Iterable[T]) -> Iterator[T]:
    """The values for a function in C, such as `list` or `sum`: Python can switch threads after each."""
    return (value for value in values)


def split_in_parts(text: str, separator: str) -> list[str]:
    """As `str.split`."""
    found: list[str] = []
    start, size = 0, PART_BYTES
    while start + size < len(text):
        *whole, rest = text[start : start + size].split(separator)
        found += whole
        start, size = start + size - len(rest), PART_BYTES if whole else 2 * size
    found += text[start:].split(separator)
    return found


def picked(values: list[T], places: Sequence[int]) -> list[T]:
    """The values at these places."""
    if type(places) is range and places.step == 1:
        return values[places.start : places.stop]
    return [values[place] for place in places]


def types_in(values: Sequence[Any]) -> set[type]:
    """The types of the values."""
    if len(values) <= PART_ITEMS:
        return set(map(type, values))
    return {kind for part in parts_of(values) for kind in set(map(type, part))}


def free_in_parts(values: list[Any]) -> None:
    """Empty the long lists among values to which nothing else refers; `values` must be of no use afterwards."""
    values.append([])  # shows how many references Python counts for such a one
    for at in range(len(values)):
        is_long = type(values[at]) is list and len(values[at]) > PART_ITEMS
        if is_long and sys.getrefcount(values[at]) == sys.getrefcount(values[-1]):
            empty_in_parts(values[at])


def empty_in_parts(values: list[Any]) -> None:
    """As `clear`."""
    while values:
        del values[-PART_ITEMS:]


@contextmanager
def emptied(*lists: list[Any]) -> Iterator[None]:
    """A block after which these lists are of no use: the end of a function would free them all at once."""
    yield
    for each in lists:
        empty_in_parts(each)


def sorted_in_parts(values: Sequence[T], key: Callable[[T], Any], *, reverse: bool = False) -> list[T]:
    """As `sorted`."""
    runs = [sorted(part, key=key, reverse=reverse) for part in parts_of(values)]
    if len(runs) == 1:
        return runs[0]
    with emptied(*runs):
        return list(heapq.merge(*runs, key=key, reverse=reverse))


def encoded_in_parts(values: Sequence[T], encode: Callable[[Sequence[T]], bytes]) -> bytes:
    """A list as MessagePack; `encode` writes a short one."""
    parts = (encode(part)[len(_list_mark(len(part))) :] for part in parts_of(values))
    return b"".join([_list_mark(len(values)), *parts])


def long_extension(code: int, data: bytes) -> bytes:
    """An extension of MessagePack with more than 64 KiB; see `joined`."""
    return b"".join([b"\xc9", len(data).to_bytes(4, "big"), bytes([code]), data])


def joined(tree: object, encode: Callable[[object], bytes], long: Mapping[int, bytes]) -> bytes:
    """A value as MessagePack; `long` has the bytes of the `Raw` values in it by their ids. The encoder would keep the
    lock while it copies these, `join` does not."""

    def pieces(value: object, levels: int) -> Iterator[bytes]:
        if id(value) in long:
            yield long[id(value)]
        elif type(value) is str and len(value) > PART_BYTES:
            parts = [value[at : at + PART_BYTES].encode() for at in range(0, len(value), PART_BYTES)]
            yield b"\xdb" + sum(map(len, parts)).to_bytes(4, "big")
            yield from parts
        elif levels and type(value) is list and len(value) < _FEW:
            yield _list_mark(len(value))
            for each in value:
                yield from pieces(each, levels - 1)
        elif levels and type(value) is dict and len(value) < _FEW:
            yield bytes([0x80 + len(value)])
            for name, each in value.items():
                yield encode(name)
                yield from pieces(each, levels - 1)
        else:
            yield encode(value)

    return b"".join(pieces(tree, _LEVELS))


def encoded_around(data: bytes, encode: Callable[[bytes], bytes]) -> bytes:
    """As `encode(data)`, which writes MessagePack with these bytes as one of its values; see `joined`."""
    if len(data) <= PART_BYTES:
        return encode(data)
    empty = encode(b"")
    at = next(at for at, byte in enumerate(encode(b"\0")) if byte != empty[at])  # the place of their length
    return b"".join([empty[: at - 1], b"\xc6", len(data).to_bytes(4, "big"), data, empty[at + 1 :]])


def decoded_in_parts(data: Any, decode: Callable[..., Any], levels: int = _LEVELS) -> Any:
    """The value in MessagePack; `decode` reads a short one, and takes the options of msgspec."""
    if len(data) <= PART_BYTES or not levels:
        return decode(data)
    view = memoryview(data)
    mark = view[0]
    if 0x80 <= mark < 0x90 or mark == 0xDE:  # a map of up to 65,535
        return {name: decoded_in_parts(value, decode, levels - 1) for name, value in FIELDS.decode(data).items()}
    is_list = 0x90 <= mark < 0xA0 or mark in (0xDC, 0xDD)
    if not is_list or (mark == 0xDD and len(data) < _ITEM_BYTES_MIN * int.from_bytes(view[1:5], "big")):
        return decode(data)
    if mark == 0x91:  # the one result of a call
        return [decoded_in_parts(view[1:], decode, levels - 1)]
    if mark == 0xDD:  # too many items to be told apart at once; Python switches threads in the hook
        return decode(data, type=list[object], dec_hook=lambda _, item: item)
    values = []
    for part in _grouped(_ITEMS.decode(data)):
        if len(part) == 1:
            values.append(decoded_in_parts(part[0], decode, levels - 1))
        else:
            values += decode(b"".join([_list_mark(len(part)), *part]))
    return values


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


def _list_mark(count: int) -> bytes:
    if count < _FEW:
        return bytes([0x90 + count])
    return b"\xdc" + count.to_bytes(2, "big") if count < 65_536 else b"\xdd" + count.to_bytes(4, "big")
