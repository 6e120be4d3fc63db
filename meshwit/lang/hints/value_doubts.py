"""Doubts about the values of a run: each function says why a result is hardly what the author of a script meant."""

from __future__ import annotations

import datetime
import decimal
import math
import re
import unicodedata
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any, Final, TypeAlias

from meshwit.lang.map_names import known_name
from meshwit.lang.time_parsing import parse_datetime, parse_reading
from meshwit.lang.types import describe
from meshwit.lang.value_text import text_of

Doubt: TypeAlias = tuple[str, str] | None
"""A message and its help; None if all is well."""
_NUMBER: Final = re.compile(r"[-+]?\d{1,15}([.,]\d{1,15})?")
_PRICE: Final = re.compile(r"-?[\d.,]{1,20} [^\W\d]{1,3}|[A-Z]{3} -?[\d.,]{1,20}")
_DAY: Final = re.compile(r"\d{4}[-/]\d\d[-/]\d\d")
_ANSWERS: Final = frozenset({"yes", "no", "y", "n", "x", "ja", "nein", "oui", "non"})
PLACES_MAX: Final = 8
"""Of a tuple that is a key."""
_LATE_YEAR: Final = 2040
_REST_MAX: Final = 1e-7
_REST_STEPS: Final = 1 << 16
_TRACE: Final = 1e-12


def unlike(one: Any, other: Any) -> Doubt:
    """Why two values that look equal are not: one of them is a text, or only one is exact."""
    if {type(one), type(other)} == {float, decimal.Decimal} and str(one) == str(other):
        return f"the Decimal {one} never equals the Double {one}", "`Decimal(…)` makes a Decimal of the Double"
    if found := with_and_without_offset([one, other]):
        return found
    if type(one) is type(other) or not (isinstance(one, str) or isinstance(other, str)):
        return None
    text, value = (one, other) if isinstance(one, str) else (other, one)
    if isinstance(value, datetime.timedelta):
        help = "put `TimeSpan(…)` around the text"
        return (f"a time span never equals the text {shown(text)}", help) if any(map(str.isdecimal, text)) else None
    if isinstance(value, datetime.date):
        help = 'make a date of it: `DateTime("2026/07/18")`, or `DateTime.Parse(text, "dd.MM.yyyy")`'
        return (f"a date never equals the text {shown(text)}", help) if any(map(str.isdecimal, text)) else None
    if isinstance(value, bool) and text.strip().casefold() in _ANSWERS:
        return f"true and false never equal the text {shown(text)}", 'compare it with a text, as in `== "yes"`'
    if isinstance(value, bool):
        is_same = text.strip().casefold() == str(value).casefold()
        return (f"true and false never equal the text {shown(text)}", "leave the quotes out") if is_same else None
    if not isinstance(value, int | float | decimal.Decimal) or number_in(text) != float(value):
        return None
    help = "`String(…)` makes a text of a number, `Int(…)` a number of a text"
    return f"the number {describe(value)} never equals the text {shown(text)}", help


def with_and_without_offset(values: Sequence[Any]) -> Doubt:
    """Why the days of two tables differ: those of one end with `Z`."""
    kinds = {each.tzinfo is None: each for each in values if isinstance(each, datetime.datetime)}
    if len(kinds) < 2:
        return None
    message = f"a date with an offset from UTC, as {shown(kinds[False])}, never equals one without"
    return message, "`.DateTime` leaves the offset out, `.Date` the time too"


def past_midnight(moment: Any, day: Any) -> Doubt:
    """Why the last day of a month is missing: `<= "2025-01-31"` ends when that day begins."""
    if not isinstance(moment, datetime.datetime):
        return None
    if isinstance(day, str) and _DAY.fullmatch(day):
        day = parse_datetime(day)
    if not isinstance(day, datetime.datetime) or day.date() != moment.date():
        return None
    if day.time() != datetime.time() or moment.time() == datetime.time():
        return None
    message = f"{day:%Y-%m-%d} is the start of that day, so {moment:%Y-%m-%d %H:%M:%S} is later"
    return message, "compare its `.Date`, or write `<` and the next day"


def _late_year(moment: Any, text: str, pattern: str) -> Doubt:
    """Why somebody is not born yet."""
    if "yy" not in pattern or "yyyy" in pattern or moment.year < _LATE_YEAR:
        return None
    return f"{shown(text)} is read as {moment:%Y-%m-%d}", "write years before 1970 in full"


class EmptyKeys:
    """Sees the keys of `Transform.Distinct`, and says why members without an address are gone."""

    def __init__(self) -> None:
        self._count = 0

    def __call__(self, key: Any, *_: Any) -> Doubt:
        """The doubt that this key raises."""
        self._count += key is None
        if self._count < 2:
            return None
        return "of all items whose key is NULL, only the first is kept", "set them apart first, by `Transform.Filter`"

    def end(self, result: Any) -> Any:
        """Passes the result on: a statement in a loop begins its next collection."""
        self._count = 0
        return result


class SameDraws:
    """Sees the calls of one draw with a seed, and says why a sample has one value again and again."""

    def __init__(self) -> None:
        self._last: object = None
        self._count = 0

    def __call__(self, drawn: Any, *arguments: Any) -> Doubt:
        """The doubt that this call raises. An item that is tried again draws the same twice."""
        draw = arguments[-1], drawn
        self._count, self._last = self._count + 1 if draw == self._last else 1, draw
        if self._count < 3:
            return None
        return "each call with the same `seed` draws the same", "leave it out: then calls differ, and runs are alike"


def other_letter(result: Any, _: Any, added: Any) -> Doubt:
    """Why `d` is gone after `+ Map(D: 8)`: in formulas, these are two things."""
    for name in added if type(result) is dict else ():
        if len(name) == 1 and name not in result:
            return f"`{name}` replaces the value of `{name.swapcase()}`", f'to have both write `Map(["{name}", …])`'
    return None


def not_empty(_: Any, *values: Any) -> Doubt:
    """Why `mail != ""` is true of a row without an address."""
    is_missing = any(each is None for each in values)
    return ("an empty cell is NULL, no empty text", "compare it with `NULL`") if is_missing else None


def cut_by_a_trace(whole: Any, value: Any) -> Doubt:
    """Why `Int(70.57 * 100)` is 7056."""
    if type(value) is not float or round(value) == whole or abs(round(value) - value) > _TRACE * abs(value):
        return None
    return f"{value!r} is cut to {whole}, not rounded to {round(value)}", "put `Math.Round(…)` around it"


def _rest_of_rounding(total: Any, *_: Any) -> Doubt:
    """Why an account that is paid is below zero. Such a rest has few binary digits, unlike a small measured value."""
    if type(total) is not float or not 0 < abs(total) < _REST_MAX or (math.frexp(total)[0] * _REST_STEPS) % 1:
        return None
    return f"the sum {total!r} may be 0, but for the rounding of Doubles", "add `Decimal(…)` values, or round the sum"


def joined_cells(result: Any, left: Any, right: Any) -> Doubt:
    """Why a label reads `Bowl NULL`, or a sum `7:301:15`: a cell is empty, or a text."""
    first = parse_reading(left) if type(left) is str else None
    if first and type(right) is str and (second := parse_reading(right)) and (first.is_time or second.is_time):
        return f"`+` joins the texts {shown(left)} and {shown(right)}", "add them as `TimeSpan(…)`"
    if first and first.is_time and isinstance(right, datetime.timedelta):
        return f"`+` joins the text {shown(left)} and a time span", "put `TimeSpan(…)` around the text"
    if type(left) is str and isinstance(right, datetime.timedelta) and _DAY.match(left) and left[-1].isalnum():
        return f"`+` joins the text {shown(left)} and a time span", "put `DateTime(…)` around the text"
    if type(result) is not str or (left is not None and right is not None):
        return None
    return "an empty cell is written as `NULL` into a text", "ask for it first: `If(… != NULL)`"


def joined_amounts(result: Any, left: Any, right: Any) -> Doubt:
    """Why 8 and 2 make 82: a word, or a zero before a number, has kept a column texts."""
    if type(result) is str and _is_amount(left) and _is_amount(right):
        kind = "the texts" if type(left) is type(right) else "a text and a number,"
        return f"`+` joins {kind} {shown(left)} and {shown(right)}", "add them as `Double(…)`, or write `String(…)`"
    return joined_cells(result, left, right)


def _is_amount(value: Any) -> bool:
    if type(value) is str:
        return bool(_NUMBER.fullmatch(value) or _PRICE.fullmatch(value))
    return type(value) in (int, float, decimal.Decimal)


def date_as_text(dates: Sequence[Any], texts: Sequence[Any]) -> Doubt:
    """Why a date of a table has no partner: JSON has it as a text."""
    days = {each.date().isoformat() for each in dates if isinstance(each, datetime.datetime)}
    text = next((each for each in texts if isinstance(each, str) and each[:10] in days), None) if days else None
    return None if text is None else (f"a date never equals the text {shown(text)}", "`DateTime(…)` makes a date of it")


def number_in(text: str) -> float | None:
    """The number that a text stands for, with a point or a comma; None if it is none."""
    return float(text.replace(",", ".")) if _NUMBER.fullmatch(text) else None


def shown(value: object) -> str:
    """A value in a message."""
    return text_of(value) if isinstance(value, datetime.datetime) else describe(value).removeprefix("the string ")


def _search(found: Any, items: Sequence[Any], value: Any) -> Doubt:
    """What a search missed: `Transform.Contains([1, 2], "2")`."""
    if found not in (False, -1) or not items or type(items[0]) is type(value):
        return None
    other = items[0]
    if isinstance(value, str) and isinstance(other, int | float | decimal.Decimal):
        number = number_in(value)
        other = items[items.index(number)] if number in items else other
    elif isinstance(other, str) and str(value) in items:
        other = str(value)
    return unlike(other, value)


def _missed_name(_: Any, map: Any, name: str, *__: Any) -> Doubt:
    """What `Map.Get(row, "Score", 0)` missed: the map has `score`."""
    known = known_name(map, name)
    return (f'the map has no "{name}", but "{known}"', f'write "{known}"') if known not in ("", name) else None


def _twelve_hours(text: Any, moment: Any, pattern: str = "") -> Doubt:
    """Why a photo of 23:51 is named `1151`."""
    if "hh" not in pattern or "tt" in pattern or "HH" in pattern or 1 <= getattr(moment, "hour", 1) <= 12:
        return None
    return f'"hh" counts 12 hours, so {moment:%H:%M} is in {shown(text)}', 'write "HH", or add "tt" for AM and PM'


def _unpaired(pairs: Any, *collections: Any) -> Doubt:
    """Why the last photos have no names."""
    longest = max(map(len, collections))
    if len(pairs) == longest:
        return None
    message = f"`Zip` stops at the shortest collection: {longest - len(pairs):,} of {longest:,} items are left out"
    return message, "`Transform.Take(…)` around the longer one says that it is meant"


def _named_twice(map: Any, *entries: Any) -> Doubt:
    """Why an amount is gone: two pairs of a collection have one name."""
    pairs = entries[0] if len(entries) == 1 and type(entries[0]) is list else []
    if len(map) >= len(pairs) or not all(type(each) in (list, tuple) for each in pairs):
        return None
    name = next((name for name, value in pairs if map.get(name, value) != value), None)
    if name is None:
        return None
    return f"{shown(name)} has several values, of which a map keeps the last", "`Transform.GroupBy` keeps all"


def _empty_cell(result: Any, *values: Any) -> Doubt:
    """Why a letter thanks for `NULL`."""
    return joined_cells(result, "", None) if any(each is None for each in values) else None


def _empty_item(result: str, _: str, items: Sequence[Any]) -> Doubt:
    if "NULL" in result and any(each is None for each in items):
        return "an empty item is written as `NULL` into a text", "leave it out: `Transform.Filter(x in …) => x != NULL`"
    return None


def _lacking(_: Any, rows: Any, columns: Sequence[str]) -> Doubt:
    """What `Table.Select` filled with NULL: one of the tables that were put together names a column otherwise."""
    headers = Counter(tuple(row) for row in rows)
    for name in columns:
        without = {header: count for header, count in headers.items() if not known_name(dict.fromkeys(header), name)}
        if without:
            message = f'{sum(without.values()):,} of {len(rows):,} rows have no column "{name}", and get NULL'
            return message, f"the first of them has {', '.join(next(iter(without)))}"
    return None


def _twice(keys: Sequence[Any], *_: Any) -> Doubt:
    """What counts as two keys: the number 8010 of one table, and the text "8010" of another; also in their parts."""
    if keys and all(type(key) is dict for key in keys):
        return next(filter(None, (_twice([row.get(name) for row in keys]) for name in keys[0])), None)
    if keys and all(type(key) in (tuple, list) for key in keys):
        return next(filter(None, map(_twice, zip(*keys, strict=False))), None) if len(keys[0]) <= PLACES_MAX else None
    if found := with_and_without_offset(keys):
        return found
    texts = {key for key in keys if type(key) is str and not key.isascii()}
    for each in texts:
        if (composed := unicodedata.normalize("NFC", each)) != each and composed in texts:
            return (
                f"{shown(composed)} counts twice: one has its accents apart, as Macs write them",
                "write `Text.Normalize(…)`",
            )
    exact = {str(key): key for key in keys if type(key) is decimal.Decimal}
    for key in keys if exact else ():
        if type(key) is float and exact.get(str(key), key) != key:
            return unlike(exact[str(key)], key)
    has_texts = str in set(map(type, keys))
    numbers: dict[object, int] = {key: key for key in keys if type(key) is int} if has_texts else {}
    text = next((key for key in keys if type(key) is str and number_in(key) in numbers), None) if numbers else None
    return date_as_text(keys, keys) if text is None else unlike(numbers[number_in(text)], text)


OF_RESULTS: Final[dict[str, Callable[..., Doubt]]] = {
    "Transform.GroupBy": lambda groups, _: _twice([key for key, _ in groups]),
    "Transform.Distinct": _twice,
    "Transform.Sum": _rest_of_rounding,
}
OF_CALLS: Final[dict[str, tuple[Callable[..., Doubt], ...]]] = {
    "Transform.Contains": (_search,),
    "Transform.IndexOf": (_search,),
    "Transform.Distinct": (_twice,),
    "DateTime.Format": (_twelve_hours,),
    "DateTime.Parse": (_late_year,),
    "Map": (_named_twice,),
    "Text.Format": (_empty_cell,),
    "Text.Join": (_empty_item,),
    "Transform.Sum": (_rest_of_rounding,),
    "Zip": (_unpaired,),
    "Table.Select": (_lacking,),
    "Map.Get": (_missed_name,),
    "Map.Contains": (_missed_name,),
}
"""Each doubt of a call is told by itself: one must not hide another."""
