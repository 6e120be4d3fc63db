"""The script types Bool, String, Guid, Color, Object, Tuple, Array and Blob."""

import operator
import re
import uuid
from collections.abc import Iterator
from itertools import chain
from typing import Any

import msgspec

from meshwit.blob import Blob, size_text
from meshwit.codec import WireType
from meshwit.lang.exception_messages import NullValueError
from meshwit.lang.offer import Operator
from meshwit.lang.types import COLLECTION_ITEMS_MAX, STRING_CHARS_MAX, Member, ScriptType, article, describe
from meshwit.lang.value_conversion import convert_scalar, list_items
from meshwit.lang.value_files import are_plain
from meshwit.lang.value_text import text_of
from meshwit.plugins.variables.maps import MapType, merge_maps, named_value
from meshwit.plugins.variables.numbers import comparisons


class BoolType(ScriptType):
    """`true` or `false`."""

    name = "Bool"
    is_immutable = True
    aliases = ("Boolean",)
    literal_forms = "true or false"

    def holds(self, value: object) -> bool:
        return isinstance(value, bool)

    def adopt(self, value: object, blobs: Any) -> object:
        return self.coerce(convert_scalar(value))

    def text(self, value: Any) -> str:
        return text_of(value)


class StringType(ScriptType):
    """Text."""

    name = "String"
    is_immutable = True
    element = "String"
    literal_forms = 'text in double quotes, "..."'
    members = {"Length": Member("Int", len)}

    def holds(self, value: object) -> bool:
        return isinstance(value, str)

    def coerce(self, value: object) -> object:
        if isinstance(value, str):
            check_length(len(value))
        return super().coerce(value)

    def adopt(self, value: object, blobs: Any) -> object:
        return self.coerce(convert_scalar(value))


class GuidType(ScriptType):
    """A 128-bit identifier."""

    name = "Guid"
    is_immutable = True
    literal_forms = 'a string such as "0f8fad5b-d9cb-469f-a165-70867728950e"'

    def holds(self, value: object) -> bool:
        return isinstance(value, uuid.UUID)

    def adopt(self, value: object, blobs: Any) -> object:
        return self.coerce(convert_scalar(value))

    def literal(self, value: object) -> object:
        if not isinstance(value, str):
            return self.coerce(value)
        try:
            return uuid.UUID(value.strip())
        except ValueError:
            raise ValueError(
                f'"{value}" is not a Guid: write 32 hex digits, with or without hyphens and braces'
            ) from None


class Color(msgspec.Struct, frozen=True, order=True):
    """A colour: red, green, blue and alpha, 0 to 255 each."""

    r: int
    g: int
    b: int
    a: int = 255

    def __str__(self) -> str:
        alpha = "" if self.a == 255 else f"{self.a:02X}"
        return f"#{alpha}{self.r:02X}{self.g:02X}{self.b:02X}"


class ColorType(ScriptType):
    """A colour with transparency."""

    name = "Color"
    literal_forms = '"#RRGGBB" or "#AARRGGBB"'
    members = {letter: Member("Int", operator.attrgetter(letter.lower())) for letter in "RGBA"}
    wire = WireType("Color", Color, lambda value: [value.r, value.g, value.b, value.a], lambda data: Color(*data))

    def holds(self, value: object) -> bool:
        return isinstance(value, Color)

    def literal(self, value: object) -> object:
        if not isinstance(value, str):
            return self.coerce(value)
        if not re.fullmatch(r"#(?:[0-9A-Fa-f]{2}){3,4}", value):
            raise ValueError(f'"{value}" is not a colour: write "#RRGGBB" or "#AARRGGBB"')
        parts = [int(value[at : at + 2], 16) for at in range(1, len(value), 2)]
        alpha = parts.pop(0) if len(parts) == 4 else 255
        red, green, blue = parts
        return Color(red, green, blue, alpha)


class ObjectType(ScriptType):
    """Any value. Operations on it are checked while the job runs."""

    name = "Object"
    holds_any = True
    element = "Object"
    index = "Object"
    literal_forms = "any value"

    def holds(self, value: object) -> bool:
        return True

    def adopt(self, value: object, blobs: Any) -> object:
        return convert_scalar(value)

    def text(self, value: Any) -> str:
        return text_of(value)

    def item(self, value: Any, index: Any) -> object:
        """Converts it, since the value may be a numpy array that is neither a Vector nor a Matrix."""
        return convert_scalar(value[index])

    def member(self, name: str) -> Member | None:
        """The value under that name in a map."""
        return Member("Object", lambda value: named_value(value, name))


_ITEM = re.compile(r"Item([1-9]\d{0,3})")


class TupleType(ScriptType):
    """A few values of any types, available as `t.Item1`, `t.Item2` and so on."""

    name = "Tuple"
    holds_any = True
    element = "Object"
    literal_forms = "Tuple(...)"
    members = {"Count": Member("Int", len)}

    def holds(self, value: object) -> bool:
        return isinstance(value, tuple)

    def holds_all(self, values: list[Any]) -> bool:
        return set(map(type, values)) == {tuple} and are_plain(chain.from_iterable(values))

    def coerce(self, value: object) -> object:
        return tuple(value) if isinstance(value, list) else super().coerce(value)

    def literal(self, value: object) -> object:
        return self.coerce(value)

    def adopt(self, value: object, blobs: Any) -> object:
        items = list_items(value)
        return self.coerce(value) if items is None else tuple(map(convert_scalar, items))

    def member(self, name: str) -> Member | None:
        found = _ITEM.fullmatch(name)
        if found is None:
            return self.members.get(name)
        position = int(found[1]) - 1

        def get(value: tuple[Any, ...]) -> object:
            if position >= len(value):
                raise ValueError(f"a tuple of {len(value)} has no {name}")
            return value[position]

        return Member("Object", get)

    def text(self, value: Any) -> str:
        return text_of(value)


class ArrayType(ScriptType):
    """Any number of values of any types."""

    name = "Array"
    holds_any = True
    aliases = ("Results",)
    collection = False
    element = "Object"
    literal_forms = '[1, "a", [2.0]]'
    members = {"Count": Member("Int", len)}

    def holds(self, value: object) -> bool:
        return type(value) is list

    def literal(self, value: object) -> object:
        return self.adopt(value, None)

    def adopt(self, value: object, blobs: Any) -> object:
        items = list_items(value)
        return self.coerce(value) if items is None else list(map(convert_scalar, items))

    def text(self, value: Any) -> str:
        return text_of(value)


class BlobType(ScriptType):
    """Bytes stored by the mesh. `media_prefix` restricts it to one kind, such as images."""

    name = "Blob"
    is_immutable = True
    literal_forms = "a file's path on the command line"
    media = True
    media_prefix = ""
    members = {
        "Size": Member("Long", lambda value: value.size),
        "Hash": Member("String", lambda value: value.hash),
        "MediaType": Member("String", lambda value: value.media_type),
    }
    natural_media_type = "application/octet-stream"

    def holds(self, value: object) -> bool:
        return isinstance(value, Blob) and value.media_type.startswith(self.media_prefix)

    def coerce(self, value: object) -> object:
        if isinstance(value, Blob) and not self.holds(value):
            raise ValueError(f"a blob of type {value.media_type} is not {article(self.name)} {self.name}")
        return super().coerce(value)

    def adopt(self, value: object, blobs: Any) -> object:
        if isinstance(value, (bytes, bytearray, memoryview)):
            if blobs is None:
                raise ValueError(f"an inline activity cannot store bytes as {article(self.name)} {self.name}")
            return blobs.put(value, self.natural_media_type)
        return self.coerce(value)

    def text(self, value: Any) -> str:
        return f"{self.name} {value.hash[:10]} ({value.media_type}, {size_text(value.size)})"


SIMPLE: tuple[ScriptType, ...] = (
    BoolType(),
    StringType(),
    GuidType(),
    ColorType(),
    TupleType(),
    ArrayType(),
    MapType(),
    BlobType(),
    ObjectType(),
)


def check_length(characters: int) -> None:
    """Raise ValueError if the length exceeds the String limit."""
    if characters > STRING_CHARS_MAX:
        raise ValueError(f"a string of {characters:,} characters is too long: at most {STRING_CHARS_MAX:,} are allowed")


def _join_strings(left: str, right: str) -> str:
    check_length(len(left) + len(right))
    return left + right


def _join_items(left: list[Any], right: list[Any]) -> list[Any]:
    if len(left) + len(right) > COLLECTION_ITEMS_MAX:
        raise ValueError(f"a collection holds at most {COLLECTION_ITEMS_MAX:,} items")
    return left + right


def simple_operators() -> Iterator[Operator]:
    """String ordering and concatenation, collection concatenation, and `!`."""
    yield from comparisons("String")
    yield Operator("+", "String", "String", "String", _join_strings)
    yield Operator("+", "String", "Object", "String", lambda left, right: _join_strings(left, text_of(right)))
    yield Operator("+", "Object", "String", "String", lambda left, right: _join_strings(text_of(left), right))
    yield Operator("+", "Array", "Array", "Array", _join_items)
    yield Operator("+", "Map", "Map", "Map", merge_maps)
    yield Operator("!", "", "Bool", "Bool", lambda _, right: _negate(right))


def _negate(value: bool | None) -> bool:
    if value is None:
        raise NullValueError("NULL is neither true nor false")
    return not value


def text_argument(value: object) -> str:
    """The result of `String(x)`: the text of any value."""
    if value is None:
        raise ValueError(f"{describe(value)} has no text")
    return text_of(value)
