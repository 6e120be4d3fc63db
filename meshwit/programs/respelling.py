"""Lets the absolute paths of a command lead into a copy.

The caller marks where such a path begins. The device of a run inserts the root of its copy there, and replaces that
root again in the output. That is right only if nothing computes with the path, so `explain_text_use` admits only plain
calls of known tools. Every other command runs at home, as it was typed.
"""

import os
import re
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import msgspec

from meshwit.named_paths.classifier import PathClassifier
from meshwit.named_paths.command_needs import CommandNeeds, Mention
from meshwit.named_paths.shell_syntax import ShellScanner
from meshwit.named_paths.text_arguments import explain_text_use
from meshwit.system import SYSTEM
from meshwit.workspace.copies.layers import NotPortableError

ROOT_BYTES_MAX: Final = 150
"""An estimate for the path of a copy's root, with its quotes."""


class AbsolutePathError(NotPortableError):
    """A run could use a copy if its paths were relative."""


class RootMark(msgspec.Struct, frozen=True, array_like=True):
    """Code up to an absolute path, followed by the start of that path.

    Attributes:
        start: an outside path that takes the place of a drive, of `~` or of a variable. It is empty for the root.
    """

    code: bytes
    start: bytes


class MarkedCommand(msgspec.Struct, frozen=True):
    """A command, cut before each of its absolute paths."""

    marks: list[RootMark]
    rest: bytes

    def respell(self, locate: Callable[[bytes], Path]) -> bytes:
        """Return the command for a copy. Raises ValueError if the path of that copy cannot be quoted."""
        scanner, parts = ShellScanner(), []
        for mark in self.marks:
            start = locate(mark.start.rstrip(b"/") or b"/").as_posix() + "/" * mark.start.endswith(b"/")
            scanner.feed(literal := scanner.feed(os.fsdecode(mark.code)).literal(start))
            parts += [mark.code, os.fsencode(literal)]
        return b"".join([*parts, self.rest])


def mark_command(needs: CommandNeeds, absolute: Sequence[Mention], classifier: PathClassifier) -> MarkedCommand:
    """Mark the absolute paths of a command, which must have one. Raises AbsolutePathError."""
    if cause := explain_text_use(needs.sources, absolute):
        raise AbsolutePathError(f"has the absolute path {absolute[0].text}, and {cause}")
    code, starts = needs.sources[0].code, sorted({_find_start(mention, classifier) for mention in absolute})
    if len(os.fsencode(code)) + len(starts) * ROOT_BYTES_MAX > SYSTEM.command_bytes_max:
        raise AbsolutePathError("has so many absolute paths that those of a copy would make it too long")
    marks, done = [], 0
    for position, length, start in starts:
        marks.append(RootMark(os.fsencode(code[done:position]), os.fsencode(start)))
        done = position + length
    return MarkedCommand(marks, os.fsencode(code[done:]))


def _find_start(mention: Mention, classifier: PathClassifier) -> tuple[int, int, str]:
    """Return the position and length of the code that a root replaces, and its `RootMark.start`."""
    code, root, part = mention.source.code, mention.named.root or "", mention.word.find_part(mention.offset)
    if part.token.startswith("$") and not mention.word.text.startswith(part.token, part.offset):
        name = part.token.strip("${}")
        value = str(classifier.folder) if name == "PWD" else classifier.variables.get(name, "")
        value = value.replace(classifier.separator, "/")
        may_change = re.search(r"\b(cd|pushd)\b" if name == "PWD" else rf"(?<![\w${{]){name}\b", code)
        is_start = part.offset == mention.offset and mention.text.replace(classifier.separator, "/").startswith(value)
        if value and is_start and not (may_change or root.startswith("~")):
            return part.position, len(part.token), classifier.name_root(root) + value[len(root) :]
    elif "\\" not in mention.text or classifier.separator == "/":
        position = part.position + mention.offset - part.offset
        is_expanded = (
            root == "~" and not part.is_quoted and re.fullmatch(r"(\w+=)?", mention.word.text[: mention.offset])
        )
        if code.startswith(root or "/", position) and (is_expanded or not root.startswith("~")):
            return position, len(root), classifier.name_root(root)
    raise AbsolutePathError(f"uses {mention.text}, an absolute path in a spelling that only this device understands")
