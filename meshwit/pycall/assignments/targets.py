"""Finds the attributes and items that a source assigns to, with the imports that their first names stand for.

It does not decide whether a statement has run. The caller sends the present value, which is right in either case.
"""

import ast
import enum
from collections import ChainMap
from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Any, Final, NamedTuple

from meshwit.pycall.pickling.main_source import is_main_guard, parse_source, resolve_module

MAIN: Final = "__main__"
ALIASES_MAX: Final = 32
"""The meanings of one target that are followed. Names that are defined by each other have endlessly many."""
_SCOPES: Final = (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef, ast.Lambda)


class Opaque(enum.Enum):
    """A step that cannot be repeated without running the program."""

    KEY = "[…]"
    CALL = "()"


type NamePath = tuple[Any, ...]
"""A module's name, followed by steps as in `places` or `Opaque` ones. Global variables belong to `MAIN`."""
type _Bindings = dict[str, list[NamePath]]


class Target(NamedTuple):
    """What one statement assigns to.

    Attributes:
        imports: the modules that are imported above the statement.
        is_augmented: it may change a container in place, as `+=` does.
        scope: the qualified name of the function or class around it; empty at the top level.
        is_guarded: it is under a `__main__` guard.
    """

    path: NamePath
    imports: tuple[str, ...]
    is_deletion: bool
    is_augmented: bool
    scope: str
    is_guarded: bool


def find_targets(sources: Sequence[str | bytes], package: str) -> list[Target]:
    """Return the targets in a main file or in the cells of a notebook, in their order.

    A target that begins with a global variable appears with that variable, and once for each import that it may mean.
    """
    bindings: _Bindings = {}
    imports: dict[str, None] = {}
    targets: list[Target] = []
    for source in sources:
        scan = _scan(source, package)
        targets += [target._replace(imports=(*imports, *target.imports)) for target in scan.targets]
        imports |= scan.imports
        for name, paths in scan.globals.items():
            bindings.setdefault(name, []).extend(paths)
    return [target._replace(path=path) for target in targets for path in _expand(target.path, bindings)]


def _expand(path: NamePath, bindings: _Bindings) -> list[NamePath]:
    paths = [path]
    for module, *steps in paths:
        if module == MAIN and steps and len(paths) < ALIASES_MAX:
            meanings = dict.fromkeys((*origin, *steps[1:]) for origin in bindings.get(steps[0], ()))
            paths += [meaning for meaning in meanings if meaning not in paths]
    return paths


class _SourceScan:
    """The targets, imports and global aliases of one source."""

    def __init__(self, tree: ast.Module, package: str) -> None:
        self.targets: list[Target] = []
        self.imports: dict[str, None] = {}
        self.globals: _Bindings = {}
        self._package = package
        self._visit_scope(tree, ChainMap(), "")

    def _visit_scope(self, scope: ast.AST, outer: ChainMap[str, list[NamePath]], qualname: str) -> None:
        nodes = list(_walk_scope(scope))
        shared = {name for node, _ in nodes if isinstance(node, ast.Global | ast.Nonlocal) for name in node.names}
        own = () if isinstance(scope, ast.Module) else (name for node, _ in nodes for name in _list_bound(node))
        names = outer.new_child({name: [] for name in own if name not in shared})
        for node, is_guarded in nodes:
            for name, path in list(self._find_aliases(node, names)):
                known = names[name] if name in names else self.globals.setdefault(name, [])
                if path not in known and len(known) < ALIASES_MAX:
                    known.append(path)
            if isinstance(node, _SCOPES):
                dot = "." if isinstance(scope, ast.ClassDef) else ".<locals>." if qualname else ""
                self._visit_scope(node, names, qualname + dot + getattr(node, "name", "<lambda>"))
            for target in _list_changed(node):
                flags = isinstance(node, ast.Delete), isinstance(node, ast.AugAssign), qualname, is_guarded
                self.targets += [Target(path, tuple(self.imports), *flags) for path in _find_paths(target, names)]

    def _find_aliases(self, node: ast.AST, names: Mapping[str, list[NamePath]]) -> Iterator[tuple[str, NamePath]]:
        """Yield the names that a statement binds to a module or a path, and note its imports."""
        if isinstance(node, ast.Import):
            for alias in node.names:
                self.imports[alias.name] = None
                package = alias.name.partition(".")[0]
                yield (alias.asname, (alias.name,)) if alias.asname else (package, (package,))
        elif isinstance(node, ast.ImportFrom):
            module = resolve_module(node, self._package)
            for alias in node.names:
                self.imports |= {module: None, f"{module}.{alias.name}": None}
                yield alias.asname or alias.name, (module, alias.name)
        for name, value in _list_aliased(node):
            # What a call returns is usually a new object, so its attributes are no settings.
            yield from ((name, path) for path in _find_paths(value, names) if Opaque.CALL not in path)


@lru_cache(4096)
def _scan(source: str | bytes, package: str) -> _SourceScan:
    return _SourceScan(parse_source(source), package)


def _walk_scope(scope: ast.AST) -> Iterator[tuple[ast.AST, bool]]:
    """Yield the nodes of one scope in their order, each with True under a `__main__` guard."""
    pending = [(child, False) for child in ast.iter_child_nodes(scope)][::-1]
    while pending:  # a long expression would exceed the limit of recursion
        node, is_guarded = pending.pop()
        yield node, is_guarded
        if not isinstance(node, _SCOPES):
            pending += [(child, is_guarded or is_main_guard(node)) for child in ast.iter_child_nodes(node)][::-1]


def _list_bound(node: ast.AST) -> list[str]:
    match node:
        case ast.Name(name, ast.Store()) | ast.arg(name):
            return [name]
        case ast.alias(name, asname):
            return [asname or name.partition(".")[0]]
    return []


def _list_changed(node: ast.AST) -> list[ast.expr]:
    """Return the attributes and items that a statement sets or deletes."""
    match node:
        case ast.Assign(targets) | ast.Delete(targets):
            found = list(targets)
        case ast.AugAssign(target) | ast.AnnAssign(target, value=ast.expr()) | ast.For(target):
            found = [target]
        case ast.withitem(optional_vars=ast.expr() as target):
            found = [target]
        case ast.Call(ast.Name("setattr"), [owner, ast.Constant(str(name)), _]):
            found = [ast.Attribute(owner, name)]
        case _:
            return []
    for target in found:
        if isinstance(target, ast.Tuple | ast.List | ast.Starred):
            found += [target.value] if isinstance(target, ast.Starred) else target.elts
    return [target for target in found if isinstance(target, ast.Attribute | ast.Subscript)]


def _list_aliased(node: ast.AST) -> list[tuple[str, ast.expr]]:
    """Return the names that a statement binds, each with an expression that it may then stand for."""
    match node:
        case ast.Assign(targets, value):
            pairs = [(target, value) for target in targets]
        case ast.AnnAssign(target, value=ast.expr() as value) | ast.NamedExpr(target, value):
            pairs = [(target, value)]
        case ast.For(target, ast.Tuple(values) | ast.List(values)):
            pairs = [(target, value) for value in values]
        case _:
            return []
    for target, value in pairs:
        if isinstance(target, ast.Tuple | ast.List) and isinstance(value, ast.Tuple | ast.List):
            pairs += zip(target.elts, value.elts, strict=False)
    return [(target.id, value) for target, value in pairs if isinstance(target, ast.Name)]


def _find_paths(node: ast.expr, names: Mapping[str, list[NamePath]]) -> list[NamePath]:
    steps: list[object] = []
    while not isinstance(node, ast.Name):
        match node:
            case ast.Attribute(before, name):
                steps.append(name)
            case ast.Subscript(before, key):
                steps.append(_read_key(key))
            case ast.Call(before, [], []):  # with arguments, it is usually a view of those, as in `asarray(x)[0]`
                steps.append(Opaque.CALL)
            case _:
                return []
        node = before
    return [(*origin, *reversed(steps)) for origin in names.get(node.id, [(MAIN, node.id)])]


def _read_key(node: ast.expr) -> object:
    try:
        hash(key := ast.literal_eval(node))
    except ValueError, TypeError, MemoryError, RecursionError:
        return Opaque.KEY
    return (key,)
