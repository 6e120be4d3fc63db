"""Suggest fixes using the script's own names: `Transform.Contains(xs, 3)`, `Int("5") * 2`.

Each method returns a correction, or an empty string if unsure. The checker reports the error itself.
"""

import re
from collections.abc import Callable, Sequence

from meshwit.lang.check.findings import Findings
from meshwit.lang.offer import Offer
from meshwit.lang.syntax import tree
from meshwit.lang.syntax.tree import Span
from meshwit.lang.types import OBJECT, CollectionType

_NUMBER = re.compile(r"-?\d+(\.\d+)?")
_FILE_NAME = re.compile(r'\w+|"[^"]*\.\w{1,5}"')
"""A variable, or a string naming a file."""


def choice(parts: Sequence[str]) -> str:
    """Rewrite the spreadsheet-style conditional `If(n > 2, "x", "y")`."""
    test, one, other = parts
    return f"declare the variable, and write `If({test}) {{ … = {one}; }} Else {{ … = {other}; }}`"


class Corrections:
    """Writes corrections with the types of an offer. The findings know the text of the script."""

    def __init__(self, offer: Offer, findings: Findings) -> None:
        self.offer = offer
        self.findings = findings
        self.quoted = findings.quoted

    def search(self, item: tree.Expression, place: tree.Expression, type: str | None) -> str:
        """`item in place` as a call; `type` is that of the place."""
        owner = type if type == "Map" else "Text" if type == "String" else "Transform"
        return f"{owner}.Contains({self.quoted(place.span)}, {self.quoted(item.span)})"

    def change(self, node: tree.ChangeNode, type: str | None) -> str:
        """The value that `xs[0] = 5` or `m.x = 5` is meant to make; `type` is that of `xs` or `m`."""
        owner, value = self.quoted(node.target.target.span), self.quoted(node.value.span)
        if type == "Map":
            return f"{owner} + Map({self._entry(node.target, value)})"
        if type is None or type == OBJECT:
            return ""
        is_list = type == "Array" or isinstance(self.offer.types[type], CollectionType)
        if not is_list or not isinstance(node.target, tree.IndexNode):
            return f"{type}(…)" if type in self.offer.activities and self.offer.types[type].members else ""
        return f"Transform.With({owner}, {self.quoted(node.target.index.span)}, {value})"

    def _entry(self, target: tree.MemberNode | tree.IndexNode, value: str) -> str:
        """The name and value of a map, as arguments."""
        if isinstance(target, tree.MemberNode):
            return f"{target.name.text}: {value}"
        name = getattr(target.index, "value", None)
        if isinstance(name, str) and name.isidentifier():
            return f"{name}: {value}"
        return f"[{self.quoted(target.index.span)}, {value}]"

    def operands(self, node: tree.BinaryNode, left: str, right: str) -> str:
        """Fix a string/number or datetime/number operation by converting one side."""
        a, b = self.quoted(node.left.span), self.quoted(node.right.span)
        text, count = (a, b) if left == "String" else (b, a)
        if node.operator == "*" and text.startswith('"') and not text.strip('"').isdecimal():
            return f'Text.Join("", ForEach(i in Int.Range(0, {count})) => {text})'
        if left == "String" and isinstance(node.left, tree.BinaryNode):  # `"sum: " + n - 1` joins first
            head, tail = self.quoted(node.left.left.span), self.findings.operand(node.left.right, node.operator)
            return f"{head} + ({tail} {node.operator} {b})"
        if left == "String" and self.is_number(right):
            return f"{right}({a}) {node.operator} {self.findings.operand(node.right)}"
        if right == "String" and self.is_number(left):
            return f"{self.findings.operand(node.left, node.operator)} {node.operator} {left}({b})"
        if left.startswith("DateTime") and self.is_number(right) and node.operator in "+-":
            return f"{a} {node.operator} TimeSpan({b}, 0, 0, 0)"
        element = self.offer.types[left].element
        if node.operator == "+" and element and self.converts_text(right, element):
            return f"{a} + [{element}({b})]"
        return ""

    def joined(self, node: tree.Expression, wanted: str, is_text: Callable[[tree.Expression], bool]) -> str:
        """Fix a sum that became a string where another type is expected: `n + Int("1")`, `texts + ["b"]`."""
        if not (isinstance(node, tree.BinaryNode) and node.operator == "+"):
            return ""
        a, b = self.quoted(node.left.span), self.quoted(node.right.span)
        if self.offer.types[wanted].element is not None:
            return f"{a} + [{b}]" if is_text(node.right) else f"[{a}] + {b}" if is_text(node.left) else ""
        if not self.is_number(wanted):
            return ""
        if is_text(node.right):
            return f"{a} + {wanted}({b})"
        return f"{wanted}({a}) + {self.findings.operand(node.right)}" if is_text(node.left) else ""

    def literal(self, node: tree.Expression, wanted: str, *, is_literal: bool) -> str:
        """Show how to write a value of a type, given an invalid literal."""
        kind, value = self.offer.types[wanted], getattr(node, "value", None)
        if isinstance(value, str) and _NUMBER.fullmatch(value) and wanted != "String":
            return f"a number has no quotes: `{value}`"
        if type(value) is int and kind.holds(1) and self.offer.types["Long"].holds(value):
            name = re.search(rf"\b{wanted}:(\w+)\s*=\s*$", self.findings.text[: node.span[0]][-100:])
            return f"write `Long{f':{name[1]}' if name else ''}`, which holds more"
        return f"{wanted} is written as {kind.literal_forms}" if is_literal and kind.literal_forms else ""

    def last_item(self, node: tree.IndexNode, type: str) -> str:
        """`xs[-1]` as `xs[xs.Count - 1]`."""
        owner = self.quoted(node.target.span)
        index = getattr(node.index, "value", -1)
        count = next((each for each in ("Count", "Length") if each in self.offer.types[type].members), "")
        return f"{owner}[{owner}.{count} - {-index}]" if count else ""

    def call(self, what: str, arguments: Sequence[Span]) -> str:
        """The fix for a call listed in `Hints.templates`; `what` is an activity or one of its arguments."""
        texts = [self.quoted(each) for each in arguments]
        known = self.offer.hints.templates.get(what, "")
        return known.format(*texts, all=", ".join(texts), joined=' + " " + '.join(texts)) if len(texts) > 1 else ""

    def truth(self, value: Span, type: str | None) -> str:
        """A comparison to replace a value used as a condition."""
        if type is None or type == OBJECT:
            return ""
        if "Count" in self.offer.types[type].members:
            return f"{self.quoted(value)}.Count > 0"
        nothing = '""' if type == "String" else "0" if self.is_number(type) else ""
        return f"{self.quoted(value)} != {nothing}" if nothing else ""

    def negated_condition(self, value: Span, type: str) -> str:
        """The opposite of `truth`: `s == ""` for `!s`."""
        return self.truth(value, type).replace(" != ", " == ").replace(".Count > 0", ".Count == 0")

    def opened(self, path: Span, given: str, wanted: str) -> str:
        """The call that makes a value of the wanted type from the path of a file."""
        text = self.quoted(path)
        readers = self.offer.hints.readers
        if given in readers and wanted in readers and text.startswith(f"{readers[given]}("):
            return readers[wanted] + text.removeprefix(readers[given])
        if wanted == "Blob" and not _FILE_NAME.fullmatch(text):
            return ""
        name = readers.get(wanted, f"{wanted}.Open")
        return f"{name}({self.quoted(path)})" if given == "String" and name in self.offer.activities else ""

    def converts_text(self, given: str, wanted: str) -> bool:
        """True if a constructor converts the value to a string, or the string to a number."""
        return wanted == "String" or (given == "String" and self.is_number(wanted))

    def is_number(self, type: str) -> bool:
        """True for a numeric type: only numbers have a remainder operator."""
        return ("%", type, type) in self.offer.operators
