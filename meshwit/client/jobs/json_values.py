"""Convert script values to plain JSON values.

Numbers, strings, lists and dictionaries are unchanged. NaN and infinities become the strings `NaN`, `Infinity` and
`-Infinity`. Sparse matrices become triplets. Arrays over `ELEMENTS_MAX` elements are only described. A value nested
deeper than `NESTING_MAX` or containing over `VALUES_MAX` values is omitted, with the reason. Anything else becomes a
string.
"""

import math
from collections.abc import Callable, Sequence, Sized
from typing import Any

import msgspec

from meshwit.blob import Blob
from meshwit.lang.value_text import INT_BITS_MAX, NESTING_MAX, text_of

ELEMENTS_MAX = 1_000_000
VALUES_MAX = 50_000_000


def to_json_value(value: Any, blob: Callable[[Blob], Any]) -> Any:
    """The value for `json.dumps(..., allow_nan=False)`; `blob` returns the JSON for a blob."""
    try:
        return _JsonConverter(blob).convert(value, 0)
    except _TooLargeError as reason:
        return {"omitted": str(reason)}


class _TooLargeError(Exception):
    """The value is too large to write out."""


class _JsonConverter:
    """Converts one value, and counts: `a = [a, a]`, sixty times, is small in memory and endless when written out."""

    def __init__(self, blob: Callable[[Blob], Any]) -> None:
        self.blob = blob
        self.room = VALUES_MAX

    def convert(self, value: Any, depth: int) -> Any:
        """See `to_json_value`. Raises _TooMuchError."""
        match value:
            case int() if value.bit_length() > INT_BITS_MAX:
                return text_of(value)
            case None | bool() | int() | str():
                return value
            case float():
                return value if math.isfinite(value) else _format_non_finite(value)
            case Blob():
                return self.blob(value)
            case list() | tuple():
                self._count(value, depth)
                return list(value) if _are_plain_json(value) else [self.convert(item, depth + 1) for item in value]
            case dict():
                self._count(value, depth)
                return {str(key): self.convert(item, depth + 1) for key, item in value.items()}
            case msgspec.Struct() if type(value).__str__ is msgspec.Struct.__str__:
                self._count(value.__struct_fields__, depth)
                return {name: self.convert(getattr(value, name), depth + 1) for name in value.__struct_fields__}
        if hasattr(value, "nonzeros_by_place"):
            return self.convert(value.nonzeros_by_place(), depth)
        if hasattr(value, "dtype") and hasattr(value, "shape"):
            return self._convert_array(value, depth)
        return text_of(value)

    def _count(self, values: Sized, depth: int) -> None:
        self.room -= len(values) + 1
        if self.room < 0:
            raise _TooLargeError(f"more than {VALUES_MAX} values")
        if depth >= NESTING_MAX:
            raise _TooLargeError(f"nested deeper than {NESTING_MAX}")

    def _convert_array(self, value: Any, depth: int) -> Any:
        """A numpy scalar or array, or a scipy sparse matrix."""
        elements = getattr(value, "nnz", None)
        shape, omitted = list(value.shape), f"more than {ELEMENTS_MAX} elements"
        if (value.size if elements is None else elements) > ELEMENTS_MAX:
            return {"shape": shape, "dtype": str(value.dtype), "omitted": omitted}
        if elements is None:
            return self.convert(value.tolist(), depth)
        triplets = value.tocoo()
        return {
            "shape": shape,
            "rows": triplets.row.tolist(),
            "columns": triplets.col.tolist(),
            "values": self.convert(triplets.data.tolist(), depth + 1),
        }


def _are_plain_json(values: Sequence[Any]) -> bool:
    """True if a quick check shows that all are already JSON values."""
    kinds = set(map(type, values))
    if kinds == {int}:
        return max(map(int.bit_length, values)) <= INT_BITS_MAX
    return math.isfinite(sum(values)) if kinds == {float} else kinds == {str}


def _format_non_finite(value: float) -> str:
    return "NaN" if math.isnan(value) else "Infinity" if value > 0 else "-Infinity"
