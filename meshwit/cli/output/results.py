"""Format a job's results as abbreviated lines of text."""

from collections.abc import Iterator
from typing import Any

from meshwit.blob import Blob, size_text
from meshwit.cli.output.terminal import count_text, one_line
from meshwit.client.jobs.results import (
    RETURNED,
    JobResults,
    Result,
    unwrap_single,
)
from meshwit.lang.types import CollectionType, ScriptType
from meshwit.lang.value_text import NESTING_MAX, quote_text, short_text

TEXT_CHARS = 200
_ITEMS_SHOWN = 20
_DEPTH_SHOWN = 3


def text_lines(results: JobResults) -> Iterator[str]:
    """An abbreviated `name = value` line per result.

    Omits variables that an incomplete job never set. If the job returned values, other variables count as
    intermediate and appear only if they are files or were requested.
    """
    returned = results.returned
    for one in results.variables:
        if one.value is None and not results.complete:
            continue
        if returned is not None and not results.chosen and (one.files is None or one.files is returned.files):
            continue
        yield f"{one.name} = {_format_result(one.value, one)}"
    if results.returned is not None:
        yield f"{RETURNED} = {_format_result(unwrap_single(results.returned.value), results.returned)}"


def _format_result(value: Any, result: Result) -> str:
    files = result.files
    if files is None:
        return _format_value(value, result.kind)
    if files.folder is not None:
        where = f"{files.folder}/ ({count_text(files.written, 'file')})"
        return where if _has_only_blobs(value) else f"{one_line(_format_mixed(value), TEXT_CHARS)} in {where}"
    blob, path = next(iter(files.files.items()), (None, None))
    return f"{path} ({blob.media_type}, {size_text(blob.size)})" if blob else "(not written)"


def _has_only_blobs(value: Any) -> bool:
    return isinstance(value, (list, tuple)) and all(item is None or isinstance(item, Blob) for item in value)


def _format_mixed(value: Any, depth: int = 0) -> str:
    """A value that holds more than blobs; each blob is named by its kind, since its file is printed beside it."""
    if isinstance(value, Blob):
        return f"<{value.media_type}>"
    if isinstance(value, (list, tuple)):
        if depth >= _DEPTH_SHOWN:
            return "[…]"
        items = ", ".join(_format_mixed(item, depth + 1) for item in value[:_ITEMS_SHOWN])
        return f"[{items}{', …' if len(value) > _ITEMS_SHOWN else ''}]"
    return _text_prefix(value, None)


def _format_value(value: Any, kind: ScriptType | None) -> str:
    if isinstance(value, (list, tuple)) and len(value) > _ITEMS_SHOWN:
        element = kind.element_type if isinstance(kind, CollectionType) else None
        first = ", ".join(_text_prefix(item, element) for item in value[:_ITEMS_SHOWN])
        return f"{one_line(f'[{first}', TEXT_CHARS)}, …] ({len(value):,} items)"
    return one_line(_text_prefix(value, kind), TEXT_CHARS)


def _text_prefix(value: Any, kind: ScriptType | None, depth: int = 0) -> str:
    """The text of a value, or at least its first `TEXT_CHARS` characters: a collection may have millions of items."""
    if isinstance(value, str):
        return quote_text(value[: 2 * TEXT_CHARS])
    if not isinstance(value, (list, tuple)):
        try:
            return quote_text(value, kind)
        except ValueError:
            return short_text(value, 2 * TEXT_CHARS)
    opening, closing = "[]" if isinstance(value, list) else "()"
    if depth >= NESTING_MAX:
        return f"{opening}…{closing}"
    element = kind.element_type if isinstance(kind, CollectionType) else None
    items: list[str] = []
    length = 0
    for item in value:
        items.append(_text_prefix(item, element, depth + 1))
        length += len(items[-1])
        if length > 2 * TEXT_CHARS:
            break
    return f"{opening}{', '.join(items)}{closing}"
