"""Cursor context in an incomplete script: the preceding name, and what is valid there."""

import enum
import itertools
from typing import NamedTuple

from meshwit.lang.syntax.lexer import CONSTANT, END, NAME, tokenize
from meshwit.lang.syntax.parser import DEFAULT_LIMITS


class CursorContext(enum.Enum):
    """What is valid at the cursor."""

    STATEMENT = enum.auto()
    VALUE = enum.auto()
    TYPE = enum.auto()
    """The type of a parameter of a job."""
    JOB = enum.auto()
    """Outside of all jobs."""
    FREE = enum.auto()
    """A comment, a string, or a name being declared."""


class TextCursor(NamedTuple):
    """The cursor at the end of a script prefix.

    Attributes:
        place: what is valid here.
        start: offset of the dotted name ending at the cursor, or else of the cursor.
        of_value: the name's dots follow a value: `F(x).Na`.
        call: the innermost open call's name, and its number of complete arguments.
        closers: the brackets that would complete the statement.
    """

    place: CursorContext
    start: int
    of_value: bool = False
    call: tuple[str, int] | None = None
    closers: str = ""


_CLOSERS = {"(": ")", "[": "]"}
_WORDS = (NAME, CONSTANT)


def cursor_after(before: str) -> TextCursor:
    """The cursor at the end of this part of a script."""
    tokens = tokenize(before, DEFAULT_LIMITS)
    for fault in tokens.diagnostics:
        if fault.code == "WIT115" or (fault.code in ("WIT111", "WIT116") and "\n" not in before[fault.span[0] :]):
            return TextCursor(CursorContext.FREE, len(before))
    kinds = tokens.kinds[: tokens.kinds.index(END)]
    touches = bool(kinds) and tokens.ends[len(kinds) - 1] == len(before)
    first = _name_before(kinds, len(kinds)) if touches else len(kinds)
    start = tokens.starts[first] if first < len(kinds) else len(before)
    opened = _open_brackets(kinds)
    inner = list(itertools.takewhile(lambda one: kinds[one[0]] != "{", reversed(opened)))
    call = None
    for at, commas in inner:
        name = _name_before(kinds, at)
        if kinds[at] == "(" and name < at:
            call = before[tokens.starts[name] : tokens.ends[at - 1]], commas
            break
    place = _place(kinds[:first], [at for at, _ in opened])
    closers = "".join(_CLOSERS[kinds[at]] for at, _ in inner)
    return TextCursor(place, start, kinds[first:][:1] == ["."], call, closers)


def _name_before(kinds: list[str], end: int) -> int:
    """The index of the first token of the dotted name that ends before a token."""
    first = end
    while first and (kinds[first - 1] == "." or (kinds[first - 1] in _WORDS and (first == end or kinds[first] == "."))):
        first -= 1
    return first


def _open_brackets(kinds: list[str]) -> list[tuple[int, int]]:
    """The brackets that are still open, each with the number of commas directly in it."""
    opened: list[tuple[int, int]] = []
    for at, kind in enumerate(kinds):
        if kind in ("(", "[", "{"):
            opened.append((at, 0))
        elif kind in (")", "]", "}") and opened:
            opened.pop()
        elif kind == "," and opened:
            opened[-1] = opened[-1][0], opened[-1][1] + 1
    return opened


def _place(kinds: list[str], opened: list[int]) -> CursorContext:
    """What may follow these tokens."""
    previous = kinds[-1] if kinds else ""
    if not opened:
        return CursorContext.FREE if previous == ":" else CursorContext.JOB
    if len(opened) == 1 and kinds[opened[0]] == "(":  # the head of a job
        return {"(": CursorContext.TYPE, ",": CursorContext.TYPE, "=": CursorContext.VALUE}.get(
            previous, CursorContext.FREE
        )
    if kinds[opened[-1]] == "{":
        statement = previous in (";", "{", "}")
        return CursorContext.STATEMENT if statement else CursorContext.FREE if previous == ":" else CursorContext.VALUE
    return CursorContext.VALUE
