"""Value sizes for job limits: collections and strings in items, arrays in bytes."""

from collections.abc import Collection
from typing import Any, Final, NamedTuple

import msgspec

from meshwit.lang.limits import JobLimits
from meshwit.lang.value_files import sample_rows
from meshwit.model.lazy_values import LazyValue

SMALL_TYPES: Final = frozenset({type(None), bool, int, float})
PLAIN_TYPES: Final = SMALL_TYPES | {str}
LARGE_ITEMS: Final = 20_000
_TUPLES_MIN: Final = 16
_BYTES_PER_ITEM: Final = 200
CHARACTERS_PER_ITEM: Final = 16
"""An item of a collection takes about 36 bytes, a character 1 to 4."""


class ValueSize(NamedTuple):
    """The size of some values."""

    items: int = 0
    array_bytes: int = 0

    def plus(self, other: ValueSize) -> ValueSize:
        """The size of both."""
        return ValueSize(self.items + other.items, self.array_bytes + other.array_bytes)

    def minus(self, other: ValueSize) -> ValueSize:
        """The size without some of the values."""
        return ValueSize(self.items - other.items, self.array_bytes - other.array_bytes)

    def refusal(self, limits: JobLimits) -> str:
        """The reason why a job may not hold so much; empty if it may."""
        if self.items > limits.items_held:
            limit = f"{limits.items_held:,} values"
        elif self.array_bytes > limits.array_bytes:
            limit = f"{limits.array_bytes / 2**30:.1f} GiB of matrices and bytes"
        else:
            return ""
        advice = "keep less in variables, or let activities put it into files"
        return f"the job holds more than {limit} at its leader: {advice}"


NO_SIZE: Final = ValueSize()


def shallow_bytes(value: Any) -> int:
    """The bytes of an array; 0 for other values."""
    size = len(value) if type(value) is bytes else getattr(value, "nbytes", 0)
    return size if type(size) is int else 0


def shallow_items(value: Any) -> int:
    """The shallow item count of a collection or string."""
    kind = type(value)
    if kind is str:
        return len(value) // CHARACTERS_PER_ITEM
    return len(value) if kind is list or kind is tuple or kind is dict or isinstance(value, LazyValue) else 0


def size_of(values: Any, *, sampled: bool = False) -> ValueSize:
    """The size of all values with what they contain, each counted once. Builds lazy values.

    With `sampled`, a large table is estimated from some of its rows; use it for new values, which share no rows.
    """
    total = array_bytes = 0
    seen: set[int] = set()
    pending = [values]
    while pending:
        for element in pending.pop():
            size = shallow_items(element)
            if size and isinstance(element, LazyValue):
                element = element.value
            value, length = (element, 0) if size or type(element) in PLAIN_TYPES else _owner_of(element)
            if not (size or length) or id(value) in seen:
                continue
            seen.add(id(value))
            total += size
            array_bytes += length
            parts = value.values() if type(value) is dict else value
            if sampled and size >= LARGE_ITEMS and (rows := sample_rows(value)):
                total += size_of(rows).items * size // len(rows)
            elif sampled and size >= _TUPLES_MIN and (width := _tuple_width(value)):
                total += width * size
            elif size and type(value) is not str and not _has_only_small_items(parts):
                pending.append(parts)
    return ValueSize(total, array_bytes)


def _tuple_width(value: Any) -> int:
    """The items of each tuple in a list, if its first, middle and last are equally long and small; otherwise 0."""
    if type(value) is not list or type(first := value[0]) is not tuple:
        return 0
    for row in (first, value[len(value) // 2], value[-1]):
        if type(row) is not tuple or len(row) != len(first):
            return 0
        for cell in row:
            if type(cell) not in SMALL_TYPES and (type(cell) is not str or len(cell) > 4 * CHARACTERS_PER_ITEM):
                return 0
    return len(first)


def _owner_of(value: Any) -> tuple[Any, int]:
    """The array that a view keeps in memory, else the value itself; with its bytes."""
    length = shallow_bytes(value)
    base = getattr(value, "base", None) if length else None
    return (base, shallow_bytes(base)) if type(base) is type(value) else (value, length)


def _has_only_small_items(values: Collection[Any]) -> bool:
    """True if a collection holds only numbers or short strings: nothing larger than itself."""
    types = set(map(type, values))
    return types <= SMALL_TYPES or (types == {str} and sum(map(len, values)) <= CHARACTERS_PER_ITEM * len(values))


def is_large(value: Any) -> bool:
    """True if encoding the value takes more than about 20 ms. The check itself takes bounded time."""
    items, size = extent(value, LARGE_ITEMS)
    return items + size // _BYTES_PER_ITEM >= LARGE_ITEMS


def extent(value: Any, enough: int) -> tuple[int, int]:
    """Count the items in a value, and the length of its strings, bytes and arrays. Stops beyond `enough` items."""
    items, size = 1, 0
    pending: list[Collection[Any]] = [[value]]
    while pending and items <= enough:
        for element in pending.pop():
            if isinstance(element, msgspec.Struct):
                element = msgspec.structs.astuple(element)
            kind = type(element)
            if kind is list or kind is tuple or kind is dict:
                items += len(element)
                pending.append(element.values() if kind is dict else element)
            elif isinstance(element, LazyValue):
                items += enough
            elif kind not in SMALL_TYPES:
                size += len(element) if kind is str else shallow_bytes(element)
    return items, size
