"""Collects the findings of the checker."""

import re
from collections.abc import Callable, Iterable
from functools import cached_property

from meshwit.lang.diagnostics import Diagnostic, Severity
from meshwit.lang.hints.name_suggestions import did_you_mean
from meshwit.lang.syntax import tree
from meshwit.lang.syntax.tree import Span

TEXT_CHARS_MAX = 600
QUOTED_CHARS_MAX = 40
_RETURNS = re.compile(r"\bReturn\s*\(\s*[^\s)]")


class Findings:
    """Diagnostics in the order they are found. Of the errors only the first `errors_max` are kept for a report."""

    def __init__(self, errors_max: int, text: str = "") -> None:
        self.text = text
        self.found: list[Diagnostic] = []
        self.errors_max = errors_max
        self._errors = 0

    @cached_property
    def returns(self) -> list[int]:
        """Positions of `Return(…)` with a value, ascending."""
        return [one.start() for one in _RETURNS.finditer(self.text)]

    def quoted(self, span: Span) -> str:
        """The source at a span; `…` if long."""
        found = self.text[span[0] : span[1]]
        return found if found and len(found) <= QUOTED_CHARS_MAX and found.isprintable() else "…"

    def operand(self, node: tree.Expression, outer: str = "") -> str:
        """A value as the right side of an operator, or as the left side of `outer`: with parentheses if needed."""
        found = self.quoted(node.span)
        if not isinstance(node, tree.BinaryNode) or (outer and (outer in "+-" or node.operator in "*/%")):
            return found
        return f"({found})"

    @property
    def full(self) -> bool:
        """True if there are more errors than are reported, so that nobody would read a suggestion."""
        return self._errors > self.errors_max

    def error(self, code: str, message: str, span: Span, label: str = "", help: str = "") -> None:
        """Adds an error, which keeps the script from running."""
        self._errors += 1
        self.found.append(Diagnostic(code, clip(message), span, clip(label), clip(help)))

    def warn(self, code: str, message: str, span: Span, label: str = "", help: str = "") -> None:
        """Add a warning about a likely mistake, unless the rest may go unchecked."""
        if not self.full:
            self.found.append(Diagnostic(code, clip(message), span, clip(label), clip(help), Severity.WARNING))

    def suggestion(self, name: str, names: Callable[[], Iterable[str]]) -> str:
        """`did you mean ...?` with the nearest name, or an empty string."""
        return "" if self.full else did_you_mean(name, names())


def clip(text: str) -> str:
    """The message, shortened in the middle if it quotes a very long name or literal."""
    return text if len(text) <= TEXT_CHARS_MAX else f"{text[: TEXT_CHARS_MAX - 100]}…{text[-99:]}"
