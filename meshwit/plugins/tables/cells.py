"""Reads the texts in the columns of a table as numbers, dates and truth values.

A column is read as a whole, so that a number never changes its meaning from row to row. Where two readings are
possible, other cells of the column decide, then those of the table. If they leave it open, that is an error that names
the cell and the option that settles it.
"""

from __future__ import annotations

import datetime
import decimal
import re
import unicodedata
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cached_property, partial
from typing import Any, Final, NamedTuple

from meshwit.plugins.variables.times import parse_date

_CURRENCY = re.compile("[$€£¥]")
_MONEY: Final = "$€£¥ "
_GROUPS: Final = "'\u2019\u00a0\u202f "


def _number_pattern(point: str, group: str) -> re.Pattern[str]:
    """Numbers with this decimal point, with or without separators between thousands."""
    whole = rf"(?:0|[1-9]\d*|[1-9]\d{{0,2}}(?:([{re.escape(group)}{_GROUPS}])\d{{3}})(?:\1\d{{3}})*)"
    return re.compile(rf"-?{whole}(?:{re.escape(point)}\d+)?(?:[eE][+-]?\d{{1,3}})?")


_NUMBERS: Final = {".": _number_pattern(".", ","), ",": _number_pattern(",", ".")}
_UNGROUPED: Final = {".": str.maketrans("", "", f",{_GROUPS}"), ",": str.maketrans(",", ".", f".{_GROUPS}")}
_OPEN = re.compile(r"-?[1-9]\d{0,2}[.,]\d{3}")
"""`1.234`: a thousand and more, or one and a bit."""
_MEASURED = re.compile(r"-\d|\+?\d+[.,eE][+-]?\d")
"""Negative numbers and fractions: beside them a plus is a sign, not the beginning of a telephone number."""
_PLUS = re.compile(r"^\+(?=\d)")
_TIME = r"(?:[ T]+(\d{1,2}:\d{2}(?::\d{2}(?:\.\d+)?)?)(?: ?([APap])\.?[Mm]\.?)?)?"
_YEAR_FIRST = re.compile(r"\d{4}[-/.]\d{1,2}[-/.]\d{1,2}(?:[ T].*)?")
_YEAR_LAST = re.compile(rf"(\d{{1,2}})([-/.])(\d{{1,2}})\2(\d{{4}}|\d{{2}}){_TIME}")
_MONTHS: Final = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
_MONTH_NAME = re.compile(rf"(\d{{1,2}})[ -]({'|'.join(_MONTHS)})[a-z]*\.?[ -](\d{{4}}|\d{{2}})", re.IGNORECASE)
NOTHING = re.compile(r"-|\u2013|n/a|na|nan|null|none|#n/[a-z]!?|#nv|#[¡¿]?\w+(?:/0)?[!?]", re.IGNORECASE)
"""Texts that say, among numbers or dates, that there is none; also errors of spreadsheets, in their languages."""
_CENTURY: Final = 70
"""Years of two digits below it are of this century."""
ORDERS: Final = ("d/m/y", "m/d/y")
YEAR_FIRST: Final = "y/m/d"
"""For years of two digits, and only if somebody says so."""


class Column:
    """A column as it was read.

    Attributes:
        name: above it.
        cells: texts, None for empty ones, and other values where a spreadsheet has them.
        lines: the line of each.
        what: name of its file, for messages.
        texts: all different texts.
        kinds: the types of its other values.
    """

    def __init__(self, name: str, cells: Sequence[Any], lines: Sequence[int], what: str) -> None:
        self.what = what
        self.name = name
        self.cells = cells
        self.lines = lines
        values = {*cells} - {None}
        self.texts = {each for each in values if isinstance(each, str)}
        self.kinds = set(map(type, values - self.texts))

    @cached_property
    def written(self) -> dict[str, str]:
        """The texts as numbers are written, with a minus in front and nothing else; without those that say "none"."""
        behind = "% \u00a0" if self.is_percent else ""
        found = {text: _without_dress(text.rstrip(behind)) for text in self.texts if not NOTHING.fullmatch(text)}
        if any(text[:1] == "+" for text in self.texts) and any(map(_MEASURED.match, self.texts)):
            return {text: _PLUS.sub("", each) for text, each in found.items()}
        return found

    @cached_property
    def is_percent(self) -> bool:
        """True if all texts end with a percent sign."""
        return all(text.endswith("%") or NOTHING.fullmatch(text) for text in self.texts)

    @cached_property
    def currencies(self) -> dict[str, str]:
        """The currencies before or behind the numbers, each with a text that has it."""
        return {sign[0]: text for text in self.written if (sign := _CURRENCY.search(text))}

    @cached_property
    def points(self) -> list[str]:
        """The decimal points with which all texts are numbers; none for numbers of several currencies."""
        written = self.written.values()
        if len(self.currencies) > 1:
            return []
        return [point for point, pattern in _NUMBERS.items() if written and all(map(pattern.fullmatch, written))]

    def place(self, text: str) -> str:
        """Where a text stands, for messages."""
        return f'{self.what}, line {self.lines[self.cells.index(text)]}, column "{self.name}"'


class Spelling(NamedTuple):
    """How a table spells numbers and dates, as far as somebody said so.

    Attributes:
        decimal: the decimal point, `.` or `,`; empty if unknown.
        dates: `d/m/y` or `m/d/y`; empty if unknown.
        plain: a lone point is certainly a decimal point: so it is where commas separate the columns.
        texts: columns that stay as they are written.
        typed: the file tells texts from numbers, as a spreadsheet does.
    """

    decimal: str = ""
    dates: str = ""
    plain: bool = False
    texts: frozenset[str] = frozenset()
    typed: bool = False


def read_columns(columns: Sequence[Column], given: Spelling) -> list[Sequence[object]]:
    """The values of all columns. Raises ValueError where a spelling has two meanings."""
    points = {given.decimal} - {""} or {column.points[0] for column in columns if len(column.points) == 1}
    orders = {given.dates} - {""} or {order for column in columns for order in _orders(column)}
    return [_read(column, given, points, orders) for column in columns]


def _read(column: Column, given: Spelling, points: set[str], orders: set[str]) -> Sequence[object]:
    if not column.texts or column.name in given.texts:
        return column.cells
    if column.kinds:
        return _among_values(column, given, points, orders)
    if {text.casefold() for text in column.texts} <= {"true", "false"}:
        return [None if text is None else text.casefold() == "true" for text in column.cells]
    numbers = _numbers(column, given, points)
    changed = [text for text, number in (numbers or {}).items() if text != str(number)] if given.typed else []
    if numbers and changed:
        text = min(changed)
        print(
            f'{column.place(text)}: the text "{text}" is read as {numbers[text]}: `texts: ["{column.name}"]` keeps it'
        )
    elif numbers and not given.typed:
        _tell_of_keys(column, numbers)
    read = numbers or _dates(column, orders, is_told=bool(given.dates))
    if read:
        return [read.get(text) for text in column.cells]
    _tell_of_strays(column, given)
    return column.cells


def _among_values(column: Column, given: Spelling, points: set[str], orders: set[str]) -> Sequence[object]:
    """A spreadsheet's column of numbers or dates in which some were typed as texts. Prints what became of these."""
    if not column.written:
        return column.cells
    read: dict[str, Any] | None = None
    with suppress(ValueError):  # they have two meanings
        if column.kinds <= {int, float}:
            read = _numbers(column, given, points)
        elif column.kinds == {datetime.datetime}:
            read = _dates(column, orders, is_told=bool(given.dates))
    text = min(column.written)
    if read:
        print(f'{column.place(text)}: the text "{text}" is read as {read[text]}, like the rest of its column')
        return [read.get(cell) if isinstance(cell, str) else cell for cell in column.cells]
    if column.kinds == {datetime.datetime}:
        print(f'{column.place(text)}: texts such as "{text}" stay texts among the dates of their column')
    return column.cells


def _tell_of_keys(column: Column, numbers: dict[str, Any]) -> None:
    """Prints that keys such as `4000.1` and `4000.10`, or `12E3`, are read as numbers."""
    keys = [text for text, number in numbers.items() if number and text[-1] == "0" and numbers.get(text[:-1]) == number]
    if all(map(str.isalnum, numbers)):
        keys += [text for text in numbers if "E" in text]
    if keys:
        text = min(keys)
        print(f'{column.place(text)}: "{text}" is read as {numbers[text]}: `texts: ["{column.name}"]` keeps it')


def _tell_of_strays(column: Column, given: Spelling) -> None:
    """Prints why a column of numbers is one of texts: few cells are no numbers, or have another decimal point."""
    spellings = [pattern for point, pattern in _NUMBERS.items() if given.decimal in ("", point)]
    strays = min(
        ([text for text, each in column.written.items() if not one.fullmatch(each)] for one in spellings), key=len
    )
    are_numbers = all(any(map(_matches(each), _NUMBERS.values())) for each in column.written.values())
    if are_numbers and len(column.currencies) > 1:
        one, other, *_ = column.currencies.values()
        print(f'{column.place(one)}: "{one}" and "{other}" are of two currencies, so the whole column counts as text')
    elif strays and (are_numbers or len(strays) <= max(len(column.texts) // 4, len(column.texts) > 2)):
        why = "has another decimal point" if are_numbers else "is no number"
        print(f'{column.place(strays[0])}: "{strays[0]}" {why}, so the whole column counts as text')
    elif stray := _stray_date(column):
        print(f"{column.place(stray[0])}: {stray[1]}, so the whole column counts as text")


def _matches(text: str) -> Callable[[re.Pattern[str]], object]:
    return lambda pattern: pattern.fullmatch(text)


# --- numbers -----------------------------------------------------------------------------------------------------


def _without_dress(text: str) -> str:
    """A number without currency, with plain digits, and with a minus for brackets or one behind it."""
    if not text.isascii():
        text = unicodedata.normalize("NFKC", text).replace("\u2212", "-")
    text = text.strip(_MONEY)
    if text.startswith("(") and text.endswith(")"):
        return f"-{text[1:-1].strip(_MONEY)}"
    if text.startswith("-"):
        return f"-{text[1:].lstrip(_MONEY)}"
    return f"-{text[:-1]}" if text.endswith("-") and text[0].isdecimal() else text


def _numbers(column: Column, given: Spelling, points: set[str]) -> dict[str, Any] | None:
    """The numbers that the texts stand for; None if one stands for none."""
    fitting = [point for point in column.points if given.decimal in ("", point)]
    if not fitting:
        return None
    point = fitting[0]
    unclear = next((text for text in sorted(column.written) if _OPEN.fullmatch(column.written[text])), None)
    if len(fitting) > 1 and unclear is not None:
        if len(points) == 1:
            (point,) = points
            if point not in unclear and not given.decimal:
                whole = _number(column.written[unclear], point)
                print(f'{column.place(unclear)}: "{unclear}" is read as {whole}: other columns have "{point}" as point')
        elif not (given.plain and "." in unclear):
            other = unclear.replace(".", "").replace(",", "")
            raise ValueError(
                f'{column.place(unclear)}: "{unclear}" may be {unclear.replace(",", ".")} or {other}: '
                'say which character is the decimal point, `decimal: "."` or `decimal: ","`'
            )
    found = {text: _number(written, point) for text, written in column.written.items()}
    if None in found.values():
        return None
    if column.is_percent:
        return {text: float(decimal.Decimal(str(value)) / 100) for text, value in found.items()}
    # A column has one type: otherwise `row.Price / 4` would cut the fraction in some rows only.
    with_fractions = any(isinstance(value, float) for value in found.values())
    return {text: float(value) for text, value in found.items() if value is not None} if with_fractions else found


def _number(text: str, point: str) -> int | float | None:
    """The number; None if it has more digits than a number holds, as keys of other systems do."""
    plain = text.translate(_UNGROUPED[point])
    if plain.lstrip("-").isdecimal():
        return int(plain) if len(plain) <= 18 else None
    return float(plain)


# --- dates -------------------------------------------------------------------------------------------------------


def _orders(column: Column) -> dict[str, str]:
    """The orders of day and month that some date of a column must have, each with that date."""
    orders = {}
    for text in column.texts:
        found = _YEAR_LAST.fullmatch(text)
        if found is None:
            continue
        if found[2] == "." or int(found[1]) > 12:
            orders[ORDERS[0]] = text
        elif int(found[3]) > 12:
            orders[ORDERS[1]] = text
    return orders


def _dates(column: Column, orders: set[str], *, is_told: bool) -> dict[str, Any] | None:
    """The moments that the texts stand for; None if one stands for none."""
    texts = {text for text in column.texts if not NOTHING.fullmatch(text)}
    if not texts:
        return None
    if all(_YEAR_FIRST.fullmatch(text) or _MONTH_NAME.fullmatch(text) for text in texts):
        try:
            found = {text: _moment(text) for text in texts}
        except ValueError:
            return None
        zones = Counter(moment.tzinfo is None for moment in found.values())
        return dict(found) if len(zones) == 1 else None
    parts = {text: _YEAR_LAST.fullmatch(text) for text in texts}
    if None in parts.values():
        return None
    is_short = all(found is not None and len(found[4]) == 2 for found in parts.values())
    own = orders if YEAR_FIRST in orders and is_short else set(_orders(column))
    if len(own) == len(ORDERS):
        return None
    own = own or orders
    if not is_told:
        _tell_of_years(column, [found for found in parts.values() if found is not None])
    if len(own) != 1:
        text = min(texts)
        raise ValueError(
            f'{column.place(text)}: "{text}" may begin with the day or with the month: '
            'say which, `dates: "d/m/y"` or `dates: "m/d/y"`'
        )
    try:
        return {text: _year_last(found, *own) for text, found in parts.items() if found is not None}
    except ValueError:
        return None


def _tell_of_years(column: Column, dates: Sequence[re.Match[str]]) -> None:
    """Prints that `26/11/01`, `26/11/15` and `26/11/30` are more likely days of one year than one day of many."""
    firsts, lasts = {each[1] for each in dates}, {int(each[4]) for each in dates}
    if len(firsts) == 1 and len(lasts) > 2 and int(*firsts) > 12 and max(lasts) <= 31:
        text = min(each[0] for each in dates)
        print(f'{column.place(text)}: "{text}" is read with the year last: `dates: "{YEAR_FIRST}"` has it first')


def _stray_date(column: Column) -> tuple[str, str] | None:
    """A text that keeps a column from being one of dates, and why; None if most of its texts are no dates."""
    texts = sorted(text for text in column.texts if not NOTHING.fullmatch(text))
    first = [text for text in texts if _YEAR_FIRST.fullmatch(text) or _MONTH_NAME.fullmatch(text)]
    last = [text for text in texts if _YEAR_LAST.fullmatch(text)]
    others = sorted({*texts} - {*first, *last})
    if len(first) + len(last) < 2 or len(others) > max(len(texts) // 4, len(texts) > 2):
        return None
    wrong = next((text for text in sorted(first + last) if not _is_date(text)), None)
    by_order = _orders(column)
    if not others and wrong is None and len(by_order) > 1:
        return by_order[ORDERS[1]], f'"{by_order[ORDERS[1]]}" has the month first, "{by_order[ORDERS[0]]}" the day'
    if others or wrong is not None:
        stray = others[0] if others else str(wrong)
        return stray, f'"{stray}" is no date'
    fewer, more = sorted((first, last), key=len)
    return (fewer[0], f'the date "{fewer[0]}" is written in another way than "{more[0]}"') if fewer else None


def _is_date(text: str) -> bool:
    found = _YEAR_LAST.fullmatch(text)
    ways = [partial(_moment, text)] if found is None else [partial(_year_last, found, order) for order in ORDERS]
    for way in ways:
        with suppress(ValueError):
            way()
            return True
    return False


def _moment(text: str) -> datetime.datetime:
    named = _MONTH_NAME.fullmatch(text)
    if named is not None:
        return datetime.datetime(_year(named[3]), _MONTHS.index(named[2].casefold()) + 1, int(named[1]))
    try:
        return parse_date(text, offset=False)
    except ValueError:
        return parse_date(text, offset=True)


def _year(digits: str) -> int:
    year = int(digits)
    return year if year > 99 else year + (2000 if year < _CENTURY else 1900)


def _year_last(found: re.Match[str], order: str) -> datetime.datetime:
    parts = dict(zip(order.split("/"), (found[1], found[3], found[4]), strict=True))
    day, month, year = int(parts["d"]), int(parts["m"]), _year(parts["y"])
    clock = found[5] or "00:00"
    time = datetime.time.fromisoformat(clock if clock[2] == ":" else f"0{clock}")
    moment = datetime.datetime.combine(datetime.date(year, month, day), time)
    if found[6] and not 1 <= moment.hour <= 12:
        raise ValueError("no hour of a clock with twelve")
    return moment.replace(hour=moment.hour % 12 + 12 * (found[6] in "Pp")) if found[6] else moment
