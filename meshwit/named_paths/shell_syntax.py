"""Just enough of the POSIX shell's syntax to quote a value anywhere in a command, and to list a command's words."""

import glob
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

_PLAIN: Final = re.compile(r"[A-Za-z0-9_./+-]+")
_VARIABLE: Final = r"\$(?:[A-Za-z_]\w*|\d|\{\w+\})"
_EXPANSIONS: Final = rf"{_VARIABLE}|\$\(\(|\$[({{\[]|\$\$"
_TOKENS: Final = {
    "'": re.compile(r"[^']+|'"),
    "$'": re.compile(r"\\.|[^'\\]+|.", re.DOTALL),
    '"': re.compile(rf'\\[$`"\\\n]|{_EXPANSIONS}|[^"$`\\]+|.', re.DOTALL),
    "#": re.compile(r"[^\n]+|\n"),
}
_UNQUOTED: Final = re.compile(rf"\\.|{_EXPANSIONS}|\$'|\(\(|<<<|<<|>>|>&|[\w./=+-]+|.", re.DOTALL)
_CLOSERS: Final = {
    "'": "'",
    "$'": "'",
    '"': '"',
    "`": "`",
    "(": ")",
    "$(": ")",
    "((": ")",
    "$((": ")",
    "${": "}",
    "$[": "]",
    "#": "\n",
}
_EVALUATING: Final = {"((": "arithmetic", "$((": "arithmetic", "$[": "arithmetic", "${": "`${…}`", "#": "a comment"}
_BEFORE_PROGRAM: Final = re.compile(r"(?s)\w+=.*|[{!]|if|then|elif|else|while|until|do|time|exec|\d")
UNKNOWN: Final = "\0"
"""Stands in a word for an expansion whose value is only known when the command runs."""


class WordPart(NamedTuple):
    """The text of a word from `offset` on comes from the `token` at `position` in the command."""

    offset: int
    position: int
    token: str
    is_quoted: bool


@dataclass(eq=False)
class Word:
    """A word of a command, without its quotes.

    Attributes:
        pattern: the same for `glob`; it differs from `glob.escape(text)` if the shell expands it.
        after: the redirection before it, if any.
    """

    text: str = ""
    pattern: str = ""
    after: str = ""
    is_program: bool = False
    parts: list[WordPart] = field(default_factory=list)

    def find_part(self, offset: int) -> WordPart:
        """Return the part that has a character of the text."""
        return next(part for part in reversed(self.parts) if part.offset <= offset)


def quote(value: str) -> str:
    """Quote a value as one word."""
    if _PLAIN.fullmatch(value):
        return value
    return "".join(f'"{part}"' if "'" in part else f"'{part}'" for part in re.findall("'+|[^']+", value)) or "''"


def group_calls(words: Iterable[Word]) -> list[list[Word]]:
    """Group the words of a command into calls: each program, followed by its arguments."""
    calls: list[list[Word]] = []
    for word in words:
        if word.is_program:
            calls.append([word])
        elif calls and not word.after:
            calls[-1].append(word)
    return calls


def split_calls(words: Iterable[Word]) -> list[list[str]]:
    """The same as `group_calls`, with the text of each word."""
    return [[word.text for word in call] for call in group_calls(words)]


class ShellScanner:
    """Reads a command piece by piece.

    Args:
        variables: values for `$NAME` in words.

    Attributes:
        has_operators: the command is more than a list of literal words.
        has_nesting: it has parentheses, backticks, or an expansion other than that of a plain variable.
        bars: the position of each `|` that is an operator, or part of one.
    """

    def __init__(self, variables: Mapping[str, str] | None = None) -> None:
        self.has_operators = self.has_nesting = False
        self.bars: list[int] = []
        self._variables = variables or {}
        self._words: list[Word] = []
        self._word: Word | None = None
        self._open: list[str] = []
        self._redirection = self._last = ""
        self._expects_program, self._position = True, 0
        self._has_here_document = self._has_quoted_case = self._may_evaluate = False

    def feed(self, text: str) -> ShellScanner:
        """Read more of the command."""
        at = 0
        while found := _TOKENS.get(self._context, _UNQUOTED).match(text, at):
            at, self._last = found.end(), found[0]
            self._take(found[0])
            self._position += len(found[0])
        return self

    def words(self) -> list[Word]:
        """The words of the finished command, including those of nested commands."""
        self._end_word()
        return self._words

    def literal(self, value: str) -> str:
        """Write a value so that the shell takes it literally at this position. Raises ValueError if none does."""
        if _PLAIN.fullmatch(value):
            return value
        place = next((_EVALUATING[each] for each in self._open if each in _EVALUATING), "")
        if self._has_here_document:
            place = "a command with a here-document"
        elif self._has_quoted_case:  # the `)` of its patterns hides where the substitution ends
            place = 'a command with `"$(case …)"`'
        elif self._redirection == ">&":  # bash expands it twice
            place = "the target of `>&`; use `&>`"
        elif self._may_evaluate and re.search(r"(?s)\[.*[$`]", value):
            place = "a command with `[[` or `let`"
        elif self._last in ("\\", "$") and self._context != "'":
            place = f"a word after `{self._last}`"
        elif "`" in self._open and re.search(r'[`\\"\']', value):
            place = "backticks; use `$(…)`"
        if "\0" in value:
            raise ValueError(f"the input {value[:100]!r} contains a NUL byte: use -0 for such a list")
        if place:
            raise ValueError(f"the input {value[:100]!r} cannot be quoted safely inside {place}")
        if self._context == "'" and "'" not in value:
            return value
        if self._context in ("'", "$'", '"'):
            return _CLOSERS[self._context] + quote(value) + self._context
        return quote(value)

    @property
    def _context(self) -> str:
        return self._open[-1] if self._open else ""

    def _take(self, token: str) -> None:
        context = self._context
        if token == _CLOSERS.get(context):
            self._close(self._open.pop())
        elif context == "#":
            return
        elif context in ("'", "$'"):
            self._add(token)
        elif token[0] == "\\" and len(token) == 2:
            self._add(token[1].strip("\n"))
        elif token[0] == "$" and re.fullmatch(_VARIABLE, token):
            self.has_operators = True
            self._add(self._variables.get(token.strip("${}"), UNKNOWN))
        elif context == '"' and not (token[0] in "$`" and token in _CLOSERS):
            self._add(token)
        elif token in _CLOSERS and not (token == "#" and self._word):
            self._begin(token)
        elif token[0] in " \t\n;|&<>)":
            self._separate(token)
        else:
            self.has_operators |= token in "*?[{~$$"
            self._add(token, is_quoted=False)

    def _begin(self, opener: str) -> None:
        self._open += [opener] * (2 if opener.endswith("((") else 1)
        self.has_operators |= opener not in "'\""
        self.has_nesting |= opener[-1] not in "'\"#"
        if opener[-1] in "'\"":
            self._add("")
        elif opener[0] in "$`":
            self._add(UNKNOWN)
        if opener in ("(", "$(", "`"):
            self._separate(";")

    def _close(self, opener: str) -> None:
        if opener in ("(", "#"):
            self._separate(";")
        elif opener in ("$(", "`"):
            self._end_word()
            self._add(UNKNOWN)

    def _separate(self, operator: str) -> None:
        if self._context in _EVALUATING:
            return
        self._end_word()
        self.has_operators |= operator not in " \t"
        self._has_here_document |= operator == "<<"
        if operator == "|":
            self.bars.append(self._position)
        if operator[0] in "<>":
            self._redirection = operator
        elif operator not in " \t":
            self._expects_program, self._redirection = True, ""

    def _add(self, text: str, *, is_quoted: bool = True) -> None:
        self._word = self._word or Word(after=self._redirection)
        self._word.parts.append(WordPart(len(self._word.text), self._position, self._last, is_quoted))
        self._word.text += text
        self._word.pattern += glob.escape(text) if is_quoted else text

    def _end_word(self) -> None:
        if (word := self._word) is None:
            return
        if self._expects_program and not word.after and not _BEFORE_PROGRAM.fullmatch(word.text):
            word.is_program, self._expects_program = True, False
            self._has_quoted_case |= word.text == "case" and '"' in self._open
            self._may_evaluate |= word.text in ("[[", "let")
        self._words.append(word)
        self._word, self._redirection = None, ""
