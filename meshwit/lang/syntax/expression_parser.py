"""Expression parser: recursive descent for brackets, an explicit stack for operator precedence.

Operator chains need no recursion and bracket depth is limited, so no script overflows the stack. Other languages'
syntax (`and`, `null`, `=` in a condition) is reported and parsed as intended.
"""

import re
from typing import NoReturn

from meshwit.lang.syntax.call_parser import CONDITIONALS, CallParser
from meshwit.lang.syntax.lexer import CONSTANT, CONSTANTS, NAME, NUMBER, STRING
from meshwit.lang.syntax.parser_recovery import OPERAND_START, BrokenStatementError
from meshwit.lang.syntax.tree import (
    ArrayLiteralNode,
    BinaryNode,
    CallNode,
    Expression,
    IndexNode,
    LiteralNode,
    MemberNode,
    NameNode,
    TransformNode,
    UnaryNode,
    VariableNode,
)

RANKS = {"||": 1, "&&": 2} | dict.fromkeys(("==", "!="), 3) | dict.fromkeys(("<", "<=", ">", ">="), 4)
RANKS |= {"in": 4} | dict.fromkeys("+-", 5) | dict.fromkeys("*/%", 6)
_RELATIONAL = RANKS["<"]

_OPERATOR_WORDS = {"and": "&&", "or": "||", "AND": "&&", "OR": "||"}
_OTHER_LANGUAGE_VALUES = {
    **dict.fromkeys(("null", "Null", "None", "nil", "nullptr", "undefined"), "NULL"),
    **dict.fromkeys(("True", "TRUE"), "true"),
    **dict.fromkeys(("False", "FALSE"), "false"),
}


class ExpressionParser(CallParser):
    """Reads expressions at the cursor. Each method moves it past what was read, or raises BrokenStatementError."""

    __slots__ = ()

    def value(self) -> Expression:
        """A whole expression: `a + b`, or a transform `F(x in xs) => A(x)`."""
        first = self.pos
        value = self.expression()
        if self.kinds[self.pos] == "=>":
            value = self.transform(value)
        if self.pos - first > self.limits.expression_depth and _height(value) > self.limits.expression_depth:
            self.fail_too_deep(first)
        return value

    def expression(self) -> Expression:
        """Operands joined by operators. A stack holds the operators whose right side is not complete."""
        kinds, starts = self.kinds, self.starts
        begin = starts[self.pos]
        left = self._parse_operand()
        pending: list[tuple[int, int, Expression, int]] = []
        length = 0
        while True:
            at = self.pos
            kind = kinds[at]
            rank = RANKS.get(kind, 0)
            if not rank and (kind == NAME or kind == "="):
                rank = self._recover_operator()
            while pending and pending[-1][0] >= rank:
                before, sign, operand, begin = pending.pop()
                span = (starts[sign], self.ends[sign])
                left = BinaryNode(kinds[sign], operand, left, span, (begin, self.ends[at - 1]))
                if before == rank == _RELATIONAL:
                    self._report_chain(at)
            if not rank:
                return left
            length += 1
            if length > self.limits.expression_depth:
                self.fail_too_deep(at)
            pending.append((rank, at, left, begin))
            self.pos = at + 1
            begin = starts[at + 1]
            left = self._parse_operand()

    # --- operands ------------------------------------------------------------------------------------------------

    def _parse_operand(self) -> Expression:
        """A value with its prefix operators, members and indices."""
        pos = self.pos
        kind = self.kinds[pos]
        node: Expression
        if kind == NAME:
            following = self.kinds[pos + 1]
            if following == "(" or following == ".":
                node = self._parse_name()
            elif self.texts[pos] in _OTHER_LANGUAGE_VALUES or self.texts[pos] == "not":
                return self._recover_keyword()
            else:
                self.pos = pos + 1
                node = VariableNode(self.texts[pos], (self.starts[pos], self.ends[pos]))
        elif kind == NUMBER:
            node = self.number()
        elif kind == STRING:
            node = self.string()
        elif kind == CONSTANT:
            self.pos = pos + 1
            node = LiteralNode(CONSTANTS[self.texts[pos]], (self.starts[pos], self.ends[pos]))
        elif kind == "(":
            node = self._parse_group()
        elif kind == "[":
            node = self._parse_array()
        elif kind == "-" or kind == "!":
            return self._parse_prefix()
        else:
            self._raise_missing_operand()
        following = self.kinds[self.pos]
        if following == "." or following == "[" or following == "(":
            return self._parse_postfix(node, self.starts[pos])
        return node

    def _parse_name(self) -> Expression:
        """A dotted chain of names: a call if `(` follows, otherwise a variable and its members."""
        first = self.pos
        kinds, texts = self.kinds, self.texts
        if kinds[first + 1] == "(" and texts[first] == "not":
            return self._recover_keyword()
        last = first
        while kinds[last + 1] == "." and kinds[last + 2] == NAME:
            last += 2
        if last - first > 2 * self.limits.expression_depth:
            self.fail_too_deep(first)
        self.pos = last + 1
        if kinds[last + 1] == "(":
            text = texts[first] if last == first else ".".join(texts[first : last + 1 : 2])
            return self.call(NameNode(text, (self.starts[first], self.ends[last])))
        begin = self.starts[first]
        node: Expression = VariableNode(texts[first], self.span(first))
        for part in range(first + 2, last + 1, 2):
            node = MemberNode(node, NameNode(texts[part], self.span(part)), (begin, self.ends[part]))
        return node

    def _parse_prefix(self) -> Expression:
        """`-x`, `!x` and chains of them. A minus before a number folds into it."""
        first = self.pos
        while self.kinds[self.pos] in ("-", "!"):
            self.pos += 1
        last = self.pos - 1
        if last - first >= self.limits.expression_depth:
            self.fail_too_deep(first)
        operand = self._parse_operand()
        if self.kinds[last] == "-" and type(operand) is LiteralNode and self.kinds[last + 1] == NUMBER:
            assert isinstance(operand.value, int | float)
            operand = LiteralNode(-operand.value, (self.starts[last], operand.span[1]))
            last -= 1
        for sign in range(last, first - 1, -1):
            operand = UnaryNode(self.kinds[sign], operand, (self.starts[sign], self.ends[self.pos - 1]))
        return operand

    def _parse_postfix(self, node: Expression, begin: int) -> Expression:
        """The members and indices after a value: `F(x).Item1`, `xs[0][1]`."""
        length = 0
        while True:
            pos = self.pos
            kind = self.kinds[pos]
            if kind == ".":
                if self.kinds[pos + 1] != NAME:
                    self.pos = pos + 1
                    self.fail("WIT108", "a name is missing after `.`", self.gap_before(pos + 1))
                self.pos = pos + 2
                node = MemberNode(node, NameNode(self.texts[pos + 1], self.span(pos + 1)), (begin, self.ends[pos + 1]))
            elif kind == "[":
                self.open_bracket(pos)
                index = self.expression()
                self._close_bracket(pos)
                node = IndexNode(node, index, (begin, self.ends[self.pos - 1]))
            elif kind == "(":
                if self.starts_line(pos):
                    return node
                self.fail("WIT107", "unexpected `(`: only an activity's name can be called", self.span(pos))
            else:
                return node
            length += 1
            if length > self.limits.expression_depth:
                self.fail_too_deep(pos)

    def _parse_group(self) -> Expression:
        """`( expression )`, also with a transform in it."""
        opener = self.pos
        self.open_bracket(opener)
        node = self.expression()
        if self.kinds[self.pos] == "=>":
            node = self.transform(node)
        self._close_bracket(opener)
        return node

    def _parse_array(self) -> Expression:
        """`[a, b, ...]`."""
        opener = self.pos
        kinds = self.kinds
        self.open_bracket(opener)
        items: list[Expression] = []
        while kinds[self.pos] != "]":
            if len(items) >= self.limits.array_items:
                message = f"this array has more than {self.limits.array_items:,} items"
                self.fail("WIT152", message, self.span(opener), help="pass large data as a job parameter")
            items.append(self.expression())
            kind = kinds[self.pos]
            if kind == ",":
                self.pos += 1
                if kinds[self.pos] == "]":
                    self.report_missing_value()
            elif kind != "]" and not self.recover_list_item(opener, list_of="the items"):
                break
        self.leave_bracket(opener)
        return ArrayLiteralNode(tuple(items), (self.starts[opener], self.ends[self.pos - 1]))

    def _close_bracket(self, opener: int) -> None:
        """Consume the bracket that closes a single expression."""
        if self.kinds[self.pos] != (")" if self.kinds[opener] == "(" else "]"):
            self.recover_list_item(opener, list_of="")
        self.leave_bracket(opener)

    # --- forms of other languages ----------------------------------------------------------------------------------

    def _recover_operator(self) -> int:
        """Reports and replaces `and`, `or`, or `=` within brackets; returns the rank of the replacement, or 0."""
        pos = self.pos
        word = self.texts[pos]
        if word in _OPERATOR_WORDS and self.kinds[pos + 1] in OPERAND_START:
            meant = _OPERATOR_WORDS[word]
            self.report("WIT136", f"`{word}` is not an operator here", self.span(pos), f"did you mean `{meant}`?")
        elif word == "=" and self.openers and not self.declares_within(pos):
            meant = "=="
            opener = self.openers[-1]
            called = self.kinds[opener - 1] == NAME and self.texts[opener - 1].lower() not in CONDITIONALS
            if called and self.kinds[pos - 1] == NAME and self.kinds[pos - 2] in ("(", ","):
                help = f"write `{self.word(pos - 1)}: {self.word(pos + 1)}`; `==` compares"
                self.report("WIT131", "a named argument is written with `:`", self.span(pos), help=help)
            else:
                self.report("WIT131", "`=` does not compare", self.span(pos), "did you mean `==`?")
        elif word == "in" and self.kinds[pos + 1] in OPERAND_START:
            if self.openers and self.texts[self.openers[-1] - 1].endswith("ForEach"):
                self.fail("WIT139", "expected a plain name before `in`", self.span(pos), help="write `item in items`")
            meant = "in"  # the checker suggests how to search this type
        else:
            return 0
        self.kinds[pos] = meant
        return RANKS[meant]

    def _recover_keyword(self) -> Expression:
        """Reports `null`, `True`, `not x`, ... in place of a value, and reads them as the form of this language."""
        pos = self.pos
        word, span = self.texts[pos], self.span(pos)
        if word != "not":
            meant = _OTHER_LANGUAGE_VALUES[word]
            self.report("WIT135", f"`{word}` is written `{meant}` here", span, f"did you mean `{meant}`?")
            self.pos = pos + 1
            return LiteralNode(CONSTANTS[meant], span)
        if self.kinds[pos + 1] not in OPERAND_START:
            self.pos = pos + 1
            return VariableNode(word, span)
        self.report("WIT136", "`not` is not an operator here", span, "did you mean `!`?")
        self.kinds[pos] = "!"
        return self._parse_prefix()

    # --- errors --------------------------------------------------------------------------------------------------

    def _report_chain(self, at: int) -> None:
        help = "compare twice: `a < b && b < c`"
        self.report("WIT137", "comparisons cannot be chained", self.span(at), "second comparison", help)

    def _raise_missing_operand(self) -> NoReturn:
        """Reports why no value begins here, and raises."""
        pos = self.pos
        kind, span = self.kinds[pos], self.span(pos)
        if kind == "." and self.kinds[pos + 1] == NUMBER:
            self.fail("WIT114", "a number begins with a digit", span, help=f"write `0.{self.word(pos + 1)}`")
        if kind == "+":
            self.fail("WIT105", "a value is missing before `+`", span, help="a number takes no plus sign")
        sign = self.kinds[pos - 1]
        if kind == "=" and self.ends[pos - 1] == self.starts[pos]:
            if sign in ("==", "!="):
                self.fail(
                    "WIT136", f"`{sign}=` is not an operator here", self.span(pos - 1, pos), f"did you mean `{sign}`?"
                )
            if RANKS.get(sign) in (5, 6):
                help = self._suggest_item_change(sign) or f"write the new value out: `n = n {sign} …;`"
                self.fail("WIT133", f"there is no `{sign}=`", self.span(pos - 1, pos), help=help)
        if sign == "%" and self.kinds[pos - 2] == NUMBER and kind not in OPERAND_START:
            share = f"{float(self.texts[pos - 2]) / 100:.10g}"
            message = "`%` is the remainder of a division, not a percentage"
            self.fail("WIT105", message, self.span(pos - 2, pos - 1), help=f"write `{share}`")
        if kind == ">" and sign == "<":
            self.fail("WIT136", "`<>` is not an operator here", self.span(pos - 1, pos), "did you mean `!=`?")
        self.report_missing_value()
        raise BrokenStatementError

    def _suggest_item_change(self, sign: str) -> str:
        """What to write for `xs[0] += 1`; empty for other changes. The cursor is at the `=`."""
        pos = self.pos
        before = self.text[: self.starts[pos - 1]].rpartition("\n")[2].strip()
        found = re.fullmatch(r"(\w+)\[(\w+)\]", before[-100:])
        if found is None:
            return ""
        by = self.quoted(self.ends[pos], self.text.find(";", self.ends[pos], self.ends[pos] + 100))
        return f"write `{found[1]} = Transform.With({found[1]}, {found[2]}, {before} {sign} {by});`"


def _height(root: Expression) -> int:
    """The depth of a tree of expressions, found without recursion."""
    height = 0
    level: list[Expression] = [root]
    while level:
        height += 1
        below: list[Expression] = []
        for node in level:
            match node:
                case LiteralNode() | VariableNode():
                    pass
                case ArrayLiteralNode(items):
                    below.extend(items)
                case MemberNode(target) | UnaryNode(_, target):
                    below.append(target)
                case IndexNode(target, index) | BinaryNode(_, target, index):
                    below += target, index
                case CallNode(_, arguments, binder):
                    below.extend(argument.value for argument in arguments)
                    if binder is not None:
                        below.append(binder.source)
                case TransformNode(head, arrow):
                    below += head, arrow
        level = below
    return height
