"""Describes the caller's `ProgramImports`.

A template imports a package before any of the caller's own code has run. So it is left out where that code may decide
how the package loads:

- The caller has assigned to a module before importing it, as in `numpy.float = float; import old`.
- The caller has set a variable only for the time of the import, so that the template would not get it.
- A function changes variables, and either imports the package itself or may be the initializer, as for JAX.
"""

import ast
import sys
from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache
from types import ModuleType
from typing import Final, NamedTuple

from meshwit.pycall.caller_state.main_imports import MAIN_IMPORTS, list_main_sources
from meshwit.pycall.pickling.main_import import MAIN_MODULES
from meshwit.pycall.pickling.package_versions import is_installed_module
from meshwit.pycall.program_imports import ProgramImports, list_names, name_package

SOURCE_BYTES_MAX: Final = 1 << 20
"""A larger module is data, whose analysis would take longer than its imports."""
_CHANGING_METHODS: Final = frozenset({"update", "setdefault", "pop", "clear", "__setitem__"})
_CHANGING_NAMES: Final = frozenset({"putenv", "unsetenv", "load_dotenv"})
_FUNCTIONS: Final = ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda
_OF_EVERY_PROCESS: Final = "sitecustomize", "usercustomize"
_APPLIED_FIRST: Final = frozenset({"environ", "path"})
"""A template has the caller's variables and module path."""


type _Place = tuple[int, int]


class _Import(NamedTuple):
    module: str
    is_in_function: bool
    follows_assignment: bool
    has_other_variables: bool


class _SourceFacts(NamedTuple):
    """`assigns` is true if running the source assigns to a module that it has imported."""

    imports: tuple[_Import, ...] = ()
    assigns: bool = False
    changes_variables: bool = False


def describe_imports(
    own: Mapping[str, bytes], own_path: Sequence[str], initializer: bytes, *, imports_main: bool
) -> ProgramImports:
    """Describe this caller, given the source of each of its own modules, and its pickled initializer."""
    modules = sys.modules.copy()
    main = _analyze("\n".join(map(_as_text, list_main_sources())))
    facts = {name: _analyze(source) for name, source in own.items() if name not in _OF_EVERY_PROCESS}
    changes_variables = any(found.changes_variables for found in (main, *facts.values()))
    in_initializer = list_names([initializer])
    if initializer and (changes_variables or not in_initializer.isdisjoint({"environ", *_CHANGING_NAMES})):
        return ProgramImports(own_path=tuple(own_path))
    reached_by = _follow_imports(facts)
    excluded = {name for found in (main, *facts.values()) for name in _list_late(found, reached_by, changes_variables)}
    loaded = list(_list_installed(modules, excluded, {name for name, found in facts.items() if found.assigns}))
    stated = {entry.module for found in (main, *facts.values()) for entry in found.imports}
    packages = {name for name in loaded if "." not in name}
    by_own_package = {name: reached & packages for name, reached in reached_by.items()}
    imports = ProgramImports(frozenset(loaded), tuple(name for name in loaded if name in stated), by_own_package)
    in_main = {entry.module for entry in main.imports if imports_main and not entry.is_in_function}
    effects = [entry for entry in MAIN_IMPORTS.current() if entry.is_unused or entry.extends]
    always = imports.find_packages(in_initializer | in_main | {entry.module for entry in effects if entry.is_unused})
    for_effects = {name_package(entry.module): entry.extends for entry in effects}
    return ProgramImports(imports.loaded, imports.stated, by_own_package, always, tuple(own_path), for_effects)


def _as_text(source: str | bytes) -> str:
    return source if isinstance(source, str) else source.decode("utf-8-sig", "replace")


def _list_late(facts: _SourceFacts, reached_by: Mapping[str, frozenset[str]], changes_variables: bool) -> set[str]:
    """Return the packages that a source imports only after code that may matter to them."""
    late, early = set[str](), set[str]()
    for entry in facts.imports:
        package = name_package(entry.module)
        if entry.has_other_variables:
            late.update(reached_by.get(package, [package]))
        else:
            (late if entry.follows_assignment or (changes_variables and entry.is_in_function) else early).add(package)
    return late - early


def _list_installed(modules: Mapping[str, ModuleType], excluded: set[str], assigning: set[str]) -> Iterator[str]:
    """Yield the installed modules in the order in which their imports have ended, up to an own one that assigns."""
    names = list(modules)
    names = names[: next((place for place, name in enumerate(names) if name in assigning), len(names))]
    # Looking at a module of another type could make it load lazily.
    plain = {
        name for name in names if issubclass(type(modules[name]), ModuleType) and "__file__" in vars(modules[name])
    }
    packages = {name for name in plain if "." not in name and is_installed_module(modules[name])}
    packages -= {"meshwit", "cloudpickle", *MAIN_MODULES, *excluded}  # every worker process has the first two
    return (name for name in names if name in plain and name_package(name) in packages)


def _follow_imports(facts: Mapping[str, _SourceFacts]) -> dict[str, frozenset[str]]:
    """Return all packages that each own package imports, also through other own ones."""
    direct: dict[str, set[str]] = {}
    for name, found in facts.items():
        direct.setdefault(name_package(name), set()).update(name_package(entry.module) for entry in found.imports)
    reached = {}
    for package in direct:
        waiting, seen = [package], {package}
        while waiting:
            waiting += (new := direct.get(waiting.pop(), set()) - seen)
            seen |= new
        reached[package] = frozenset(seen)
    return reached


@lru_cache(1024)
def _analyze(source: str | bytes) -> _SourceFacts:
    try:
        tree = ast.parse(source if len(source) <= SOURCE_BYTES_MAX else "")
        nodes = list(_walk_in_order(tree, is_in_function=False))
    except SyntaxError, ValueError, RecursionError:
        return _SourceFacts()
    imports, bound = list[_Import](), set[str]()
    spans = list(_find_temporary_variables([node for node, is_in_function in nodes if not is_in_function]))
    has_assigned = assigns = changes_variables = False
    for node, is_in_function in nodes:
        if isinstance(node, ast.Import | ast.ImportFrom):
            bound.update(alias.asname or name_package(alias.name) for alias in node.names)
            is_in_span = any(start < (node.lineno, node.col_offset) < end for start, end in spans)
            imports += [_Import(module, is_in_function, has_assigned, is_in_span) for module in _list_modules(node)]
        elif _changes_variables(node):
            changes_variables |= is_in_function
        elif isinstance(node, ast.Attribute | ast.Subscript) and not isinstance(node.ctx, ast.Load):
            names = _list_path(node)
            if names and names[0] in bound and _APPLIED_FIRST.isdisjoint(names[:2]):
                has_assigned, assigns = True, assigns or not is_in_function
    return _SourceFacts(tuple(imports), assigns, changes_variables)


def _find_temporary_variables(nodes: Sequence[ast.AST]) -> Iterator[tuple[_Place, _Place]]:
    """Yield the parts of a source in which a variable may have a value that does not last.

    They lie between two changes of one variable, or in a block such as `with mock.patch.dict(os.environ, ...)` or
    `with set_env(...)`. Taking too many blocks for such only costs time.
    """
    first_changes: dict[object, _Place] = {}
    for node in nodes:
        if isinstance(node, ast.With) and any("env" in ast.unparse(item).lower() for item in node.items):
            yield (node.lineno, node.col_offset), (node.end_lineno or 0, node.end_col_offset or 0)
        elif isinstance(node, ast.expr | ast.stmt) and _changes_variables(node):
            name, place = _name_variable(node), (node.lineno, node.col_offset)
            for other, start in first_changes.items():
                if name == other or None in (name, other):
                    yield start, place
            first_changes.setdefault(name, place)


def _name_variable(change: ast.AST) -> object:
    """Return None unless a change spells out the one variable that it concerns."""
    key = change.slice if isinstance(change, ast.Subscript) else next(iter(getattr(change, "args", ())), None)
    return key.value if isinstance(key, ast.Constant) else None


def _walk_in_order(node: ast.AST, *, is_in_function: bool) -> Iterator[tuple[ast.AST, bool]]:
    for child in ast.iter_child_nodes(node):
        yield child, is_in_function
        yield from _walk_in_order(child, is_in_function=is_in_function or isinstance(child, _FUNCTIONS))


def _list_modules(node: ast.Import | ast.ImportFrom) -> list[str]:
    if isinstance(node, ast.Import):
        return [alias.name for alias in node.names]
    if node.level or not node.module:
        return []
    return [node.module, *(f"{node.module}.{alias.name}" for alias in node.names)]


def _changes_variables(node: ast.AST) -> bool:
    if isinstance(node, ast.Subscript) and not isinstance(node.ctx, ast.Load):
        return _list_path(node)[-1:] == ["environ"]
    if isinstance(node, ast.AugAssign):
        return _list_path(node.target)[-1:] == ["environ"]
    *owners, name = _list_path(node.func) or [""] if isinstance(node, ast.Call) else [""]
    return name in _CHANGING_NAMES or (name in _CHANGING_METHODS and owners[-1:] == ["environ"])


def _list_path(node: ast.expr) -> list[str]:
    """Return the names in an expression such as `a.b[0].c`; none if it does not begin with a name."""
    if isinstance(node, ast.Attribute):
        return (names := _list_path(node.value)) and [*names, node.attr]
    if isinstance(node, ast.Subscript):
        return _list_path(node.value)
    return [node.id] if isinstance(node, ast.Name) else []
