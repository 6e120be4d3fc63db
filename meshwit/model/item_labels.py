"""A short text for the input of an item. It takes constant time, and runs no code of the value's class."""

from collections.abc import Iterable
from itertools import islice
from pathlib import PurePath
from typing import Final

import msgspec

from meshwit.blob import Blob
from meshwit.model.display_text import one_line

INPUT_CHARS_MAX: Final = 200
_PARTS_MAX: Final = 6
_DEPTH_MAX: Final = 2


def shown_part(item: object) -> object:
    """The text that an encoded run or call starts with; any other item itself."""
    match item:
        case [str(text), bytes() | memoryview(), *_]:
            return text
    return item


def describe_input(value: object) -> str:
    """An item of a script's step."""
    return one_line(value if type(value) is str else _describe(value, 0), INPUT_CHARS_MAX)


def describe_call(function: object, arguments: Iterable[object]) -> str:
    """A call of a function, or of an activity by its name."""
    name = function if isinstance(function, str) else getattr(function, "__name__", type(function).__name__)
    return one_line(f"{name}({_join(_describe(value, 1) for value in arguments)})", INPUT_CHARS_MAX)


def _describe(value: object, depth: int) -> str:
    if value is None or type(value) is bool or (type(value) is int and value.bit_length() < 256):
        return repr(value)
    if isinstance(value, float):
        return float.__repr__(value)
    if type(value) is str:
        return repr(value[:INPUT_CHARS_MAX])
    if isinstance(value, Blob):
        return "a file" if value.label.startswith("<blob ") else value.label
    if isinstance(value, PurePath) or (type(value).__module__ == "numpy" and getattr(value, "ndim", 1) == 0):
        return str(value)
    if depth < _DEPTH_MAX and (type(value) is list or type(value) is tuple):
        parts = _join(_describe(part, depth + 1) for part in value)
        return f"[{parts}]" if type(value) is list else f"({parts})"
    if depth < _DEPTH_MAX and type(value) is dict:
        pairs = (f"{_describe(key, _DEPTH_MAX)}: {_describe(part, depth + 1)}" for key, part in value.items())
        return f"{{{_join(pairs)}}}"
    if depth < _DEPTH_MAX and isinstance(value, msgspec.Struct):
        fields = msgspec.structs.asdict(value).items()
        return f"({_join(f'{name}: {_describe(part, depth + 1)}' for name, part in fields)})"
    return f"<{type(value).__name__}>"


def _join(parts: Iterable[str]) -> str:
    first = list(islice(parts, _PARTS_MAX + 1))
    return ", ".join(first if len(first) <= _PARTS_MAX else [*first[:_PARTS_MAX], "…"])
