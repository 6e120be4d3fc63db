"""Parse literals and calls, with their arguments, `item in source`, and `=>` with its per-item expression."""

import math
import re
from abc import ABC, abstractmethod
from typing import NoReturn

from meshwit.lang.syntax.lexer import NAME
from meshwit.lang.syntax.parser_recovery import Cursor
from meshwit.lang.syntax.tree import (
    ArgumentNode,
    BinaryNode,
    BinderNode,
    CallNode,
    Expression,
    LiteralNode,
    NameNode,
    Span,
    TransformNode,
)

CONDITIONALS = frozenset({"if", "elseif", "while"})
"""Lowercase names of conditional calls, where `in` is not a binder."""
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
            plain = self._unescape(plain, start + 1)
        self.pos = pos + 1
        return LiteralNode(plain, (start, self.ends[pos]))

    def _unescape(self, plain: str, start: int) -> str:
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


class CallParser(LiteralParser, ABC):
    """Reads calls at the cursor. Their arguments are expressions, which a subclass reads."""

    __slots__ = ()

    @abstractmethod
    def expression(self) -> Expression:
        """The expression at the cursor."""

    def call(self, name: NameNode) -> CallNode:
        """The call with its arguments; the cursor is at `(`."""
        opener = self.pos
        kinds = self.kinds
        self.open_bracket(opener)
        arguments: list[ArgumentNode] = []
        binder: BinderNode | None = None
        named = False
        while kinds[self.pos] != ")":
            first = self.pos
            label: NameNode | None = None
            if kinds[first] == NAME:
                if kinds[first + 1] == ":" and self.texts[first + 3] != "in":
                    label = NameNode(self.texts[first], (self.starts[first], self.ends[first]))
                    self.pos = first + 2
                elif kinds[first + 1] in (NAME, ":") and name.text.lower() not in CONDITIONALS:
                    item = self._parse_binder_item(opener)
                    if item is not None:
                        source = self.expression()
                        if kinds[self.pos] == "=>":
                            if getattr(source, "binder", None) is None:
                                self._fail_arrow_within(name, item, source)
                            source = self.transform(source)
                        binder = BinderNode(item, source, (item.span[0], self.ends[self.pos - 1]))
                        if not self._next_item(opener):
                            break
                        continue
            value = self.expression()
            if kinds[self.pos] == "=>":
                value = self.transform(value)
            if label is None and named:
                self._report_positional(first)
            named = named or label is not None
            end = self.ends[self.pos - 1]
            goes_on = self._next_item(opener)
            if self.pos > first:
                arguments.append(ArgumentNode(value, label, (self.starts[first], end)))
            if not goes_on:
                break
        self.leave_bracket(opener)
        return CallNode(name, tuple(arguments), binder, True, (name.span[0], self.ends[self.pos - 1]))

    def _next_item(self, opener: int) -> bool:
        """Consume the `,` after an argument; False at the end of the list."""
        kind = self.kinds[self.pos]
        if kind == ",":
            self.pos += 1
            if self.kinds[self.pos] == ")":
                self.report_missing_value()
            return True
        return kind != ")" and self.recover_list_item(opener, list_of="the arguments")

    def _parse_binder_item(self, opener: int) -> NameNode | None:
        """Parse the item of `item in source`, through `in`; None if no binder starts here."""
        first = self.pos
        kinds, texts = self.kinds, self.texts
        if texts[first + 1] == "in":
            item = first
        elif texts[first + 2] == "in" or texts[first + 3] == "in":
            item = first + 2 if kinds[first + 1] == ":" else first + 1
            message = "the item of a binder has no type: it follows from the collection"
            self.report("WIT139", message, self.span(first), help=f"write `{self.word(item)} in …`")
        elif kinds[first + 1] == NAME and first == opener + 1 and texts[opener - 1].endswith("ForEach"):
            message = "missing `in` between the item and its collection"
            help = f"write `{self.word(first)} in {self.word(first + 1)}`"
            self.report("WIT139", message, self.gap_before(first + 1), "expected `in`", help)
            self.pos = first + 1
            return NameNode(texts[first], self.span(first))
        else:
            return None
        if first != opener + 1:
            message = f"`{self.word(item)} in …` is only allowed as the first argument of a call"
            source = self.quoted(self.starts[item + 2], self.ends[self.after_brackets(opener) - 2])
            help = f"one name stands for both parts: `both in {source}` for a Map, with `both.Item1` and `both.Item2`"
            help += f"; `both in Zip(Int.Range(0, 1000), {source})` numbers the items"
            loops = self.texts[opener - 1].endswith("ForEach")
            self.report("WIT139", message, self.span(item, item + 1), help=help if loops else "")
        self.pos = item + 2
        return NameNode(texts[item], self.span(item))

    def _fail_arrow_within(self, name: NameNode, item: NameNode, source: Expression) -> NoReturn:
        """Report `F(x in xs => x)`, whose arrow is inside the parentheses."""
        help = f"write `{name.text}({item.text} in {self.quoted(*source.span)}) => …`"
        self.fail("WIT140", "the `)` belongs before `=>`", self.span(self.pos), help=help)

    def _report_positional(self, first: int) -> None:
        message = "a positional argument follows a named one"
        self.report("WIT138", message, (self.starts[first], self.ends[self.pos - 1]), help="put it before, or name it")

    def transform(self, head: Expression) -> Expression:
        """The transform `head => Activity(...)`, or with any other value; the cursor is at the arrow.

        The value may be a transform itself: `F(x in xs) => F(y in x) => Activity(y)`.
        """
        kinds = self.kinds
        if not isinstance(head, CallNode):
            last = head.right if isinstance(head, BinaryNode) else None
            if isinstance(last, CallNode) and last.binder is not None:
                help = f"write `({self.quoted(*last.span)} => …)`"
                self.fail("WIT140", "a transform within a value goes in parentheses", last.span, help=help)
            help = "a transform is written `F(item in items) => Activity(item)`"
            self.report("WIT140", "`=>` must follow a call", head.span, "this is not a call", help)
        heads: list[CallNode] = []
        applied = head
        while kinds[self.pos] == "=>" and (not heads or getattr(applied, "binder", None) is not None):
            arrow = self.pos
            self.pos = arrow + 1
            if kinds[arrow + 1] == "{":
                help = self._suggest_steps(applied)
                self.report("WIT140", "`=>` takes a call or a value, not a block", self.span(arrow), help=help)
                break
            if isinstance(applied, CallNode):
                heads.append(applied)
            applied = self.expression()
        for outer in reversed(heads):
            applied = TransformNode(outer, applied, (outer.span[0], applied.span[1]))
        return applied

    def _suggest_steps(self, head: Expression) -> str:
        """Suggest a fix for multiple steps after `=>`."""
        name, item = (head.name.text, head.binder.item.text) if isinstance(head, CallNode) and head.binder else ("", "")
        if name.endswith("ForEach") and not name.startswith("Grid"):
            return f"for a block leave the arrow out: `{name}({item} in …) {{ … }}`"
        return f"put the steps into a job, `Job:Steps(Object:{item or 'item'}) {{ … }}`, and write `=> Steps({item})`"

    # --- brackets --------------------------------------------------------------------------------------------------

    def open_bracket(self, opener: int) -> None:
        """Consume an opening bracket."""
        self.pos = opener + 1
        self.openers.append(opener)
        if len(self.openers) > self.limits.expression_depth:
            self.fail_too_deep(opener)

    def leave_bracket(self, opener: int) -> None:
        """Consume the closing bracket if present; a missing one was already reported."""
        if self.kinds[self.pos] == (")" if self.kinds[opener] == "(" else "]"):
            self.pos += 1
        self.openers.pop()

    def fail_too_deep(self, first: int) -> NoReturn:
        """Reports an expression with too many levels or operators, and raises."""
        message = f"this expression is too deep: more than {self.limits.expression_depth} levels or operators in a row"
        self.fail("WIT151", message, self.span(first), help="keep parts of it in variables")
