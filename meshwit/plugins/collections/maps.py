"""The Map and Json controllers: named values, built in scripts or parsed from strings."""

import decimal
import json
from collections.abc import Sequence
from typing import Annotated, Any, NoReturn

import msgspec

from meshwit.blob import Blob
from meshwit.lang.array_formatting import to_json_data
from meshwit.lang.hints.controller_hints import Hints
from meshwit.lang.types import describe
from meshwit.lazy import lazy_pattern
from meshwit.model.activity_warnings import warn
from meshwit.plugins.annotations import Array, Bool, Entry, Int, Object, Script, String, StringCollection
from meshwit.plugins.controller import Controller, activity
from meshwit.plugins.variables.maps import names_in

Map = Annotated[dict[str, Any], Script("Map")]


_HINTS = Hints(
    synonyms={
        "Map.Names": "keys",
        "Map.Get": "getordefault",
        "Map.Contains": "haskey containskey has",
        "Map.Without": "remove delete pop",
    },
    rewrites={("Map", "{0} + Map(name: value)"): "set put update add insert"},
)


class Maps(Controller):
    """Values by name. `person.Age` and `person["Age"]` read one; `person + Map(Age: 32)` returns an updated map."""

    prefix = "Map"
    script_hints = _HINTS

    @activity(inline=True, name="Map")
    def of(self, *entries: Entry) -> Map:
        """A map of named values: `Map(Name: "Ann", Age: 31)`.

        For computed names, pass arrays, as in `Map([name, value])`, or a collection of tuples, such as `Zip`
        returns.
        """
        only = entries[0] if len(entries) == 1 else None
        if isinstance(only, dict):
            return only
        if isinstance(only, list) and all(isinstance(each, list | tuple) for each in only):
            entries = tuple(only)
        return {_name(entry): entry[1] for entry in entries}

    @activity(inline=True)
    def Names(self, map: Map) -> StringCollection:
        """The names in a map, in insertion order."""
        return list(map)

    @activity(inline=True)
    def Values(self, map: Map) -> Array:
        """The values in a map, in the order of their names."""
        return list(map.values())

    @activity(inline=True)
    def Count(self, map: Map) -> Int:
        """The number of values in a map."""
        return len(map)

    @activity(inline=True)
    def Contains(self, map: Map, name: String) -> Bool:
        """True if a map has a value of that name."""
        return name in map

    @activity(inline=True)
    def Get(self, map: Map, name: String, otherwise: Object = None) -> Object:
        """The value for a name, or `otherwise` if it is missing."""
        return map.get(name, otherwise)

    @activity(inline=True)
    def Without(self, map: Map, name: String) -> Map:
        """The map with one name removed."""
        if name not in map:
            raise ValueError(f'the map has no "{name}": it has {names_in(map)}')
        return {key: value for key, value in map.items() if key != name}


_SURROGATE = lazy_pattern(r"\\u[dD][89a-fA-F]")
_ESCAPE = lazy_pattern(r"(?i)\\\\|\\ud[89ab]\w\w\\ud[c-f]\w\w|(\\ud[89a-f][\da-f]{2})")
_HINTS = Hints(
    synonyms={
        "Json.Parse": "fromjson parsejson loads jsondecode deserialize",
        "Json.Text": "tojson dumps stringify jsonencode serialize",
    }
)


class Json(Controller):
    """JSON, the text format for maps, arrays, strings and numbers."""

    script_hints = _HINTS

    @activity(light=True)
    def Parse(self, text: String) -> Object:
        """Parses a JSON string: an object becomes a Map, and `null` becomes NULL.

        Arrays and objects may be nested 100 levels deep; deeper values cannot be sent between processes.
        """
        try:
            return json.loads(without_lone_surrogates(text.removeprefix("\ufeff")), parse_constant=_refuse_constant)
        except json.JSONDecodeError as reason:
            raise ValueError(f"this is not valid JSON: {json_problem(reason)}") from None
        except RecursionError:
            raise ValueError("this JSON is nested too deeply") from None

    @activity(light=True)
    def Text(self, value: Object, indent: Int = 0) -> String:
        """A value as JSON; dates and the like become strings. With `indent`, it spans several lines."""
        return json.dumps(value, ensure_ascii=False, indent=indent or None, default=_json_default, allow_nan=False)


def without_lone_surrogates(text: str, location: str = "") -> str:
    """Replace escapes of half a character in JSON, as JavaScript writes them after cutting a string in an emoji."""
    if not _SURROGATE.search(text):
        return text
    if (found := next((escape for escape in _ESCAPE.finditer(text) if escape[1]), None)) is None:
        return text
    warn("characters-lost", f"{found[1]} is half of a character, and is read as \ufffd", location)
    return _ESCAPE.sub(lambda escape: r"\ufffd" if escape[1] else escape[0], text)


def json_problem(error: json.JSONDecodeError, *, with_line: bool = True) -> str:
    """Describe a syntax error and its position."""
    before, after = error.doc[: error.pos].rstrip(), error.doc[error.pos :]
    if not before and not after:
        return "it is empty"
    problem = error.msg
    if after.startswith(("//", "/*", "#")):
        problem = "comments are not allowed"
    elif "trailing comma" in problem or (before.endswith(",") and after.startswith(("]", "}"))):
        problem = "a comma after the last item is not allowed"
    return f"{problem}, {f'line {error.lineno} ' if with_line else ''}column {error.colno}"


def _name(entry: Sequence[Any]) -> str:
    if not isinstance(entry, list | tuple) or len(entry) != 2:
        raise ValueError(f'Map takes names with values, `Age: 31` or `["Age", 31]`, not {describe(entry)}')
    if not isinstance(entry[0], str):
        raise ValueError(f"a name in a Map is a string, {describe(entry[0])} is not: write String(...)")
    return entry[0]


def _json_default(value: Any) -> object:
    """The JSON representation of a value that JSON does not support."""
    if isinstance(value, Blob):
        raise ValueError("a file cannot be stored in JSON: write its path, its hash or its text")
    if isinstance(value, msgspec.Struct) and type(value).__str__ is msgspec.Struct.__str__:
        return msgspec.structs.asdict(value)
    if isinstance(value, decimal.Decimal) and decimal.Decimal(repr(float(value))) == value:
        return float(value)
    return value.tolist() if hasattr(value, "tolist") else to_json_data(value)


def _refuse_constant(name: str) -> NoReturn:
    raise ValueError(f"this is not valid JSON: it has no {name}")
