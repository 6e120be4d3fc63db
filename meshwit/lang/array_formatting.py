"""Format vectors and matrices in full, for files and JSON. Their usual text is rounded or truncated."""

from typing import Any

from meshwit.lang.value_text import TEXT_CHARS_MAX, text_of


def is_dense_or_sparse(value: object) -> bool:
    """True for an array of numpy, and for a sparse one of scripts."""
    return hasattr(value, "nonzeros_by_place") or (hasattr(value, "tolist") and getattr(value, "ndim", 0) > 0)


def to_json_data(value: Any) -> object:
    """A `default` for `json.dumps`: lists for an array, a map for a sparse one, the text of any other value."""
    if not is_dense_or_sparse(value):
        return text_of(value)
    return value.tolist() if hasattr(value, "tolist") else value.nonzeros_by_place()


def format_in_full(value: object) -> str:
    """As `text_of`, with all numbers of arrays."""
    return text_of(value, _format_array)


def _format_array(value: Any) -> str:
    if not is_dense_or_sparse(value):
        return text_of(value)
    if getattr(value, "size", 0) > TEXT_CHARS_MAX // len("0, "):
        raise ValueError(f"{value.size:,} numbers are too many for the text of one value: write its rows one by one")
    return format_in_full(to_json_data(value))
