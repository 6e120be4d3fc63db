"""Marks the absolute paths and the pipes in shell code, and adapts that code to a copy."""

import itertools
import os
import re
import sys
from collections.abc import Callable, Container, Sequence
from pathlib import Path
from typing import Final

import msgspec

from meshwit.files.copy_paths import add_detour
from meshwit.named_paths.classifier import PathClassifier
from meshwit.named_paths.command_needs import Mention, ShellSource
from meshwit.named_paths.shell_pipes import find_pipes, has_hidden_pipes
from meshwit.named_paths.shell_syntax import ShellScanner, Word, quote
from meshwit.named_paths.text_arguments import select_text
from meshwit.programs.respelling import pipe_watch
from meshwit.system import SYSTEM
from meshwit.workspace.copies.layers import NotPortableError

ROOT_BYTES_MAX: Final = 150
"""An estimate for the path of a copy's root, with its quotes."""
PIPED_ROOT: Final = "piped-root"
"""This file appears in the private folder of a copy if the name of that folder has gone into a pipe."""


class RootMark(msgspec.Struct, frozen=True, array_like=True):
    """Code up to an absolute path, followed by the start of that path.

    Attributes:
        start: an outside path that takes the place of a drive, of `~` or of a variable. It is empty for the root.
    """

    code: bytes
    start: bytes


class MarkedCode(msgspec.Struct, frozen=True, omit_defaults=True):
    """Shell code that a copy changes: the command, the script at `path`, or the function in `variable`.

    Attributes:
        watches_pipes: its programs may print the root, which the next program of a pipe could cut up or encode.
    """

    marks: list[RootMark]
    rest: bytes
    path: bytes = b""
    variable: bytes = b""
    watches_pipes: bool = False

    def respell(self, locate: Callable[[bytes], Path], private: Path, *, has_detour: bool = False) -> bytes:
        """Return the code for a copy. Raises ValueError if the path of that copy cannot be quoted."""
        scanner, parts = ShellScanner(), []
        for mark in self.marks:
            start = locate(mark.start.rstrip(b"/") or b"/").as_posix() + "/" * mark.start.endswith(b"/")
            start = add_detour(start) if has_detour else start
            scanner.feed(literal := scanner.feed(os.fsdecode(mark.code)).literal(start))
            parts += [mark.code, os.fsencode(literal)]
        code = b"".join([*parts, self.rest])
        return os.fsencode(_watch_pipes(os.fsdecode(code), private)) if self.watches_pipes else code


def _watch_pipes(code: str, private: Path) -> str:
    """A watcher that cannot start leaves the same file, so it never loses data unnoticed."""
    words = Path(sys.executable).as_posix(), "-IS", Path(pipe_watch.__file__).as_posix(), private.name
    watcher = f" {{ {' '.join(map(quote, words))} || : >{quote((private / PIPED_ROOT).as_posix())}; }} |"
    return watcher.join(code[start:end] for start, end in itertools.pairwise([0, *find_pipes(code), len(code)]))


def mark_code(
    sources: Sequence[ShellSource], mentions: Sequence[Mention], classifier: PathClassifier, *, prints_folder: bool
) -> dict[ShellSource, MarkedCode]:
    """Return what a copy changes in these sources, of which the first is the command. Raises NotPortableError.

    The command is always included if a run can learn the path of its copy, so that its result is checked.
    """
    absolute = [mention for mention in mentions if mention.named.root is not None]
    edits: dict[ShellSource, dict[int, tuple[int, str]]] = {sources[0]: {}} if prints_folder else {}
    text = {source: set(select_text(source.words)) for source in {mention.source for mention in absolute}}
    for mention in absolute:
        _check_use(mention, text[mention.source])
        if edit := _find_start(mention, classifier):
            edits.setdefault(mention.source, {})[edit[0]] = edit[1:]
    # A program does not learn the path of a redirection.
    watches_pipes = prints_folder or any(not mention.word.after for mention in absolute)
    for source in sources if watches_pipes else ():
        if has_hidden_pipes(source.code, source.words) or (find_pipes(source.code) and not _may_add_to_pipes(source)):
            raise NotPortableError("may pass an absolute path through a pipe that meshwit cannot watch")
        if find_pipes(source.code):
            edits.setdefault(source, {})
    return {source: _mark(source, found, watches_pipes=watches_pipes) for source, found in edits.items()}


def _may_add_to_pipes(source: ShellSource) -> bool:
    return source.is_run and "PIPESTATUS" not in source.code


def _mark(source: ShellSource, edits: dict[int, tuple[int, str]], *, watches_pipes: bool) -> MarkedCode:
    added = (len(edits) + 4 * watches_pipes * len(find_pipes(source.code))) * ROOT_BYTES_MAX
    if not source.path and len(os.fsencode(source.code)) + added > SYSTEM.command_bytes_max:
        raise NotPortableError("has so many absolute paths that those of a copy would make it too long")
    marks, done = [], 0
    for position, (length, start) in sorted(edits.items()):
        marks.append(RootMark(os.fsencode(source.code[done:position]), os.fsencode(start)))
        done = position + length
    rest = os.fsencode(source.code[done:])
    return MarkedCode(marks, rest, variable=os.fsencode(source.variable), watches_pipes=watches_pipes)


def _check_use(mention: Mention, text: Container[Word]) -> None:
    """Refuse a path whose spelling becomes part of a result, where nothing could replace it again."""
    if not mention.source.is_run:
        raise NotPortableError(f"uses {mention.source.path}, which has absolute paths")
    if mention.word in text:
        raise NotPortableError(f"gives {mention.text}, an absolute path, to {mention.program.text} as text")


def _find_start(mention: Mention, classifier: PathClassifier) -> tuple[int, int, str] | None:
    """Return the position and length of the code that a root replaces, and its `RootMark.start`.

    An argument such as `$1` needs none, since the command has that path too.
    """
    code, root, part = mention.source.code, mention.named.root or "", mention.word.find_part(mention.offset)
    if part.token.startswith("$") and not mention.word.text.startswith(part.token, part.offset):
        name = part.token.strip("${}")
        if name.isdigit():
            return None
        value = str(classifier.folder) if name == "PWD" else classifier.variables[name]
        value = value.replace(classifier.separator, "/")
        may_change = re.search(r"\b(cd|pushd)\b" if name == "PWD" else rf"(?<![\w${{]){name}\b", code)
        is_start = part.offset == mention.offset and mention.text.replace(classifier.separator, "/").startswith(value)
        if is_start and not (may_change or root.startswith("~")):
            return part.position, len(part.token), classifier.name_root(root) + value[len(root) :]
    elif "\\" not in mention.text or classifier.separator == "/":
        position = part.position + mention.offset - part.offset
        is_expanded = (
            root == "~" and not part.is_quoted and re.fullmatch(r"(\w+=)?", mention.word.text[: mention.offset])
        )
        if code.startswith(root or "/", position) and (is_expanded or not root.startswith("~")):
            return position, len(root), classifier.name_root(root)
    raise NotPortableError(f"uses {mention.text}, an absolute path in a spelling that only this device understands")
