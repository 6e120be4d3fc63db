"""Translate other languages' syntax, such as `n // 2`, into script syntax, keeping the user's names.

`hints.foreign_forms` covers constructs for which only an example can be given.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final, NamedTuple


class Rewrite(NamedTuple):
    """A construct from another language: its pattern, why it is invalid, and its translation.

    `meant` is a template with `\\1` for groups, or a function of the match that returns an empty string if it does
    not apply.
    """

    pattern: re.Pattern[str]
    reason: str
    meant: str | Callable[[re.Match[str]], str]

    def written(self, match: re.Match[str]) -> str:
        """What to write for a match."""
        return match.expand(self.meant) if isinstance(self.meant, str) else self.meant(match)


def _rewrite(pattern: str, reason: str, meant: str | Callable[[re.Match[str]], str]) -> Rewrite:
    return Rewrite(re.compile(pattern), reason, meant)


def _counted(match: re.Match[str]) -> str:
    """`For i = 1 To 10` as a loop that goes up to 10."""
    last = match[3]
    stop = str(int(last) + 1) if last.isdecimal() else f"{last} + 1"
    return f"ForEach({match[1]} in Int.Range({match[2]}, {stop})) {{ … }}"


def _part(match: re.Match[str]) -> str:
    """Rewrite `s[1:3]` for a string and for a collection."""
    name, first, stop = match[1], int(match[2] or 0), int(match[3])
    items = f"Transform.Skip({name}, {first})" if first else name
    return f"Text.Part({name}, {first}, {stop - first})` for a string, `Transform.Take({items}, {stop - first})"


def _quotes(match: re.Match[str]) -> str:
    """Replace each doubled quote in a string with `\\"`."""
    inside = match[0][1:-1]
    return '"' + inside.replace('""', '\\"') + '"' if '""' in inside else ""


_VALUE: Final = r"(?<![\w.])((?:[\w.]++|\[[^\[\]]*+\]|\([^()]*+\))++|\"[^\"]*+\")"
"""A name, number, text, member, item or call."""

REWRITES: Final = (
    _rewrite(rf"{_VALUE}\s*=!\s*{_VALUE}", "`=!` is not a comparison", r"\1 != \2"),
    _rewrite(rf"{_VALUE}\s*=<\s*{_VALUE}", "`=<` is not a comparison", r"\1 <= \2"),
    _rewrite(
        r"(?:\b(?i:if|while)\s*\(\s*|[=&|]\s+)([\w.]+)\s*=>\s*(\d[\d.]*)", "`=>` is not a comparison", r"\1 >= \2"
    ),
    _rewrite(rf"{_VALUE}\s+is\s+not\s+(?i:null|none|nil|nothing)\b", "comparisons use operators", r"\1 != NULL"),
    _rewrite(rf"{_VALUE}\s+is\s+(?i:null|none|nil|nothing)\b", "comparisons use operators", r"\1 == NULL"),
    _rewrite(rf"{_VALUE}\s+is\s+not\s+{_VALUE}", "comparisons use operators", r"\1 != \2"),
    _rewrite(rf"{_VALUE}\s+is\s+{_VALUE}", "comparisons use operators", r"\1 == \2"),
    _rewrite(rf"{_VALUE}\s+(?i:mod)\s+{_VALUE}", "the remainder operator is `%`", r"\1 % \2"),
    _rewrite(rf"{_VALUE}\s+(?i:div)\s+{_VALUE}", "dividing integers already gives an integer", r"\1 / \2"),
    _rewrite(rf"{_VALUE}\s*//\s*{_VALUE}(?=\s*[;),])", "dividing integers already gives an integer", r"\1 / \2"),
    _rewrite(
        r"^\s*(?:\w+:)?(\w+)\s*=\s*(.+?)\s+if\s+(.+?)\s+else\s+([^;]+)",
        "there is no conditional expression: declare the variable, then use `If`",
        r"If(\3) { \1 = \2; } Else { \1 = \4; }",
    ),
    _rewrite(r"^\s*(\w[\w.]*\([^;]*\))\s+if\s+([^;]+)", "a condition comes first", r"If(\2) { \1; }"),
    _rewrite(r"^\s*(?i:for)\s+(\w+)\s*=\s*(\w+)\s+(?i:to)\s+(\w+)", "a loop goes through items", _counted),
    _rewrite(
        r"\b(?i:foreach|for)\s*\(\s*(\w+)\s+of\s+([^:;{}]+)\)",
        "`in` goes before the items",
        r"ForEach(\1 in \2) { … }",
    ),
    _rewrite(
        r"^\s*(?i:foreach|for)\s+(\w+)\s+(?:in|of)\s+([^:;{}]*[^:;{}\s])",
        "a loop needs parentheses",
        r"ForEach(\1 in \2) { … }",
    ),
    _rewrite(r"(Job:\w+\([^()]*\))\s*(?:->|:)\s*\w+", "a job has no type of its own", r"\1"),
    _rewrite(
        r"^\s*(?:const|final|let|var|static|public|private|readonly)\s+(\w+:\w+)",
        "a declaration begins with its type",
        r"\1",
    ),
    _rewrite(
        r"^\s*(\w+):(\w+)\s*=\s*([^,;()\[\]]+),\s*(\w+)\s*=",
        "a declaration has one name",
        r"\1:\2 = \3; \1:\4 = …;",
    ),
    _rewrite(r"((?:\w+:)?\w+)\s*:=\s*([^;]+)", "a value is assigned with `=`", r"\1 = \2"),
    _rewrite(r"^\s*(\w+:\w+)[- ](\w+)(?=\s*[=;])", "a name has letters, digits and `_`", r"\1_\2"),
    _rewrite(
        r"^\s*(Trace|Return|Pause|[A-Z]\w*\.[A-Z]\w*)\[([^\[\]]*)\](?=\s*;)", "a call needs parentheses", r"\1(\2)"
    ),
    _rewrite(r"((?:TimeSpan|DateTime):\w+\s*=\s*)(\d{1,2}:\d{2}(?::\d{2})?)", "a time is a string", r'\1"\2"'),
    _rewrite(r"(\w+:\w+\s*=\s*-?\d+),(\d\d?|\d{4,})(?=\s*[,)])", "decimals are written with a point", r"\1.\2"),
    _rewrite(r"(=\s*|\bin\s+)\(([^()]*,[^()]*)\)", "a collection goes in brackets", r"\1[\2]"),
    _rewrite(
        r"(?<![\w.\]])([\w.\[\]]*[\w\]])\.(\w+) (\w+)\b(?!\s*\()",
        "a name with a space goes in brackets",
        r'\1["\2 \3"]',
    ),
    _rewrite(
        r"(?<![\w.])(?!(?i:if|elseif|while|for)\()([\w.]+\([^();]*?)\s*;\s*([^();]*\))",
        "arguments are separated by commas",
        r"\1, \2",
    ),
    _rewrite(r"(\"[^\"]*\")\.(?i:join)\(([^()]*)\)", "values have no methods", r"Text.Join(\1, \2)"),
    _rewrite(
        r"([\w.]+)\.(Trim|Lower|Upper)\(\)\.(Trim|Lower|Upper)\(\)",
        "values have no methods",
        r"Text.\3(Text.\2(\1))",
    ),
    _rewrite(r"(\w+)\[(\d*):(\d+)\]", "slicing needs a call", _part),
    _rewrite(r"\"(?:[^\"]|\"\")*\"", 'a quote within a string is `\\"`', _quotes),
)
