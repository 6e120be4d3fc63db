"""Uses of files by the wishes of a job: reads, writes and removals, as far as their arguments name the files."""

from __future__ import annotations

import enum
import posixpath
import re
from collections import Counter
from collections.abc import Container, Iterable, Iterator, Sequence
from itertools import islice
from pathlib import PurePath
from typing import Final, TypeAlias

import msgspec

from meshwit.lang import program as ir
from meshwit.lang.diagnostics import Diagnostic, Severity
from meshwit.lang.runtime.commands import CallCommand, StepCommand
from meshwit.lang.runtime.file_claims import written_path
from meshwit.lang.runtime.task_packing import activities_in
from meshwit.lang.syntax.tree import Span


class FileAccess(enum.Enum):
    """How a call uses a file."""

    LOOK = "look"
    READ = "read"
    WRITE = "write"
    REMOVE = "remove"


FileUse: TypeAlias = tuple[FileAccess, str]
NOTED_MAX: Final = 100_000
"""Written files that are remembered for one job."""
_INPUTS_MAX: Final = 1000
_INPUT_BYTES_MAX: Final = 32 * _INPUTS_MAX
"""More would push notes out of the events that are stored with an ended job."""
_TIME_BYTES: Final = 10
_PATTERNS_MAX: Final = 16
_WRITTEN_MAX: Final = 1000
_WILDCARDS: Final = {"**/": "(?:.*/)?", "**": ".*", "*": "[^/]*", "?": "[^/]"}
_READ_WHOLE: Final = ("Files.Read", "Files.ReadText", "Files.Copy", "Table.Read", "Image.Open", "Video.Open")
_OF_MEDIA: Final = ("Image.Open", "Image.Save", "Video.Open", "Video.Save", "Files.Write")
_BY_NAME: Final = {
    "Files.Move": FileAccess.REMOVE,
    "Files.Delete": FileAccess.REMOVE,
    "Files.Copy": FileAccess.READ,
    "Files.Exists": FileAccess.LOOK,
}
"""Activities whose signature does not tell."""


def file_uses(command: CallCommand | StepCommand, folder: str = "") -> list[FileUse]:
    """The uses by a call or a Grid step, in order.

    Files in the job's `folder` are named from there.
    """
    start = _plain(folder) + "/" if folder else ""
    uses: list[FileUse] = []
    for call in [command.call] if isinstance(command, CallCommand) else reversed(activities_in(command.task)):
        activity = call.activity
        names = [each.name for each in activity.forms[call.form].parameters] if activity.local else []
        usual = FileAccess.WRITE if written_path(call) is not None else None if activity.effect else FileAccess.READ
        access = _BY_NAME.get(activity.name, usual)
        if access is None or "path" not in names:
            continue
        at = names.index("path")
        if isinstance(command, CallCommand):
            values = [command.arguments[at]]
        else:
            values = [_text_of(call.arguments[at], item, command.captured) for item in command.items]
        uses += [(access, _plain(each).removeprefix(start)) for each in values if isinstance(each, str)]
    return uses


def _text_of(node: ir.Expression | None, item: object, captured: Sequence[object]) -> object:
    """The value of an argument in a task, as far as variables and `+` of texts make it; else None."""
    match node:
        case ir.Constant(value=value):
            return value
        case ir.Load(slot=slot):
            return captured[slot - 1] if slot else item
        case ir.Operate(symbol="+"):
            left, right = _text_of(node.left, item, captured), _text_of(node.right, item, captured)
            return left + right if isinstance(left, str) and isinstance(right, str) else None
    return None


def _plain(path: str) -> str:
    return posixpath.normpath(PurePath(path).as_posix())


def targets_of(command: CallCommand) -> tuple[str, ...]:
    """The paths that a copied or moved file may get: its target may be a file or a folder. Empty for other calls."""
    if command.call.activity.name not in ("Files.Copy", "Files.Move"):
        return ()
    source, target = (_plain(str(each)) for each in command.arguments[:2])
    return target, posixpath.join(target, posixpath.basename(source))


def changed_inputs(uses: Iterable[FileUse]) -> list[str]:
    """The files that are removed, or read and then written: the same uses again would change them a second time."""
    read: set[str] = set()
    changed: dict[str, None] = {}
    for access, path in uses:
        if access is FileAccess.READ:
            read.add(path)
        elif access is FileAccess.REMOVE or (access is FileAccess.WRITE and path in read):
            changed[path] = None
    return list(changed)


class RewrittenFiles:
    """Counts how often a script writes the same file: only what it writes last stays.

    That may be meant, as with a file that tells how far a job is. It may also be the end of a photo. Nothing is lost of
    a file that is read in between, such as a log.
    """

    def __init__(self) -> None:
        self._written: Counter[str] = Counter()
        self._unread: set[str] = set()

    def called(self, command: CallCommand, uses: Sequence[FileUse]) -> None:
        """Note a call, with its `file_uses`."""
        for access, path in uses:
            if access is FileAccess.REMOVE or command.call.activity.name in _READ_WHOLE:
                self._unread.discard(path)
            elif access is FileAccess.WRITE and len(self._written) < NOTED_MAX:
                if path in self._unread or path not in self._written:
                    self._written[path] += 1
                self._unread.add(path)

    def found(self) -> dict[str, int]:
        """The files that were written more than once, and how often."""
        return {path: count for path, count in self._written.items() if count > 1}


class InputFiles:
    """Notes when a script read its inputs, so that later edits can be found. `read` has the times by path."""

    def __init__(self) -> None:
        self.read: dict[str, float] = {}
        self._own: set[str] = set()
        self._room = _INPUT_BYTES_MAX

    def called(self, command: CallCommand, uses: Sequence[FileUse], at: float) -> None:
        """Note a call, with its `file_uses`."""
        targets = ((FileAccess.WRITE, each) for each in targets_of(command))
        self._note([*uses, *targets], at, reads=command.call.activity.name in _READ_WHOLE)

    def stepped(self, command: StepCommand, at: float) -> None:
        """Note a Grid step; its start counts for all its reads."""
        if self._room > 0 and any(each.activity.name in _READ_WHOLE for each in activities_in(command.task)):
            self._note(file_uses(msgspec.structs.replace(command, items=command.items[:_INPUTS_MAX])), at, reads=True)

    def _note(self, uses: Sequence[FileUse], at: float, *, reads: bool) -> None:
        for access, path in uses:
            if access in (FileAccess.WRITE, FileAccess.REMOVE):
                self.read.pop(path, None)
                if len(self._own) < NOTED_MAX:
                    self._own.add(path)
            elif reads and path not in self._own:
                if path not in self.read:
                    self._room -= len(path.encode(errors="replace")) + _TIME_BYTES
                if path in self.read or self._room >= 0:
                    self.read[path] = at


class EditsInPlace:
    """Notices pictures and films that a script saves over the files that it opened: each run changes them again."""

    def __init__(self) -> None:
        self._opened: set[str] = set()
        self._made: set[str] = set()
        self.edited: dict[str, Span] = {}

    def called(self, command: CallCommand, uses: Sequence[FileUse]) -> None:
        """Note a call, with its `file_uses`."""
        name = command.call.activity.name
        if len(self._opened) + len(self._made) >= NOTED_MAX:
            return
        self._made.update(targets_of(command))
        for access, path in uses if name in _OF_MEDIA else ():
            if access is FileAccess.WRITE and path in self._opened:
                self.edited[path] = command.span
            elif path not in self._made:
                (self._made if access is FileAccess.WRITE else self._opened).add(path)

    def found(self) -> Iterator[Diagnostic]:
        """One warning for all such files."""
        for path, span in islice(self.edited.items(), 1):
            which = f'"{path}" is' if len(self.edited) == 1 else f'"{path}" and {len(self.edited) - 1:,} more are'
            message = f"{which} opened and saved under one name: each further run starts from the changed file"
            yield Diagnostic("WIT906", message, span, help="save into another folder", severity=Severity.WARNING)


class OutputsAmongInputs:
    """Notices a report that a script writes among the files that it lists: its next run counts everything twice."""

    def __init__(self) -> None:
        self._patterns: dict[str, re.Pattern[str]] = {}
        self._read: dict[str, set[str]] = {}
        self._written: dict[str, Span] = {}
        self._last_read = ""

    def called(self, command: CallCommand, uses: Sequence[FileUse]) -> None:
        """Note a call, with its `file_uses`."""
        if command.call.activity.name == "Files.Glob" and len(self._patterns) < _PATTERNS_MAX:
            parts = re.split(r"(\*\*/?|[*?])", _plain(str(command.arguments[0])))
            self._patterns[command.arguments[0]] = re.compile(
                "".join(_WILDCARDS.get(at, re.escape(at)) for at in parts)
            )
        for access, path in uses if self._patterns else ():
            is_edit = path == self._last_read and not isinstance(command.call.arguments[0], ir.Constant)
            self._last_read = path if access is FileAccess.READ else self._last_read
            if access is FileAccess.WRITE and not is_edit and len(self._written) <= _WRITTEN_MAX:
                self._written[path] = command.span
            for text, pattern in self._patterns.items() if access is FileAccess.READ else ():
                if len(read := self._read.setdefault(text, set())) < 2 and pattern.fullmatch(path):
                    read.add(path)

    def found(self, edited: Container[str]) -> Iterator[Diagnostic]:
        """A warning for each pattern that matches one written file, beside others that were read or `edited`."""
        for text, pattern in self._patterns.items() if len(self._written) <= _WRITTEN_MAX else ():
            match [path for path in self._written if pattern.fullmatch(path) and path not in edited]:
                case [path] if self._read.get(text, set()) - {path}:
                    message = f'"{path}" matches "{text}": each further run reads it beside the others'
                    span = self._written[path]
                    yield Diagnostic("WIT906", message, span, help="write it elsewhere", severity=Severity.WARNING)
