"""The Text controller: word counts, pattern search, joining and splitting.

Patterns are Python regular expressions. Their run time is unpredictable (`(a+)+b` doubles with each `a`), so
activities with patterns have a time limit and never run in the leader's process. `(?>...)` and `a++` prevent
backtracking.
"""

import decimal
import re
import unicodedata
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from meshwit.blob import size_text
from meshwit.files.text_encodings import decode_text
from meshwit.lang.array_formatting import format_in_full
from meshwit.lang.hints.controller_hints import Hints
from meshwit.lang.types import COLLECTION_ITEMS_MAX, STRING_CHARS_MAX, describe
from meshwit.lang.value_text import text_of
from meshwit.plugins.annotations import (
    Array,
    Blob,
    Bool,
    Int,
    MapCollection,
    Object,
    String,
    StringCollection,
    TupleCollection,
)
from meshwit.plugins.controller import Controller, activity
from meshwit.plugins.text.patterns import (
    compile_pattern,
    group_names,
    replace_matches,
    replacement_parts,
    warn_line_endings,
)
from meshwit.plugins.text.words import merge_counts, rank_words, words

PATTERN_TIMEOUT_S = 60.0
TEXT_BYTES_MAX = STRING_CHARS_MAX
"""Limit for a file that is read as a text; no encoding has more characters than bytes."""
_PLACE = re.compile(r"\{\{|\}\}|\{([^{}]*)\}|[{}]")
_PLACE_INSIDE = re.compile(r"(\d{1,4})(?::(-?0?\d{0,3})(?:\.(\d{1,2}|0{3,9})f?)?|:N(\d))?")


def _check_template(arguments: Sequence[object]) -> None:
    if arguments and isinstance(arguments[0], str):
        values = tuple(value if isinstance(value, str) else 0 for value in arguments[1:])
        list(_fill_template(arguments[0], values))


def _check_pattern(arguments: Sequence[object]) -> None:
    if len(arguments) > 1 and isinstance(arguments[1], str):
        compile_pattern(arguments[1], False)


_HINTS = Hints(
    synonyms={
        "Text.Contains": "includes has",
        "Text.Upper": "toupper uppercase touppercase ucase",
        "Text.Lower": "tolower lowercase tolowercase lcase",
        "Text.Trim": "strip lstrip rstrip chomp trimstart trimend",
        "Text.Part": "substring substr slice mid left right",
        "Text.IndexOf": "index find",
        "Text.Replace": "replaceall sub gsub",
        "Text.Format": "sprintf tofixed",
        "Text.Split": "explode",
        "Text.Join": "implode",
    },
    checks={"Text.Format": _check_template}
    | {f"Text.{name}": _check_pattern for name in ("Search", "Matches", "Groups", "ReplacePattern")},
)


class Text(Controller):
    """Text: words, lines, patterns."""

    script_hints = _HINTS

    # --- words -------------------------------------------------------------------------------------------------

    @activity
    def WordCount(self, text: String) -> Int:
        """The number of words in a text: runs of letters and digits of any script; `don't` is one word."""
        return sum(1 for _ in words(text))

    @activity
    def WordFrequencies(self, text: String, top: Int | None = None) -> TupleCollection:
        """Tuples (word, count), most frequent first, with ties sorted by word. Case is ignored.

        `top` limits the number of results.
        """
        return rank_words(Counter(words(text)), top)

    @activity(streams="collections")
    def MergeFrequencies(self, collections: Array, top: Int | None = None) -> TupleCollection:
        """The sum of several Text.WordFrequencies results, in the same order; NULL is ignored.

        `top` limits the number of results.
        """
        return rank_words(merge_counts(collections), top)

    # --- patterns ----------------------------------------------------------------------------------------------

    @activity(timeout_s=PATTERN_TIMEOUT_S)
    def Search(self, text: String, pattern: String, ignoreCase: Bool = False) -> TupleCollection:
        """Tuples (line number, line) of the lines that match a regular expression; lines count from 1."""
        found = compile_pattern(pattern, ignoreCase)
        return [(number, line) for number, line in enumerate(_lines(text), 1) if found.search(line)]

    @activity(timeout_s=PATTERN_TIMEOUT_S)
    def Matches(self, text: String, pattern: String, ignoreCase: Bool = False) -> StringCollection:
        r"""All matches of a regular expression in a text, from left to right, without overlaps.

        With `(?m)`, `$` matches before a line feed only: write `\r?$` for strings from Windows.
        """
        found = compile_pattern(pattern, ignoreCase)
        warn_line_endings(text, found)
        return [match[0] for match in found.finditer(text)]

    @activity(timeout_s=PATTERN_TIMEOUT_S)
    def Groups(self, text: String, pattern: String, ignoreCase: Bool = False) -> MapCollection:
        """A table with one row per match of a regular expression, and one column per group.

        `(?P<Year>…)` names its column; other groups are `Group1` and so on, by position. An unmatched group is NULL.
        """
        found = compile_pattern(pattern, ignoreCase)
        warn_line_endings(text, found)
        names = group_names(found)
        return [dict(zip(names, match.groups(), strict=True)) for match in found.finditer(text)]

    @activity(timeout_s=PATTERN_TIMEOUT_S)
    def ReplacePattern(self, text: String, pattern: String, replacement: String, ignoreCase: Bool = False) -> String:
        r"""The text with all matches of a regular expression replaced.

        In the replacement `\1` is the first group, `\g<name>` a named one, `\\` a backslash.
        """
        found = compile_pattern(pattern, ignoreCase)
        warn_line_endings(text, found)
        return _assemble(replace_matches(text, found, replacement_parts(replacement, found)))

    # --- joining and splitting ---------------------------------------------------------------------------------

    @activity(inline=True)
    def Join(self, separator: String, values: Array) -> String:
        """The values as strings, joined by the separator."""
        texts, size = [], -len(separator)
        for value in values:
            texts.append(value if type(value) is str else format_in_full(value))
            size += len(texts[-1]) + len(separator)
            _check_size(size)
        return separator.join(texts)

    @activity(inline=True)
    def Split(self, text: String, separator: String) -> StringCollection:
        """Splits a string at each separator; a string without one is a single part."""
        if not separator:
            raise ValueError("the separator is empty: use Text.Lines or Text.Matches to divide a string differently")
        if len(text) >= COLLECTION_ITEMS_MAX and text.count(separator) >= COLLECTION_ITEMS_MAX:
            raise ValueError(f"the text has more than {COLLECTION_ITEMS_MAX:,} parts")
        return text.split(separator)

    @activity(inline=True)
    def Lines(self, text: String) -> StringCollection:
        """The lines of a text without their line breaks; a line break at the end of the text adds no empty line."""
        return _lines(text)

    @activity(inline=True)
    def Replace(self, text: String, old: String, new: String) -> String:
        """The text with each `old` replaced by `new`; neither is a pattern."""
        if not old:
            raise ValueError("the text to be replaced is empty")
        _check_size(len(text) + text.count(old) * (len(new) - len(old)))
        return text.replace(old, new)

    @activity(inline=True)
    def Format(self, template: String, *values: Object) -> String:
        """The template with `{0}`, `{1}` replaced by the values.

        `{0:8}` pads to 8 characters, `{0:-8}` left-aligns, and `{0:04}` pads with zeros. `{0:.2}` and `{0:0.00}`
        round to two decimals, and halves may go either way (2.675 is 2.67): for money, pass `Math.Round(x, 2)`.
        `{0:N2}` also separates thousands with commas. `{0:.2f}` is `{0:.2}`. `{{` and `}}` are literal braces.
        """
        return _assemble(_fill_template(template, values))

    @activity
    def Decode(self, blob: Blob, encoding: String = "utf-8") -> String:
        """The text in a blob of at most 256 MB, for files read by Files.Read and processed on other devices.

        `encoding` works as in Files.ReadText.
        """
        if blob.size > TEXT_BYTES_MAX:
            raise ValueError(f"{blob.label} has {size_text(blob.size)}: a string may have {size_text(TEXT_BYTES_MAX)}")
        return decode_text(blob.read(), encoding, blob.label)

    # --- one text ----------------------------------------------------------------------------------------------

    @activity(inline=True)
    def Length(self, text: String) -> Int:
        """The number of characters in a string."""
        return len(text)

    @activity(inline=True)
    def Upper(self, text: String) -> String:
        """The text in upper case."""
        return _limit_size(text.upper())

    @activity(inline=True)
    def Lower(self, text: String) -> String:
        """The text in lower case."""
        return _limit_size(text.lower())

    @activity(inline=True)
    def Normalize(self, text: String) -> String:
        """The string with characters such as `é` composed, as when typed.

        Macs store accents in file names separately.
        """
        return unicodedata.normalize("NFC", text)

    @activity(inline=True)
    def Trim(self, text: String) -> String:
        """The text without white space at its ends."""
        return text.strip()

    @activity(inline=True)
    def Part(self, text: String, start: Int, length: Int | None = None) -> String:
        """The substring from `start`, counted from 0, to the end or of the given length."""
        if start < 0 or (length is not None and length < 0):
            what, wrong = ("start", start) if start < 0 else ("length", length)
            raise ValueError(f"the {what} of a part may not be negative, it is {wrong}")
        return text[start : None if length is None else start + length]

    @activity(inline=True)
    def IndexOf(self, text: String, part: String) -> Int:
        """The index of the first occurrence of a substring, from 0; -1 if there is none."""
        return text.find(part)

    @activity(inline=True)
    def Contains(self, text: String, part: String) -> Bool:
        """True if a string contains another, matching exactly."""
        return part in text

    @activity(inline=True)
    def StartsWith(self, text: String, part: String) -> Bool:
        """True if a string starts with another, matching exactly."""
        return text.startswith(part)

    @activity(inline=True)
    def EndsWith(self, text: String, part: String) -> Bool:
        """True if a string ends with another, matching exactly."""
        return text.endswith(part)


def _check_size(characters: int) -> None:
    if characters > STRING_CHARS_MAX:
        raise ValueError(f"a string of {characters:,} characters; at most {STRING_CHARS_MAX:,} are allowed")


def _limit_size(text: str) -> str:
    _check_size(len(text))
    return text


def _assemble(parts: Iterable[str]) -> str:
    """Join the parts, rejecting an oversized result before it fills the memory."""
    taken: list[str] = []
    size = 0
    for part in parts:
        size += len(part)
        _check_size(size)
        taken.append(part)
    return "".join(taken)


def _lines(text: str) -> list[str]:
    text = text.replace("\r\n", "\n").replace("\r", "\n")
    lines = text.split("\n")
    if not lines[-1]:
        lines.pop()
    return lines


def _fill_template(template: str, values: tuple[Any, ...]) -> Iterator[str]:
    end = 0
    for place in _PLACE.finditer(template):
        yield template[end : place.start()]
        yield _format_field(template, place, values)
        end = place.end()
    yield template[end:]


def _zeros(digits: str) -> int:
    """The number of zeros in a pattern such as `00`; 0 if it has other digits."""
    return len(digits) if len(digits) > 1 and not digits.strip("0") else 0


def _format_field(template: str, place: re.Match[str], values: tuple[Any, ...]) -> str:
    if place[0] in ("{{", "}}"):
        return place[0][0]
    at = place.start() + 1
    inside = _PLACE_INSIDE.fullmatch(place[1]) if place[1] is not None else None
    if inside is None:
        raise ValueError(
            f"{place[0]} at character {at} of {describe(template)} is not a valid placeholder: write {{0}}, {{1}}, "
            "{0:04} or {0:.2}; a brace is written twice"
        )
    number, width, digits = int(inside[1]), inside[2] or "", inside[3] or inside[4]
    if number >= len(values):
        raise ValueError(f"{place[0]} at character {at} of {describe(template)}: only {len(values)} values were given")
    value = values[number]
    text = text_of(value)
    if digits is not None:
        if isinstance(value, bool) or not isinstance(value, (int, float, decimal.Decimal)):
            raise ValueError(f"{place[0]} at character {at} rounds numbers, {describe(value)} is not a number")
        is_pattern = width == digits == "0"  # `0.0`, as in a spreadsheet
        text = f"{value:z{',' if inside[4] else ''}.{1 if is_pattern else _zeros(digits) or int(digits)}f}"
    if width.startswith("-"):
        return text.ljust(int(width[1:] or "0"))
    if width.startswith("0"):
        return text.zfill(_zeros(width) or int(width))
    return text.rjust(int(width or "0"))
