"""Parser error recovery: the cursor, diagnostics and synchronization points.

Each error yields one diagnostic: a token gets at most one, and text the lexer reported gets none. After an error
aborts a statement, nothing is reported until the next `;`, `}`, block, or line that starts a statement.
"""

from typing import NoReturn

from meshwit.lang.diagnostics import Diagnostic
from meshwit.lang.syntax.lexer import CONSTANT, END, NAME, NUMBER, STRING, SourceLimits, Tokens
from meshwit.lang.syntax.tree import Span

CLOSER = {"(": ")", "[": "]", "{": "}"}
OPERAND_START = frozenset({NAME, NUMBER, STRING, CONSTANT, "(", "[", "!", "-"})

_SEARCH_TOKENS = 200
_SEARCHED_TOKENS = 200_000
"""Tokens that one guess may look at, and all guesses of a file together. They limit the time for hostile text."""

_MEANS = {
    NUMBER: "number",
    STRING: "string",
    CONSTANT: "value",
}


class BrokenStatementError(Exception):
    """The rest of the statement is unparsable; the error was reported."""


class TooManyErrorsError(Exception):
    """The limit of diagnostics is reached."""


class Cursor:
    """A position in the tokens, and the diagnostics so far.

    Attributes:
        pos: index of the next token.
        openers: indices of the open `(` and `[` in the current statement.
        reported: index of the last token with a report.
        no_commas: index of the last bracket with a report about missing commas.
        searches_left: the number of tokens that guesses may still look at.
    """

    __slots__ = (
        "diagnostics",
        "ends",
        "gaps",
        "kinds",
        "limits",
        "no_commas",
        "openers",
        "pos",
        "reported",
        "searches_left",
        "starts",
        "text",
        "texts",
    )

    def __init__(self, text: str, tokens: Tokens, limits: SourceLimits) -> None:
        self.text = text
        self.kinds = tokens.kinds
        self.texts = tokens.texts
        self.starts = tokens.starts
        self.ends = tokens.ends
        self.gaps = tokens.gaps
        self.diagnostics = tokens.diagnostics
        self.limits = limits
        self.pos = 0
        self.openers: list[int] = []
        self.reported = -1
        self.no_commas = -1
        self.searches_left = _SEARCHED_TOKENS

    # --- reporting -----------------------------------------------------------------------------------------------

    def report(self, code: str, message: str, span: Span, label: str = "", help: str = "") -> None:
        """Adds a diagnostic, unless the current token has one or unreadable text precedes it."""
        if self.reported == self.pos or self.pos in self.gaps:
            return
        self.reported = self.pos
        if len(self.diagnostics) >= self.limits.diagnostics:
            raise TooManyErrorsError
        self.diagnostics.append(Diagnostic(code, message, span, label, help))

    def fail(self, code: str, message: str, span: Span, label: str = "", help: str = "") -> NoReturn:
        """Report an error and abandon the statement."""
        self.report(code, message, span, label, help)
        raise BrokenStatementError

    def span(self, first: int, last: int | None = None) -> Span:
        """The characters of a token, or of several tokens."""
        return self.starts[first], self.ends[first if last is None else last]

    def gap_before(self, pos: int) -> Span:
        """The empty span after the token before `pos`, where something is missing."""
        end = self.ends[pos - 1] if pos else 0
        return end, end

    def shown(self, pos: int) -> str:
        """The token as messages name it."""
        kind, text = self.kinds[pos], self.word(pos)
        if kind == END:
            return "the end of the file"
        return f"the {_MEANS[kind]} `{text}`" if kind in _MEANS else f"`{text}`"

    def quoted(self, start: int, end: int) -> str:
        """The script from one offset to another; `…` if that is long."""
        found = self.text[start:end].strip()
        return found if len(found) <= 40 and found.isprintable() else "…"

    def word(self, pos: int) -> str:
        """The token's text, shortened for messages."""
        text = self.texts[pos]
        if len(text) > 40:
            text = f"{text[:37]}…"
        return text if text.isprintable() else "…"

    # --- places ----------------------------------------------------------------------------------------------------

    def starts_line(self, pos: int) -> bool:
        """True if the token is the first on its line."""
        return pos == 0 or "\n" in self.text[self.ends[pos - 1] : self.starts[pos]]

    def indent(self, pos: int) -> int:
        """The width of the blanks at the start of the token's line."""
        line = self.text.rfind("\n", 0, self.starts[pos]) + 1
        head = self.text[line : self.starts[pos]]
        return len(head) - len(head.lstrip())

    def begins_job(self, pos: int) -> bool:
        """True if the head of a job begins at `pos`, even misspelt: `Job:Name(`, `job:Name(`, `Job Name(`."""
        word, kinds = self.texts[pos], self.kinds
        if kinds[pos] != NAME or word.lower() != "job":
            return False
        name = pos + 2 if kinds[pos + 1] == ":" else pos + 1
        headed = kinds[name] == NAME and kinds[name + 1] in ("(", "{")
        return headed or (word == "Job" and kinds[pos + 1] == ":")

    def begins_statement(self, pos: int) -> bool:
        """True if the line at `pos` definitely starts a statement, even inside open brackets."""
        kinds = self.kinds
        if kinds[pos] != NAME or not self.starts_line(pos):
            return False
        following = kinds[pos + 1]
        if following == ":":
            return kinds[pos + 2] == NAME and kinds[pos + 3] in ("=", ";")
        if following == "=" or (following == ";" and not self.openers):
            return True
        until = pos + _SEARCH_TOKENS
        while pos < until and kinds[pos + 1] == "." and kinds[pos + 2] == NAME:
            pos += 2
        if kinds[pos + 1] != "(":
            return False
        return not self.openers or kinds[self.after_brackets(pos + 1)] in (";", "{", "=>")

    def after_brackets(self, opener: int) -> int:
        """The token after the bracket that closes `opener`, or the end of the block; `opener` if neither is near."""
        depth = 0
        until = min(opener + _SEARCH_TOKENS, opener + self.searches_left, len(self.kinds))
        for pos in range(opener, until):
            self.searches_left -= 1
            kind = self.kinds[pos]
            if kind in ("(", "["):
                depth += 1
            elif kind in (")", "]"):
                depth -= 1
            elif kind in ("{", "}", END):
                return pos
            if depth <= 0:
                return pos + 1
        return opener

    # --- missing ends --------------------------------------------------------------------------------------------

    def end_statement(self) -> int:
        """Consume the terminating `;` or report it missing. Returns the statement's end."""
        pos = self.pos
        if self.kinds[pos] == ";":
            self.pos = pos + 1
            return self.ends[pos]
        self._report_trailing_tokens()
        return self.ends[self.pos - 1]

    def _report_trailing_tokens(self) -> None:
        """Reports what follows a complete statement in place of its `;`."""
        pos, kinds = self.pos, self.kinds
        kind = kinds[pos]
        if kind == ":" and kinds[pos - 1] == NAME and self.starts_line(pos - 1):
            self.pos = pos = pos - 1  # a declaration, read as the value missing before it
            self.report_missing_value()
        elif kind in ("}", END) or self.starts_line(pos) or self._declares_or_assigns(pos):
            if kind in (")", "]", "=", "=>", ":"):
                self._fail_unexpected()
            self.report("WIT101", "missing `;` after this statement", self.gap_before(pos), "expected `;`")
        else:
            self._fail_unexpected()

    def declares_within(self, pos: int) -> bool:
        """True if the `=` at `pos` belongs to `Type:name =` on a line of its own, read as part of an open bracket."""
        return self.kinds[pos] == "=" and self.kinds[pos - 2] == ":" and self.starts_line(pos - 3)

    def _declares_or_assigns(self, pos: int) -> bool:
        return self.kinds[pos] == NAME and self.kinds[pos + 1] in (":", "=")

    def _fail_unexpected(self) -> NoReturn:
        """Reports the token after a complete value, where the statement should end."""
        pos = self.pos
        kind, span = self.kinds[pos], self.span(self.pos)
        if kind in (")", "]"):
            self.fail("WIT103", f"this `{kind}` closes nothing", span)
        together = self.ends[pos - 1] == self.starts[pos] and self.ends[pos] == self.starts[pos + 1]
        if kind == "," and together and self.kinds[pos - 1] == self.kinds[pos + 1] == NUMBER:
            span = self.span(pos - 1, pos + 1)
            before, behind = self.word(pos - 1), self.word(pos + 1)
            help = f"write `{before}{behind}`" if len(behind) == 3 else f"write `{before}.{behind}`"
            self.fail("WIT114", "a number cannot contain a comma", span, help=help)
        if kind == ":" and self.texts[pos - 1] == "Job":
            help = f"write `{self.word(pos + 1)}(…)`"
            self.fail("WIT107", "a job is called by its name alone", self.span(pos - 1, pos + 1), help=help)
        self._fail_joined()
        if kind in OPERAND_START:
            message = f"{self.shown(pos)} follows a value without an operator"
            help = (
                self._suggest_concatenation(pos) or "end the statement with `;`, or write an operator between the two"
            )
            self.fail("WIT107", message, span, help=help)
        if kind == "=":
            self.fail("WIT131", "unexpected `=` in a value", span, "did you mean `==`?")
        if kind == "=>":
            help = "keep the first result in a variable; a loop in a loop is "
            help += "`ForEach(x in xs) => ForEach(y in x) => Call(y)`"
            self.fail("WIT140", "a second `=>` in one statement", span, help=help)
        if kind == "{":
            help = "only a statement of its own has a block: assign the variable in it"
            self.fail("WIT143", "a block is not allowed here", span, help=help)
        self.fail("WIT107", f"unexpected {self.shown(pos)} after this value", span, help="a statement ends with `;`")

    def _fail_joined(self) -> None:
        """Reports `"The "key" light"`, `row.Unit Price` and `1:12`, if the cursor is at their second part."""
        pos, kinds = self.pos, self.kinds
        if kinds[pos - 1] == STRING and kinds[pos + 1] == STRING and self.ends[pos - 1] == self.starts[pos]:
            meant = "".join(self.texts[pos - 1 : pos + 2]).strip('"').replace('"', '\\"')
            help = f'write `"{meant}"`' if len(meant) < 60 else 'write `\\"` for each quote within a string'
            self.fail("WIT113", "this quote ends the string before it", self.span(pos - 1, pos + 1), help=help)
        bounds = kinds[pos - 2 : pos + 2]
        if bounds[1:] == [NUMBER, ":", NUMBER] and bounds[0] != "[" and self.texts[pos + 1].isdecimal():
            meant = f"Int.Range({self.word(pos - 1)}, {int(self.texts[pos + 1]) + 1})"
            help = f"write `{meant}`, which goes up to {self.word(pos + 1)}"
            self.fail("WIT114", "a range is a call", self.span(pos - 1, pos + 1), help=help)
        if kinds[pos] == kinds[pos - 1] == kinds[pos - 3] == NAME and kinds[pos - 2] == ".":
            owner, name = self.word(pos - 3), f"{self.word(pos - 1)} {self.word(pos)}"
            message = "a name with a space goes in brackets"
            self.fail("WIT108", message, self.span(pos - 3, pos), help=f'write `{owner}["{name}"]`')

    def _suggest_concatenation(self, pos: int) -> str:
        """Suggest a fix for `"n is " n`, a string next to another value; empty if neither is a string."""
        if STRING not in (self.kinds[pos - 1], self.kinds[pos]) or self.texts[pos] == "if":
            return ""
        return f"`+` joins texts: `{self.word(pos - 1)} + {self.word(pos)}`"

    def report_missing_value(self) -> None:
        """Reports that a value is missing before the current token."""
        pos = self.pos
        behind = f" after {self.shown(pos - 1)}" if pos else ""
        label = f"expected a value, found {self.shown(pos)}"
        self.report("WIT105", f"a value is missing{behind}", self.gap_before(pos), label)

    def recover_list_item(self, opener: int, *, list_of: str) -> bool:
        """Handles a complete item in brackets that is followed by neither `,` nor the closing bracket.

        Returns True if only a comma is missing and the list continues, False if the closing bracket is assumed.
        """
        pos = self.pos
        kind, closer = self.kinds[pos], CLOSER[self.kinds[opener]]
        if kind in (")", "]"):
            if any(CLOSER[self.kinds[outer]] == kind for outer in self.openers[:-1]):
                self.report_unclosed(opener)
            else:
                message = f"this `{self.kinds[opener]}` is closed by `{kind}`"
                self.report("WIT104", message, self.span(pos), f"expected `{closer}`")
                self.pos += 1
            return False
        if kind in (";", "{", "}", END) or self.begins_statement(pos) or self.begins_job(pos):
            self.report_unclosed(opener)
            return False
        if self.declares_within(pos):
            self.pos = pos - 3  # `F(a,` and on the next line `Type:name =`, read as an argument by name
            self.report_unclosed(opener)
            return False
        self._fail_joined()
        if kind in OPERAND_START and list_of and kind != "-":
            if self.no_commas != opener:
                self.no_commas = opener
                message = f"missing `,` between {list_of}"
                help = self._suggest_concatenation(pos) if self.kinds[opener] == "(" else ""
                self.report("WIT106", message, self.gap_before(pos), f"expected `,` before {self.shown(pos)}", help)
            return True
        if kind == ":":
            self.fail("WIT107", "unexpected `:`", self.span(pos), help="a named argument is written `name: value`")
        if kind == "," and self.kinds[opener] == "[" and self.kinds[opener - 1] == NAME:
            meant = f"{self.word(opener - 1)}[{self.word(pos - 1)}][{self.word(pos + 1)}]"
            self.fail("WIT107", "each index goes in brackets of its own", self.span(pos), help=f"write `{meant}`")
        what = " follows a value without an operator" if kind in OPERAND_START else " is unexpected here"
        return self.fail("WIT107", self.shown(pos) + what, self.span(pos), f"expected `{closer}`")

    def report_unclosed(self, opener: int) -> None:
        """Reports a `(` or `[` that is never closed, at that bracket."""
        kind = self.kinds[opener]
        here = f"found {self.shown(self.pos)} before its `{CLOSER[kind]}`"
        self.report("WIT102", f"this `{kind}` is never closed", self.span(opener), here)

    def unclosed_brace(self, opener: int) -> int:
        """The `{` since `opener` most likely to be unclosed: the first whose `}` is indented less than its line.

        The error surfaces only at the innermost open brace, so indentation is used to locate it.
        """
        stack: list[tuple[int, int]] = []
        indent = 0
        for pos in range(opener, self.pos):
            first = self.starts_line(pos)
            if first or pos == opener:
                indent = self.indent(pos)
            kind = self.kinds[pos]
            if kind == "{":
                stack.append((pos, indent))
            elif kind == "}" and stack:
                opened, opened_indent = stack.pop()
                if first and indent < opened_indent:
                    return opened
        return stack[-1][0] if stack else opener
