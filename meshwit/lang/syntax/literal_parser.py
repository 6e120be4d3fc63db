"""Parse number and string literals into Python values, within the source limits."""

from __future__ import annotations

import math
import re

from meshwit.lang.syntax.parser_recovery import Cursor
from meshwit.lang.syntax.tree import LiteralNode, Span

_ESCAPES = {'"': '"', "\\": "\\", "n": "\n", "t": "\t"}

_PATH = re.compile(r"(?:[A-Za-z]:)?[\w .*?\\-]+\.[\w*]{1,5}")
"""A Windows path with folders."""


class LiteralParser(Cursor):
    """Parses numbers and strings at the cursor."""

    __slots__ = ()

    def number(self) -> LiteralNode:
        """The number at the cursor: an int if only digits are written, otherwise a float; 0 if it is too large."""
        pos = self.pos
        text, span = self.texts[pos], (self.starts[pos], self.ends[pos])
        limits = self.limits
        value: int | float = 0
        if text.isdigit():
            if len(text) <= limits.integer_digits:
                value = int(text)
            else:
                self._refuse_number(span, f"{len(text)} digits, at most {limits.integer_digits} are allowed")
        elif len(text) > limits.decimal_chars:
            self._refuse_number(span, f"{len(text)} characters, at most {limits.decimal_chars} are allowed")
        else:
            value = float(text)
            if math.isinf(value):
                self._refuse_number(span, "no type can hold it")
        self.pos = pos + 1
        return LiteralNode(value, span)

    def _refuse_number(self, span: Span, why: str) -> None:
        self.report("WIT152", "this number is too large", span, why)

    def string(self) -> LiteralNode:
        """The string at the cursor, unquoted and unescaped."""
        pos = self.pos
        text, start = self.texts[pos], self.starts[pos]
        if len(text) > self.limits.string_chars + 2:
            message = f"this string is longer than {self.limits.string_chars:,} characters"
            self.report("WIT152", message, (start, start + 1), help="pass large data as a job parameter")
        plain = text[1:-1]
        if "\\" in plain and text[0] == '"':
            plain = self._unescaped(plain, start + 1)
        self.pos = pos + 1
        return LiteralNode(plain, (start, self.ends[pos]))

    def _unescaped(self, plain: str, start: int) -> str:
        """The text with its escapes replaced; the first unknown escape is reported."""
        parts = plain.split("\\")
        out = [parts[0]]
        at, position = 1, len(parts[0])
        while at < len(parts):
            part = parts[at]
            if not part and at + 1 < len(parts):  # `\\`: split leaves an empty part between the two
                out.append("\\" + parts[at + 1])
                position += 2 + len(parts[at + 1])
                at += 2
                continue
            if part[:1] in _ESCAPES:
                out.append(_ESCAPES[part[:1]] + part[1:])
            else:
                span = (start + position, start + position + 1 + len(part[:1]))
                escape = part[:1] if part[:1].isprintable() else "…"
                message = f"unknown escape `\\{escape}` in a string"
                help = 'valid escapes are `\\"`, `\\\\`, `\\n`, `\\t`; write `\\\\` for a `\\`'
                if _PATH.fullmatch(plain):
                    help = f'paths have `/`, on Windows too: `"{plain.replace(chr(92), "/")}"`'
                self.report("WIT112", message, span, help=help)
                out.append(part)
            position += 1 + len(part)
            at += 1
        return "".join(out)
