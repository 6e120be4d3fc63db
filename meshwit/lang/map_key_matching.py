"""Loose matching of map keys: `.FrameRate` and `FrameRate: 24` refer to the key `frame rate`.

Keys in brackets are strings and match exactly: `map["name"]`, `Map([word, 1])`. Computed keys may differ only by
case.
"""

from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Any

from meshwit.lang import compiled_script as ir


def known_name(map: Mapping[str, Any], name: str) -> str:
    """The map key matching a written name; empty if none or several match."""
    if name in map:
        return name
    return (_cached_match if len(map) <= _CACHED_KEYS_MAX else _loose_match)(tuple(map), name)


def _loose_match(keys: tuple[str, ...], name: str) -> str:
    found = [each for each in keys if bare_name(each) == bare_name(name)]
    return found[0] if len(found) == 1 else ""


_CACHED_KEYS_MAX = 100
_cached_match = lru_cache(maxsize=256)(_loose_match)
"""The rows of a table all have the same keys."""


def changes_by_name(node: ir.Expression) -> bool:
    """True for `map + Map(Name: value)`."""
    match node:
        case ir.Operate("+", right=ir.Invoke(activity=activity, arguments=entries)) if activity.name == "Map":
            return any(isinstance(each, ir.MakeArray) and each.type == ENTRY for each in entries)
    return False


def wrap_merge(join: Callable[[Any, Any], Any]) -> Callable[[Any, Any], Any]:
    """Wrap a map merge so the right map's keys take the left one's spelling."""

    def changed(left: Any, right: Any) -> Any:
        if type(left) is dict and type(right) is dict:
            right = {known_name(left, name) or name: value for name, value in right.items()}
        return join(left, right)

    return changed


ENTRY = "Tuple"
"""The type of `Name: value` as an argument; `["Name", value]` is an Array."""


def bare_name(name: object) -> str:
    """Normalize a name, ignoring case, spaces and underscores."""
    return str(name).replace("_", "").replace(" ", "").casefold()
