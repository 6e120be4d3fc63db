"""Warn about integer divisions that truncate too early: `Double:x = n / 2 * 3;`."""

import re
from collections.abc import Sequence

from meshwit.lang.check.findings import Findings
from meshwit.lang.offer import Offer
from meshwit.lang.syntax import tree
from meshwit.lang.syntax.tree import Span
from meshwit.lang.types import OBJECT

_ARITHMETIC = frozenset("+-*/%")
_WITH_DIGITS = re.compile(r"\{(\d{1,3}):[^}]*\.[1-9]")


class LostFractions:
    """Finds truncating divisions where integers convert to other types. Reports each once."""

    def __init__(self, offer: Offer, findings: Findings) -> None:
        self.offer = offer
        self.findings = findings
        self._reported: dict[Span, int] = {}
        """Each warning's index in the findings, by division."""

    def check_conversion(self, node: tree.Expression | None, given: str | None, wanted: str) -> None:
        """Check a conversion from type `given` to `wanted`."""
        if isinstance(node, tree.BinaryNode | tree.UnaryNode) and self._is_whole(given) and self._has_fractions(wanted):
            quotient = _quotient(node)
            if quotient is None:
                return
            left, right = self.findings.quoted(quotient.left.span), self.findings.operand(quotient.right)
            message = f"integer division drops the fraction before this is a {wanted}: {_example(quotient)}"
            self._warn(quotient, message, f"write `{wanted}({left}) / {right}`")

    def check_format(self, arguments: Sequence[tuple[tree.Expression | None, str | None]]) -> None:
        """Check for quotients that `Text.Format` prints with decimals: `{0:.2}`."""
        for place in _WITH_DIGITS.findall(str(getattr(arguments[0][0], "value", ""))):
            for node, type in arguments[1 + int(place) :][:1]:
                self.check_conversion(node, type, "Double")

    def check_percentage(self, node: tree.BinaryNode, type: str) -> None:
        """Check for `part / all * 100`, which is 0 or 100 for most integers."""
        for quotient, factor in ((node.left, node.right), (node.right, node.left)):
            if node.operator != "*" or not self._is_whole(type) or getattr(factor, "value", None) != 100:
                continue
            if isinstance(quotient, tree.BinaryNode) and quotient.operator == "/" and not _is_exact(quotient):
                if getattr(quotient.right, "value", None) == 100:
                    continue  # `n / 100 * 100` rounds on purpose
                left, right = self.findings.operand(quotient.left, "*"), self.findings.operand(quotient.right)
                message = "integer division drops the fraction before `*`: 2 / 3 * 100 is 0"
                self._warn(quotient, message, f"multiply first: `{left} * 100 / {right}`; `100.0` keeps the fraction")

    def _warn(self, quotient: tree.BinaryNode, message: str, help: str) -> None:
        found = self.findings.found
        self.findings.warn("WIT905", message, quotient.span, help=help)
        place = self._reported.setdefault(quotient.span, len(found) - 1)
        if place < len(found) - 1:
            found[place] = found.pop()  # the enclosing type is more informative

    def _is_whole(self, type: str | None) -> bool:
        kind = self.offer.types.get(type or OBJECT)
        return kind is not None and kind.name != OBJECT and kind.holds(1) and not kind.holds(0.5)

    def _has_fractions(self, type: str) -> bool:
        return ("/", type, type) in self.offer.operators and not self.offer.types[type].holds(1)


def _example(quotient: tree.BinaryNode) -> str:
    """The quotient with its value if both numbers are known, else another one."""
    match quotient.left, quotient.right:
        case tree.LiteralNode(value=int(left)), tree.LiteralNode(value=int(right)) if left >= 0 and right > 0:
            return f"{left} / {right} is {left // right}"
    return "5 / 3 is 1"


def _quotient(node: tree.Expression) -> tree.BinaryNode | None:
    """The first division in a calculation that is not exact."""
    pending = [node]
    while pending:
        match pending.pop():
            case tree.BinaryNode(operator, left, right) as found if operator in _ARITHMETIC:
                if operator == "/" and not _is_exact(found):
                    return found
                pending += right, left
            case tree.UnaryNode(_, operand):
                pending.append(operand)
    return None


def _is_exact(quotient: tree.BinaryNode) -> bool:
    """True for literals such as `10 / 5`."""
    left, right = (getattr(side, "value", None) for side in (quotient.left, quotient.right))
    return isinstance(left, int) and isinstance(right, int) and right != 0 and left % right == 0
