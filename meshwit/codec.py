"""Encodes values as bytes and back: self-describing MessagePack, with large buffers beside it.

A value becomes a header (MessagePack, small) and a list of buffers (array data and long ``bytes``, not copied).
Decoding restores the type: a tuple stays a tuple, a ``Decimal`` a ``Decimal``, an array keeps its dtype, shape and
order. A type that is neither native nor registered is refused, and the error names it. Nothing is ever pickled.

Native: ``None``, ``bool``, ``int``, ``float``, ``str``, ``bytes``, ``list``, ``dict`` with ``str`` keys, ``tuple``,
``Decimal``, ``datetime``, ``timedelta``, ``UUID``, numpy arrays and scalars. Other classes need a `WireType`.

Subclasses of native types (an ``IntEnum``, a ``Counter``, a masked array) are refused, since encoding would flatten
them silently. Decoded arrays are read-only views of the buffers: no copy is made, and nobody can write into memory that
others read. An aware ``datetime`` keeps its offset from UTC, not the name of its zone.
"""

import array
import datetime
import importlib
import math
import re
import struct
import sys
import uuid
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from decimal import Decimal
from itertools import chain, repeat
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec
from msgspec.msgpack import Ext

from meshwit.model.lazy_values import LazyValue, PaddedList

type Buffer = bytes | bytearray | memoryview
if TYPE_CHECKING:
    LargeBytes = bytes | memoryview
    """A message field that may hold what `copy_if_small` returns."""
    ViewedBytes = bytes | memoryview
    """The same, but decoded as a view of its message."""
else:
    LargeBytes = bytes  # msgspec allows only one binary type in a union
    ViewedBytes = memoryview

COPIED_BYTES_MAX: Final = 4 * 1024 * 1024
"""Larger buffers are passed on as views."""
INLINE_BYTES_MAX: Final = 64 * 1024 - 1
"""Larger buffers are sent separately from the header."""
DEPTH_MAX: Final = 100
"""Nesting depth of containers; deeper values are refused on encoding."""
ITEMS_MAX: Final = 5_000_000
"""Limit for values other than plain ones. A list that holds itself twice, sixty levels deep, is small in memory but
would never end here."""

_TUPLE, _INT, _BYTES, _DECIMAL, _DATETIME, _TIMEDELTA, _UUID, _ARRAY, _SCALAR, _REGISTERED, _TUPLES = range(1, 12)
_ENCODED: Final = 12
"""Only between a peer and its own worker processes."""
_COLUMNS: Final = 13
"""A `ColumnTable`."""
_EXTENSION_MARKS: Final = b"\xc7\xc8\xc9\xd4\xd5\xd6\xd7\xd8"
_EXTENSION_STARTS: Final = {0xC7: 3, 0xC8: 4, 0xC9: 6}
"""The offset of an extension's data, which follows its code, by the first byte."""
_LIST_MARKS: Final = bytes((*range(0x90, 0xA0), 0xDC, 0xDD))
_MAP_MARKS: Final = bytes((*range(0x80, 0x90), 0xDE, 0xDF))
_CELL_TYPES: Final = ("H", "I", "q", "d")
_BLOCK_ROWS: Final = 512
"""Rows that are built together; they fit into the processor's cache."""

_PLAIN: Final = frozenset({type(None), bool, int, float, str})
_NOTHING: Final[frozenset[type]] = frozenset()
_ONLY_TUPLES: Final = {tuple}
_INT_MIN, _INT_MAX = -(2**63), 2**64 - 1
_INT_BYTES_MAX: Final = 1 << 20
_DTYPE: Final = re.compile(r"[<>|=][biufcSUV]\d{1,9}|[<>][mM]8(\[\d{0,9}[A-Za-zμ]{1,7}\])?")


class CodecError(ValueError):
    """A value cannot be encoded (the error names its type), or bytes are not an encoded value."""


def copy_if_small(data: bytes | memoryview) -> LargeBytes:
    """Copy a small buffer, so that it does not keep its message alive; return a large one as it is."""
    return bytes(data) if len(data) <= COPIED_BYTES_MAX else data


class EncodedValue(NamedTuple):
    """A value that another process has encoded. Encoding it returns it unchanged; it cannot be nested."""

    header: bytes
    buffers: list[memoryview]
    blobs: list[tuple[str, int]]


@dataclass(frozen=True, slots=True)
class UnreadValue:
    """An already encoded value that a process forwards without reading; it decodes as the original. A value may
    contain only one, or a few bytes could expand without bound. Its header may be chunked.

    With `streamed`, the value is a list, and a list at that position in it decodes as an `ItemStream`.
    """

    header: Buffer | list[Buffer]
    buffers: Sequence[Buffer] = ()
    streamed: int | None = None


@dataclass(frozen=True, slots=True)
class ItemStream:
    """A list whose items are decoded one at a time, on each iteration."""

    items: list[msgspec.Raw]
    decode: Callable[[Any], Any]

    def __iter__(self) -> Iterator[Any]:
        return (_map_errors(self.decode, item) for item in self.items)


def select_unread(header: Buffer, buffers: Sequence[Buffer], count: int, positions: Iterable[int]) -> UnreadValue:
    """Some items of an encoded list of `count`, without decoding any. Raises CodecError."""
    try:
        are_tuples = (data := memoryview(header))[0] in _EXTENSION_MARKS
        if are_tuples:
            data = memoryview(msgspec.msgpack.decode(header, type=Ext).data)
        length, _ = _list_header(data)
        if length != count:  # checked first, since each byte of a longer list would become an object
            raise TypeError(f"it has {length} items")
        items = msgspec.msgpack.decode(data, type=list[msgspec.Raw])
        chosen = [items[position] for position in positions]
    except (msgspec.MsgspecError, RecursionError, IndexError, TypeError) as error:
        raise CodecError(f"not an encoded list of these items: {error}") from None
    return UnreadValue(_ENCODER.encode(_extension(_TUPLES, chosen) if are_tuples else chosen), buffers)


def _list_header(data: memoryview) -> tuple[int, int]:
    """The length of an encoded list, and the offset of its first item. Raises IndexError."""
    start = 1 if data[0] < 0xDC else 3 if data[0] == 0xDC else 5
    return (data[0] - 0x90 if start == 1 else int.from_bytes(data[1:start])), start


@dataclass(slots=True)
class EncodedItem:
    """A collection that refers to no buffer or blob, still encoded. Encoding it copies its bytes.

    Attributes:
        items_max: a bound on its items at all depths; for a list of tuples, an estimate from the first.
    """

    data: msgspec.Raw
    codec: Codec
    items_max: int

    def decode(self) -> Any:
        """The value. Raises CodecError."""
        return self.codec.decode(memoryview(self.data), bounded=True)


class ColumnValues(NamedTuple):
    """A column's cells: `values` itself, or with `codes`, the value at each of those indexes."""

    values: Sequence[Any]
    codes: Sequence[int] | None = None

    @property
    def length(self) -> int:
        """The number of cells."""
        return len(self.values if self.codes is None else self.codes)

    def cells(self, start: int = 0, stop: int | None = None) -> Iterable[Any]:
        """The cells in a range of rows."""
        if self.codes is None:
            return self.values[start:stop]
        codes = self.codes[start:stop]
        return itemgetter(*codes)(self.values) if len(codes) > 1 else [self.values[code] for code in codes]


@dataclass(frozen=True, slots=True)
class ColumnTable:
    """A table of scalars, stored by column. It decodes as its `rows`, so the sender never has to build them."""

    columns: dict[str, ColumnValues]

    def rows(self) -> list[dict[str, Any]]:
        """One dict per row. Raises ValueError if the columns differ in length."""
        (count,) = {each.length for each in self.columns.values()} or {0}
        empty = _key_sharing_dict(self.columns) if count > _BLOCK_ROWS else dict.fromkeys(self.columns)
        rows: list[dict[str, Any]] = []
        for start in range(0, count, _BLOCK_ROWS):
            block = list(map(dict.copy, repeat(empty, min(_BLOCK_ROWS, count - start))))
            for name, column in zip(empty, self.columns.values(), strict=True):
                for row, cell in zip(block, column.cells(start, start + _BLOCK_ROWS), strict=True):
                    row[name] = cell
            rows += block
        return rows


def _key_sharing_dict(keys: Collection[str]) -> dict[str, Any]:
    """A dict whose copies share one key table (PEP 412), and so take less than half the memory."""
    owner = type("Row", (), {})
    for _ in range(32):  # CPython reserves less spare room with each instance
        row: dict[str, Any] = vars(owner())
        for key in keys:
            row[sys.intern(key)] = None
    return row


@dataclass(frozen=True, slots=True)
class WireType:
    """Encoding for the instances of one Python class and of its subclasses.

    ``encode`` returns anything that can be encoded, including arrays and other registered instances; ``decode``
    receives it back, with arrays read-only. ``blob`` returns hash and size of the blob that an instance refers to, so
    that a process that forwards an encoded value can forward the blob's bytes too.
    """

    tag: str
    python_type: type
    encode: Callable[[Any], object]
    decode: Callable[[Any], object]
    blob: Callable[[Any], tuple[str, int] | None] | None = None


class Codec:
    """Encodes and decodes values. It holds only the registered types, so one codec serves any number of tasks."""

    def __init__(self, types: Iterable[WireType] = ()) -> None:
        self._by_type: dict[type, WireType] = {}
        self._by_tag: dict[str, WireType] = {}
        self._found: dict[type, WireType | None] = {}
        for wire_type in types:
            self.register(wire_type)

    def register(self, wire_type: WireType) -> None:
        """Register a type; registering it twice is allowed. Raises ValueError if another type uses its tag."""
        other = self._by_tag.setdefault(wire_type.tag, wire_type)
        if other.python_type is not wire_type.python_type:
            raise ValueError(
                f"two types claim the wire tag {wire_type.tag!r}: {other.python_type} and {wire_type.python_type}"
            )
        self._by_type[wire_type.python_type] = wire_type
        self._found.clear()

    def encode(self, value: object) -> tuple[bytes, list[memoryview]]:
        """Return the header and the buffers that belong to it, in order; the buffers are views, not copies.

        Raises:
            CodecError: a type that cannot be encoded, nesting beyond `DEPTH_MAX`, a string that is not valid Unicode.
        """
        header, buffers, _ = self.encode_with_blobs(value)
        return header, buffers

    def encode_with_blobs(self, value: object) -> EncodedValue:
        """As `encode`, with hash and size of the blobs that the value refers to, each once and in order."""
        if type(value) is EncodedValue:
            return value
        encoding = _Encoding(self)
        try:
            try:
                header = _ENCODER.encode(encoding.tree(value, 0))
            except OverflowError:
                encoding = _Encoding(self, wide=True)
                header = _ENCODER.encode(encoding.tree(value, 0))
        except UnicodeEncodeError as error:
            raise CodecError(f"a str cannot be serialized: {error}") from None
        except RecursionError:
            raise CodecError(f"the value is nested deeper than {DEPTH_MAX}") from None
        return EncodedValue(header, encoding.buffers, list(encoding.blobs.items()))

    def decode(self, header: Buffer, buffers: Sequence[Buffer] = (), *, bounded: bool = False) -> Any:
        """Return the value; arrays are read-only views of ``buffers``.

        With `bounded`, the forms in which a few bytes can stand for many are refused.

        Raises:
            CodecError: the bytes are not what `encode` returns, whatever is wrong with them.
        """
        decoding = _BoundedDecoding(self, list(buffers), 0, []) if bounded else _Decoding(self, buffers, 0, [1])
        return _map_errors(decoding.value, header)

    def decode_lone_table(self, header: Buffer, buffers: Sequence[Buffer]) -> ColumnTable | None:
        """Decode a list of one `ColumnTable` without building rows; None for any other value. Raises CodecError."""
        try:
            (only,) = msgspec.msgpack.decode(header, type=tuple[Ext])
        except msgspec.MsgspecError:
            return None
        return _map_errors(_Decoding(self, buffers, 0, []).table, only.data) if only.code == _COLUMNS else None

    def split(self, header: Buffer, count: int) -> list[Any] | None:
        """Decode a list that has no buffers, but leave the collections in it as `EncodedItem`s.

        Returns None for any other value, or if the list has not `count` items. Raises CodecError.
        """
        data = memoryview(header)
        if not data or data[0] not in _LIST_MARKS or _list_header(data)[0] != count:
            return None
        return [_map_errors(self._item, raw) for raw in _map_errors(_RAW_ITEMS.decode, data)]

    def _item(self, raw: msgspec.Raw) -> Any:
        data = memoryview(raw)
        start = _EXTENSION_STARTS.get(data[0], 0)
        code = data[start - 1] if start else 0
        if code == _TUPLES:
            length, first = _list_header(data[start:])
            width, _ = _list_header(data[start + first :])
            return EncodedItem(raw, self, min(len(data), max(length * (1 + width), len(data) // 8)))
        if code == _TUPLE or data[0] in _LIST_MARKS or data[0] in _MAP_MARKS:
            return EncodedItem(raw, self, len(data))
        return self.decode(data)

    def decode_around(self, header: Buffer, buffers: Sequence[Buffer], name: str) -> dict[str, Any]:
        """Decode a dict, leaving the named value (perhaps a million-row table) encoded for forwarding. Raises
        CodecError."""
        try:
            found: dict[str, Any] = msgspec.msgpack.decode(header, type=dict[str, msgspec.Raw])
        except (msgspec.MsgspecError, UnicodeError, RecursionError) as error:
            raise CodecError(f"not an encoded dict: {error}") from None
        return {
            key: UnreadValue(value, buffers) if key == name else self.decode(value, buffers)
            for key, value in found.items()
        }

    def registered(self, python_type: type) -> WireType | None:
        """Return the encoding for instances of ``python_type``, also if a base class is registered."""
        try:
            return self._found[python_type]
        except KeyError:
            found = next((self._by_type[t] for t in python_type.__mro__ if t in self._by_type), None)
            self._found[python_type] = found
            return found

    def tagged(self, tag: str) -> WireType:
        """Return the type with that wire tag. Raises CodecError."""
        try:
            return self._by_tag[tag]
        except KeyError:
            raise CodecError(f"no type is registered for the wire tag {tag!r}") from None


_ENCODER: Final = msgspec.msgpack.Encoder()
_RAW_ITEMS: Final = msgspec.msgpack.Decoder(list[msgspec.Raw])


def _map_errors(decode: Callable[[Any], Any], data: object) -> Any:
    try:
        return decode(data)
    except CodecError:
        raise
    except Exception as error:
        raise CodecError(f"not an encoded value: {type(error).__name__}: {error}") from error


def _type_name(python_type: type) -> str:
    module = python_type.__module__
    return python_type.__qualname__ if module == "builtins" else f"{module}.{python_type.__qualname__}"


def _numpy() -> Any:
    return sys.modules.get("numpy") or importlib.import_module("numpy")


class _Encoding:
    """Encodes one value: the tree for msgspec, the buffers set aside, and the blobs found."""

    __slots__ = ("blobs", "buffers", "codec", "count", "wide")

    def __init__(self, codec: Codec, wide: bool = False) -> None:
        self.codec = codec
        self.count = 0
        self.wide = wide  # check every int: the first attempt found one beyond 64 bits
        self.buffers: list[memoryview] = []
        self.blobs: dict[str, int] = {}

    def tree(self, value: Any, depth: int) -> object:
        kind = type(value)
        if kind in _PLAIN:
            if self.wide and kind is int and not _INT_MIN <= value <= _INT_MAX:
                return Ext(_INT, value.to_bytes(value.bit_length() // 8 + 1, "little", signed=True))
            return value
        if depth > DEPTH_MAX:
            raise CodecError(f"the value is nested deeper than {DEPTH_MAX}")
        self.count += 1
        if self.count > ITEMS_MAX:
            raise CodecError(f"the value holds more than {ITEMS_MAX:,} values other than plain ones")
        if kind is list:
            return self._list(value, depth)
        if kind is tuple:
            flat = not self.wide and set(map(type, value)) <= _PLAIN
            return _extension(_TUPLE, value if flat else self._encode_items(value, depth))
        if kind is dict:
            return self._encode_mapping(value, depth)
        simple = _SIMPLE.get(kind)
        if simple is not None:
            code, write = simple
            return Ext(code, write(value))
        if kind is bytes or kind is bytearray or kind is memoryview:
            return self._encode_bytes(value)
        if kind is PaddedList:
            items = b"".join(map(_ENCODER.encode, self._encode_items(value.items, depth)))
            return msgspec.Raw(b"\xdd" + value.length.to_bytes(4) + items + b"\xc0" * (value.length - len(value.items)))
        if kind is EncodedItem:
            return value.data
        if isinstance(value, LazyValue):
            return self.tree(value.encodable(), depth)
        if kind is ColumnTable:
            return _extension(_COLUMNS, {name: [*map(self._cells, each)] for name, each in value.columns.items()})
        if kind is UnreadValue:
            pieces = value.header if isinstance(value.header, list) else [value.header]
            places = [self._add_buffer(memoryview(piece)) for piece in pieces]
            self.buffers += map(memoryview, value.buffers)
            streamed = [] if value.streamed is None else [value.streamed]
            return _extension(_ENCODED, [places[-1], len(value.buffers), len(places), *streamed])
        numpy = sys.modules.get("numpy")
        if numpy is not None:
            if kind is numpy.ndarray or kind is numpy.memmap:
                return self._array(numpy, value)
            if isinstance(value, numpy.generic):
                return self._encode_scalar(value)
        wire_type = self.codec.registered(kind)
        if wire_type is None:
            raise CodecError(
                f"a value of type {_type_name(kind)} cannot be serialized; return a native type or register it"
            )
        blob = None if wire_type.blob is None else wire_type.blob(value)
        if blob is not None:
            self.blobs[blob[0]] = blob[1]
        return _extension(_REGISTERED, [wire_type.tag, self.tree(wire_type.encode(value), depth + 1)])

    def _list(self, values: list[Any], depth: int) -> object:
        kinds = set(map(type, values))
        if not self.wide and kinds == _ONLY_TUPLES and _are_flat(values):
            return _extension(_TUPLES, values)
        if not self.wide and kinds <= _PLAIN:
            return values
        return self._encode_items(values, depth)

    def _cells(self, cells: Sequence[Any] | None) -> tuple[str, bytes | int] | None:
        """An array's type code (empty for MessagePack), and the data or the index of its buffer."""
        if cells is None:
            return None
        if isinstance(cells, array.array) and cells.typecode in _CELL_TYPES and sys.byteorder == "little":
            code, data = str(cells.typecode), memoryview(cells).cast("B")
        else:
            count = self.count
            code, data = "", memoryview(_ENCODER.encode(self._list(list(cells), 2)))
            self.count = count  # `ITEMS_MAX` applies to each column separately
        return code, bytes(data) if len(data) <= INLINE_BYTES_MAX else self._add_buffer(data)

    def _encode_items(self, values: Sequence[Any], depth: int) -> list[object]:
        tree, plain = self.tree, _PLAIN if not self.wide else _NOTHING
        return [value if type(value) in plain else tree(value, depth + 1) for value in values]

    def _encode_mapping(self, mapping: dict[Any, Any], depth: int) -> object:
        for key in mapping:
            if type(key) is not str:
                raise CodecError(
                    f"a dict with a key of type {_type_name(type(key))} cannot be serialized; keys must be str"
                )
        if not self.wide and set(map(type, mapping.values())) <= _PLAIN:
            return mapping
        tree, plain = self.tree, _PLAIN if not self.wide else _NOTHING
        return {key: value if type(value) in plain else tree(value, depth + 1) for key, value in mapping.items()}

    def _encode_bytes(self, value: bytes | bytearray | memoryview) -> object:
        view = memoryview(value)
        if view.nbytes <= INLINE_BYTES_MAX:
            return bytes(view)
        if not view.c_contiguous:
            view = memoryview(bytes(view))
        return Ext(_BYTES, _ENCODER.encode(self._add_buffer(view.cast("B"))))

    def _array(self, numpy: Any, array: Any) -> object:
        dtype = array.dtype
        if _DTYPE.fullmatch(dtype.str) is None or dtype.itemsize == 0 or dtype.fields is not None:
            raise CodecError(
                f"a numpy array of dtype {dtype} cannot be serialized; use a plain numeric, string or time dtype"
            )
        order = "F" if array.flags.f_contiguous and not array.flags.c_contiguous else "C"
        flat = numpy.ascontiguousarray(array.T if order == "F" else array).reshape(-1).view(numpy.uint8)
        view = memoryview(flat)
        data = bytes(view) if view.nbytes <= INLINE_BYTES_MAX else self._add_buffer(view)
        return Ext(_ARRAY, _ENCODER.encode([dtype.str, array.shape, order, data]))

    def _encode_scalar(self, value: Any) -> object:
        if _DTYPE.fullmatch(value.dtype.str) is None or value.dtype.itemsize == 0 or value.dtype.fields is not None:
            raise CodecError(f"a numpy scalar of dtype {value.dtype} cannot be serialized")
        return Ext(_SCALAR, _ENCODER.encode([value.dtype.str, value.tobytes()]))

    def _add_buffer(self, view: memoryview) -> int:
        self.buffers.append(view)
        return len(self.buffers) - 1


def _extension(code: int, value: object) -> Ext:
    return Ext(code, _ENCODER.encode(value))


def _are_flat(tuples: Iterable[tuple[Any, ...]]) -> bool:
    return _PLAIN.issuperset(map(type, chain.from_iterable(tuples)))


def _datetime_bytes(value: datetime.datetime) -> bytes:
    return value.isoformat().encode()


def _timedelta_bytes(value: datetime.timedelta) -> bytes:
    return _ENCODER.encode((value.days, value.seconds, value.microseconds))


_SIMPLE: Final[dict[type, tuple[int, Callable[[Any], bytes]]]] = {
    Decimal: (_DECIMAL, lambda value: str(value).encode()),
    datetime.datetime: (_DATETIME, _datetime_bytes),
    datetime.timedelta: (_TIMEDELTA, _timedelta_bytes),
    uuid.UUID: (_UUID, lambda value: value.bytes),
}


class _Nested(Exception):  # noqa: N818 - a signal: the tuple holds more than plain scalars
    pass


def _raise_nested(code: int, data: memoryview) -> object:
    raise _Nested


_FLAT_TUPLE: Final = msgspec.msgpack.Decoder(tuple[Any, ...], ext_hook=_raise_nested)
_FLAT_TUPLES: Final = msgspec.msgpack.Decoder(list[tuple[Any, ...]], ext_hook=_raise_nested)


class _Decoding:
    """Decodes one value. Extensions hold MessagePack of their own; ``depth`` counts them, and ``left`` is empty once an
    `UnreadValue` was read."""

    __slots__ = ("buffers", "codec", "depth", "left")

    def __init__(self, codec: Codec, buffers: Sequence[Buffer], depth: int, left: list[int]) -> None:
        self.codec = codec
        self.buffers = buffers
        self.depth = depth
        self.left = left

    def value(self, data: Buffer, **options: Any) -> Any:
        return msgspec.msgpack.decode(data, ext_hook=self.extension, **options)

    def extension(self, code: int, data: memoryview) -> object:
        match code:
            case 1:  # _TUPLE
                try:
                    return _FLAT_TUPLE.decode(data)
                except _Nested:
                    return self._decode_inner(data, tuple[Any, ...])
            case 2:  # _INT
                if len(data) > _INT_BYTES_MAX:
                    raise CodecError("an integer of more than a million bytes")
                return int.from_bytes(data, "little", signed=True)
            case 3:  # _BYTES
                return bytes(self._buffer(self._decode_inner(data, int)))
            case 4:  # _DECIMAL
                return Decimal(str(data, "ascii"))
            case 5:  # _DATETIME
                return datetime.datetime.fromisoformat(str(data, "ascii"))
            case 6:  # _TIMEDELTA
                return datetime.timedelta(*self._decode_inner(data, tuple[int, int, int]))
            case 7:  # _UUID
                return uuid.UUID(bytes=bytes(data))
            case 8:  # _ARRAY
                return self._array(*self._decode_inner(data, tuple[str, tuple[int, ...], str, int | bytes]))
            case 9:  # _SCALAR
                dtype, raw = self._decode_inner(data, tuple[str, bytes])
                return self._array(dtype, (), "C", raw)[()]
            case 10:  # _REGISTERED
                tag, inner = self._decode_inner(data, tuple[str, Any])
                return self.codec.tagged(tag).decode(inner)
            case 11:  # _TUPLES
                return _FLAT_TUPLES.decode(data)
            case 12:  # _ENCODED
                return self._encoded(*self._decode_inner(data, tuple[int, ...]))
            case 13:  # _COLUMNS
                return self.table(data).rows()
        raise CodecError(f"unknown extension {code}")

    def table(self, data: memoryview) -> ColumnTable:
        columns = self._decode_inner(data, dict[str, list[tuple[str, bytes | int] | None]]).items()
        return ColumnTable({name: ColumnValues(*map(self._cells, parts)) for name, parts in columns})

    def _cells(self, part: tuple[str, bytes | int] | None) -> Any:
        if part is None:
            return None
        code, data = part[0], self._buffer(part[1]) if isinstance(part[1], int) else part[1]
        if not code:  # cells cannot refer to buffers, or a few bytes could expand without bound
            return _Decoding(self.codec, (), self.depth + 1, []).value(data, type=list)
        if code not in _CELL_TYPES:
            raise CodecError(f"no column has the type {code!r}")
        if sys.byteorder == "little":
            return memoryview(data).cast("B").cast(code)  # type: ignore[call-overload]
        return struct.unpack(f"<{len(data) // struct.calcsize(code)}{code}", data)

    def _decode_inner(self, data: memoryview, shape: Any) -> Any:
        return self._descend().value(data, type=shape)

    def _descend(self) -> _Decoding:
        if self.depth > DEPTH_MAX:
            raise CodecError(f"nested deeper than {DEPTH_MAX}")
        return type(self)(self.codec, self.buffers, self.depth + 1, self.left)

    def _encoded(self, place: int, count: int, pieces: int = 1, streamed: int | None = None) -> Any:
        if not self.left or count < 0:
            raise CodecError("a value holds more than one that was encoded before")
        self.left.clear()
        inner = self.buffers[place + 1 : place + 1 + count]
        header = self._buffer(place) if pieces == 1 else b"".join(self.buffers[place + 1 - pieces : place + 1])
        decode: Callable[[Any], Any] = _Decoding(self.codec, inner, self.depth + 1, self.left).value
        if streamed is None or header[0] not in _LIST_MARKS:
            return decode(header)
        return [
            ItemStream(_RAW_ITEMS.decode(raw), decode)
            if at == streamed and memoryview(raw)[0] in _LIST_MARKS
            else decode(raw)
            for at, raw in enumerate(_RAW_ITEMS.decode(header))
        ]

    def _buffer(self, index: int) -> Buffer:
        if not 0 <= index < len(self.buffers):
            raise CodecError(f"buffer {index} of {len(self.buffers)} did not arrive")
        return self.buffers[index]

    def _array(self, dtype: str, shape: tuple[int, ...], order: str, data: int | bytes) -> Any:
        numpy = _numpy()
        if _DTYPE.fullmatch(dtype) is None or order not in ("C", "F"):
            raise CodecError(f"no array has dtype {dtype!r} and order {order!r}")
        kind = numpy.dtype(dtype)
        raw = memoryview(self._buffer(data) if isinstance(data, int) else data)
        if min(shape, default=0) < 0 or not kind.itemsize or math.prod(shape) * kind.itemsize != raw.nbytes:
            raise CodecError(f"{raw.nbytes} bytes are not an array of shape {shape} and dtype {dtype}")
        array = numpy.frombuffer(raw.toreadonly(), kind) if raw.nbytes else numpy.empty(0, kind)
        array = array.reshape(shape, order=order)
        array.flags.writeable = False
        return array


class _BoundedDecoding(_Decoding):
    """Reads each buffer once and no `ColumnTable`, so a value grows no faster than its bytes."""

    __slots__ = ()

    def _cells(self, part: tuple[str, bytes | int] | None) -> Any:
        raise CodecError("a table by column is not accepted here")

    def _buffer(self, index: int) -> Buffer:
        assert isinstance(self.buffers, list)
        if not len(buffer := super()._buffer(index)):
            raise CodecError(f"buffer {index} is empty, or is used twice")
        self.buffers[index] = b""
        return buffer
