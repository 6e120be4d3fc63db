"""Script values that keep a compact form until something needs them as Python objects.

A lazy value holds no files. It may be a whole variable, result or argument, but never part of an ordinary value.
"""

import copy
from collections.abc import Iterator, Sequence
from functools import cached_property
from typing import Any, ClassVar, Final

ITEMS_KEPT: Final = 1000
"""Items kept per value in a brief outcome, across all depths; more than any line can show."""


class LazyValue:
    """Stands for a list or a tuple. Iterating or indexing builds it.

    Attributes:
        types: script types to which it converts unchanged.
        items_max: a bound on the items in the built value, as a job's limit counts them; set for results of tasks.
    """

    types: ClassVar[frozenset[str]] = frozenset(("Object", "Array"))
    items_max = 0

    @cached_property
    def value(self) -> Any:
        """The ordinary value. Raises ValueError if a worker has sent a damaged result."""
        return self.head(len(self))

    def head(self, count: int) -> Any:
        """Build only the first items."""
        raise NotImplementedError

    def preview(self, count: int) -> Any:
        """A value that equals this one in its first `count` items, at any depth in display order."""
        return self.head(count)

    def lazy_items(self) -> Sequence[Any]:
        """The items, which may be lazy themselves."""
        items: Sequence[Any] = self.value
        return items

    def select(self, positions: Sequence[int]) -> Any:
        """The list of the items at these distinct positions, lazy if possible."""
        return list(map(self.value.__getitem__, positions))

    def copy(self) -> LazyValue:
        """A lazy value that builds a separate list."""
        other = copy.copy(self)
        vars(other).pop("value", None)
        return other

    def members(self) -> dict[str, Any]:
        """The members that are known without building the value."""
        return {"Count": len(self)}

    def encodable(self) -> Any:
        """What the codec writes in its place."""
        return self.value

    def __len__(self) -> int:
        raise NotImplementedError

    def __iter__(self) -> Iterator[Any]:
        items: list[Any] = self.value
        return iter(items)

    def __getitem__(self, position: Any) -> Any:
        return self.value[position]


def materialize(value: Any) -> Any:
    """The ordinary form of any value."""
    return value.value if isinstance(value, LazyValue) else value


class PaddedList(LazyValue):
    """A list in which NULL follows the given items."""

    def __init__(self, items: list[Any], length: int) -> None:
        self.items = items
        self.length = length

    def __len__(self) -> int:
        return self.length

    def head(self, count: int) -> Any:
        padded: list[Any] = [None] * min(count, self.length)
        padded[: len(self.items)] = self.items[:count]
        return padded


def abbreviate(value: LazyValue) -> Any:
    """The value for display, perhaps lazy: it keeps its length, but NULL stands for its later items."""
    shown = value.preview(ITEMS_KEPT)
    return shown if type(shown) is tuple else PaddedList(shown, len(value))
