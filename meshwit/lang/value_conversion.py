"""Converts the values of Python programs to those of scripts: results of activities, and parameters of jobs.

numpy and pandas are recognized without importing them, since a value of theirs implies that they are loaded. Whatever
has no counterpart stays as it is, so that the declared type or the codec can refuse it by name.
"""

import copy
import datetime
import io
import math
import sys
import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Set, ValuesView
from contextlib import suppress
from decimal import Decimal
from itertools import chain, islice
from typing import Any, Final

import msgspec

from meshwit.blob import Blob
from meshwit.codec import DEPTH_MAX, ITEMS_MAX, WireType
from meshwit.lang.value_files import SCALAR_TYPES, are_plain
from meshwit.lang.value_text import TYPES_OF_RECORDS
from meshwit.model.activity_warnings import warn

COLLECTION_ITEMS_MAX: Final = 10_000_000

WIRE_TYPES: Final[dict[type, WireType]] = {}
"""The encodings that the controllers of this process declare. Their classes are script values as they are."""

_COPIED_BYTES_MAX: Final = 1024 * 1024
"""Smaller arrays are copied, since an activity may fill the same one in its next call, before this result is sent."""
_BASES: Final[dict[type, Callable[[Any], object]]] = {
    str: str.__str__,
    int: int.__int__,
    float: float.__float__,
    bytes: bytes,
    bytearray: bytes,
    Decimal: Decimal,
    uuid.UUID: lambda value: uuid.UUID(bytes=value.bytes),
    datetime.datetime: lambda value: datetime.datetime.combine(value.date(), value.timetz()),
    datetime.date: lambda value: datetime.datetime(value.year, value.month, value.day),
    datetime.timedelta: lambda value: datetime.timedelta(value.days, value.seconds, value.microseconds),
}
"""For each class, the function that turns its instances and those of its subclasses into script values."""
_NUMPY_NUMBERS: Final = frozenset(("float64", "float32", "int64", "int32"))
_GAPS: Final = frozenset(("NaTType", "NAType", "MaskedConstant"))
IMMUTABLE_TYPES: Final = SCALAR_TYPES | {bytes, memoryview, uuid.UUID, Blob}
"""The classes whose values need neither conversion nor copying."""


def are_immutable(values: Iterable[Any]) -> bool:
    """Whether all values are of `IMMUTABLE_TYPES`."""
    return IMMUTABLE_TYPES.issuperset(map(type, values))


def are_flat(items: Iterable[Any], kinds: Set[type]) -> bool:
    """Whether items of these classes are all immutable, or all tuples of immutable values."""
    return kinds <= IMMUTABLE_TYPES or (kinds == {tuple} and are_immutable(chain.from_iterable(items)))


def check_nesting(subject: str, depth: int, collections: int) -> None:
    """Raise ValueError for a value that is too deep, or has too many collections, to be sent."""
    if depth > DEPTH_MAX or collections > ITEMS_MAX:
        raise ValueError(f"{subject} is nested deeper than {DEPTH_MAX}, or has over {ITEMS_MAX:,} collections")


def find_wire_type(kind: type) -> WireType | None:
    """Return the encoding that a controller declares for a class or for one of its bases."""
    return next((WIRE_TYPES[each] for each in kind.__mro__ if each in WIRE_TYPES), None)


def is_instance(value: object, name: str) -> bool:
    """Whether a value belongs to a class such as `pandas.Series`. Imports nothing."""
    module, _, attribute = name.rpartition(".")
    return module in sys.modules and isinstance(value, getattr(sys.modules[module], attribute, ()))


def convert_scalar(value: Any) -> Any:
    """Return the script value for a number, string, date or the like; any other value unchanged."""
    kind = type(value)
    if kind in IMMUTABLE_TYPES or kind is list or kind is dict or kind is tuple:
        return value
    if kind.__name__ in _NUMPY_NUMBERS and kind.__module__ == "numpy":  # the usual case, in a tenth of the time
        return value.item()
    if find_wire_type(kind) is not None:
        return value
    if is_instance(value, "numpy.generic") or (is_instance(value, "numpy.ndarray") and not value.ndim):
        return _convert_numpy_scalar(value)
    if kind.__module__.startswith("pandas"):
        if is_missing(value):
            return None
        if kind.__name__ in ("Period", "Interval"):
            return str(value)
        if kind.__name__ in ("Timestamp", "Timedelta") and value.asm8 != value.asm8.astype(_microseconds(value.asm8)):
            _warn_of_nanoseconds()
    convert = next((_BASES[each] for each in kind.__mro__ if each in _BASES), None)
    return value if convert is None else convert(value)


def is_missing(value: Any) -> bool:
    """Whether a value is one with which numpy or pandas marks a gap, other than `nan`, which is a Double."""
    name = type(value).__name__
    return name in _GAPS or (name in ("datetime64", "timedelta64") and value.item() is None)


def _convert_numpy_scalar(value: Any) -> Any:
    if is_missing(value := value[()] if is_instance(value, "numpy.ndarray") else value):
        return None
    if not is_instance(value, "numpy.generic"):  # the content of an array of objects
        return convert_scalar(value)
    if value.dtype.kind in "Mm":
        exact, value = value, value.astype(_microseconds(value))  # a finer one would become a number
        if isinstance(value.item(), int):
            raise ValueError(f"{exact} is beyond the range of dates and time spans")
        if value != exact:
            _warn_of_nanoseconds()
    return plain if type(plain := value.item()) in IMMUTABLE_TYPES else value


def _microseconds(value: Any) -> str:
    return f"{value.dtype.kind}8[us]"


def _warn_of_nanoseconds() -> None:
    warn("quality-lost", "a date or time span lost its nanoseconds, since scripts count in microseconds")


def list_items(value: Any) -> list[Any] | None:
    """Return the items of a collection, or the rows of a DataFrame, still to be converted. Raises ValueError.

    Returns None for anything else, including strings and maps.
    """
    if isinstance(value, (str, bytes, Mapping)) or not isinstance(value, Iterable) or getattr(value, "ndim", 1) == 0:
        return None
    items = list(islice(_iterate(value), COLLECTION_ITEMS_MAX + 1))
    if len(items) > COLLECTION_ITEMS_MAX:
        raise ValueError(f"a collection holds at most {COLLECTION_ITEMS_MAX:,} items")
    return items


def _iterate(value: Any) -> Any:
    if type(value) is list:
        return value
    if is_instance(value, "pandas.DataFrame"):
        if not _has_labels(value):
            _warn_of_row_numbers(value)
        return list_rows(value)
    if is_pandas(value) and value.dtype.kind != "f":
        return (None if is_nan(item) else item for item in value)
    if is_instance(value, "numpy.matrix"):  # whose rows are matrices again
        return value.A
    if is_instance(value, "numpy.ndarray") and value.ndim == 1:
        if value.dtype.names:
            return (dict(zip(value.dtype.names, row, strict=True)) for row in value)
        return map(convert_scalar, value) if value.dtype.kind in "Mm" else value[: COLLECTION_ITEMS_MAX + 1].tolist()
    if isinstance(value, (set, frozenset)):  # the order of strings differs from process to process
        with suppress(TypeError):
            return sorted(value)
    return value


def list_rows(frame: Any) -> list[dict[str, Any]]:
    """Return a DataFrame's rows, with NULL for missing cells. An index of unnamed integers is left out."""
    if _has_labels(frame):
        frame = frame.reset_index(allow_duplicates=True)
    names = [*map(str, frame.columns)]
    if frame.columns.nlevels > 1 or len({*names}) < len(names):
        raise ValueError("each column and index of a DataFrame needs one name of its own, of one level")
    rows = frame.set_axis(names, axis="columns").to_dict("records")
    return [{name: None if is_nan(cell) else cell for name, cell in row.items()} for row in rows]


def _has_labels(table: Any) -> bool:
    return any(table.index.names) or table.index.dtype.kind not in "iu"


def _warn_of_row_numbers(table: Any) -> None:
    """Whether they are years or what a filter has left cannot be told, and must not decide the shape of a result."""
    if not table.index.equals(sys.modules["pandas"].RangeIndex(len(table))):
        advice = "keep it with `rename_axis(NAME)`, or drop it with `reset_index(drop=True)`"
        warn("metadata-lost", f"the unnamed index of a pandas {type(table).__name__} was left out: {advice}")


def is_nan(value: object) -> bool:
    """Whether a value is the `nan` with which pandas marks a missing cell."""
    return isinstance(value, float) and math.isnan(value)


def find_entries(value: Any) -> Iterable[tuple[Any, Any]] | None:
    """Return the unconverted names and values of a mapping or a Series; None for anything else. Raises ValueError."""
    if type(value) is dict:
        return value.items()
    if is_instance(value, "pandas.Series"):
        if not value.index.is_unique:
            raise ValueError("a pandas Series is a Map only if its index has no name twice")
    elif not isinstance(value, Mapping):
        return None
    entries: Iterable[tuple[Any, Any]] = value.items()
    return entries


def detach_array(array: Any) -> Any:
    """Return a plain numpy array that stands for its present contents, though its activity may fill it again."""
    plain = sys.modules["numpy"].asarray(array)
    if not plain.flags.writeable:
        return plain
    # `plugins.array_copies` recognizes arrays by their identity.
    return plain.copy(order="K") if plain.nbytes < _COPIED_BYTES_MAX else plain.view()


class DeepConversion:
    """Converts values of unknown type at every depth.

    Args:
        blobs: stores the files in records; see `ScriptType.adopt`.
        keeps_containers: leave containers other than lists, tuples, dicts and records as they are.

    Attributes:
        has_kept: it has left such a container.
    """

    __slots__ = ("_blobs", "_count", "_keeps_containers", "has_kept")

    def __init__(self, blobs: Any, *, keeps_containers: bool = False) -> None:
        self._blobs = blobs
        self._keeps_containers = keeps_containers
        self._count = 0
        self.has_kept = False

    def convert(self, value: Any, depth: int = 0) -> Any:
        """Return the script value. Raises ValueError."""
        kind = type(value)
        if kind in IMMUTABLE_TYPES:
            return value
        if kind is list:
            return self._convert_items(value, depth)
        if kind is tuple:
            return tuple(self._convert_items(value, depth))
        if kind is dict:
            return self._convert_map(value, depth)
        if (record := TYPES_OF_RECORDS.get(kind)) is not None:
            return self._convert_record(record.adopt(value, self._blobs), depth)
        if find_wire_type(kind) is not None:
            return value
        if (plain := convert_scalar(value)) is not value:
            return self.convert(plain, depth + 1) if is_instance(value, "numpy.ndarray") else plain
        if _is_sendable_array(value):
            return detach_array(value)
        if not (is_container(value) or (isinstance(value, Iterator) and not isinstance(value, io.IOBase))):
            return value
        if self._keeps_containers:
            self.has_kept = True
            return value
        if not depth and is_pandas(value):
            advice = "so later activities do not get it as it is: declare a collection, a Map or a Vector"
            warn("type-changed", f"a pandas {kind.__name__} that was returned as an Object is converted, {advice}")
        return self.convert(_to_builtin(value), depth)

    def _convert_record(self, value: Any, depth: int) -> Any:
        fields = self._convert_items([getattr(value, name) for name in value.__struct_fields__], depth)
        return replace_fields(value, zip(value.__struct_fields__, fields, strict=True))

    def _convert_map(self, value: dict[Any, Any], depth: int) -> dict[Any, Any]:
        names = value if {str}.issuperset(map(type, value)) else map(convert_scalar, value)
        return dict(zip(names, self._convert_items(list(value.values()), depth), strict=True))

    def _convert_items(self, items: Sequence[Any], depth: int) -> list[Any]:
        kinds = set(map(type, items))
        if are_flat(items, kinds):
            return list(items)
        if kinds == {dict} and are_plain_maps(items):
            return list(map(dict.copy, items))
        self._count += 1
        check_nesting("the value", depth, self._count)
        return [self.convert(item, depth + 1) for item in items]


def _is_sendable_array(value: Any) -> bool:
    is_masked = is_instance(value, "numpy.ma.MaskedArray")
    return is_instance(value, "numpy.ndarray") and value.dtype.kind not in "OVT" and not is_masked


def _to_builtin(container: Any) -> Any:
    """A list, tuple or dict with the items of any other container."""
    if is_instance(container, "pandas.Series"):
        if not _has_labels(container):
            _warn_of_row_numbers(container)
        elif container.index.is_unique and all(isinstance(each, str) for each in container.index):
            return dict(container.items())
        else:
            return list_rows(container.to_frame("value" if container.name is None else container.name))
    if isinstance(container, Mapping):
        return dict(container.items())
    return tuple(container) if isinstance(container, tuple) else list_items(container)


def replace_fields(record: Any, fields: Iterable[tuple[str, Any]]) -> Any:
    """Return a copy of a struct with these fields. Constructing it would run its `__post_init__` a second time."""
    clone = copy.copy(record)
    for name, value in fields:
        msgspec.structs.force_setattr(clone, name, value)
    return clone


def is_container(value: object) -> bool:
    """Whether a value that is no scalar holds items that can be read more than once."""
    is_builtin = isinstance(value, (Mapping, Sequence, Set, ValuesView))
    return is_builtin or is_pandas(value) or is_instance(value, "numpy.ndarray")


def is_pandas(value: object) -> bool:
    """Whether a value is a DataFrame, or a column of pandas in any of its forms."""
    names = "pandas.DataFrame", "pandas.Series", "pandas.Index", "pandas.api.extensions.ExtensionArray"
    return "pandas" in sys.modules and any(is_instance(value, name) for name in names)


def are_plain_maps(maps: Sequence[dict[Any, Any]]) -> bool:
    """Whether all names in these dicts are strings, and all values are scalars."""
    names = chain.from_iterable(maps)
    return {str}.issuperset(map(type, names)) and are_plain(chain.from_iterable(map(dict.values, maps)))
