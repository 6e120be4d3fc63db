"""Finds the data files that a module has read at its import.

They are found by the names and patterns that the reading statements use: written there, or the values of global
variables and of the environment. No code of the module is run for it.
"""

from __future__ import annotations

import ast
import glob
import inspect
import os
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain, islice
from pathlib import PurePath
from types import ModuleType
from typing import Final

from meshwit.pycall.caller_state.module_names import name_of, parsed

FILES_MAX: Final = 200
_READING: Final = re.compile(r"open|read|read_\w+|load|load_workbook|loadtxt|genfromtxt|fetchall|fetchone")
_WRITING: Final = re.compile(r"[wax][bt+]{0,2}")
_DEFINITIONS: Final = (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)
_PATH_MAX: Final = 1024


def files_read_by(module: ModuleType, text: bytes) -> list[str]:
    """The full paths of such files."""
    nodes = [each for line in _readings(text) for each in ast.walk(line)]
    named = {*filter(None, (_path_of(each, module) for each in nodes))} - {str(module.__file__)}
    texts = sorted(named)[:FILES_MAX]
    tops = ".", os.path.dirname(str(module.__file__))
    folders = {*filter(os.path.isdir, (os.path.join(top, each) for top in tops for each in ("", *texts)))}
    listed = (file for each in nodes if isinstance(each, ast.Call) for file in islice(_listed(each, module), FILES_MAX))
    paths = map(os.path.abspath, chain((os.path.join(folder, each) for folder in folders for each in texts), listed))
    return [*islice(filter(os.path.isfile, dict.fromkeys(paths)), FILES_MAX)]


def _listed(call: ast.Call, module: ModuleType) -> Iterator[str]:
    """The paths that a call gives if it lists a folder."""
    owner = _path_of(call.func.value, module) if isinstance(call.func, ast.Attribute) else None
    given = _path_of(call.args[0], module) if call.args else None
    match name_of(call.func):
        case "iterdir" | "listdir" | "scandir" if folder := owner or given:
            yield from glob.iglob(os.path.join(glob.escape(folder), "*"))
        case "glob" | "rglob" as name if owner and given:
            yield from _matching(os.path.join(glob.escape(owner), "**" if name == "rglob" else "", given))
        case "glob" | "iglob" if given and _value_of(call.func, module) in (glob.glob, glob.iglob):
            yield from _matching(given)


def _matching(pattern: str) -> Iterator[str]:
    """The paths of a pattern; `**` stands for at most `FILES_MAX` folders."""
    top, *rest = re.split(r"\*\*[/\\]", pattern, maxsplit=1)
    found = glob.iglob(top or ".")
    if not rest:
        return found
    folders = [*islice(found, FILES_MAX)]
    for folder in folders:  # grows meanwhile, so that the upper folders come first
        folders.extend(islice(glob.iglob(os.path.join(glob.escape(folder), "*", "")), FILES_MAX - len(folders)))
    return (path for folder in folders for path in glob.iglob(os.path.join(glob.escape(folder), *rest)))


def _path_of(node: ast.AST, module: ModuleType) -> str | None:
    """The value of an expression, if it is known and may be a path."""
    value = _value_of(node, module)
    text = str(value) if issubclass(type(value), str | PurePath) else None
    return text if text is not None and len(text) <= _PATH_MAX and text.isprintable() else None


def _value_of(node: ast.AST, module: ModuleType) -> object:
    """None if it is unknown."""
    match node:
        case ast.Constant(value):
            return value
        case ast.Name(name, ast.Load()):
            return vars(module).get(name)
        case ast.Attribute(owner, "parent") | ast.Call(ast.Attribute(_, "dirname"), [owner]):
            return (path := _path_of(owner, module)) and os.path.dirname(path)
        case ast.Attribute(owner, name):
            return inspect.getattr_static(_value_of(owner, module), name, None)
        case ast.Subscript(owner, key) | ast.Call(ast.Attribute(owner, "get"), [key, *_]):
            found = _value_of(owner, module)
            entries = os.environ if found is os.environ else found if type(found) is dict else {}
            return entries.get(_path_of(key, module) or "")
        case ast.Call(_, [key, *_]) if name_of(node.func) == "getenv":
            return os.getenv(_path_of(key, module) or "")
        case ast.Call(ast.Attribute(owner, "resolve"), []) | ast.Call(ast.Attribute(_, "abspath"), [owner]):
            return _path_of(owner, module)
        case ast.Call(_, parts) if name_of(node.func) in ("Path", "join"):
            return _joined(parts, module)
        case ast.BinOp(left, ast.Div(), right):
            return _joined([left, right], module)
        case ast.JoinedStr(parts):
            values = [_value_of(each.value if isinstance(each, ast.FormattedValue) else each, module) for each in parts]
            if all(issubclass(type(each), str | int | PurePath) for each in values):
                return "".join(map(str, values))
    return None


def _joined(parts: list[ast.expr], module: ModuleType) -> str | None:
    paths = [_path_of(each, module) for each in parts]
    return None if None in paths else os.path.join(".", *map(str, paths))


def _readings(text: bytes) -> set[ast.stmt]:
    """The statements that read a file at the import, and all that these use."""
    lines = [line for line in parsed(text).body if not (isinstance(line, ast.If) and "__name__" in _names(line.test))]
    makers: defaultdict[str, list[ast.stmt]] = defaultdict(list)
    for line in lines:
        for name in [line.name] if isinstance(line, _DEFINITIONS) else _names(line, ast.Store):
            makers[name].append(line)
    run = _with_makers((line for line in lines if not isinstance(line, _DEFINITIONS)), makers)
    readers = {line.name for line in run if isinstance(line, _DEFINITIONS) and _reads(line)}
    return _with_makers((line for line in run if _reads(line) or readers & _names(line)), makers)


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
    calls = (each for each in ast.walk(line) if isinstance(each, ast.Call))
    return any(_READING.fullmatch(name_of(each.func)) and not _opens_to_write(each) for each in calls)


def _opens_to_write(call: ast.Call) -> bool:
    given = (*call.args, *(each.value for each in call.keywords)) if name_of(call.func) == "open" else ()
    return any(isinstance(each, ast.Constant) and _WRITING.fullmatch(str(each.value)) for each in given)
