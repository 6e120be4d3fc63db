"""Warns of changes in the data files that the program's modules read at their import.

Each worker process imports a module by itself, so some would have the old data and some the new. The program's values
cannot stand in for these: a module also computes what belongs to one process from them, and objects that it compares
by identity. Files are found by the names and patterns that the reading statements use: written there, or the values of
variables, also of the environment.
"""

from __future__ import annotations

import ast
import contextlib
import glob
import inspect
import logging
import os
import re
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from itertools import islice
from pathlib import PurePath
from types import ModuleType
from typing import Final

import psutil

from meshwit.client.module_names import parsed

_READING: Final = re.compile(r"open|read|read_\w+|load|load_workbook|loadtxt|genfromtxt|fetchall|fetchone")
_DEFINITIONS: Final = (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)
_LISTING: Final = ("listdir", "iterdir", "scandir")
_TEXTS_MAX: Final = 200
_FILES_MAX: Final = 200
_PATH_MAX: Final = 1024
_START_OFF_S: Final = 1.0
"""Linux tells the start of a process up to so much too early."""
_log = logging.getLogger("meshwit")


class ModuleFiles:
    """The files of all modules beside the program."""

    def __init__(self) -> None:
        self._times: dict[str, dict[str, float]] = {}

    def loaded(self, name: str, module: ModuleType, text: bytes) -> None:
        """Note a module. One that is new may have been imported at any time since the program began."""
        texts = sorted(_texts_of_readings(text, module))[:_TEXTS_MAX]
        files = [*islice(_files_named(texts, os.path.dirname(str(module.__file__))), _FILES_MAX)]
        is_new = bool(files) and name not in self._times
        since = min(time.time(), psutil.Process().create_time() + _START_OFF_S) if is_new else float("inf")
        self._times[name] = {file: min(since, _changed_at(file)) for file in files}

    def tell_of_changes(self) -> None:
        """Warn once of each change."""
        for module, times in self._times.items():
            for file, before in times.items():
                times[file] = _changed_at(file)
                if times[file] != before:
                    _log.warning(
                        "%s has changed, and %s reads it at its import: tasks may find the old data or the new, "
                        "until `importlib.reload(%s)`", os.path.basename(file), module, module,
                    )  # fmt: skip


def _files_named(texts: list[str], home: str) -> Iterator[str]:
    """The files that the texts name, alone or as folder and name, in the current folder or in that of the module."""
    paths = dict.fromkeys(os.path.join(top, each) for top in (".", home) for each in texts if each)
    named = [*filter(os.path.isdir, paths)]
    found = [os.path.join(folder, each) for folder in (".", home, *named) for each in texts]
    for pattern in (each for each in texts if "*" in each):
        for folder in named or (".", home):
            found += islice(glob.iglob(os.path.join(glob.escape(folder), pattern)), _FILES_MAX)
    return filter(os.path.isfile, dict.fromkeys(map(os.path.abspath, found)))


def _changed_at(file: str) -> float:
    with contextlib.suppress(OSError):
        return os.stat(file).st_mtime
    return 0.0


def _texts_of_readings(text: bytes, module: ModuleType) -> set[str]:
    """The texts in statements that read a file at the import, and in all that these use."""
    lines = [line for line in parsed(text).body if not (isinstance(line, ast.If) and "__name__" in _names(line.test))]
    makers: defaultdict[str, list[ast.stmt]] = defaultdict(list)
    for line in lines:
        for name in [line.name] if isinstance(line, _DEFINITIONS) else _names(line, ast.Store):
            makers[name].append(line)
    run = _with_makers((line for line in lines if not isinstance(line, _DEFINITIONS)), makers)
    readers = {line.name for line in run if isinstance(line, _DEFINITIONS) and _reads(line)}
    used = _with_makers((line for line in run if _reads(line) or readers & _names(line)), makers)
    values = (_value_of(each, module) for line in used for each in ast.walk(line))
    texts = {str(value) for value in values if issubclass(type(value), str | PurePath)} - {module.__file__}
    texts = {each for each in texts if len(each) <= _PATH_MAX and each.isprintable()}
    return texts | {os.environ[each] for each in texts if each in os.environ}


def _value_of(node: ast.AST, module: ModuleType) -> object:
    """The value of an expression, as far as it is known without running code; `*` for the listing of a folder."""
    match node:
        case ast.Constant(value):
            return value
        case ast.Name(name, ast.Load()):
            return vars(module).get(name)
        case ast.Attribute(owner, name):
            return "*" if name in _LISTING else inspect.getattr_static(_value_of(owner, module), name, None)
        case ast.Subscript(owner, ast.Constant(key)):
            return found.get(key) if type(found := _value_of(owner, module)) is dict else None
        case ast.JoinedStr(parts):
            values = [_value_of(each.value if isinstance(each, ast.FormattedValue) else each, module) for each in parts]
            if all(issubclass(type(each), str | int | PurePath) for each in values):
                return "".join(map(str, values))
    return None


def _with_makers(lines: Iterable[ast.stmt], makers: Mapping[str, list[ast.stmt]]) -> set[ast.stmt]:
    """The statements, and those that set the names in them."""
    found, left = set(lines), dict(makers)
    pending = set(found)
    while pending:
        pending = {maker for line in pending for name in _names(line) for maker in left.pop(name, ())} - found
        found |= pending
    return found


def _names(node: ast.AST, use: type[ast.expr_context] = ast.Load) -> set[str]:
    return {each.id for each in ast.walk(node) if isinstance(each, ast.Name) and isinstance(each.ctx, use)}


def _reads(line: ast.stmt) -> bool:
    called = (each.func for each in ast.walk(line) if isinstance(each, ast.Call))
    return any(_READING.fullmatch(getattr(each, "attr", "") or getattr(each, "id", "")) for each in called)
