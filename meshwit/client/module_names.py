"""Reads from the text of a module how the names at its top, and in its classes, get their values."""

from __future__ import annotations

import ast
import builtins
import enum
import warnings
from collections.abc import Iterator, Mapping
from functools import lru_cache
from types import ModuleType
from typing import Any, Final

_MAKERS: Final = frozenset({"numpy", "pandas", "math", "dataclasses", "re"})
"""Packages whose functions make the same on every device."""
_CHANGING: Final = frozenset({"append", "extend", "insert", "add", "update", "setdefault", "remove", "pop", "clear"})
_OF_DEVICE: Final = frozenset({"sys", "os", "platform"})


class ValueOrigin(enum.Enum):
    """Where a value comes from that is no literal."""

    BUILT = "made of literals, alike on every device: `date(2026, 1, 1)`, `Settings(rate=3)`"
    COMPUTED = "found out by a function or under a condition, perhaps about the device: `best_gpu()`"
    IMPORTED = "of another module"


def origins(text: bytes, namespace: Mapping[str, Any]) -> dict[str, Any]:
    """The literal or the `ValueOrigin` of each name that a module sets; those of its classes as `Class.name`."""
    found: dict[str, Any] = {}

    def is_computed(node: ast.AST | None) -> bool:
        return node is not None and any(
            (isinstance(each, ast.Name) and (each.id in _OF_DEVICE or found.get(each.id) is ValueOrigin.COMPUTED))
            or (isinstance(each, ast.Call) and not _is_maker(each.func, namespace))
            for each in ast.walk(node)
        )

    def read(lines: list[ast.stmt], prefix: str) -> None:
        for line in lines:
            if isinstance(line, ast.ClassDef):
                read(line.body, f"{prefix}{line.name}.")
                making = [each for each in line.body if getattr(each, "name", "init__").endswith("init__")]
                if any(is_computed(each.value) for part in making for each in _assignments(part)):
                    found[prefix + line.name] = ValueOrigin.COMPUTED  # and so are its instances
            elif isinstance(line, ast.Assign | ast.AnnAssign) and line.value is not None:
                origin = ValueOrigin.COMPUTED if is_computed(line.value) else ValueOrigin.BUILT
                for target in line.targets if isinstance(line, ast.Assign) else [line.target]:
                    if isinstance(target, ast.Name):
                        found[prefix + target.id] = _literal(line.value, origin)
                    else:
                        found.update({prefix + name: origin for name in _bound(target)})
            elif isinstance(line, ast.ImportFrom):
                found.update({prefix + (each.asname or each.name): ValueOrigin.IMPORTED for each in line.names})
            elif not isinstance(line, ast.FunctionDef | ast.AsyncFunctionDef):
                for name in _bound(line):
                    found.setdefault(prefix + name, ValueOrigin.COMPUTED)

    read(_parsed(text).body, "")
    return found


@lru_cache(4096)
def changed_names(text: str | bytes) -> frozenset[str]:
    """Names whose values a program's text may change: `tools.RATE = 3`, `TABLE["a"] = 1`, `global RATE`."""
    names: set[str] = set()
    for node in ast.walk(_parsed(text)):
        if isinstance(node, ast.Global):
            names.update(node.names)
        elif isinstance(node, ast.Attribute | ast.Subscript) and (
            not isinstance(node.ctx, ast.Load) or getattr(node, "attr", "") in _CHANGING
        ):
            path = list(_path(node))
            names.update(path if "self" not in path else ())
    return frozenset(names)


def _parsed(text: str | bytes) -> ast.Module:
    try:
        with warnings.catch_warnings(action="ignore"):  # the program has had them
            return ast.parse(text)
    except (SyntaxError, ValueError):  # a module written in C, a cell with a fault
        return ast.Module([], [])


def _literal(node: ast.expr, otherwise: ValueOrigin) -> Any:
    try:
        return ast.literal_eval(node)
    except (ValueError, TypeError, MemoryError, RecursionError):
        return otherwise


def _assignments(node: ast.AST) -> Iterator[ast.Assign | ast.AnnAssign]:
    return (each for each in ast.walk(node) if isinstance(each, ast.Assign | ast.AnnAssign))


def _bound(node: ast.AST) -> Iterator[str]:
    return (each.id for each in ast.walk(node) if isinstance(each, ast.Name) and isinstance(each.ctx, ast.Store))


def _path(node: ast.expr) -> Iterator[str]:
    """The names in `a.b[0].c`, from the first to the last."""
    if isinstance(node, ast.Attribute | ast.Subscript):
        yield from _path(node.value)
    if isinstance(node, ast.Attribute | ast.Name):
        yield node.id if isinstance(node, ast.Name) else node.attr


def _is_maker(called: ast.expr, namespace: Mapping[str, Any]) -> bool:
    """True for a class, or a function of `_MAKERS`."""
    first, *rest = [*_path(called)] or [""]
    found = namespace.get(first, vars(builtins).get(first))
    for name in rest:
        found = vars(found).get(name) if isinstance(found, ModuleType) else None
    return isinstance(found, type) or str(getattr(found, "__module__", "")).partition(".")[0] in _MAKERS
