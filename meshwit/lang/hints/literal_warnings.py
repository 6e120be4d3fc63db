"""Warn about valid values that are probably mistakes: `"$name"`, `Math.Sin(30)`."""

from __future__ import annotations

import datetime
import math

from meshwit.lang.check.findings import Findings
from meshwit.lang.check.scope import Scopes
from meshwit.lang.offer import Offer
from meshwit.lang.syntax import tree
from meshwit.lazy import lazy_pattern

_HELD_NAME = lazy_pattern(r"\$\{(\w+)\}|\$(\w+)|\{([^\W\d]\w*)\}")
_PATH = lazy_pattern(r'"(?:[A-Za-z]:)?[\w .\\/-]*\w\\([nrt])[\w -]*(?:\\[\w -]+)*\.\w{2,5}"')
"""A Windows path in which a `\\` starts an escape."""
_CONTROLS = {"n": "a line break", "r": "a line break", "t": "a tab"}
_DIRECTIVE = lazy_pattern(r"%[-+ 0]?\d*(\.\d+)?[a-zA-Z]")
"""`%.1f` of other languages."""
_FILE_NAME = lazy_pattern(r"[\w /.-]+\.[A-Za-z]\w{1,4}")
_CLASS = lazy_pattern(r"\\[swd]|\[\^?\w-\w[^\]]*\]")
"""Part of a pattern: any space, letter or digit."""


class LiteralWarnings:
    """Checks literals in context."""

    def __init__(self, offer: Offer, scopes: Scopes, findings: Findings) -> None:
        self.offer = offer
        self.scopes = scopes
        self.findings = findings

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
            if variable is None:
                continue
            variable.read = variable.used = True
            before, after = source[: found.start()] + '"', '"' + source[found.end() :]
            joined = " + ".join(part for part in (before, name, after) if part != '""')
            help = f"write `{joined}`" if len(joined) < 100 else f"`+` joins texts: `… + {name} + …`"
            self.findings.warn("WIT906", f"`{found[0]}` is not interpolated in a string", node.span, help=help)
            return

    def letters(self, source: tree.Expression) -> None:
        """Check a loop's source: a file pattern is a string, so it iterates over characters."""
        text = getattr(source, "value", None)
        if isinstance(text, str) and "*" in text:
            help = f"for files write `Files.Glob({self.findings.quoted(source.span)})`"
            self.findings.warn("WIT906", "this iterates over the characters of a string", source.span, help=help)

    def call(self, call: tree.CallNode) -> None:
        """Check for arguments that an activity interprets differently than intended."""
        values = [argument.value for argument in call.arguments]
        match call.name.text, values:
            case "Math.Sin" | "Math.Cos" | "Math.Tan", [angle]:
                self._angle(call, angle)
            case "Text.Replace", [text, tree.LiteralNode(str() as old), new] if _CLASS.search(old):
                parts = ", ".join(self.findings.quoted(each.span) for each in (text, values[1], new))
                help = f"for a pattern write `Text.ReplacePattern({parts})`"
                self.findings.warn("WIT906", "this string is matched literally", values[1].span, help=help)
            case "Text.Replace", [tree.LiteralNode(str() as text), tree.LiteralNode(str() as old), _] if (
                old not in text
            ):
                first, second, third = (self.findings.quoted(each.span) for each in values)
                help = f"the text to change comes first: `Text.Replace({third}, {first}, {second})`"
                self.findings.warn("WIT906", f"{first} does not contain {second}", call.span, help=help)
            case "Text.Split", [tree.LiteralNode(str() as text), tree.VariableNode(line)] if not text.isalnum() and (
                len(text) < 3
            ):
                help = f"the text comes first: `Text.Split({line}, {self.findings.quoted(values[0].span)})`"
                self.findings.warn("WIT906", "the separator is longer than the string to split", call.span, help=help)
            case "Files.WriteText" | "Files.Write", [path, tree.LiteralNode(str() as text)] if _FILE_NAME.fullmatch(
                text
            ) and not _FILE_NAME.fullmatch(str(getattr(path, "value", ""))):
                written = f"{call.name.text}({self.findings.quoted(values[1].span)}, {self.findings.quoted(path.span)})"
                self.findings.warn("WIT906", "the path comes first", call.span, help=f"write `{written}`")
            case "Files.WriteText", [path, text, tree.LiteralNode("a" | "a+" | "w" | "w+" as mode)]:
                place, added = self.findings.quoted(path.span), self.findings.quoted(text.span)
                help = f"to add to it write `Files.WriteText({place}, Files.ReadText({place}) + {added})`"
                message = f'`Files.WriteText` replaces the file, and has no mode "{mode}"'
                self.findings.warn("WIT906", message, values[2].span, help=help)
            case "Text.Format", [tree.LiteralNode(str() as template), value, *_] if "{" not in template:
                if found := _DIRECTIVE.search(template):
                    digits = f":{found[1]}" if found[1] else ""
                    shown = self.findings.quoted(value.span)
                    message = f"`{found[0]}` is not replaced: placeholders look like `{{0}}`"
                    help = f"write `{{0{digits}}}` for {shown}"
                    self.findings.warn("WIT906", message, values[0].span, help=help)
            case name, [tree.LiteralNode(int() as start), tree.LiteralNode(int() as stop)] if (
                name.endswith("Range") and start > stop
            ):
                self._empty_range(call, start, stop)
            case "Pause" | "Delay", [tree.LiteralNode(int() as time)] if 0 < time <= 10:
                help = f"for seconds write `{call.name.text}({1000 * time})`"
                plural = "" if time == 1 else "s"
                self.findings.warn("WIT906", f"this waits for {time} millisecond{plural}", values[0].span, help=help)
            case "Image.Brightness" | "Image.Contrast" | "Image.Saturation", [image, tree.LiteralNode(factor)] if (
                isinstance(factor, int | float) and factor >= 5
            ):
                written = f"{call.name.text}({self.findings.quoted(image.span)}, {1 + min(factor, 100) / 100:g})"
                help = f"for {factor:g} % more write `{written}`"
                self.findings.warn("WIT906", f"this is {factor:g} times as much", values[1].span, help=help)
            case "DateTime.Format" | "DateTime.Parse", [_, tree.LiteralNode(str() as pattern)]:
                self._pattern(pattern, values[1])
            case "Text.Split", [text, tree.LiteralNode(str() as separator)] if _CLASS.search(separator):
                help = f'for a pattern write `Text.Matches({self.findings.quoted(text.span)}, "\\\\S+")`'
                self.findings.warn("WIT906", "a separator is matched literally", values[1].span, help=help)

    def _empty_range(self, call: tree.CallNode, start: int, stop: int) -> None:
        """A range from 10 to 0, which has no numbers."""
        help = f"to count down write `{call.name.text}({start}, {stop}, -1)`"
        self.findings.warn("WIT906", "this range has no numbers", call.span, help=help)

    def _pattern(self, pattern: str, node: tree.Expression) -> None:
        """Check that a date format is valid."""
        format = self.offer.implementation("DateTime.Format", 0)
        try:
            if format is not None:
                format(datetime.datetime(2000, 1, 1), pattern)
        except ValueError as reason:
            self.findings.warn("WIT904", f"this will fail at run time: {reason}", node.span)

    def compared(self, node: tree.BinaryNode) -> None:
        """Check for table cells compared with an empty string."""
        if node.operator not in ("==", "!=") or "Table." not in self.findings.text:
            return
        for cell, text in ((node.left, node.right), (node.right, node.left)):
            if isinstance(cell, tree.MemberNode | tree.IndexNode) and getattr(text, "value", None) == "":
                help = f"write `{self.findings.quoted(cell.span)} {node.operator} NULL`"
                self.findings.warn("WIT906", "an empty cell is NULL, not an empty string", node.span, help=help)

    def _angle(self, call: tree.CallNode, node: tree.Expression) -> None:
        """Looks for degrees in an angle: whole numbers beyond a full turn."""
        variable = self.scopes.find(node.name) if isinstance(node, tree.VariableNode) else None
        value = variable.initial if variable else getattr(node, "value", None)
        if isinstance(value, int | float) and abs(value) > 2 * math.pi and value == int(value):
            written = self.findings.quoted(node.span)
            help = f"for degrees write `{call.name.text}({written} * Math.Pi() / 180)`"
            self.findings.warn("WIT906", "an angle is in radians", node.span, help=help)
