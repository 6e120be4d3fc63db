"""Decides which paths are live: their files reach the caller while a task runs, and are not validated."""

import fnmatch
import os
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import msgspec

PARTIAL_SUFFIX: Final = b".partial"
"""Unfinished text grows under a name with this suffix if its own name is taken by an earlier version."""


class LivePaths(msgspec.Struct, frozen=True):
    """The live paths of a task.

    Attributes:
        patterns: absolute paths of files and folders, whose names may have wildcards.
        job, title: name the journal of a program's job. Python calls use that of their stream.
    """

    patterns: tuple[bytes, ...]
    job: str = ""
    title: str = ""

    def covers(self, path: bytes) -> bool:
        """Return whether an absolute path is live, by itself or through one of its folders."""
        return any(path.count(b"/") >= pattern.count(b"/") and _agree(path, pattern) for pattern in self.patterns)

    def may_change(self, path: bytes, *, is_folder: bool) -> bool:
        """Return whether sending live files can create or change an absolute path."""
        if is_folder:
            return any(_agree(path, pattern) for pattern in self.patterns)
        return self.covers(path) or self.covers(path.removesuffix(PARTIAL_SUFFIX))


def _agree(path: bytes, pattern: bytes) -> bool:
    """Compare as many names as both have. A name such as `[draft]` also stands for itself."""
    pairs = zip(path.split(b"/"), pattern.split(b"/"), strict=False)
    return all(name == wanted or fnmatch.fnmatchcase(name, wanted) for name, wanted in pairs)


def check_live_paths(paths: Iterable[str | os.PathLike[str]]) -> tuple[str, ...]:
    """Return the paths that a user has given, as strings. Raises TypeError and ValueError."""
    if isinstance(paths, str | bytes | os.PathLike):
        raise TypeError("the live paths are a list, not a single string or path")
    checked = tuple(map(os.fsdecode, paths))
    for path in checked:
        if not path:
            raise ValueError("a live path cannot be empty")
        if "**" in Path(path).parts:
            raise ValueError(f"the live path {path} has `**`: name the folder instead, which includes all below it")
    return checked


def resolve_live_paths(paths: Iterable[str], folder: Path) -> tuple[bytes, ...]:
    """Return the `LivePaths.patterns` for paths that are relative to a folder. Call it on the caller's device."""
    patterns = set()
    for path in paths:
        parent, name = os.path.split(folder / os.path.expanduser(path))
        named = os.path.normpath(os.path.join(os.path.realpath(parent), name))
        patterns |= {named, os.path.realpath(named)}  # a task may replace a symbolic link, or write through it
    return tuple(sorted(os.fsencode(pattern).rstrip(b"/") for pattern in patterns))
