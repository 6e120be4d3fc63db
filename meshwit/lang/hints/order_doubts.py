"""Doubts about the order of texts that stand for numbers, dates or times."""

from __future__ import annotations

import datetime
import re
from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

from meshwit.lang.hints.value_doubts import PLACES_MAX, Doubt, shown
from meshwit.lang.time_parsing import MONTH_NAMES, parse_datetime, parse_reading, try_parse_span
from meshwit.lang.value_text import MISSING_TEXTS
from meshwit.lazy import lazy_pattern

ORDERING: Final = ("Transform.Sort", "Transform.Min", "Transform.Max")
_WITH_UNIT: Final = lazy_pattern(r"(\d{1,15}(?:\.\d{1,15})?) ?([^\W\d]{1,12}|%|)")
_HALF_DAY: Final = lazy_pattern(r"\d\d?(?::\d\d){0,2} ?[AP]M", re.IGNORECASE)
_MONTH: Final = lazy_pattern(
    rf"(?:\w{{2,10}}, )?(?:\d\d?\.?[- ])?({MONTH_NAMES})\.?"
    r"[- ](?:\d\d?,? )?(?:\d\d){1,2}(?:,? .{4,24})?",
    re.IGNORECASE,
)
"""A month by its name, alone or in a date."""
_PERIOD: Final = lazy_pattern(r"(?:\d\d?[/-]|[01]\d\.|(?:[QH]|[CK]?W|Week) ?\d\d?[ /-])((?:19|20)\d\d)")
"""A week, month or quarter before its year."""
_DATE: Final = lazy_pattern(r"\d\d?([./-])\d\d?\1\d{4}(?: \d.{3,11})?")
_DAY_OF_YEAR: Final = lazy_pattern(r"[0-3]\d\.[01]\d\.")
_GROUPED: Final = lazy_pattern(r"\D{0,4}\d{1,3}(?:(?:[,' ]\d{3})+\.|(?:[. ]\d{3})+,)\d\d\D{0,4}|-?\d+,\d+")
_GROUPED_MEASURE: Final = lazy_pattern(r"[1-9]\d{0,2}(?:[.,' ]\d{3})+(?:[.,]\d+)? ?[^\W\d]{1,6}")
_WEEKDAY: Final = lazy_pattern(
    r"(?:(?:mon|tue|wed|thu|fri|sat|sun)(?:[a-z]{0,3}day)?|mo|di|mi|do|fr|sa|so)\.?,? "
    rf"(?:\d{{1,4}}[./-]\d\d?\b|\d\d?\.? (?:{MONTH_NAMES})|(?:{MONTH_NAMES}) \d).{{0,30}}",
    re.IGNORECASE,
)
_MISREAD: Final = lazy_pattern(r"[A-Z]{3} -[\d.,']{1,20}|\u2212[\d.,]{1,20}|\d{0,15} ?[¼½¾⅓⅔]")
"""Numbers with a sign or a fraction that the order of texts does not know."""
_NUMBERED: Final = lazy_pattern(r"([^\W\d]{1,20} ?)(\d{1,15})")
_MOMENT: Final = lazy_pattern(r"\d{4}[-/]\d\d[-/]\d\d(?:[ T]\d\d:\d\d(?::\d\d)?(\.\d+)?(Z|[+-][\d:]{2,5})?)?")
_FRACTION: Final = lazy_pattern(r"-?\d{1,15}\.(\d{1,15})")
_AMONG_WORDS: Final = lazy_pattern(r"([^\W\d]\D{0,40} )?(\d{1,15})(?:[.,](\d{1,15}))?([^\d.,].{0,80})?")
_MEASURE: Final = lazy_pattern(r"[\d.,]{1,20} ?([mck]?[gml]|t|lbs?|oz|m?s|min|h|[kmgt]b|[km]?wh?)", re.IGNORECASE)
_FRACTIONS_MAX: Final = 20
_WORD: Final = lazy_pattern(rf"(?!(?:{MISSING_TEXTS})$)\D{{1,41}}", re.IGNORECASE)
_ORDERED_MAX: Final = 1000
"""Texts of one place in a script that are examined for their order."""


def by_letters(_: Any, left: Any, right: Any) -> Doubt:
    """Why `"10:30" < "9:00"`: both are texts."""
    if type(left) is not str or type(right) is not str:
        return None
    for one_text, other_text in ((left, right), (right, left)) if left != right else ():
        is_date = _DATE.fullmatch(one_text) or _MONTH.fullmatch(one_text)
        are_dates = is_date and any(each.fullmatch(other_text) for each in (_DATE, _MONTH, _MOMENT))
        if are_dates or _are_of_two_years(one_text, other_text):
            return f"the text {shown(one_text)} is compared letter by letter", "read it by `DateTime.Parse(…)`"
    if (early := try_parse_span(left)) is not None and (late := try_parse_span(right)) is not None:
        kind = "TimeSpan"
        one, other = [early.total_seconds()], [late.total_seconds()]
    elif "," not in left + right and parse_reading(left.removeprefix("-")) and parse_reading(right.removeprefix("-")):
        kind = "TimeSpan" if ":" in left else "Double"
        one, other = ([float(part) for part in each.split(":")] for each in (left, right))
    elif (first := _WITH_UNIT.fullmatch(left)) and (second := _WITH_UNIT.fullmatch(right)):
        if first[2] and second[2] and first[2] != second[2]:
            return None
        kind = "Double"
        one, other = [float(first[1])], [float(second[1])]
    elif (first := _NUMBERED.fullmatch(left)) and (second := _NUMBERED.fullmatch(right)) and first[1] == second[1]:
        kind = ""
        one, other = [float(first[2])], [float(second[2])]
    elif _MOMENT.fullmatch(left) and _MOMENT.fullmatch(right):
        kind = "DateTimeOffset" if re.search(r":.*[Z+-]", f"{left}\n{right}") else "DateTime"
        one, other = _seconds(left, right)
    else:
        return None
    if one == other or (one < other) == (left < right):
        return None
    message = f"texts are compared letter by letter: {shown(min(left, right))} is less than {shown(max(left, right))}"
    if not kind:
        return message, "compare the numbers in them"
    return message, f"compare them as `{kind}(…)`{', which reads 9:58 as hours and minutes' * (kind == 'TimeSpan')}"


def _are_of_two_years(one: str, other: str) -> bool:
    first, second = _PERIOD.fullmatch(one), _PERIOD.fullmatch(other)
    return first is not None and second is not None and first[1] != second[1]


def by_utc(_: Any, left: Any, right: Any) -> Doubt:
    """Why the first hours of a month are missing: beside a time with an offset, a text without one is in UTC."""
    text, moment = (left, right) if type(left) is str else (right, left)
    if type(text) is not str or not isinstance(moment, datetime.datetime) or not moment.utcoffset():
        return None
    if (found := _MOMENT.fullmatch(text)) is None or found[2]:
        return None
    written = parse_datetime(text)
    in_utc, by_clock = moment - written.replace(tzinfo=datetime.UTC), moment.replace(tzinfo=None) - written
    if in_utc.total_seconds() * by_clock.total_seconds() > 0:
        return None
    message = f"{shown(text)} has no offset, so it is compared with {shown(moment)} as a time in UTC"
    return message, "compare with its `.DateTime`, which leaves the offset out"


def _seconds(*texts: str) -> list[list[float]]:
    """Times of texts that can be compared: by their clocks, unless each has an offset. Raises ValueError."""
    moments = [*map(parse_datetime, texts)]
    are_zoned = all(each.tzinfo is not None for each in moments)
    return [[(each if are_zoned else each.replace(tzinfo=datetime.UTC)).timestamp()] for each in moments]


class _Misordered(NamedTuple):
    """A spelling whose order is not that of its meaning. `applies` gets the text before, and the text."""

    applies: Callable[[str, str], object]
    message: str
    help: str


def _is_another_date(before: str, text: str) -> bool:
    return before not in ("", text) and any(each.fullmatch(text) for each in (_DATE, _DAY_OF_YEAR, _HALF_DAY))


def _has_sign_or_days(_: str, text: str) -> bool:
    return (text[:1] == "-" or "." in text.partition(":")[0]) and try_parse_span(text) is not None


_BY_FIRST: Final = "the text {} is put in order by its first number"
_MISORDERED: Final = (
    _Misordered(_is_another_date, _BY_FIRST, "read it by `DateTime.Parse(…)`"),
    _Misordered(
        lambda before, text: _MONTH.fullmatch(text) and _MONTH.fullmatch(before) and before[:-2] != text[:-2],
        "months such as {} are put in order by their letters",
        "read them by `DateTime.Parse(…)`",
    ),
    _Misordered(
        lambda before, text: before != text and _WEEKDAY.fullmatch(text) and _WEEKDAY.fullmatch(before),
        "the text {} is put in order by the name of its day",
        "make a date of it first",
    ),
    _Misordered(
        lambda _, text: _MISREAD.fullmatch(text),
        "the text {} is not put in order by its value",
        "make a number of it first",
    ),
    _Misordered(_are_of_two_years, _BY_FIRST, "put the year first"),
    _Misordered(
        lambda _, text: _GROUPED.fullmatch(text) or _GROUPED_MEASURE.fullmatch(text),
        "the text {} is put in order by its groups of digits",
        "make a number of it first",
    ),
    _Misordered(_has_sign_or_days, _BY_FIRST, "put `TimeSpan(…)` around it"),
)
"""The first that applies is told. No general rule can stand in: names of files have digits and marks too."""


class TextOrder:
    """Sees the values that are put in order, one by one, and says why texts among them come in another one than their
    meaning. Each place of a tuple is watched by itself."""

    def __init__(self) -> None:
        self._left = _ORDERED_MAX
        self._places: dict[int, TextOrder] = {}
        self._by_digits: dict[int, str] = {}
        self._by_start: dict[str, dict[str, str]] = {}
        self._by_unit: dict[str, str] = {}
        self._units: set[str] = set()
        self._swapped: tuple[str, str] | None = None
        self._are_versions = False
        self._before = self._negative = self._word = ""

    def __call__(self, value: Any, *_: Any) -> Doubt:
        """The doubt that this value raises."""
        if self._left <= 0:
            return None
        self._left -= 1
        if type(value) is tuple:
            parts = ((self._places.setdefault(at, TextOrder()), part) for at, part in enumerate(value[:PLACES_MAX]))
            return next(filter(None, (order(part) for order, part in parts if type(part) is str)), None)
        if type(value) is not str:
            return None
        before, self._before = self._before, value
        for kind in _MISORDERED:
            if kind.applies(before, value):
                return kind.message.format(shown(value)), kind.help
        of_times = _unlike_times(before, value) or _out_of_time(before, value)
        of_numbers = (self._as_versions, self._without_sign, self._within_words, self._unlike_units)
        return of_times or next(filter(None, (doubt(value) for doubt in of_numbers)), None)

    def _without_sign(self, text: str) -> Doubt:
        """Beside a word, `-1.5` comes before `-10.2`."""
        if _WORD.fullmatch(text):
            self._word = text
        elif text[:1] == "-" and _FRACTION.fullmatch(text):
            self._negative = text
        if not (self._word and self._negative):
            return None
        message = f"beside {shown(self._word)}, the text {shown(self._negative)} is put in order by its digits"
        return message, "leave the words out, and write `=> Double(…)`"

    def _unlike_units(self, text: str) -> Doubt:
        """Why `900 g` is more than `2 kg`."""
        if found := _MEASURE.fullmatch(text):
            self._by_unit.setdefault(found[1].lower().replace("lbs", "lb"), text)
        if len(self._by_unit) < 2:
            return None
        one, other, *_ = map(shown, self._by_unit.values())
        return f"{one} and {other} are put in order without regard to their units", "give them one unit"

    def _within_words(self, text: str) -> Doubt:
        """Behind a word, or among amounts of several units, `2.5` comes before `2.25`. `3.10` is a version."""
        if not (found := _AMONG_WORDS.fullmatch(text)):
            return None
        word, whole, digits, unit = found.groups("")
        self._units.add(unit.strip())
        if digits and (unit or not digits.endswith("0")):
            seen = self._by_start.setdefault(word + whole, {})
            swapped = (each for old, each in seen.items() if (old < digits) != (int(old) < int(digits)))
            if other := next(swapped, ""):
                self._swapped = other, text
            if len(seen) < _FRACTIONS_MAX:
                seen[digits] = text
        if self._swapped is None or not (word or len(self._units) > 1):
            return None
        other, text = self._swapped
        message = f"in the texts {shown(other)} and {shown(text)}, the fractions are put in order as whole numbers"
        return message, "sort by the number in them, or write `=> String(…)` if that is meant"

    def _as_versions(self, text: str) -> Doubt:
        """Fractions of several lengths count as versions if one ends with a zero, or if a word is among them."""
        if number := _FRACTION.fullmatch(text):
            self._by_digits.setdefault(len(number[1]), text)
        self._are_versions |= number[1][1:].endswith("0") if number else _WORD.fullmatch(text) is not None
        if not self._are_versions or len(self._by_digits) < 2:
            return None
        one, other, *_ = self._by_digits.values()
        message = f"texts such as {shown(one)} and {shown(other)} are put in order as versions"
        return message, "write `=> Double(…)` for amounts, or `=> String(…)` for versions"


def _unlike_times(one: str, other: str) -> Doubt:
    """Times with other numbers of parts, as `59.80` and `1:02.35`, or with fractions of other lengths."""
    if ":" not in one + other or not ((first := parse_reading(one)) and (second := parse_reading(other))):
        return None
    if len(first.parts) != len(second.parts):
        message = f"the texts {shown(one)} and {shown(other)} are put in order by their first number"
        return message, 'write all as hours, minutes and seconds: "0:45:10"'
    if first.fraction and second.fraction and len(first.fraction) != len(second.fraction):
        message = f"in the texts {shown(one)} and {shown(other)}, the fractions are put in order as whole numbers"
        return message, "write all with the same number of digits"
    return None


def _out_of_time(one: str, other: str) -> Doubt:
    """Moments with other offsets, or with fractions of other lengths: `.5` counts as less than `.25`."""
    if not ((first := _MOMENT.fullmatch(one)) and (second := _MOMENT.fullmatch(other))):
        return None
    are_unequal = first[1] and second[1] and len(first[1]) != len(second[1])
    if not (are_unequal or first[2] != second[2] or by_letters(None, one, other)):
        return None
    message = f"the texts {shown(one)} and {shown(other)} are put in order by their digits, not by time"
    return message, f"put `{'DateTimeOffset' if first[2] or second[2] else 'DateTime'}(…)` around them"


def out_of_order(_: Any, items: Sequence[Any], *__: Any) -> Doubt:
    """The doubt of `TextOrder` about a whole collection."""
    return next(filter(None, map(TextOrder(), items[:_ORDERED_MAX])), None)
