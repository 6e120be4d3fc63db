"""Parse tables in JSON and JSON Lines."""

import json
import math
from typing import Any, Final

from meshwit.lang.limits import DEFAULT_LIMITS
from meshwit.lang.map_key_matching import bare_name
from meshwit.lang.types import describe
from meshwit.plugins.collections.maps import json_problem, without_lone_surrogates
from meshwit.plugins.tables.splitting import lines_of
from meshwit.plugins.tables.writing import columns_of

_CONSTANTS: Final = {"Infinity": math.inf, "-Infinity": -math.inf, "NaN": None}
"""Python writes these into JSON."""
_DECODER: Final = json.JSONDecoder(parse_constant=_CONSTANTS.get)
_FILLED_CELLS_MAX: Final = DEFAULT_LIMITS.items_held // 2


def read_json(text: str, what: str) -> list[dict[str, Any]]:
    """The rows in an array of objects, or in a layout of pandas' `to_json`. Raises ValueError."""
    match value := _decode(text, what):
        case {"schema": {"fields": list()}, "data": list(rows)}:
            value = rows
        case {"columns": list(names), "data": list(rows)} if all(
            isinstance(row, list) and len(row) == len(names) for row in rows
        ):
            value = [dict(zip(map(str, names), row, strict=True)) for row in rows]
        case dict() if value and all(type(each) is dict and all(map(str.isdecimal, each)) for each in value.values()):
            value = [{name: each.get(at) for name, each in value.items()} for at in columns_of([*value.values()])]
    if not isinstance(value, list) or not all(isinstance(row, dict) for row in value):
        raise ValueError(f"{what} is not a table: an array of objects is needed; `Json.Parse` reads any JSON")
    return _with_all_columns(value)


def read_json_lines(text: str, what: str) -> list[dict[str, Any]]:
    """The rows in a text with one object per line. Raises ValueError."""
    rows = []
    for number, line in enumerate(lines_of(text, None), 1):
        if line.strip():
            rows.append(row := _decode(line, what, number))
            if not isinstance(row, dict):
                raise ValueError(f"{what}, line {number} is not an object with names and values: {describe(row)}")
    return _with_all_columns(rows)


def _decode(text: str, what: str, line: int = 0) -> Any:
    place = f"{what}, line {line}" if line else what
    try:
        return _DECODER.decode(without_lone_surrogates(text, place))
    except json.JSONDecodeError as reason:
        raise ValueError(f"{place} is not valid JSON: {json_problem(reason, with_line=not line)}") from None
    except RecursionError:
        raise ValueError(f"{what} is nested too deeply") from None


def _with_all_columns(rows: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Add NULL for the keys that a row lacks in any spelling, unless a job could not hold the result."""
    names = columns_of(rows)
    if len(names) * len(rows) > _FILLED_CELLS_MAX:
        return rows
    spellings: dict[str, str] = {}
    for name in names:
        spellings.setdefault(bare_name(name), name)
    absent: dict[tuple[str, ...], dict[str, None]] = {}
    for row in rows:
        if len(row) < len(names):
            if (keys := tuple(row)) not in absent:
                present = set(map(bare_name, keys))
                absent[keys] = {name: None for bare, name in spellings.items() if bare not in present}
            row.update(absent[keys])
    return rows
