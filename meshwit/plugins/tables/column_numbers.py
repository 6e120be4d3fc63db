"""Parse a column's strings as numbers."""

import decimal
import math
import re
import struct
from array import array
from collections.abc import Sequence
from contextlib import suppress
from itertools import filterfalse
from typing import Any, Final

import msgspec

from meshwit.model.activity_warnings import warn
from meshwit.plugins.tables.column import GROUPS, NEVER_NUMBER, NOTHING, Column, ValueFormat
from meshwit.plugins.tables.stored_cells import NumberCells

_UNGROUPED: Final = {".": str.maketrans("", "", f",{GROUPS}"), ",": str.maketrans(",", ".", f".{GROUPS}")}
_NO_CURRENCY: Final = str.maketrans("", "", "$€£¥")
_INFINITY = re.compile(r"[-+]?inf(?:inity)?", re.IGNORECASE | re.ASCII)
_FORTRAN = re.compile(r"([-+]?\d+)\.(\d*)(?:(?:[eE]|[dD](?=[-+]))([-+]?\d+))?")
_DEPENDS_ON_DIGITS = re.compile(r"(?<![.\d])\d{16}|[eE]\+?\d{3}")
"""Whether such a number fits a Double does not follow from another one of the same pattern."""
_BARE = re.compile(r"-?[0-9]+(?:\.[0-9]+)?(?:[eE][-+]?[0-9]+)?")
_OPEN = re.compile(r"-?[1-9]\d{0,2}[.,]\d{3}")
"""Ambiguous numbers: `1.234` may use a thousands or a decimal separator."""


def parse_numbers(column: Column, given: ValueFormat, points: set[str]) -> dict[str, Any] | None:
    """Parse the strings as numbers; None if any is not a number."""
    fitting = [point for point in column.points if given.decimal in ("", point)]
    if not fitting:
        return None
    point = fitting[0]
    unclear = next((text for text in sorted(column.written) if _OPEN.fullmatch(column.written[text])), None)
    if len(fitting) > 1 and unclear is not None:
        if len(points) == 1:
            (point,) = points
            is_unusual = point == "." and not given.plain  # semicolons come with decimal commas
            if not given.decimal and (is_unusual or point not in unclear or _are_thousands(column, point)):
                number = _parse_number(column.written[unclear], point)
                why = f'other columns have "{point}" as point'
                why += "" if given.for_command else f'; `texts: ["{column.name}"]` keeps it'
                warn("format-assumed", f'"{unclear}" is read as {number}: {why}', column.place(unclear))
        elif not (given.plain and "." in unclear):
            other = unclear.replace(".", "").replace(",", "")
            advice = (
                'say which character is the decimal point, `decimal: "."` or `decimal: ","`; '
                f'`texts: ["{column.name}"]` keeps it'
            )
            if given.for_command:
                advice = "save the table without separators between thousands, or with another number of decimals"
            raise ValueError(
                f'{column.place(unclear)}: "{unclear}" may be {unclear.replace(",", ".")} or {other}: {advice}'
            )
        elif _may_be_thousands(column):
            warn(
                "format-assumed",
                f'"{unclear}" is read with a decimal point: `decimal: ","` reads it as a thousands separator',
                column.place(unclear),
            )
    found = {text: _parse_number(written, point) for text, written in column.written.items()}
    if None in found.values():
        return None
    if len(fitting) == 1 and unclear is not None:
        _warn_thousands(column, found, given, point)
    if column.is_percent:
        return {text: float(decimal.Decimal(str(value)) / 100) for text, value in found.items()}
    # A column has one type: otherwise `row.Price / 4` would cut the fraction in some rows only.
    with_fractions = any(isinstance(value, float) for value in found.values())
    return {text: _as_double(value) for text, value in found.items() if value is not None} if with_fractions else found


def parse_scientific(column: Column, given: ValueFormat, points: set[str]) -> dict[str, Any] | None:
    """Parse numbers among which are `inf`, `1.` or Fortran's `1.0D+03`; None for any other column."""
    # In files with decimal commas, `1.` is an ordinal number.
    has_points = given.decimal == "." or (given.plain and "," not in points)
    infinite, usual = {}, {}
    for text in filterfalse(NOTHING.fullmatch, column.texts):
        if _INFINITY.fullmatch(text):
            infinite[text] = float(text)
        elif has_points and (found := _FORTRAN.fullmatch(text)):
            usual[text] = f"{found[1]}.{found[2] or 0}e{found[3] or 0}" if found[3] or not found[2] else text
        elif NEVER_NUMBER.search(text):
            return None
        else:
            usual[text] = text
    if not infinite and all(text == each for text, each in usual.items()):
        return None
    if not usual:
        return infinite if all(map(str.islower, infinite)) else None  # `INF` alone may be a code
    with suppress(ValueError):  # ambiguous
        finite = Column(column.name, list(map(usual.get, column.cells)), column.lines, column.what)
        if numbers := parse_numbers(finite, given, points):
            return infinite | {text: _as_double(numbers[each]) for text, each in usual.items()}
    return None


def convert_column(cells: NumberCells, examples: Sequence[Any]) -> Sequence[Any] | None:
    """Convert a whole column natively, given the values of its examples; None if that would give other values."""
    kinds = set(map(type, examples)) - {type(None)}
    if kinds not in ({int}, {float}):
        return None
    (kind,) = kinds
    missing = {text for text, value in zip(cells.raw_examples, examples, strict=True) if value is None}
    decode: Any = msgspec.json.Decoder(list[int] if kind is int else list[float]).decode

    def convert(block: str, table: dict[int, Any]) -> list[Any]:
        pairs = zip(block.split("\n"), block.translate(table).split("\n"), strict=True)
        return [None if raw in missing else kind(plain) for raw, plain in pairs]

    sample = "\n".join(cells.raw_examples)
    for table in (each | _NO_CURRENCY for each in _UNGROUPED.values()):
        with suppress(ValueError):
            if repr(convert(sample, table)) != repr(list(examples)):
                continue
            if kind is float and _DEPENDS_ON_DIGITS.search(sample.translate(table)):
                return None
            code = "q" if kind is int else "d"
            is_bare = (
                not missing and all(map(_BARE.fullmatch, cells.raw_examples)) and sample.translate(table) == sample
            )
            if is_bare and (parsed := cells.parse_natively(code)) is not None:
                return parsed
            packed = array(code)
            with_gaps: list[Any] = []
            as_json = table | {ord("\n"): ","}
            for block in cells.blocks:
                try:
                    numbers = decode(f"[{block.translate(as_json)}]") or convert(block, table)
                except msgspec.DecodeError:
                    numbers = convert(block, table)
                if missing:
                    with_gaps += numbers
                else:
                    packed.frombytes(struct.pack(f"{len(numbers)}{code}", *numbers))
            return with_gaps if missing else packed
    return None


def _warn_thousands(column: Column, numbers: dict[str, Any], given: ValueFormat, point: str) -> None:
    """Warn that `24.998` is read as thousands, because of a `25,01` or a `decimal` unusual for the file."""
    grouped = {text for text, each in column.written.items() if point not in each and _OPEN.fullmatch(each)}
    if not grouped:
        return
    fractions = [abs(numbers[text]) for text, each in column.written.items() if point in each]
    text = min(grouped)
    is_unusual = len(column.points) > 1 and not given.typed and given.plain == (point == ",")
    if abs(numbers[text]) > 100 * max(fractions) if fractions else is_unusual:
        warn(
            "format-assumed",
            f'"{text}" is read as {numbers[text]}, since "{point}" is the decimal point',
            column.place(text),
        )


def _as_double(number: int | float) -> int | float:
    """Convert to Double, but keep long keys as integers, since they would lose their last digits."""
    return float(number) if float(number) == number else number


def _are_thousands(column: Column, point: str) -> bool:
    """True for `1.250` alongside `980`: neither three-digit nor shortest formatting writes decimals that way."""
    written = column.written.values()
    return any(point not in each for each in written) and any(point in each and each[-1] == "0" for each in written)


def _may_be_thousands(column: Column) -> bool:
    """True for `1.234` beside `987`, with a currency, or all round as `450.000`: few amounts have three decimals."""
    has_whole = any("." not in each and each != "0" for each in column.written.values())
    are_round = all(each.endswith("000") for each in column.written.values())
    return has_whole or are_round or bool(column.currencies) or _are_thousands(column, ".")


def _parse_number(text: str, point: str) -> int | float | None:
    """Parse a number; None if it has too many digits, as external keys may."""
    plain = text.translate(_UNGROUPED[point])
    if plain.lstrip("-").isdecimal():
        return int(plain) if len(plain) <= 18 else None
    return number if math.isfinite(number := float(plain)) else None
