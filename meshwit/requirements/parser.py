"""Recursive descent parser for requirement expressions."""

import re
from collections.abc import Iterable
from functools import lru_cache
from typing import Final

import msgspec

from meshwit.model.sizes import parse_size
from meshwit.requirements.conditions import NOTHING, OPERATORS, Compare, Has, Not, Requirement, all_of, any_of
from meshwit.requirements.values import Number, Size, Text, Truth, Value

LENGTH_MAX = 2_000
"""Characters of a requirement, as given and as `str` writes it."""
DEPTH_MAX = 50
"""Levels of nested parentheses and `not`s."""

_MIRRORED: Final = {"<": ">", "<=": ">=", ">": "<", ">=": "<=", "==": "==", "!=": "!="}
_RESERVED: Final = frozenset({"and", "or", "not", "true", "false"})
_RETIRED: Final = {"python.commands": "python.environments"} | dict.fromkeys(
    ("jobs.calls", "jobs.protects", "maps.files", "paths.live", "paths.local", "paths.outside", "programs.attached"),
    "os",
)
"""Capabilities that stored jobs require and no peer lists, each with one that the same devices have."""
_NAME: Final = re.compile(r"[^\W\d][\w+-]*(?:\.[\w+-]+)*")


@lru_cache(maxsize=256)
def parse_requirement(text: str) -> Requirement:
    """Parse a requirement; `NOTHING` for an empty string.

    Raises:
        ValueError: with the 1-based position and what was expected there.
    """
    if len(text) > LENGTH_MAX:
        raise ValueError(f"a requirement has at most {LENGTH_MAX:,} characters, this one has {len(text):,}")
    found = _Parser(text).requirement()
    if len(str(found)) > LENGTH_MAX:
        raise ValueError(f"a requirement has at most {LENGTH_MAX:,} characters, this one, written out, has more")
    return found


def is_name(text: str) -> bool:
    """True if a requirement can use this text as the name of a capability."""
    return _NAME.fullmatch(text) is not None and text not in _RESERVED


_TOKEN: Final = re.compile(
    rf"""(?P<name>{_NAME.pattern})
    |(?P<number>[0-9]+(?:\.[0-9]+)*(?:\s+[KMGTkmgt]?[iI]?[bB](?![\w.-])|[\w.]*))
    |(?P<text>'[^']*'|"[^"]*")
    |(?P<symbol>==|!=|<=|>=|<|>|\(|\))""",
    re.VERBOSE,
)
_VALUE: Final = "a value (a number, a size such as 8GiB, or a quoted string)"


class _Token(msgspec.Struct, frozen=True):
    kind: str
    """`name`, `word` (a keyword), `number`, `text`, `symbol` or `end`."""
    text: str
    at: int


class _Parser:
    """The tokens of one text, and a method for each rule of the grammar in `requirements.expressions`."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._tokens = list(self._scan())
        self._next = 0
        self._depth = 0

    def requirement(self) -> Requirement:
        if self._token.kind == "end":
            return NOTHING
        found = self._parse_or()
        if self._token.kind != "end":
            raise self._expectation_error("`and`, `or` or the end")
        return found

    # tokens

    def _scan(self) -> Iterable[_Token]:
        at = 0
        while at < len(self._text):
            if self._text[at].isspace():
                at += 1
                continue
            found = _TOKEN.match(self._text, at)
            if found is None:
                raise self._character_error(at)
            kind = str(found.lastgroup)
            yield _Token("word" if kind == "name" and found[0] in _RESERVED else kind, found[0], at)
            at = found.end()
        yield _Token("end", "", at)

    @property
    def _token(self) -> _Token:
        return self._tokens[self._next]

    def _take(self, *texts: str) -> str:
        """The next token, if it is one of these words or symbols."""
        token = self._token
        if token.kind in ("word", "symbol") and token.text in texts:
            self._next += 1
            return token.text
        return ""

    # rules

    def _parse_or(self) -> Requirement:
        parts = [self._parse_and()]
        while self._take("or"):
            parts.append(self._parse_and())
        return any_of(parts)

    def _parse_and(self) -> Requirement:
        parts = [self._parse_not()]
        while self._take("and"):
            parts.append(self._parse_not())
        return all_of(parts)

    def _parse_not(self) -> Requirement:
        if self._take("not"):
            self._descend()
            found: Requirement = Not(self._parse_not())
            self._depth -= 1
            return found
        if self._take("("):
            self._descend()
            found = self._parse_or()
            if not self._take(")"):
                raise self._expectation_error('`and`, `or` or ")"')
            self._depth -= 1
            return found
        return self._parse_condition()

    def _descend(self) -> None:
        self._depth += 1
        if self._depth > DEPTH_MAX:
            at = self._tokens[self._next - 1].at
            raise self._syntax_error(at, f"it is nested more than {DEPTH_MAX} deep")

    def _parse_condition(self) -> Requirement:
        token = self._token
        if token.kind == "name":
            self._next += 1
            symbol = self._take(*OPERATORS)
            if symbol:
                return Compare(token.text, symbol, self._parse_value())
            return Has(_RETIRED.get(token.text, token.text))
        value = self._parse_value('what is required: a name such as memory, `not` or "("')
        symbol = self._take(*OPERATORS)
        if not symbol:
            raise self._expectation_error(f"a comparison (one of {' '.join(OPERATORS)})")
        if self._token.kind != "name":
            raise self._expectation_error("the name of a capability to compare")
        name = self._token.text
        self._next += 1
        return Compare(name, _MIRRORED[symbol], value)

    def _parse_value(self, expected: str = _VALUE) -> Value:
        token = self._token
        match token.kind:
            case "text":
                value: Value = Text(token.text[1:-1])
            case "number":
                value = self._parse_quantity(token)
            case "word" if token.text in ("true", "false"):
                value = Truth(token.text == "true")
            case _:
                hint = f"; write '{token.text}' for a string" if token.kind == "name" else ""
                raise self._expectation_error(expected, hint)
        self._next += 1
        return value

    def _parse_quantity(self, token: _Token) -> Value:
        if re.fullmatch(r"[0-9]+(\.[0-9]+)*", token.text):
            return Number(token.text)
        try:
            return Size(parse_size(token.text))
        except ValueError:
            raise self._expectation_error("a number, or a size such as 8GiB or 500MB") from None

    # errors

    def _expectation_error(self, what: str, hint: str = "") -> ValueError:
        token = self._token
        found = f"found {_quote(token.text)}" if token.kind != "end" else "but it ends there"
        return self._syntax_error(token.at, f"expected {what}, {found}{hint}")

    def _character_error(self, at: int) -> ValueError:
        character = self._text[at]
        if character in "'\"":
            return self._syntax_error(at, f"the string is never closed: expected another {character}")
        if character == "=":
            return self._syntax_error(at, "expected ==, found =")
        return self._syntax_error(at, f"expected a name, a value or a comparison, found {_quote(character)}")

    def _syntax_error(self, at: int, what: str) -> ValueError:
        return ValueError(f"{_quote(self._text)} is not a valid requirement: at character {at + 1}, {what}")


def _quote(text: str) -> str:
    shown = "".join(one if one.isprintable() else "?" for one in text[:60])
    return f'"{shown}"' if len(text) <= 60 else f'"{shown}…"'
