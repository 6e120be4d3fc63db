"""Run appends such as `xs = xs + [x];` on strings, collections and maps without copying.

A value with no other references is extended in place, while the variable briefly releases it. Otherwise growing a
value in a loop would be quadratic.
"""

import sys
from collections import ChainMap
from collections.abc import Callable
from copy import copy
from itertools import chain
from typing import Any

from meshwit.lang import compiled_script as ir
from meshwit.lang.map_key_matching import changes_by_name
from meshwit.lang.runtime.frames import Frame
from meshwit.lang.runtime.limit_meter import Meter
from meshwit.lang.types import COLLECTION_ITEMS_MAX, STRING_CHARS_MAX
from meshwit.model.lazy_values import LazyValue

Added = tuple[Callable[[Any, Any], Any], Callable[[Frame], Any]]
"""The function that joins one more part, and the code of that part."""


def added_parts(node: ir.Store) -> list[ir.Operate]:
    """The operations of `text = text + a + b;`, in order; empty for any other statement."""
    parts: list[ir.Operate] = []
    value = node.value
    if value is None or not value.type.endswith(("String", "Array", "Collection", "Map")):
        return []
    kind = value.type
    while isinstance(value, ir.Operate) and value.symbol == "+" and value.type == kind and value.apply is not None:
        if changes_by_name(value):
            return []
        parts.append(value)
        value = value.left
    grows = isinstance(value, ir.Load) and value.variable == node.variable and value.type == kind and not node.hops
    return parts[::-1] if grows else []


def compile_append(
    node: ir.Store, parts: list[Added], whole: Callable[[Frame], Any], meter: Meter
) -> Callable[[Frame], None]:
    """Compile the statement. `whole` is the fallback that computes the full new value."""
    slot, span = node.slot, node.span

    def store(frame: Frame) -> None:
        meter.step(span)
        slots = frame.slots
        value = slots[slot]
        if isinstance(value, LazyValue):
            value = slots[slot] = value.value
        limit = _LIMITS.get(type(value), 0)
        more = _join(parts, frame, type(value)) if limit else None
        if more is None or len(value) + len(more) > limit:
            slots[slot] = whole(frame)
            return
        meter.weigh(more, span)
        meter.made(more, span)
        is_shared = sys.getrefcount(value) > _REFERENCES
        if is_shared:
            meter.weigh(value, span)  # it is copied
            meter.made(value, span)
            value = copy(value)
        slots[slot] = None
        if type(value) is dict:
            value |= more
        else:
            value += more
        slots[slot] = value

    return store


_LIMITS: dict[type, int] = {str: STRING_CHARS_MAX, list: COLLECTION_ITEMS_MAX, dict: COLLECTION_ITEMS_MAX}


def _join(parts: list[Added], frame: Frame, kind: type) -> Any:
    """The text or items that are added; None if something fails, which `whole` then reports at its place."""
    empty = kind()
    try:
        pieces = [join(empty, code(frame)) for join, code in parts]
    except Exception:
        return None
    if kind is str:
        return "".join(pieces)
    return list(chain(*pieces)) if kind is list else dict(ChainMap(*reversed(pieces)))


def _count_references() -> int:
    """The references that Python counts for a value in one slot and one local variable."""
    slots = ["".join(["a", "b"])]
    text = slots[0]
    return sys.getrefcount(text)


_REFERENCES = _count_references()
