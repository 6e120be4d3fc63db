"""Finds out exactly whether a value would be pickled as before, in a fraction of the time that pickling takes.

A **probe** is a pickle that leaves out the bulk of a value, which is compared in other ways:

- The bytes of an array are compared with their place in the earlier pickle.
- A long container of built-in types is unchanged if each container in it holds the very same objects. Equality would
  not do, since 1 equals `True`, and 0.0 equals -0.0.
"""

import hashlib
import mmap
import operator
import pickle
from collections import OrderedDict, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, compress
from typing import Any, BinaryIO, Final

from meshwit.pycall.pickling.fixed_types import FIXED

BULK_BYTES_MIN: Final = 64 * 1024
LONG_MIN: Final = 1000
"""A container of this length is watched. If lower, namespaces count too, whose members the pickler creates anew."""
PLAIN_LONG_MIN: Final = 16
"""The same for one that holds only built-in types. If lower, the pickler's own tuples count too."""
OBJECTS_MAX: Final = 100_000
"""With more objects outside such containers, a probe takes about as long as a pickle."""
_COMPARED_BYTES: Final = 256 * 1024
_MUTABLE: Final = frozenset({list, dict, set})
_CONTAINERS: Final = _MUTABLE | {tuple, frozenset}
_PLAIN: Final = FIXED | _CONTAINERS
_ROOTS: Final = _CONTAINERS | {defaultdict, OrderedDict}


class TooManyObjectsError(Exception):
    """A value has more than `OBJECTS_MAX`."""


def _list_members(containers: Iterable[Any], mappings: Iterable[Any]) -> Iterator[Any]:
    """The `mappings` are among the `containers`, where they yield their keys."""
    return chain(chain.from_iterable(containers), chain.from_iterable(map(operator.methodcaller("values"), mappings)))


def _list_own_members(container: Any) -> Iterator[Any]:
    return _list_members([container], [container] if isinstance(container, dict) else [])


def _select(values: Sequence[Any], kinds: Iterable[type]) -> list[Any]:
    wanted = frozenset(kinds)
    return list(compress(values, map(wanted.__contains__, map(type, values)))) if wanted else []


class _ContainerWatch:
    """What a container and those within it hold. It keeps those objects, so that no other gets their ids.

    Attributes:
        inner: the mutable containers within it, by id.
        others: its members of other than built-in types, which must be compared by their pickles.
    """

    def __init__(self, root: Any) -> None:
        self._top = level = list(_list_own_members(root))
        self.inner: dict[int, Any] = {}
        self.others: list[Any] = []
        while not (kinds := set(map(type, level))) <= FIXED:
            self.others += _select(level, kinds - _PLAIN)
            mutable, fixed = _select(level, kinds & _MUTABLE), _select(level, kinds & (_CONTAINERS - _MUTABLE))
            new = {id(each): each for each in mutable if id(each) not in self.inner}
            self.inner |= new
            distinct = dict(zip(map(id, fixed), fixed, strict=True)).values()
            level = list(_list_members(chain(new.values(), distinct), _select(list(new.values()), [dict])))
        self._mappings = _select(list(self.inner.values()), [dict])
        self._lengths = list(map(len, self.inner.values()))
        self._members = list(_list_members(self.inner.values(), self._mappings))

    def matches(self, root: Any) -> bool:
        """Whether a container holds the same. It may be another one, since `__reduce__` often makes a new list."""
        return (
            len(root) * (2 if isinstance(root, dict) else 1) == len(self._top)
            and all(map(operator.is_, _list_own_members(root), self._top))
            and list(map(len, self.inner.values())) == self._lengths
            and all(map(operator.is_, _list_members(self.inner.values(), self._mappings), self._members))
        )


class ValueProbe:
    """The state of a value at one moment.

    Args:
        dumps: pickles the value with a `buffer_callback` and a `persistent_id`.
        earlier: what is unchanged since that probe need not be examined again.

    Raises:
        Exception: the errors of pickling, and TooManyObjectsError.
    """

    def __init__(self, dumps: Callable[..., bytes], earlier: ValueProbe | None) -> None:
        self._known: list[_ContainerWatch] = earlier._watches if earlier else []
        self._watches: list[_ContainerWatch] = []
        self._texts: list[str | bytes] = []
        self._buffers: list[memoryview] = []
        self._places: list[tuple[int, int]] = []
        self._roots: dict[int, int] = {}
        self._seen: list[Any] = []
        self._count = 0
        head = dumps(buffer_callback=self._take_buffer, persistent_id=self._take_object)
        self._digest = hashlib.blake2b(head).digest()
        # A task that changes a container would notice if it were no longer part of a watched one, or had become that.
        seen = set(map(id, self._seen))
        shared = {found for watch in self._watches for found in watch.inner.keys() & seen}
        self._shared = [(place, id(each)) for place, each in enumerate(self._seen) if id(each) in shared]
        self._known, self._seen = [], []

    def _take_buffer(self, buffer: pickle.PickleBuffer) -> bool:
        if (raw := buffer.raw()).nbytes < BULK_BYTES_MIN:
            return True
        self._buffers.append(raw)
        return False

    def _take_object(self, value: Any) -> tuple[Any, ...] | None:
        self._count += 1
        if self._count > OBJECTS_MAX:
            raise TooManyObjectsError
        kind = type(value)
        if (kind is str or kind is bytes) and len(value) >= BULK_BYTES_MIN:
            self._texts.append(value)
            return (kind,)
        if kind not in _ROOTS:
            return None
        self._seen.append(value)
        if id(value) in self._roots:
            return (self._roots[id(value)],)
        if len(value) < PLAIN_LONG_MIN:
            return None
        if len(value) < LONG_MIN and not _PLAIN.issuperset(map(type, _list_own_members(value))):
            return None
        place = self._roots[id(value)] = len(self._watches)
        is_known = place < len(self._known) and self._known[place].matches(value)
        self._watches.append(watch := self._known[place] if is_known else _ContainerWatch(value))
        return kind, getattr(value, "default_factory", None), getattr(value, "__dict__", None), *watch.others

    def matches(self, earlier: ValueProbe, stored: BinaryIO) -> bool:
        """Whether the value is as in an earlier probe, which was bound to this file. Raises OSError."""
        return (
            (self._digest, self._shared, self._watches) == (earlier._digest, earlier._shared, earlier._watches)
            and self._texts == earlier._texts
            and list(map(len, self._buffers)) == [size for _, size in earlier._places]
            and all(_has_bytes(stored, at, raw) for (at, _), raw in zip(earlier._places, self._buffers, strict=True))
        )

    def bind(self, stored: BinaryIO) -> bool:
        """Find the arrays in the full pickle that was made after this probe. Returns whether it has them all."""
        buffers, self._buffers, start = self._buffers, [], 0
        with mmap.mmap(stored.fileno(), 0, access=mmap.ACCESS_READ) as content:
            for raw in buffers:
                is_short = raw.readonly and raw.nbytes < 2**32
                mark = raw.nbytes.to_bytes(4 if is_short else 8, "little")  # pickle writes the length first
                found = content.find(mark + raw[:64], start)
                if found < 0 or not _has_bytes(stored, found + len(mark), raw):
                    return False
                self._places.append((found + len(mark), raw.nbytes))
                start = found + len(mark) + raw.nbytes
        return True


def _has_bytes(file: Any, offset: int, data: memoryview) -> bool:
    file.seek(offset)
    piece = bytearray(_COMPARED_BYTES)  # unlike a memoryview, it is compared by `memcmp`
    for start in range(0, len(data), _COMPARED_BYTES):
        del piece[len(data) - start :]
        if file.readinto(piece) != len(piece) or piece != data[start : start + len(piece)]:
            return False
    return True
