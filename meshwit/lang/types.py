"""The interface of script types: conversions, text, members, index. Plugins provide the types themselves.

A value is a plain Python object. The checker knows its script type, and values are checked at the borders: parameters,
`Object` variables, results of activities. Two conversions exist. `coerce` takes a value of another type if nothing is
lost. `literal` also takes the written forms: numbers, strings such as `"2025/07/18"`, arrays.
"""

import datetime
import decimal
import uuid
from collections.abc import Callable, Iterable, Mapping
from typing import Any

import msgspec

from meshwit.codec import WireType
from meshwit.lang.equality import values_equal
from meshwit.lang.value_conversion import COLLECTION_ITEMS_MAX as COLLECTION_ITEMS_MAX
from meshwit.lang.value_conversion import is_missing, list_items
from meshwit.lang.value_text import TYPES_OF_RECORDS, quote_text

STRING_CHARS_MAX = 256_000_000

OBJECT = "Object"

_NAMES = {
    datetime.datetime: "DateTime",
    datetime.timedelta: "TimeSpan",
    decimal.Decimal: "Decimal",
    dict: "Map",
    uuid.UUID: "Guid",
}
"""Script names for Python's built-in types."""


class Member(msgspec.Struct, frozen=True):
    """A member `value.Name`: its type, and the function that gets it, which raises ValueError with the reason."""

    type: str
    get: Callable[[Any], object]


class ScriptType:
    """One type of the language. Subclass it, set the attributes, override what differs.

    Attributes:
        name: as scripts write it.
        aliases: other names for it (`Boolean`).
        element: name of the type of its items, for loops and indexes; None if it has no items.
        index: name of the type of what stands in `value[...]`.
        indexed: name of the type of `value[...]`, if it is not that of the items.
        widens_from: names of types whose every value this type holds without loss.
        widens_to: the same relation, declared by the narrower type: an Image is a Blob.
        literal_forms: the form of its literals, for error messages.
        collection: True if `<name>Collection` exists.
        members: the names allowed after a dot.
        wire: the encoding of its values between processes; None for values that the codec knows itself.
        fails_late: a constructor that fails for its literal arguments fails in the run, where `Try` can hold it; the
            checker warns of it. For other types it is an error of the script.
        media: values are blobs, or like them: a result of this type is written to a file.
        holds_any: parts of its values have no declared type, so `adopt` cannot convert them all.
        is_immutable: no code can change its values, so calls share them.
    """

    name: str = ""
    aliases: tuple[str, ...] = ()
    element: str | None = None
    index: str = "Int"
    indexed: str | None = None
    widens_from: frozenset[str] = frozenset()
    widens_to: frozenset[str] = frozenset()
    literal_forms: str = ""
    collection: bool = True
    members: Mapping[str, Member] = {}
    wire: WireType | None = None
    media: bool = False
    fails_late: bool = False
    holds_any: bool = False
    is_immutable: bool = False

    def holds(self, value: object) -> bool:
        """True if `value` is a value of this type as it is."""
        raise NotImplementedError

    def coerce(self, value: object) -> object:
        """The value converted to this type without loss. Raises ValueError with the reason."""
        if self.holds(value):
            return value
        raise ValueError(f"{describe(value)} is not {article(self.name)} {self.name}")

    def holds_all(self, values: list[Any]) -> bool:
        """True if a quick check shows that `adopt` would change none of these values."""
        return False

    def takes_unchanged(self, narrower: str) -> bool:
        """True if each value of a type that this one widens from is a value of this type as it is."""
        return False

    def literal(self, value: object) -> object:
        """The value of a literal (int, float, str, bool or nested lists). Raises ValueError with the reason."""
        return self.coerce(value)

    def adopt(self, value: object, blobs: Any) -> object:
        """The result of an activity as a value of this type. `blobs` stores bytes. Raises ValueError."""
        return self.coerce(value)

    def text(self, value: Any) -> str:
        """The value as `Trace` shows it."""
        return str(value)

    def equals(self, left: Any, right: Any) -> bool:
        """True if two values of this type are equal."""
        return values_equal(left, right)

    def member(self, name: str) -> Member | None:
        """The member `.name`, or None if there is none."""
        return self.members.get(name)

    def item(self, value: Any, index: Any) -> object:
        """The item `value[index]`. Raises IndexError."""
        return value[index]

    def borrowed_item(self, value: Any, index: Any) -> object:
        """As `item`, for one that is dropped at once, as the row in `m[i][j]`: it may share memory with the value."""
        return self.item(value, index)

    def items(self, value: Any) -> Iterable[object]:
        """The items that `ForEach` goes through."""
        return value  # type: ignore[no-any-return]

    def __repr__(self) -> str:
        return f"<type {self.name}>"


class CollectionType(ScriptType):
    """`<element>Collection`: a list of values of one type. NULL may stand for an item that was skipped."""

    collection = False

    def __init__(self, element: ScriptType) -> None:
        self.name = f"{element.name}Collection"
        self.aliases = tuple(f"{alias}Collection" for alias in element.aliases)
        self.element = element.name
        self.element_type = element
        self.widens_from = frozenset(f"{name}Collection" for name in element.widens_from)
        self.widens_to = frozenset(f"{name}Collection" for name in element.widens_to)
        self.literal_forms = "an array"
        self.media = element.media
        self.holds_any = element.holds_any
        self.members = {"Count": Member("Int", len)}

    def holds(self, value: object) -> bool:
        if type(value) is not list:
            return False
        holds = self.element_type.holds
        return all(item is None or holds(item) for item in value)

    def coerce(self, value: object) -> object:
        if type(value) is list and len(value) <= COLLECTION_ITEMS_MAX and self.element_type.holds_all(value):
            return value.copy()
        return self._convert_items(value, self.element_type.coerce)

    def takes_unchanged(self, narrower: str) -> bool:
        return narrower in self.widens_from and self.element_type.takes_unchanged(narrower.removesuffix("Collection"))

    def literal(self, value: object) -> object:
        return self._convert_items(value, self.element_type.literal)

    def adopt(self, value: object, blobs: Any) -> object:
        if type(value) is list and len(value) <= COLLECTION_ITEMS_MAX and self.element_type.holds_all(value):
            return value.copy()
        adopt = self.element_type.adopt
        return self._convert_items(value, lambda item: None if is_missing(item) else adopt(item, blobs))

    def _convert_items(self, value: object, convert: Callable[[object], object]) -> object:
        if (items := list_items(value)) is None:
            raise ValueError(f"{describe(value)} is not {article(self.name)} {self.name}: an array is needed")
        result: list[object] = []
        for position, item in enumerate(items):
            try:
                result.append(None if item is None else convert(item))
            except ValueError as reason:
                raise ValueError(f"item {position}: {reason}") from None
        return result

    def equals(self, left: Any, right: Any) -> bool:
        equal = self.element_type.equals
        if type(self.element_type).equals is ScriptType.equals:
            return values_equal(left, right)
        return len(left) == len(right) and all(
            one is other or (one is not None and other is not None and equal(one, other))
            for one, other in zip(left, right, strict=True)
        )

    def text(self, value: Any) -> str:
        return "[" + ", ".join(quote_text(item, self.element_type) for item in value) + "]"


def describe(value: object) -> str:
    """The value for an error message: its kind and, if short, its text."""
    if value is None:
        return "NULL"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, str):
        return f'the string "{value}"' if len(value) <= 40 else f'the string "{value[:37]}..."'
    if isinstance(value, int) and abs(value) >= 10**40:
        return f"a number of about {int(value.bit_length() * 0.30103) + 1} digits"
    if isinstance(value, (int, float)):
        return repr(value) if abs(value) < 1e40 else f"{value:.3e}"
    if isinstance(value, (list, tuple)):
        kind = "an array" if isinstance(value, list) else "a tuple"
        return f"{kind} of {len(value)} items"
    if type(value) in TYPES_OF_RECORDS:
        name = TYPES_OF_RECORDS[type(value)].name
        return f"{article(name)} {name}"
    if isinstance(value, datetime.datetime) and value.tzinfo is not None:
        return "a DateTimeOffset"
    known = _NAMES.get(type(value)) or {1: "Vector", 2: "Matrix"}.get(getattr(value, "ndim", 0))
    return f"{article(known)} {known}" if known else f"a value of type {type(value).__name__}"


def article(noun: str) -> str:
    """The article before a noun: `a` or `an`."""
    return "an" if noun[:1] in "AEIOaeio" else "a"
