"""Finds the paths that a Python source spells out, and the strings that it passes to `subprocess` and `os` as commands.

Like `script_imports`, it runs in the interpreter of a command.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator

_STARTERS = re.compile(
    r"subprocess\.\w+|os\.(system|popen|(exec|spawn)[lv]p?e?|posix_spawnp?)|asyncio\.create_subprocess_\w+|shutil\.which"
)
_JOINERS = re.compile(r"(pathlib\.)?Path|(os\.)?path\.(join|expanduser)")


def find_paths(node: ast.AST) -> set[str]:
    """Return the strings below a node, joined as far as the source shows, with `{}` for the parts that it computes.

    One that is made by `pathlib` or `os.path.join` always has a `/`.
    """
    if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):  # a docstring
        return set()
    if (joined := _read_joined(node)) is not None:
        return {joined}
    return {path for child in ast.iter_child_nodes(node) for path in find_paths(child)}


def _read_joined(node: ast.AST) -> str | None:
    if isinstance(node, ast.BinOp) and isinstance(node.op, (ast.Add, ast.Div)):
        left, right = _read_joined(node.left), _read_joined(node.right)
        separator = "/" if isinstance(node.op, ast.Div) else ""
        return None if left is None else left + separator + (right or "{}")
    if isinstance(node, ast.Call) and ast.unparse(node.func).endswith("Path.home"):
        return "~"
    if isinstance(node, ast.Call) and node.args and _JOINERS.fullmatch(ast.unparse(node.func)):
        first, *rest = map(_read_joined, node.args)
        return None if first is None else "/".join([first, *(part or "{}" for part in rest or ["."])])
    return read_string(node)


def read_string(node: ast.AST) -> str | None:
    """Return the string of a constant, or of an f-string with `{}` for its fields; None for any other node."""
    if isinstance(node, ast.JoinedStr):
        return "".join(str(part.value) if isinstance(part, ast.Constant) else "{}" for part in node.values)
    return node.value if isinstance(node, ast.Constant) and isinstance(node.value, str) else None


def find_commands(tree: ast.AST) -> set[str]:
    """Return the strings that reach such a call directly, through variables, or through functions of this source."""
    nodes = list(ast.walk(tree))
    imported = dict(pair for node in nodes for pair in _list_imported(node))
    calls: dict[str, list[ast.Call]] = {}
    sources: dict[str, list[ast.AST]] = {}
    for node in nodes:
        if isinstance(node, ast.Call):
            first, dot, rest = ast.unparse(node.func).partition(".")
            calls.setdefault(imported.get(first, first) + dot + rest, []).append(node)
    for node in nodes:
        for name, value in _list_bindings(node, calls):
            sources.setdefault(name, []).append(value)
    starts = (call for name, found in calls.items() if _STARTERS.fullmatch(name) for call in found)
    waiting: list[ast.AST] = [argument for call in starts for argument in call.args]
    commands = set()
    for node in waiting:
        if (string := read_string(node)) is not None:
            commands.add(string)
        waiting += sources.pop(node.id, ()) if isinstance(node, ast.Name) else ast.iter_child_nodes(node)
    return commands


def _list_imported(node: ast.AST) -> Iterator[tuple[str, str]]:
    if isinstance(node, (ast.Import, ast.ImportFrom)):
        prefix = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
        yield from ((alias.asname or alias.name, prefix + alias.name) for alias in node.names)


def _list_bindings(node: ast.AST, calls: dict[str, list[ast.Call]]) -> Iterator[tuple[str, ast.AST]]:
    """Yield the names that a node binds, each with an expression that gives it a value. Scopes are ignored."""
    if isinstance(node, ast.FunctionDef):
        for call in calls.get(node.name, ()):
            yield from zip((parameter.arg for parameter in node.args.args), call.args)
            yield from ((node.args.vararg.arg, each) for each in call.args) if node.args.vararg else ()
        yield from ((node.name, each.value) for each in ast.walk(node) if isinstance(each, ast.Return) and each.value)
    elif (value := getattr(node, "value", None) or getattr(node, "iter", None)) is not None:
        targets = getattr(node, "targets", None) or [getattr(node, "target", None)]
        yield from ((target.id, value) for target in targets if isinstance(target, ast.Name))
