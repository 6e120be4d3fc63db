"""The Map script type: named values, as in records, JSON objects and table rows."""

from collections.abc import Iterable
from typing import Any

from meshwit.lang.map_key_matching import known_name
from meshwit.lang.types import COLLECTION_ITEMS_MAX, Member, ScriptType, describe
from meshwit.lang.value_conversion import are_plain_maps, convert_scalar, find_entries
from meshwit.lang.value_text import text_of

_SHOWN_MAX = 20


class MapType(ScriptType):
    """Values by name."""

    name = "Map"
    holds_any = True
    element = "Tuple"
    index = "String"
    indexed = "Object"
    literal_forms = 'Map(Name: "Ann", Age: 31)'

    def holds(self, value: object) -> bool:
        return type(value) is dict and all(type(key) is str for key in value)

    def holds_all(self, values: list[Any]) -> bool:
        return set(map(type, values)) == {dict} and are_plain_maps(values)

    def coerce(self, value: object) -> object:
        if type(value) is dict and not self.holds(value):
            odd = next(key for key in value if type(key) is not str)
            raise ValueError(f"the names in a Map are strings, {describe(odd)} is not")
        return super().coerce(value)

    def adopt(self, value: object, blobs: Any) -> object:
        if (entries := find_entries(value)) is None:
            return self.coerce(value)
        return self.coerce({convert_scalar(name): convert_scalar(each) for name, each in entries})

    def member(self, name: str) -> Member | None:
        """The value under that name: `frame_rate` also as `FrameRate`."""
        return Member("Object", lambda value: named_value(value, name))

    def item(self, value: Any, index: Any) -> object:
        if type(index) is not str:
            raise ValueError('a map has no index: its values are members, such as `.Name` or `["Name"]`')
        if index in value:
            return value[index]
        if known := known_name(value, index):
            raise ValueError(f'the map has no "{index}", but "{known}": names in brackets are exact')
        raise ValueError(f'the map has no "{index}": it has {names_in(value)}; `Map.Get(map, name, 0)` gives 0 then')

    def items(self, value: Any) -> Iterable[object]:
        """Tuples (name, value)."""
        return value.items()  # type: ignore[no-any-return]

    def text(self, value: Any) -> str:
        return text_of(value)


def named_value(value: object, name: str) -> object:
    """The value under a name in a map. Raises ValueError."""
    if not isinstance(value, dict):
        raise ValueError(f"{describe(value)} has no member `{name}`")
    if known := known_name(value, name):
        return value[known]
    more = f"; `Map.{name}(…)` describes the map itself" if name in ("Count", "Names", "Values") else ""
    raise ValueError(f"the map has no member `{name}`: it has {names_in(value)}{more}")


def merge_maps(left: dict[str, Any], right: dict[str, Any]) -> dict[str, Any]:
    """Merge two maps; the right one wins on duplicate names."""
    if len(left) + len(right) > COLLECTION_ITEMS_MAX:
        raise ValueError(f"a map holds at most {COLLECTION_ITEMS_MAX:,} values")
    return left | right


def names_in(value: dict[str, Any]) -> str:
    """The names in a map, for messages."""
    more = f" and {len(value) - _SHOWN_MAX} more" if len(value) > _SHOWN_MAX else ""
    return ", ".join(map(str, list(value)[:_SHOWN_MAX])) + more or "nothing"
