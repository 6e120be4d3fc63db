"""Finds the files and folders that the items of a map, its function, or the source of a script name."""

import contextlib
import dataclasses
import glob
import itertools
import os
import re
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path, PurePath
from types import CodeType, FunctionType
from typing import Final

from meshwit.named_paths.classifier import NamedPath, PathClassifier, PathPlace
from meshwit.workspace.path_kinds import is_mere_place
from meshwit.workspace.paths import locate

_VARYING: Final = re.compile(r"\{[^{}]*\}|%[\d.]*[sd]|\*+")
_LIKE_PATH: Final = re.compile(r"[^\W_]\**[/\\]|[/\\]\.?[^\W_]|[\w*]\.\w+\Z")
"""A name beside a separator, or an extension. `f"{a}/{b}"`, `f"{time}s"` and `"model"` have neither."""
_DEPTH_MAX: Final = 4
_MISSES_MAX: Final = 32
"""A collection whose first values name nothing is data. Searching all of it would cost a system call per string."""


def find_paths(value: object, depth: int = _DEPTH_MAX) -> list[str]:
    """Return the paths in a value and its collections, as they are spelled."""
    if isinstance(value, str | PurePath):
        return [str(value)] if _is_path(str(value)) else []
    found: list[str] = []
    for position, part in enumerate(_list_parts(value) if depth else ()):
        if position >= _MISSES_MAX and not found:
            break
        found += find_paths(part, depth - 1)
    return found


def find_function_paths(function: object) -> list[str]:
    """Return the paths among the constants and variables of a function, and of those in its module that it calls."""
    found, seen, waiting = [], set(), [function]
    for value in waiting:
        if isinstance(value, partial):
            waiting += [value.func, *value.args, *value.keywords.values()]
        elif isinstance(value, CodeType):
            waiting += value.co_consts
        elif isinstance(inner := _unwrap(value), FunctionType) and inner not in seen:
            seen.add(inner)
            waiting += _list_used(inner)
        else:
            found += find_paths(value, depth=0)
    return found


def list_source_patterns(strings: Iterable[str], classifier: PathClassifier) -> Iterator[str]:
    """Yield a pattern for each string of a source that is spelled like a path, and matches one.

    `{}`, `%d` and `*` stand for any name. Other strings could match by chance, and cost gigabytes or secrets.
    """
    for string in strings:
        spelled = _VARYING.sub("*", string)
        named = classifier.classify(spelled) if _LIKE_PATH.search(spelled) else None
        if named is None or named.place is PathPlace.KERNEL or named.path == ".":
            continue
        file = locate(classifier.folder, named.path)
        is_hidden = named.place is PathPlace.INSIDE and "/." in "/" + named.path
        fixed = next(folder for folder in (file, *file.parents) if "*" not in folder.as_posix())
        is_in_place = named.place is PathPlace.OUTSIDE and is_mere_place(fixed, classifier.folder)
        if not (is_hidden or is_in_place) and any(glob.iglob(_escape_names(str(file)))):
            yield _escape_names(named.path)


def _escape_names(pattern: str) -> str:
    return "*".join(map(glob.escape, pattern.split("*")))


def list_spellings(path: str, folder: str) -> set[bytes]:
    """Return the names that observations can have for a path: with its links, and with those resolved."""
    names = (name.removeprefix(os.path.join(folder, "")) for name in (os.path.abspath(path), os.path.realpath(path)))
    return {os.fsencode(name.replace(os.sep, "/")) for name in names}


def is_outside(path: str) -> bool:
    """Whether a path is spelled in a way that does not lead into a copy of the current folder."""
    named = _classify(path)
    return named is not None and not named.is_plain


def _classify(text: str) -> NamedPath | None:
    return PathClassifier(Path.cwd(), os.environ).classify(text)


def _is_path(name: str) -> bool:
    """An output need not exist yet. It matters only if it is outside, where its folder gives it away."""
    if not name.strip("./\\~") or (named := _classify(name)) is None or named.place is PathPlace.KERNEL:
        return False
    if os.path.exists(name):
        return True
    folder = "" if named.is_plain else os.path.dirname(os.path.expanduser(name))
    return bool(folder.strip("/\\")) and os.path.isdir(folder)


def is_input(name: str) -> bool:
    """Whether a path exists and can be an input. The current folder and those above it would stand for everything."""
    if not os.path.exists(name):
        return False
    return not os.path.join(os.getcwd(), "").startswith(os.path.join(os.path.realpath(name), ""))


def _list_parts(value: object) -> Iterable[object]:
    if isinstance(value, dict):
        return value.values()
    if isinstance(value, tuple | list | set | frozenset):
        return value
    if dataclasses.is_dataclass(value):
        return (getattr(value, field.name, None) for field in dataclasses.fields(value))
    return ()


def _unwrap(value: object) -> object:
    """Return the function behind a decorator such as `functools.cache`."""
    return getattr(value, "__dict__", {}).get("__wrapped__", value) if callable(value) else value


def _list_names(code: CodeType) -> Iterator[str]:
    yield from code.co_names
    for inner in code.co_consts:
        yield from _list_names(inner) if isinstance(inner, CodeType) else ()


def _list_used(function: FunctionType) -> Iterator[object]:
    yield function.__code__
    for cell in function.__closure__ or ():
        with contextlib.suppress(ValueError):  # it is empty
            yield cell.cell_contents
    named = map(function.__globals__.get, _list_names(function.__code__))
    for value in itertools.chain(named, function.__defaults__ or (), (function.__kwdefaults__ or {}).values()):
        if not callable(value) or getattr(value, "__module__", None) == function.__module__:
            yield value
