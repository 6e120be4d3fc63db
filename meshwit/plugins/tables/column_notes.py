"""Notes on a column that is read in another way than its author may expect."""

from __future__ import annotations

import datetime
import re
from collections.abc import Iterable
from typing import Any

from meshwit.plugins.tables.column import NUMBERS, Column, ValueFormat, has_currency
from meshwit.plugins.tables.column_dates import may_be_code, stray_date

_MONTH = re.compile(r"(?:19|20)\d\d\.[0-5]\d|[01]?\d\.(?:19|20)\d\d")
"""A month or week with its year."""
_DAY = re.compile(r"(?:[1-9]|[12]\d|3[01])\.(?:0[1-9]|1[0-2])")
"""A day with its month."""
_ENTRY = re.compile(r"(?:1[6-9]|20)\d\d\.\d+|\d{3}(?:\.\d{3,6})?")
"""A number of an inventory, or of a library's shelves."""
_PADDED_ENTRY = re.compile(r"(?:1[6-9]|20)\d\d\.\d{3,4}")
_ADDRESS = re.compile(r"[12]?\d\d(?:\.(?:1\d\d|2[0-5]\d)){3}")
_LIMIT = re.compile(r"[<>]=? ?\d")
_SHORTENED = re.compile(r"\d[.,]\d{4,5}E\+1[1-9]")
_CHOICES = re.compile(r"1?\d(?:,(?:[1-9]|1[0-2]))?")
_TRIPLES = re.compile(r"\d{3}(?:,\d{3})*")
_LEADING_ZERO = re.compile(r"0\d+(?:[.,]\d+)?")
_NAME_OF_KEYS = re.compile(
    r"(?:g/?l )?account|acct|konto|(?-i:No)\.?|room|flat|pos\.?|section|"
    r".+[ _-]no\.?|(?:.*[ _-])?(?:code|id|key|nr\.?|version|sku)",
    re.IGNORECASE,
)
_FRACTION = re.compile(r"[.,](\d+)$")
_CLOCK = re.compile(r"\d+(?::[0-5]\d){1,2}(?:\.\d+)?")
_YEARS_AHEAD = 10
_MONTHS = 12
_OPEN_END = datetime.datetime(1999, 12, 31)
_NO_TIME = datetime.timedelta(0)


def _tell_as_read(column: Column, text: str, value: object, kind: str = "") -> None:
    print(f'{column.place(text)}: {kind}"{text}" is read as {value}: `texts: ["{column.name}"]` keeps it')


def tell_of_keys(column: Column, numbers: dict[str, Any], given: ValueFormat, points: set[str]) -> None:
    """Prints that keys such as `1.10` beside `1.3`, or `12E3`, are read as numbers."""
    keys = [text for find in (_with_meant_zeros, _with_letters, _with_last_zeros, _addresses) for text in find(numbers)]
    if _NAME_OF_KEYS.fullmatch(column.name):
        keys += [text for text, number in numbers.items() if text != str(number)]
    if cut := min(filter(_SHORTENED.fullmatch, numbers), default=""):
        print(f'{column.place(cut)}: "{cut}" may be a long number whose last digits a spreadsheet has cut off')
    for text in dict.fromkeys(min(each) for each in (keys, _with_other_signs(column, numbers, given, points)) if each):
        _tell_as_read(column, text, numbers[text])


def _with_letters(numbers: dict[str, Any]) -> list[str]:
    return [text for text in numbers if "E" in text.upper()] if all(map(str.isalnum, numbers)) else []


def _addresses(numbers: dict[str, Any]) -> list[str]:
    return list(numbers) if all(map(_ADDRESS.fullmatch, numbers)) else []


def _with_last_zeros(numbers: dict[str, Any]) -> list[str]:
    """Days, months and entries of an inventory that would lose the zero at their end."""
    are_entries = all(map(_ENTRY.fullmatch, numbers)) and len({len(text.partition(".")[2]) for text in numbers}) > 1
    are_entries |= all(map(_PADDED_ENTRY.fullmatch, numbers))
    are_days = len(numbers) > 2 and all(map(_DAY.fullmatch, numbers)) and max(numbers.values()) > _MONTHS + 1
    if are_entries or are_days or all(map(_MONTH.fullmatch, numbers)):
        return [text for text in numbers if "." in text and text.endswith("0")]
    return []


def _with_meant_zeros(numbers: dict[str, Any]) -> list[str]:
    """Fractions that end with a zero although others are shorter: no program fills up only some, so the zero counts."""
    filled = [text for text, number in numbers.items() if text[-1] == "0" and number % 1 and not has_currency(text)]
    fractions = (text for text, number in numbers.items() if number % 1) if filled else ()
    lengths = {text: len(found[1]) for text in fractions if (found := _FRACTION.search(text))}
    shortest = min(lengths.values(), default=0)
    return [text for text in filled if lengths.get(text, 0) > shortest]


def _with_other_signs(column: Column, numbers: dict[str, Any], given: ValueFormat, points: set[str]) -> list[str]:
    """Texts whose marks may mean something else: `(38)`, `"1,3"` among commas, a lone `£200`, `9.10` beside `4,50`."""
    odd = [text for text, number in numbers.items() if number < 0 and text[-1] in ")-" and text[0] != "-"]
    if not given.decimal and _may_be_lists(column, given, points):
        odd += [text for text in numbers if "," in text]
    if len(points) > 1 and column.points == ["."] and not given.plain:
        odd += [text for text in numbers if "." in text]
    if column.currencies and 2 * len(signed := [text for text in numbers if has_currency(text)]) < len(numbers):
        odd += signed
    return odd


def _may_be_lists(column: Column, given: ValueFormat, points: set[str]) -> bool:
    """True for commas that may stand between numbers: `1,3`, `101,102,105`, or `14,27` beside a column with `1.5`."""
    if column.points == ["."]:
        return all(map(_TRIPLES.fullmatch, column.written))
    is_unlike_others = column.points == [","] and "." in points
    return given.plain and (is_unlike_others or all(map(_CHOICES.fullmatch, column.written)))


def tell_of_currency(sign: str) -> None:
    """Prints that amounts lose their currency. It names no file: those of one currency get one note together."""
    print(f"amounts in {sign} are read as numbers without a currency")


def tell_of_typed_texts(column: Column, numbers: dict[str, Any]) -> None:
    """Prints that cells which a spreadsheet holds as texts are read as numbers; one that changes, if there is one."""
    text = min(numbers, key=lambda each: (each == str(numbers[each]), each.isdecimal(), each))
    read = f"the number {text}" if text == str(numbers[text]) else numbers[text]
    _tell_as_read(column, text, read, "the text ")


def tell_of_errors(column: Column) -> None:
    """Prints that a formula's error, such as `#DIV/0!`, is read as an empty cell; also `none`, which may mean 0."""
    uncertain = (text for text in column.texts if text not in column.written)
    if text := min((text for text in uncertain if text[:1] == "#" or text.casefold() == "none"), default=""):
        print(f'{column.place(text)}: "{text}" is read as an empty cell')


def tell_of_nulls(column: Column) -> None:
    """Prints that `NULL`, as databases write an empty cell, stays a text; so does `-` in a column without values."""
    marks = column.texts & {"NULL", "null", "\\N", "NaN", "#N/A"} if column.written else column.texts
    if text := min(marks, default=""):
        print(f'{column.place(text)}: "{text}" is no empty cell, since its column counts as text')


def tell_of_codes(column: Column, dates: dict[str, Any], given: ValueFormat) -> None:
    """Prints that keys such as `1.2.10` or `10-12-14` are read as dates, unless somebody has named their order."""
    text = min((text for text in dates if may_be_code(text)), default=None)
    if text is not None and not given.dates:
        _tell_as_read(column, text, dates[text].date())


def tell_of_late_years(column: Column, dates: dict[str, Any]) -> None:
    """Prints that a year of two digits is read as one far ahead, which may be of a birth, or "for ever" as 1999."""
    ahead = datetime.date.today().year + _YEARS_AHEAD
    text = min((text for text, date in dates.items() if date.year > ahead and str(date.year) not in text), default=None)
    if text is not None:
        print(f'{column.place(text)}: "{text}" is read as {dates[text]:%Y-%m-%d}: write years before 1970 in full')
    match [text for text, date in dates.items() if date.year == _OPEN_END.year]:
        case [text] if dates[text] == _OPEN_END and "1999" not in text:
            print(f'{column.place(text)}: "{text}" is read as 1999-12-31: write an open end with its full year')


def tell_of_minutes(column: Column) -> None:
    """Prints that times such as `45:10` stand beside `1:02:03`, as stopwatches write minutes and seconds."""
    if all(map(_CLOCK.fullmatch, column.written)):
        by_parts = {text.count(":"): text for text in sorted(column.written)}
        if len(by_parts) > 1:
            short, long = by_parts[1], by_parts[2]
            how = f'`TimeSpan` reads it as hours and minutes, and "0:{short}" as minutes and seconds'
            print(f'{column.place(short)}: "{short}" stands beside "{long}": {how}')


def tell_of_early_dates(column: Column) -> None:
    """Prints that a date of a spreadsheet is read as no time at all: it lies before the days that are counted."""
    if datetime.datetime in column.kinds and datetime.timedelta in column.kinds and _NO_TIME in column.cells:
        print(f"{column.place(_NO_TIME)}: a date before 1900 is read as 00:00:00: save it as a text")


def tell_of_numbers_among_dates(column: Column) -> None:
    """Prints that a spreadsheet's column of dates has a number, as a date looks that has lost its format."""
    if datetime.datetime in column.kinds and not column.kinds.isdisjoint((int, float)):
        number = next(cell for cell in column.cells if type(cell) in (int, float))
        print(f"{column.place(number)}: {number} is a number among dates: give its cell the format of a date")


def tell_of_strays(column: Column, given: ValueFormat) -> None:
    """Prints why a column of numbers is one of texts: few cells are no numbers, or have another decimal point."""
    spellings = [pattern for point, pattern in NUMBERS.items() if given.decimal in ("", point)]
    strays = min(
        ([text for text, each in column.written.items() if not one.fullmatch(each)] for one in spellings), key=len
    )
    are_numbers = _are_numbers(column.written.values())
    few = min(len(column.written) - 1, max(len(column.texts) // 3, (len(column.texts) - 1) // 2))
    if are_numbers and len(column.currencies) > 1:
        one, other, *_ = column.currencies.values()
        print(f'{column.place(one)}: "{one}" and "{other}" are of two currencies, so the whole column counts as text')
    elif plain := _among_percentages(column):
        print(f'{column.place(plain)}: "{plain}" has no percent sign, so the whole column counts as text')
    elif strays and (are_numbers or len(strays) <= few or all(map(_LIMIT.match, strays))):
        first = next(filter({*strays}.__contains__, column.cells))
        why = "has another decimal point" if are_numbers else "is no number"
        why = "has a leading zero" if _LEADING_ZERO.fullmatch(first) else why
        print(f'{column.place(first)}: "{first}" {why}, so the whole column counts as text')
    elif stray := stray_date(column):
        print(f"{column.place(stray[0])}: {stray[1]}, so the whole column counts as text")


def _among_percentages(column: Column) -> str:
    """A number without a percent sign in a column of numbers of which others have one; empty if there is none."""
    if not any(text.endswith("%") for text in column.written):
        return ""
    if not _are_numbers(each.rstrip("% \u00a0") for each in column.written.values()):
        return ""
    return min((text for text in column.written if not text.endswith("%") and text != "0"), default="")


def _are_numbers(texts: Iterable[str]) -> bool:
    """True if each text is a number, with either decimal point."""
    return all(any(pattern.fullmatch(text) for pattern in NUMBERS.values()) for text in texts)
