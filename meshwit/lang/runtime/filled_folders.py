"""Patterns of the files that a script writes under computed names: others that match may be of an earlier run."""

from __future__ import annotations

import posixpath
import re
from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Final, TypeAlias

from meshwit.lang import program as ir
from meshwit.lang.runtime.commands import CallCommand
from meshwit.lang.runtime.file_claims import written_path
from meshwit.lang.runtime.file_uses import NOTED_MAX, FileAccess, FileUse, targets_of

_PATTERNS_MAX: Final = 100
_ANY_ENDING: Final = ".*"
_Level: TypeAlias = tuple[str, int]
"""The first folder of a path, and its depth. No pattern spans two of them."""


class FilledFolders:
    """Counts the files that a script writes. Folders that it reads first, or copies to, hold more on purpose."""

    def __init__(self) -> None:
        self._calls = 0
        self._written: defaultdict[_Level, set[str]] = defaultdict(set)
        self._mixed: defaultdict[_Level, set[str]] = defaultdict(set)
        self._filled: set[tuple[str, str]] = set()
        self._patterns: dict[tuple[_Level, int, str], list[str]] = {}
        """The parts of a pattern for folders, by level, place in the script, and pattern for names."""

    def called(self, command: CallCommand, uses: Sequence[FileUse]) -> None:
        """Note a call, with its `runtime.file_uses`."""
        self._calls += 1
        if self._calls > NOTED_MAX:
            self._patterns.clear()
            return
        counted = [(how, path) for how, path in uses if how is FileAccess.WRITE or not self._is_result(path)]
        for access, path in (*counted, *((FileAccess.LOOK, each) for each in targets_of(command))):
            *folders, name = path.split("/")
            level = _level_of(folders)
            if access is not FileAccess.WRITE:
                self._mixed[level].add("/".join(folders) or name)
            elif (at := written_path(command.call)) is not None:
                self._written[level].add(path)
                if "*" not in path and not isinstance(node := command.call.arguments[at], ir.Constant):
                    self._filled.add(_series_of(path))
                    self._widen(level, command.call.site, node, folders, name)

    def _is_result(self, path: str) -> bool:
        """True in a series that was written before, as by a script that makes a sheet of its own pictures."""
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
        for node in nodes if self._calls <= NOTED_MAX else ():
            if isinstance(node, ir.Invoke) and node.site not in called and (at := written_path(node)) is not None:
                head, tail = _fixed_ends(path := node.arguments[at])
                if head and not isinstance(path, ir.Constant) and node.activity.name != "Files.Delete":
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
    """The texts with which a computed path begins and ends, as far as `+` or `Text.Format` shows them."""
    match node:
        case ir.Constant(value=str(text)):
            return text, text
        case ir.Operate(symbol="+") if node.left is not None:
            return _fixed_ends(node.left)[0], _fixed_ends(node.right)[1]
        case ir.Invoke(arguments=(ir.Constant(value=str(text)), *_)) if node.activity.name == "Text.Format":
            return text.partition("{")[0], text.rpartition("}")[2]
        case ir.Invoke() if node.activity.name == "Files.Name":
            return "", _ANY_ENDING
    return "", ""
