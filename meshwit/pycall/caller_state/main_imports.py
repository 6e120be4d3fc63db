"""Finds the imports of the main file that may have effects, such as `import hdf5plugin`.

Workers do not rerun the main file. Importing all its packages would delay every process by seconds, so they import
only two kinds: those whose names the file never uses, and small ones that build on a package that a task has loaded.
The caller's own modules never count: they may be scripts, and running one again may overwrite its files.
"""

import ast
import contextlib
import sys
import threading
from collections.abc import Iterator, Mapping
from functools import lru_cache
from pathlib import Path
from typing import Final

from meshwit.environments.caller import origin_of
from meshwit.pycall.caller_context import MainImport
from meshwit.pycall.pickling.package_versions import is_installed_module

PLUGIN_MODULES_MAX: Final = 64
"""A package with more loaded modules is a library of its own, which tasks import when they use it."""
_BASIC: Final = frozenset({"numpy", "meshwit"})
"""Most packages build on these without extending them."""


class MainImports:
    """Follows the main module. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._sizes = 0, 0
        self._names: dict[str, bool] = {}
        self._imports: list[MainImport] = []
        self._version = 0

    def version(self) -> int:
        """A number that changes with the imports that have effects. Takes microseconds."""
        if (sizes := (len(sys.modules), len(vars(sys.modules["__main__"])))) != self._sizes:
            with self._lock:
                if (names := _imported_names()) != self._names:
                    imports = [_describe(name, names) for name in names]
                    self._version += _effective(imports) != _effective(self._imports)
                    self._names, self._imports = names, imports
                self._sizes = sizes
        return self._version

    def current(self) -> list[MainImport]:
        """Return the imports in the order of the file, or an empty list if none has effects."""
        self.version()
        return self._imports if _effective(self._imports) else []


def _effective(imports: list[MainImport]) -> list[MainImport]:
    return [entry for entry in imports if entry.is_unused or entry.extends]


def _imported_names() -> dict[str, bool]:
    """The loaded modules that the main file or the notebook imports, each with True if it is unused."""
    found, is_notebook = dict[str, bool](), _is_notebook()
    for source in list_main_sources():
        for module, is_unused in _imports_in(source):
            package = module.partition(".")[0]
            if module in sys.modules and package not in sys.stdlib_module_names and package != "meshwit":
                found[module] = found.get(module, True) and is_unused and not is_notebook  # later cells may use it
    return found


def list_main_sources() -> list[str | bytes]:
    """Return the source of the main file, or the cells that a notebook has run."""
    names = vars(sys.modules["__main__"])
    return list(names["_ih"]) if _is_notebook() else [_read_main(str(names.get("__file__")))]


def _is_notebook() -> bool:
    names = vars(sys.modules["__main__"])
    return "get_ipython" in names and isinstance(names.get("_ih"), list)


@lru_cache(1)
def _read_main(file: str) -> bytes:
    with contextlib.suppress(OSError):
        return Path(file).read_bytes()
    return b""


@lru_cache(4096)
def _imports_in(source: str | bytes) -> tuple[tuple[str, bool], ...]:
    try:
        tree = ast.parse(source)
    except SyntaxError, ValueError, RecursionError:
        return ()
    nodes = list(ast.walk(tree))
    used = {node.id for node in nodes if isinstance(node, ast.Name)}
    used |= {
        ast.unparse(node) for node in nodes if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name)
    }
    found = []
    for node in _outside_functions(tree):
        if isinstance(node, ast.Import):
            bound = [(alias.name, alias.asname or ".".join(alias.name.split(".")[:2])) for alias in node.names]
            found += [(module, name not in used) for module, name in bound]
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            found.append((node.module, False))
            found += [(f"{node.module}.{alias.name}", (alias.asname or alias.name) not in used) for alias in node.names]
    return tuple(found)


def _outside_functions(node: ast.AST) -> Iterator[ast.AST]:
    for child in ast.iter_child_nodes(node):
        if not isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef | ast.expr):
            yield child
            yield from _outside_functions(child)


def _describe(name: str, imported: Mapping[str, bool]) -> MainImport:
    package, is_unused, loaded = name.partition(".")[0], imported[name], sys.modules.copy()
    modules = [module for key, module in loaded.items() if key == name or key.startswith(f"{name}.")]
    size = sum(key.partition(".")[0] == package for key in loaded)
    if not is_installed_module(loaded.get(name)) or (size > PLUGIN_MODULES_MAX and not is_unused):
        return MainImport(name)
    values = (
        value for module in modules[:PLUGIN_MODULES_MAX] for value in list(getattr(module, "__dict__", {}).values())
    )
    origins = set(map(origin_of, values)) - _BASIC - {package}
    programs = {module.partition(".")[0] for module in imported}
    extends = sorted(origin for origin in origins & programs if is_installed_module(loaded.get(origin)))
    if size > PLUGIN_MODULES_MAX:  # as `sklearn.experimental.enable_iterative_imputer`
        return MainImport(name, tuple([package] if "." in name else extends))
    return MainImport(name, tuple(extends), is_unused)


MAIN_IMPORTS: Final = MainImports()
"""Process-wide instance."""
