"""Analyze module source for the names it assigns, their dependencies, and the names it may mutate.

This analysis is frozen: do not add patterns. It misses indirect changes to a computed value, such as
`mock.patch("conf.LIMIT", 6)`. Comparing values with a fresh import is no substitute: that repeats the module's side
effects, and mistakes per-process values such as `os.getpid()` for changed settings.
"""

import ast
import enum
from collections import defaultdict
from collections.abc import Iterator
from functools import lru_cache
from typing import Any, Final

from meshwit.pycall.pickling.main_source import parse_source

ALL: Final = ".*"
"""Suffix for a module or class whose attributes are set by computed names."""
_SHOWING: Final = frozenset({"print", "display", "pprint", "debug", "info", "warning", "error", "write", "append"})
CALLED: Final = "()"
"""Suffix for the result of calling a function or class."""
INSIDE: Final = "[]"
"""Suffix for a name whose value may be mutated in place, unless it is a number or string."""
type NamePath = tuple[str, ...]
"""`("conf", "VAT")` for `conf.VAT`."""


class ValueOrigin(enum.Enum):
    """The origin of a non-literal value."""

    COMPUTED = enum.auto()
    IMPORTED = enum.auto()


def origins(text: bytes) -> dict[str, Any]:
    """The literal or the `ValueOrigin` of the names at the top of a module; those of its classes as `Class.name`."""
    return dict(_set_by(parse_source(text).body, ""))


def _set_by(lines: list[ast.stmt], prefix: str) -> Iterator[tuple[str, Any]]:
    for line in lines:
        if isinstance(line, ast.ClassDef):
            yield from _set_by(line.body, f"{prefix}{line.name}.")
        elif isinstance(line, ast.Assign | ast.AnnAssign) and line.value is not None:
            targets = line.targets if isinstance(line, ast.Assign) else [line.target]
            yield from ((prefix + each.id, _literal(line.value)) for each in targets if isinstance(each, ast.Name))
        elif isinstance(line, ast.ImportFrom):
            yield from ((prefix + (each.asname or each.name), ValueOrigin.IMPORTED) for each in line.names)


def sources(text: bytes) -> dict[str, set[NamePath]]:
    """The import-time dependencies of each module-level name, as in `GROSS = 100 + settings.VAT`. For a function:
    the names in its defaults and, under `CALLED`, all that it uses. Class attributes appear as `Class.name`."""
    found: dict[str, set[NamePath]] = {}
    for name, read in _computed_by(parse_source(text).body, ""):
        found.setdefault(name, set()).update(read)
    return {name: read for name, read in found.items() if read}


def _computed_by(lines: list[ast.stmt], prefix: str) -> Iterator[tuple[str, set[NamePath]]]:
    for line in lines:
        match line:
            case ast.ClassDef(name, body=body):
                yield from _computed_by(body, f"{prefix}{name}.")
                fields = [each.value for each in body if isinstance(each, ast.AnnAssign)]
                yield f"{prefix}{name}.__init__", _read_by(*fields)  # of a dataclass
                yield prefix + name + CALLED, _read_by(line)
            case ast.FunctionDef(name, arguments) | ast.AsyncFunctionDef(name, arguments):
                yield prefix + name, _read_by(*arguments.defaults, *arguments.kw_defaults)
                yield prefix + name + CALLED, set() if prefix else _read_by(line)
            case ast.If(ast.Compare(ast.Name("__name__"))):
                pass
            case _:
                nodes = list(ast.walk(line))
                made = {each.id for each in nodes if isinstance(each, ast.Name) and isinstance(each.ctx, ast.Store)}
                made.update(name for each in nodes for name in _changed_by(each, "")[:1])
                read = _read_by(line) if made else set()
                yield from ((prefix + name, read) for name in made)


def _read_by(*parts: ast.AST | None) -> set[NamePath]:
    """The names that these nodes read but do not assign, with their attributes."""
    nodes = [each for part in parts if part is not None for each in ast.walk(part)]
    own = {each.arg for each in nodes if isinstance(each, ast.arg)}
    own |= {each.id for each in nodes if isinstance(each, ast.Name) and isinstance(each.ctx, ast.Store)}
    paths = (_path(each) for each in nodes if isinstance(each, ast.Name | ast.Attribute))
    return {tuple(path) for path in paths if path and path[0] not in own}


@lru_cache(4096)
def changed_names(text: str | bytes, module: str = "") -> frozenset[str]:
    """Names that the source may mutate: `tools.RATE = 3`, `TABLE["a"] = 1`, `CONFIG.load()`, `global RATE`.

    Args:
        module: its name, if imported; changes to its own names then repeat in every process.
    """
    lines = parse_source(text).body
    own = {name for name, origin in _set_by(lines, "") if module and origin is not ValueOrigin.IMPORTED}
    names: set[str] = set()
    for line in lines:
        runs_later = isinstance(line, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef)
        methods = line.body if isinstance(line, ast.ClassDef) else []
        firsts = (first for each in methods if isinstance(each, ast.FunctionDef) for first in each.args.args[:1])
        instances = {first.arg for first in firsts} - {"cls"}
        for path in (_changed_by(node, module) for node in ast.walk(line)):
            if path and path[0] not in instances and (runs_later or path[0] not in own):
                names.update(path)
        for node in () if module else ast.walk(line):
            names.update(name + INSIDE for handed in _escaping_values(node) for name in _names_within(handed))
    return frozenset(names if module else names | _mutated_via_alias(lines, names))


def _mutated_via_alias(lines: list[ast.stmt], changed: set[str]) -> set[str]:
    """Names mutated through an alias: `rates = tools.RATES`, then `rates["a"] = 1`."""
    sources: defaultdict[str, set[str]] = defaultdict(set)
    for node in (each for line in lines for each in ast.walk(line)):
        for alias, value in _bound_by(node):
            sources[alias].update(_path(value)[-1:])
    found: set[str] = set()
    pending = {name.removesuffix(INSIDE) for name in changed}
    while pending:
        pending = {name for alias in pending for name in sources.get(alias, ())} - found
        found |= pending
    return {name + INSIDE for name in found}


def _bound_by(node: ast.AST) -> list[tuple[str, ast.expr]]:
    """Bound names with their values; a dictionary lookup counts as the dictionary."""
    match node:
        case ast.Assign([ast.Tuple(targets)], ast.Tuple(values)):
            pairs = list(zip(targets, values, strict=False))
        case ast.Assign(targets, value):
            pairs = [(target, value) for target in targets]
        case ast.AnnAssign(target, value=ast.expr() as value) | ast.NamedExpr(target, value):
            pairs = [(target, value)]
        case _:
            return []
    named = [(target, value) for target, value in pairs if not isinstance(target, ast.Subscript)]
    return [(name, _holder_of(value)) for target, value in named for name in _path(target)[-1:]]


def _holder_of(value: ast.expr) -> ast.expr:
    match value:
        case ast.Call(ast.Attribute(holder, "get" | "setdefault")):
            return holder
    return value


def _escaping_values(node: ast.AST) -> list[ast.expr]:
    """Expressions whose values a statement may change under another name."""
    match node:
        case ast.For(target, items, body):
            changed = {name for line in body for each in ast.walk(line) for name in _changed_by(each, "")[:1]}
            return [] if changed.isdisjoint(_names_within(target)) else [items]
        case ast.Expr(ast.Call(function, [first, *_])) if _SHOWING.isdisjoint(_path(function)[-1:]):
            return [first]  # `random.shuffle(tools.ORDER)`
        case ast.keyword("out", value):
            return [value]
        case ast.Attribute(ast.Call(function), ctx=ast.Store()) | ast.Subscript(ast.Call(function), ctx=ast.Store()):
            return [function]  # `tools.find("a").size = 3`
    return []


def _names_within(node: ast.expr) -> Iterator[str]:
    for child in ast.walk(node):
        if isinstance(child, ast.Name | ast.Attribute):
            yield child.id if isinstance(child, ast.Name) else child.attr


def _changed_by(node: ast.AST, module: str) -> list[str]:
    match node:
        case ast.Attribute(ast.Call(ast.Name("globals")), "update"):
            return [module + ALL]
        case ast.Subscript(ast.Call(ast.Name("globals")), ctx=ast.Store()):
            return [module + ALL]
        case ast.Attribute(ast.Call(ast.Name("vars"), [changed]), "update") if path := _path(changed):
            return [*path, path[-1] + ALL]
        case ast.Global(names):
            return names
        case ast.Attribute(ctx=ast.Store() | ast.Del()) | ast.Subscript(ctx=ast.Store() | ast.Del()):
            return _path(node)
        case ast.AugAssign(target=changed) | ast.Expr(ast.Call(ast.Attribute(changed))):
            return _path(changed)
        case ast.Call(ast.Name("setattr"), [changed, *_]) if path := _path(changed):
            return [*path, path[-1] + ALL]
    return []


def _literal(node: ast.expr) -> Any:
    try:
        return ast.literal_eval(node)
    except ValueError, TypeError, MemoryError, RecursionError:
        return ValueOrigin.COMPUTED


def _path(node: ast.expr) -> list[str]:
    """The names in `a.b[0].c`, from the first to the last."""
    match node:
        case ast.Name(name):
            return [name]
        case ast.Attribute(before, name):
            return [*_path(before), name]
        case ast.Subscript(before):
            return _path(before)
    return []
