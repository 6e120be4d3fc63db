"""Parse tables as printed by databases and Markdown: with bars, rules and a row count."""

import re
from typing import Final

from meshwit.plugins.tables.header_detection import Row

_RULE = re.compile(r"(?=.*---)[-+|: ]+\s*")
_COUNT = re.compile(r"^(?:\(\d++ rows?(?: affected)?\)|\d++ rows? in set.*+)\s*+\Z", re.MULTILINE)
_HEAD_LINES: Final = 4
_HEAD_CHARS: Final = 8192


def _head(text: str) -> list[str]:
    """The first lines, if a rule is among them."""
    lines = text[:_HEAD_CHARS].lstrip("\n").split("\n")[:_HEAD_LINES]
    return lines if any(map(_RULE.fullmatch, lines)) else []


def without_count(text: str) -> str:
    """Strip the `(2 rows)` footer from a printed table; return other text unchanged."""
    return _COUNT.sub("", text) if _head(text) else text


def barred_rows(text: str) -> list[Row] | None:
    """The rows of a table with bars between its cells and a rule below its names; None for any other text."""
    head = _head(text)
    at = next((at for at, line in enumerate(head[:-1]) if "|" in line and _RULE.fullmatch(head[at + 1])), None)
    if at is None or '"' in "".join(head[: at + 1]) or any("|" in line for line in head[:at]):
        return None
    names, lines = head[at].strip(), text.split("\n")
    first, side = lines.index(head[at]), "|" * (names[0] == names[-1] == "|")
    rows = []
    for number, line in enumerate(lines[first:], first + 1):
        if not _RULE.fullmatch(line):
            cells = line.strip().removeprefix(side).removesuffix(side).split("|")
            # The names take the line of their rule: a gap below them would make them a title.
            rows.append(Row(max(number, first + 2), [each.strip() or None for each in cells]))
    return rows
