"""A raw table column, and its table's number and date formats."""

import re
import unicodedata
from collections.abc import Sequence
from functools import cached_property
from itertools import islice
from typing import Any, Final, NamedTuple

from meshwit.plugins.tables.stored_cells import StoredCells

_CURRENCY = re.compile("[$€£¥]")
_MONEY: Final = "$€£¥ "
GROUPS: Final = "'\u2019\u00a0\u202f "


def _number_pattern(point: str, group: str) -> re.Pattern[str]:
    """Numbers with this decimal point, with or without separators between thousands."""
    whole = rf"(?:0|[1-9]\d*|[1-9]\d{{0,2}}(?:([{re.escape(group)}{GROUPS}])\d{{3}})(?:\1\d{{3}})*)"
    return re.compile(rf"-?{whole}(?:{re.escape(point)}\d+)?(?:[eE][+-]?\d{{1,3}})?")


NUMBERS: Final = {".": _number_pattern(".", ","), ",": _number_pattern(",", ".")}
_MEASURED = re.compile(r"[-\u2212]\d|\+?\d+[.,eE][+-]?\d")
"""Negative numbers and decimals: alongside them, a plus is a sign rather than a phone prefix."""
_SIGNED_FRACTION = re.compile(r"[-+]\d+[.,]\d")
"""Alongside `-02.5`, leading zeros are padding; otherwise they are part of a key."""
_ZEROS = re.compile(r"^([-+]?)0+(?=\d)")
_BARE_POINT = re.compile(r"^([-+]?)(?=[.,]\d)")
_NO_CENTS = re.compile(r"(?<=\d[.,])[-\u2013\u2014]{1,2}$")
"""The dash of a round price: `60,-`."""
_PLUS = re.compile(r"^\+(?=\d)")
NEVER_NUMBER = re.compile(r"[a-df-zA-DF-Z:/]|[0-9]-[0-9]")
NOTHING = re.compile(r"-{1,4}|[\u2013\u2014]|n/a|na|nan|null|none|#n/[a-z]!?|#nv|#[¡¿]?\w+(?:/0)?[!?]", re.IGNORECASE)
"""Missing-value markers among numbers or dates, including localized spreadsheet errors."""


class Column:
    """A raw column.

    Attributes:
        name: its header.
        cells: strings, None if empty, or typed spreadsheet values.
        lines: each cell's line number.
        what: the file name, for messages.
        examples: the cells that are parsed: all, or `StoredCells.examples`.
        texts: the distinct strings among them.
        kinds: the types of its other values.
    """

    def __init__(self, name: str, cells: Sequence[Any], lines: Sequence[int], what: str) -> None:
        self.what = what
        self.name = name
        self.cells = cells
        self.lines = lines
        self.examples: Sequence[Any] = cells.examples if isinstance(cells, StoredCells) else cells
        values = {*self.examples} - {None}
        self.texts = {each for each in values if isinstance(each, str)}
        self.kinds = set(map(type, values - self.texts))

    @cached_property
    def written(self) -> dict[str, str]:
        """The strings normalized to bare numbers with any minus in front, excluding missing-value markers."""
        behind = "% \u00a0" if self.is_percent else ""
        found = {text: _normalize_number(text.rstrip(behind)) for text in self.texts if not NOTHING.fullmatch(text)}
        if any(map(_SIGNED_FRACTION.match, self.texts)):
            found = {text: _ZEROS.sub(r"\1", each) for text, each in found.items()}
        if any(text[:1] == "+" for text in self.texts) and any(map(_MEASURED.match, self.texts)):
            return {text: _PLUS.sub("", each) for text, each in found.items()}
        return found

    @cached_property
    def is_percent(self) -> bool:
        """True if all strings end with a percent sign; a zero may omit it."""
        others = {text for text in self.texts if not (text.endswith("%") or NOTHING.fullmatch(text))}
        return not others or (others == {"0"} and any(text.endswith("%") for text in self.texts))

    @cached_property
    def currencies(self) -> dict[str, str]:
        """The currencies before or after the numbers, each with an example."""
        return {sign[0]: text for text in self.written if (sign := _CURRENCY.search(text))}

    @cached_property
    def points(self) -> list[str]:
        """The decimal separators under which all strings parse as numbers; empty for mixed currencies."""
        if any(NEVER_NUMBER.search(text) and not NOTHING.fullmatch(text) for text in islice(self.texts, 10)):
            return []
        written = self.written.values()
        if len(self.currencies) > 1:
            return []
        return [point for point, pattern in NUMBERS.items() if written and all(map(pattern.fullmatch, written))]

    def place(self, cell: object) -> str:
        """A cell's location, for messages."""
        return f'{self.what}, line {self.lines[self.cells.index(cell)]}, column "{self.name}"'


class ValueFormat(NamedTuple):
    """A table's number and date formats, where specified.

    Attributes:
        decimal: the decimal separator, `.` or `,`; empty if unknown.
        dates: `d/m/y` or `m/d/y`; empty if unknown.
        plain: a lone point is always a decimal point, as in comma-separated files.
        texts: columns to keep verbatim.
        typed: the file distinguishes strings from numbers, as a spreadsheet does.
        missing: cells that count as empty.
        quotes: a key of `splitting.QUOTES`.
        numeric_names: a header row may consist of numbers.
        for_command: the cells become arguments of a command, so dates stay strings, and a user cannot set these fields.
    """

    decimal: str = ""
    dates: str = ""
    plain: bool = False
    texts: frozenset[str] = frozenset()
    typed: bool = False
    missing: frozenset[str] = frozenset()
    quotes: str = "double"
    numeric_names: bool = False
    for_command: bool = False


def has_currency(text: str) -> bool:
    """True for an amount with the sign of its currency."""
    return _CURRENCY.search(text) is not None


def _normalize_number(text: str) -> str:
    """Normalize a number: no currency, plain digits, a digit before the point, and a leading minus for brackets or a
    trailing one."""
    if not text.isascii():
        text = unicodedata.normalize("NFKC", text).replace("\u2212", "-")
    text, whole = text.strip(_MONEY), text
    if text == "-" and has_currency(whole):  # `$ -` is zero in accounting format
        return "0"
    if not text[-1:].isdecimal():
        text = _NO_CENTS.sub("00", text)
    if "." in text[:2] or "," in text[:2]:
        text = _BARE_POINT.sub(r"\g<1>0", text)
    if text.startswith("(") and text.endswith(")"):
        return f"-{text[1:-1].strip(_MONEY)}"
    if text.startswith("-"):
        return f"-{text[1:].lstrip(_MONEY)}"
    return f"-{text[:-1]}" if text.endswith("-") and text[0].isdecimal() else text
