"""Warn about literals: escapes in paths, `"$name"`, and arguments that an activity is certain to reject."""

from meshwit.lang.check.findings import Findings
from meshwit.lang.check.scope import Scopes
from meshwit.lang.offer import Offer
from meshwit.lang.syntax import tree
from meshwit.lazy import lazy_pattern

_HELD_NAME = lazy_pattern(r"\$\{(\w+)\}|\$(\w+)|\{([^\W\d]\w*)\}")
_PATH = lazy_pattern(r'"(?:[A-Za-z]:)?[\w .\\/-]*\w\\([nrt])[\w -]*(?:\\[\w -]+)*\.\w{2,5}"')
"""A Windows path in which a `\\` starts an escape."""
_CONTROLS = {"n": "a line break", "r": "a line break", "t": "a tab"}


class LiteralWarnings:
    """Checks literals in context."""

    def __init__(self, offer: Offer, scopes: Scopes, findings: Findings) -> None:
        self.offer = offer
        self.scopes = scopes
        self.findings = findings
        self._commands: set[tree.Span] = set()

    def text(self, node: tree.LiteralNode) -> None:
        """Check a string for variable names, and for a path with line breaks."""
        source = self.findings.text[node.span[0] : min(node.span[1], node.span[0] + 1000)]
        if "\\" in source and (found := _PATH.fullmatch(source)):
            message = f"`\\{found[1]}` is {_CONTROLS[found[1]]}, not part of a path"
            path = source.replace("\\\\", "/").replace("\\", "/")
            self.findings.warn("WIT906", message, node.span, help=f"write `{path}`")
        for found in _HELD_NAME.finditer(source):
            name = found[1] or found[2] or found[3]
            variable = self.scopes.find(name)
            if variable is None or node.span in self._commands:
                continue
            variable.read = variable.used = True
            before, after = source[: found.start()] + '"', '"' + source[found.end() :]
            joined = " + ".join(part for part in (before, name, after) if part != '""')
            help = f"write `{joined}`" if len(joined) < 100 else f"`+` joins texts: `… + {name} + …`"
            self.findings.warn("WIT906", f"`{found[0]}` is not interpolated in a string", node.span, help=help)
            return

    def call(self, call: tree.CallNode) -> None:
        """Run the check that the activity declares for literal arguments."""
        if call.arguments and (called := self.offer.activities.get(call.name.text)) and called.runs_program:
            self._commands.add(call.arguments[0].value.span)  # `{name}` and `$name` have a meaning there
        if check := self.offer.hints.checks.get(call.name.text):
            try:
                check([getattr(each.value, "value", None) for each in call.arguments if each.name is None])
            except ValueError as reason:
                self.findings.warn("WIT904", f"this will fail at run time: {reason}", call.span)
