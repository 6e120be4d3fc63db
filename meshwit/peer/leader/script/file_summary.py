"""Summarize a job's file access log for its report: inputs, rewritten files and series of outputs. Core."""

import posixpath
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from meshwit import events
from meshwit.files.access_log import CHANGES, FileAccess, FileUse, unpack_uses
from meshwit.lang import compiled_script as ir
from meshwit.lang.check.job_analysis import nodes_of
from meshwit.lang.runtime.commands import CallCommand, Path, StepCommand
from meshwit.lang.runtime.write_conflicts import written_path
from meshwit.lang.syntax.tree import Span
from meshwit.peer.leader.steps.step_factory import activities_of

_PATHS_MAX: Final = 100_000
_NAMED_MAX: Final = 100
_INPUT_BYTES_MAX: Final = 32_000
"""More would push warnings out of the events that are stored with a finished job."""
_TIME_BYTES: Final = 10
_WILDCARDS: Final = {"**/": "(?:.*/)?", "**": ".*", "*": "[^/]*", "?": "[^/]"}
_PATTERNS_MAX: Final = 100
_ANY_ENDING: Final = ".*"
type _Level = tuple[str, int]
"""The first folder of a path, and its depth. No pattern spans two of them."""


class FileSummary:
    """The summary of one job. Its memory is bounded, however many files the job uses."""

    def __init__(self, script: ir.CompiledScript, job: str) -> None:
        self._script, self._job = script, job
        self._open: dict[Path, tuple[ir.Invoke | None, float]] = {}
        """The call (for a Grid step the one that writes, or None) and start of each command that may use files."""
        self._inputs: dict[str, float] = {}
        self._room = _INPUT_BYTES_MAX
        self._writes: dict[str, int] = {}
        """Counts the writes of each changed file: the first one, plus those that replaced content which was never
        read."""
        self._has_unknown_changes = False
        self._removed: set[str] = set()
        self._unread: set[str] = set()
        self._listed: dict[str, re.Pattern[str]] = {}
        self._listed_outputs: dict[Span, str] = {}
        self._series = _OutputSeries()

    def open(self, command: CallCommand | StepCommand, at: float) -> None:
        """Expect entries for a command; its start counts as the time of its reads."""
        if any(each.local for each in activities_of(command)):
            call = command.call if isinstance(command, CallCommand) else getattr(command.paths, "write_call", None)
            self._open[command.path] = call, at

    def close(self, path: Path) -> None:
        """Forget a command that has ended."""
        self._open.pop(path, None)

    def add(self, path: Path, batch: bytes) -> bool:
        """Add a batch of a command's entries; False if the command has no access to files."""
        if path not in self._open:
            return False
        call, at = self._open[path]
        uses = list(unpack_uses([batch], effect=call is not None and call.activity.effect))
        for access, file in uses:
            if access is FileAccess.READ:
                self._read(file, at)
            elif access in CHANGES:
                self._record_change(access, file)
            elif access is FileAccess.UNKNOWN:
                self._has_unknown_changes = True
            elif access is FileAccess.LIST and len(self._listed) < _PATTERNS_MAX:
                parts = re.split(r"(\*\*/?|[*?])", posixpath.normpath(file))
                self._listed[file] = re.compile("".join(_WILDCARDS.get(each, re.escape(each)) for each in parts))
            if access is FileAccess.WRITE and call is not None:
                self._check_listed(call, file)
        if call is not None:
            self._series.add(call, [use for use in uses if use[0] is not FileAccess.LIST])
        return True

    def list_changed(self) -> tuple[list[str], bool]:
        """Return the paths that the job has changed so far, and whether there may be others."""
        return list(self._writes), self._has_unknown_changes or len(self._writes) >= _PATHS_MAX

    def _read(self, file: str, at: float) -> None:
        if file in self._writes:
            self._unread.discard(file)
        elif file in self._inputs:
            self._inputs[file] = at
        elif self._room > 0:
            self._room -= len(file.encode()) + _TIME_BYTES
            self._inputs[file] = at

    def _record_change(self, access: FileAccess, file: str) -> None:
        self._inputs.pop(file, None)
        if len(self._writes) < _PATHS_MAX:
            is_write = access is FileAccess.WRITE
            self._writes[file] = self._writes.get(file, 1) + (is_write and file in self._unread)
            (self._unread.add if is_write else self._unread.discard)(file)
            (self._removed.add if access is FileAccess.REMOVE else self._removed.discard)(file)

    def _check_listed(self, call: ir.Invoke, file: str) -> None:
        """Note an output with a fixed name that matches a pattern from which the job took inputs."""
        if (at := written_path(call)) is not None and isinstance(call.arguments[at], ir.Constant):
            for text, pattern in self._listed.items():
                if pattern.fullmatch(file) and any(map(pattern.fullmatch, self._inputs)):
                    self._listed_outputs[call.span] = f'"{file}" matches "{text}", so the next run lists it too'

    def final_events(self, at: float) -> Iterator[events.JobEvent]:
        """The summary as events."""
        for span, message in self._listed_outputs.items():
            yield events.WarningFound("WIT906", message, "write it elsewhere", self._script.line_of(span), span, at=at)
        if self._inputs:
            yield events.FilesRead(at=at, files=self._inputs)
        if written := sorted(file for file in self._writes.keys() - self._removed if not posixpath.isabs(file)):
            yield events.FilesWritten(written[:_NAMED_MAX], len(written), at=at)
        if rewritten := [(file, count) for file, count in self._writes.items() if count > 1]:
            yield events.FilesRewritten(at=at, files=dict(rewritten[:_NAMED_MAX]), count=len(rewritten))
        self._series.add_uncalled(nodes_of(self._script, self._job))
        if patterns := self._series.found():
            yield events.FoldersFilled(at=at, patterns=patterns)


class _OutputSeries:
    """Counts the files that a script writes. Folders that it reads first, or copies to, hold more on purpose."""

    def __init__(self) -> None:
        self._calls = 0
        self._written: defaultdict[_Level, set[str]] = defaultdict(set)
        self._mixed: defaultdict[_Level, set[str]] = defaultdict(set)
        self._filled: set[tuple[str, str]] = set()
        self._patterns: dict[tuple[_Level, int, str], list[str]] = {}
        """The parts of a pattern for folders, by level, place in the script, and pattern for names."""

    def add(self, call: ir.Invoke, uses: Sequence[FileUse]) -> None:
        """Add the uses of a call."""
        self._calls += 1
        if self._calls > _PATHS_MAX:
            self._patterns.clear()
            return
        counted = [(how, path) for how, path in uses if how is FileAccess.WRITE or not self._is_result(path)]
        for access, path in counted:
            *folders, name = path.split("/")
            level = _level_of(folders)
            if access is not FileAccess.WRITE:
                self._mixed[level].add("/".join(folders) or name)
            elif (at := written_path(call)) is not None:
                self._written[level].add(path)
                if "*" not in path and not isinstance(node := call.arguments[at], ir.Constant):
                    self._filled.add(_series_of(path))
                    self._widen(level, call.site, node, folders, name)

    def _is_result(self, path: str) -> bool:
        """True in a series that was written before, as by a script that makes a sheet of its own images."""
        return "/" in path and _series_of(path) in self._filled

    def _widen(self, level: _Level, site: int, node: ir.Expression, folders: list[str], name: str) -> None:
        """Let the pattern of a call match one more path. The job's own folder holds all sorts of files: there, names
        need a common beginning."""
        head, tail = _fixed_ends(node)
        ending = tail if tail == _ANY_ENDING else posixpath.splitext(name)[1]
        if not ending or not (folders or (head and name.startswith(head))):
            return
        names = f"*{ending}" if folders else f"{head}*{ending}"
        if len(folders) > 1 and tail == f"/{name}":  # a folder for each item, even if one item is left
            folders[-1], names = "*", name
        key = level, site, names
        if key in self._patterns or len(self._patterns) < _PATTERNS_MAX:
            pairs = zip(folders, self._patterns.get(key, folders), strict=True)
            self._patterns[key] = [new if new == old else "*" for new, old in pairs]

    def add_uncalled(self, nodes: Iterable[object]) -> None:
        """Note the series of which a job has written no file, as far as its nodes show them: `"out/" + … + ".csv"`."""
        called = {site for _, site, _ in self._patterns}
        for node in nodes if self._calls <= _PATHS_MAX else ():
            if isinstance(node, ir.Invoke) and node.site not in called and (at := written_path(node)) is not None:
                head, tail = _fixed_ends(path := node.arguments[at])
                if head and not isinstance(path, ir.Constant):
                    *folders, name = posixpath.normpath(f"{head}*{tail}").split("/")
                    if "*" not in (level := _level_of(folders))[0]:
                        self._widen(level, node.site, path, folders, name)

    def found(self) -> dict[str, int]:
        """The number of written files by pattern; `*` is any part of a name, all else is plain."""
        counts = {}
        for (level, _, name), folders in self._patterns.items():
            if not _matches("/".join(folders) or name, self._mixed[level]):
                pattern = "/".join([*folders, name])
                counts[pattern] = _matches(pattern, self._written[level])
        return counts


def _series_of(path: str) -> tuple[str, str]:
    return posixpath.dirname(path), posixpath.splitext(path)[1]


def _level_of(folders: Sequence[str]) -> _Level:
    return "".join(folders[:1]), len(folders)


def _matches(pattern: str, paths: set[str]) -> int:
    return len([*filter(re.compile("[^/]*".join(map(re.escape, pattern.split("*")))).fullmatch, paths)])


def _fixed_ends(node: ir.Expression) -> tuple[str, str]:
    """The strings with which a computed path begins and ends, as far as `+` or a template shows them."""
    match node:
        case ir.Constant(value=str(text)):
            return text, text
        case ir.Operate(symbol="+") if node.left is not None:
            return _fixed_ends(node.left)[0], _fixed_ends(node.right)[1]
        case ir.Invoke(arguments=(ir.Constant(value=str(text)), *_)) if "{" in text:
            return text.partition("{")[0], text.rpartition("}")[2]
    return "", _ANY_ENDING
