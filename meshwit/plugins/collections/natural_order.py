"""Natural sort order: numbers in strings compare by value, so `s2` comes before `s10`."""

import re
from collections.abc import Callable, Iterable
from decimal import Decimal
from typing import Any, Final

from meshwit.lang.value_text import MISSING_TEXTS
from meshwit.lazy import lazy_pattern

_PARTS: Final = lazy_pattern(r"([^0-9]*)([0-9]*)")
_MISSING: Final = lazy_pattern(MISSING_TEXTS, re.IGNORECASE)
_WHOLE: Final = lazy_pattern(r"-[0-9]+")
_LIMIT: Final = "(?:[<>≤≥] ?)?"
_NUMBER: Final = lazy_pattern(_LIMIT + r"-?[0-9]+(?:\.(?P<fraction>[0-9]+))?(?P<unit>)")
_AMOUNT: Final = lazy_pattern(_LIMIT + r"([-+]?[0-9]+(?:[.,](?P<fraction>[0-9]+))?)\s?(?P<unit>[^\d\s.,_-][^\d.]{0,7})")

Key = list[tuple[str, Any, str]]


def natural_key(text: str) -> Key:
    """A string's sort key. Strings that differ only in leading zeros sort lexically."""
    if _WHOLE.fullmatch(text):
        return _by_value(text)
    # Before digits a 0 is added, so that they have their usual place among other characters: `a.txt`, `a2.txt`.
    return [
        (f"{letters}0" if digits else letters, int(digits or 0), digits) for letters, digits in _PARTS.findall(text)
    ]


def key_for(texts: Iterable[str]) -> Callable[[str], Key]:
    """Choose a sort key for these strings. If all are integers or decimals, including amounts in one unit and
    `<0.5`, they sort by value, with empty strings first and `n/a` last. A trailing zero on a longer part indicates
    versions: 1.10 comes after 1.9."""
    found = [_NUMBER.fullmatch(text) or _AMOUNT.fullmatch(text) for text in texts if not _MISSING.fullmatch(text)]
    units = {each["unit"] if each else None for each in found}
    if len(units) != 1 or None in units:
        return natural_key
    fractions = {each["fraction"] or "" for each in found if each}
    are_versions = len({*map(len, fractions)}) > 1 and any(each[1:].endswith("0") for each in fractions)
    are_measured = units == {"%"} or any(each[0][0] in "<≤>≥" for each in found if each)
    return natural_key if are_versions and not are_measured else _as_number


def _as_number(text: str) -> Key:
    if _MISSING.fullmatch(text):
        return natural_key(text) if text else []
    amount = _AMOUNT.fullmatch(text)
    if text[0] in "<≤>≥":  # a measurement limit sorts just before or after its number
        limit = Decimal(amount[1].replace(",", ".") if amount else text[1:].strip())
        return [("", limit, "" if text[0] in "<≤" else text)]
    return _by_value(amount[1].replace(",", ".") if amount else text)


def _by_value(text: str) -> Key:
    return [("", Decimal(text), text)]
