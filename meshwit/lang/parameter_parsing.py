"""Parse user-typed parameter values by parameter type (syntax only).

- `String`, dates, colours and similar types take the string unchanged;
- a file type (`Blob`, `Image`, `Video`) takes it as a path or a pattern, which a `FileFinder` resolves;
- numbers, `true`, `false` and `NULL` are parsed; a string that starts like JSON is parsed as JSON;
- a collection takes `1,2,3`, inclusive ranges (`1:240`, `1:240:10`), and `[1, 2]`.

Values are type-checked when bound. All functions raise ValueError.
"""

import decimal
import json
import math
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

from meshwit.lang.compiled_script import JobParameter
from meshwit.lang.types import COLLECTION_ITEMS_MAX, CollectionType, ScriptType
from meshwit.lang.value_text import TYPES_OF_RECORDS, quote_text
from meshwit.lazy import lazy_module, lazy_pattern

if TYPE_CHECKING:
    import logging
else:
    logging = lazy_module("logging")

VERBATIM = frozenset({"String", "Guid", "Color", "DateTime", "DateTimeOffset", "TimeSpan", "ProcessingOptions"})
NUMBERS = frozenset(("Byte", "SByte", "Short", "UShort", "Int", "UInt", "Long", "ULong", "Float", "Double", "Decimal"))
_INTEGER = lazy_pattern(r"[+-]?\d+")
_FLOAT = lazy_pattern(r"[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?")
_WITH_COMMA = lazy_pattern(r"[+-]?\d+,\d+")
_RANGE = lazy_pattern(r"([+-]?\d+):([+-]?\d+)(?::([+-]?\d+))?")
_WORDS: dict[str, bool | None] = {"true": True, "false": False, "null": None}


class FileFinder(Protocol):
    """The files that parameters may name."""

    def exists(self, text: str) -> bool:
        """Whether a file or folder has exactly this name."""

    def find(self, text: str) -> list[Path]:
        """The file of that name, or else those that `Files.Glob` finds. Raises ValueError if there is none."""


def parse_named(
    parameter: JobParameter, times: list[list[str]], types: Mapping[str, ScriptType], files: FileFinder
) -> object:
    """As `parse_parameter`, with errors that name the parameter."""
    try:
        return parse_parameter(times, types[parameter.type], files)
    except ValueError as reason:
        raise ValueError(f"parameter `{parameter.name}` ({parameter.type}): {reason}") from None


def parse_parameter(times: list[list[str]], kind: ScriptType, files: FileFinder) -> object:
    """Parse a parameter from the strings given at each of its occurrences."""
    if element_of(kind) is not None:
        if not all(times):
            raise ValueError("a value is missing")
        return [item for strings in times for item in read_items(strings, kind, files)]
    if len(times) > 1:
        raise ValueError("it is given more than once")
    strings = times[0]
    if not strings and kind.name == "Bool":
        return True
    if len(strings) != 1:
        given = ", ".join(map(quote_text, strings[:3])) + (", …" if len(strings) > 3 else "")
        raise ValueError(f"it takes one value, not {len(strings)}: {given}" if strings else "a value is missing")
    if not kind.media:
        return read_scalar(strings[0], kind)
    found = files.find(strings[0])
    if len(found) > 1:
        raise ValueError(f"it takes one file, but {quote_text(strings[0])} matches {len(found):,}")
    return found[0]


def read_items(strings: list[str], kind: ScriptType, files: FileFinder) -> list[object]:
    """Parse the strings into items, in order. Raises ValueError."""
    element = element_of(kind)
    items: list[object] = []
    uncertain = next(filter(_WITH_COMMA.fullmatch, strings), "") if len(strings) > 1 else ""
    if uncertain and element is not None and element.name in ("Float", "Double", "Decimal"):
        logging.getLogger("meshwit").warning(
            "%s counts as two numbers: one is %s", uncertain, uncertain.replace(",", ".")
        )
    for text in strings:
        if is_media_collection(kind):
            items += _read_files(text, files)
        elif text.lstrip().startswith("["):
            items += _parse_json(text)
        elif (
            element is not None
            and element.name == "String"
            and "," in text
            and (len(strings) > 1 or files.exists(text))
        ):
            items.append(text)  # separately given strings may contain commas
        else:
            for part in text.split(","):
                items += _parse_range(part.strip(), element) or [read_scalar(part.strip(), element)]
        if len(items) > COLLECTION_ITEMS_MAX:
            raise ValueError(f"{len(items):,} items, at most {COLLECTION_ITEMS_MAX:,} are allowed")
    return items


def _read_files(text: str, files: FileFinder) -> list[object]:
    """The files of a name or pattern, or of a JSON array of them. `[ab].txt` is no array."""
    is_array = text.lstrip().startswith("[") and text.rstrip().endswith("]")
    names = _parse_json(text) if is_array else [text]
    return [file for name in names for file in (files.find(name) if isinstance(name, str) else [name])]


def _parse_range(text: str, element: ScriptType | None) -> list[object]:
    """The numbers of `1:240` or `1:240:10`, both ends included; empty if the text is not a range."""
    found = _RANGE.fullmatch(text)
    if found is None or (element is not None and element.name in VERBATIM):
        return []
    start, stop = int(found[1]), int(found[2])
    step = int(found[3]) if found[3] else 1
    if step == 0:
        raise ValueError(f"the range {text} has a step of zero")
    numbers = range(start, stop + (1 if step > 0 else -1), step)
    if not numbers:
        backwards = f"{start}:{stop}:{-step}"
        raise ValueError(f"the range {text} is empty: to count down, write {backwards}")
    if len(numbers) > COLLECTION_ITEMS_MAX:
        raise ValueError(f"the range {text} has {len(numbers):,} items, at most {COLLECTION_ITEMS_MAX:,} are allowed")
    return list(numbers)


def read_scalar(text: str, kind: ScriptType | None) -> object:
    """Read a value that is no file. An unreadable one stays text, so that the language's conversion reports it."""
    if kind is not None and kind.name in VERBATIM:
        return text
    if text.lower() in _WORDS:
        return _WORDS[text.lower()]
    if _INTEGER.fullmatch(text):
        return _parse_integer(text)
    if _FLOAT.fullmatch(text):
        return decimal.Decimal(text) if kind is not None and kind.name == "Decimal" else _parse_float(text)
    return _parse_json(text) if text[:1] in ("[", "{", '"') else text


def _parse_integer(text: str) -> int:
    try:
        return int(text)
    except ValueError:
        raise ValueError(f"{text[:20]}… has too many digits") from None


def _parse_float(text: str) -> float:
    value = float(text)
    if math.isinf(value):
        raise ValueError(f"{text[:20]} is too large: the largest number is 1.8e308")
    return value


def _parse_json(text: str) -> Any:
    try:
        return json.loads(text)
    except json.JSONDecodeError as reason:
        raise ValueError(f"this is not valid JSON: {reason.msg} at character {reason.pos + 1}") from None
    except (ValueError, RecursionError) as reason:
        raise ValueError(f"this JSON cannot be read: {reason}") from None


def existing_file(path: Path) -> Path:
    """The path, if there is a file."""
    if not path.exists():
        raise ValueError(f"there is no file {path}")
    if path.is_dir():
        raise ValueError(f"{path} is a folder, a file is needed")
    return path


def element_of(kind: ScriptType) -> ScriptType | None:
    """Type of the items for a parameter that takes several values; None for one that takes a single value."""
    if isinstance(kind, CollectionType):
        return kind.element_type
    if kind.name in ("Array", "Tuple") or (kind.element in NUMBERS):
        return _ANY
    return None


def is_media_collection(kind: ScriptType) -> bool:
    """True if each item is a file."""
    return isinstance(kind, CollectionType) and kind.media


_ANY = ScriptType()


def usage_text(parameter: JobParameter, kind: ScriptType | None) -> str:
    """How a parameter is written, in a few words: `= 48`, `a file`, `1:240 or 1,2,3`, `{"Title": …}`."""
    if parameter.optional:
        return f"= {quote_text(parameter.default, kind)}"
    if kind is None:
        return ""
    element = element_of(kind)
    if element is None:
        return "a file" if kind.media else _json_form(kind) or kind.literal_forms
    if element.media:
        return "files"
    if form := _json_form(element):
        return f"[{form}]"
    return "a,b,c" if element.name in VERBATIM else "1:240 or 1,2,3"


def _json_form(kind: ScriptType) -> str:
    """The JSON form of a type built from named values; empty for other types."""
    is_record = kind in TYPES_OF_RECORDS.values() and kind.literal_forms == f"{kind.name}(...)"
    names = list(kind.members) if is_record else ["Name"] if kind.name == "Map" else []
    return "{" + ", ".join(f'"{name}": …' for name in names) + "}" if names else ""
