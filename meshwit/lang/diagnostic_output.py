"""Render diagnostics as text with the source line underlined, or as plain dictionaries."""

import unicodedata
from typing import Any

from meshwit.lang.diagnostics import Diagnostic, Severity
from meshwit.lang.lines import LineIndex

_TAB_CELLS = 4
_LINE_CELLS = 100
"""Width of a source line beyond which only a part is shown."""

_BEFORE_CELLS = 30
"""Width shown before the span in a clipped line."""

_RESET, _BOLD, _BLUE = "\x1b[0m", "\x1b[1m", "\x1b[1;34m"
_COLORS = {Severity.ERROR: "\x1b[1;31m", Severity.WARNING: "\x1b[1;33m"}


def render(
    diagnostic: Diagnostic, text: str, filename: str, color: bool = False, *, index: LineIndex | None = None
) -> str:
    """The diagnostic as text for a terminal, without a line break at its end.

    Args:
        diagnostic: of a span over several lines only the first line is shown, followed by `…`.
        text: the source that the span points into.
        filename: the name of the source.
        color: adds ANSI colours, which only repeat what the words say.
        index: the lines of the source, if several diagnostics share them.
    """
    index = index or LineIndex(text)
    start, end = _clamp(diagnostic.span, text)
    number, column = index.locate(start)
    line = index.line(number)
    shown, offset, width = _clip(line, column - 1, min(end - start, max(0, len(line) - column + 1)))
    more = " …" if index.locate(end)[0] > number and "\n" in text[start : max(start, end - 1)] else ""
    paint = _COLORS[diagnostic.severity] if color else ""
    bold, blue, reset = (_BOLD, _BLUE, _RESET) if color else ("", "", "")

    gutter = " " * max(2, len(str(number)))
    underline = "^" * max(1, width) + more
    label = f" {_one_line(diagnostic.label)}" if diagnostic.label else ""
    head = f"{paint}{diagnostic.severity.value}[{diagnostic.code}]{reset}{bold}: {_one_line(diagnostic.message)}{reset}"
    rows = [
        head,
        f"{gutter}{blue}-->{reset} {_one_line(filename)}:{number}:{column}",
        f"{gutter} {blue}|{reset}",
        f"{blue}{number:>{len(gutter)}} |{reset} {shown}".rstrip(),
        f"{gutter} {blue}|{reset} {' ' * offset}{paint}{underline}{label}{reset}",
    ]
    if diagnostic.help:
        rows.append(f"{gutter} {blue}={reset} {bold}help{reset}: {_one_line(diagnostic.help)}")
    return "\n".join(rows)


def to_json(diagnostic: Diagnostic, text: str, filename: str, *, index: LineIndex | None = None) -> dict[str, Any]:
    """The diagnostic as a dictionary: lines and columns from 1, columns in characters, the end exclusive."""
    index = index or LineIndex(text)
    start, end = _clamp(diagnostic.span, text)
    line, column = index.locate(start)
    end_line, end_column = index.locate(end)
    return {
        "code": diagnostic.code,
        "severity": diagnostic.severity.value,
        "message": diagnostic.message,
        "file": filename,
        "line": line,
        "column": column,
        "end_line": end_line,
        "end_column": end_column,
        "label": diagnostic.label,
        "help": diagnostic.help,
    }


def _clamp(span: tuple[int, int], text: str) -> tuple[int, int]:
    start = min(max(span[0], 0), len(text))
    return start, min(max(span[1], start), len(text))


def _clip(line: str, start: int, length: int) -> tuple[str, int, int]:
    """The visible part of a line around a span, with the width before the span and of the span."""
    first = start
    room = _BEFORE_CELLS if len(line) > _LINE_CELLS else _LINE_CELLS
    while first and room > 0:
        first -= 1
        room -= _cells(line[first])
    if len(line) <= _LINE_CELLS:
        first = 0
    before, after = ("…" if first else ""), ""
    part = line[first:]
    if len(part) > _LINE_CELLS:
        part, after = part[:_LINE_CELLS], "…"
    inside = part[start - first : start - first + length]
    shown = before + "".join(map(_make_visible, part)) + after
    offset = len(before) + sum(map(_cells, part[: start - first]))
    return shown, offset, sum(map(_cells, inside))


def _make_visible(character: str) -> str:
    """The character made safe for a terminal: a tab becomes blanks, control characters a replacement."""
    if character == "\t":
        return " " * _TAB_CELLS
    if character.isprintable() or unicodedata.category(character) == "Mn":
        return character
    return "\ufffd"


def _cells(character: str) -> int:
    """The number of terminal columns that a character takes."""
    if character.isascii():
        return _TAB_CELLS if character == "\t" else 1
    if unicodedata.combining(character) or unicodedata.category(character) in ("Mn", "Me"):
        return 0
    return 2 if unicodedata.east_asian_width(character) in ("W", "F") else 1


def _one_line(words: str) -> str:
    """Text quoted from a script, made safe for one line of a terminal."""
    return words if words.isprintable() else "".join(map(_make_visible, words.replace("\n", " ")))
