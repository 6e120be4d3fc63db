"""Follows the imports of a script through the caller's own modules, without running any of them.

The interpreter of a command runs this too, which may be Python 3.9 without meshwit. So it may import only the modules
that `probe` loads.
"""

from __future__ import annotations

import ast
import contextlib
import importlib.util
import sys
from collections.abc import Iterator
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path

from meshwit.pycall.interpreters.source_strings import find_commands, find_paths
from meshwit.pycall.own_code import is_own_file

_STANDARD = frozenset(getattr(sys, "stdlib_module_names", ()))


class ScriptImports:
    """Finds what a script imports. Raises OSError, and ValueError if the script has a syntax error.

    Args:
        source: takes the place of the script's content.

    Attributes:
        packages: the installed top-level modules that are imported anywhere, and missing ones that the script needs.
        required: the top-level modules that the script imports unconditionally; some may be `missing`.
        own: the file or folder of each of the caller's top-level modules that is not beside the script.
        files: the sources that were read.
        strings: their string constants.
        paths, commands: see `source_strings`.
    """

    def __init__(self, script: Path, source: str | None = None) -> None:
        self.packages: list[str] = []
        self.own: dict[str, Path] = {}
        self.files = [script.absolute()]
        self.strings: set[str] = set()
        self.paths: set[str] = set()
        self.commands: set[str] = set()
        self._beside = str(script.absolute().parent)
        self._specs: dict[str, ModuleSpec | None] = {}
        try:
            tree = ast.parse(script.read_bytes() if source is None else source, str(script))
        except SyntaxError as reason:
            raise ValueError(f"{script}, line {reason.lineno}: {reason.msg}") from None
        self._waiting = [(tree, "")]
        for module, package in self._waiting:
            self._read(module, package)
        names = (name.partition(".")[0] for statement in tree.body for name in _imported_by(statement, ""))
        self.required = [name for name in dict.fromkeys(names) if name not in _STANDARD]
        self.missing = [name for name in self.required if not self._find(name)]
        self.packages += self.missing

    def _read(self, tree: ast.AST, package: str) -> None:
        with contextlib.suppress(RecursionError):  # generated code can have thousands of terms in one sum
            self.paths |= find_paths(tree)
            self.commands |= find_commands(tree)
        for node in _executed_nodes(tree):
            if isinstance(node, ast.Constant) and isinstance(node.value, str):
                self.strings.add(node.value)
            for name in _imported_by(node, package):
                if name.partition(".")[0] not in (*_STANDARD, "__main__"):
                    self._find(name)

    def _find(self, name: str) -> ModuleSpec | None:
        if name not in self._specs:
            parent, _, last = name.rpartition(".")
            if not parent:
                self._specs[name] = self._find_top_level(name)
            elif (outer := self._find(parent)) and name.partition(".")[0] not in self.packages:
                self._specs[name] = PathFinder.find_spec(last, list(outer.submodule_search_locations or ()))
            if (spec := self._specs.setdefault(name, None)) and name not in self.packages:
                self._enqueue(spec, name if spec.submodule_search_locations is not None else parent)
        return self._specs[name]

    def _find_top_level(self, name: str) -> ModuleSpec | None:
        beside = PathFinder.find_spec(name, [self._beside])
        if beside and beside.origin:
            return beside
        try:
            spec = importlib.util.find_spec(name)
        except (ImportError, ValueError):
            spec = None
        if spec is None or (beside and not spec.origin):  # a mere folder, such as `wandb`, hides no package
            return beside
        place = next(iter(spec.submodule_search_locations or ()), spec.origin or "")
        if name == "meshwit" or not is_own_file(place):
            self.packages.append(name)
        elif Path(place).exists():
            self.own[name] = Path(place).absolute()
        return spec

    def _enqueue(self, spec: ModuleSpec, package: str) -> None:
        if spec.origin and spec.origin.endswith(".py") and (file := Path(spec.origin)).is_file():
            self.files.append(file)
            try:
                self._waiting.append((ast.parse(file.read_bytes(), str(file)), package))
            except SyntaxError:  # the script reports it if it imports this module
                return


def _executed_nodes(tree: ast.AST) -> Iterator[ast.AST]:
    nodes = [tree]
    for node in nodes:
        yield node
        is_for_types = isinstance(node, ast.If) and ast.unparse(node.test).endswith("TYPE_CHECKING")
        nodes += node.orelse if isinstance(node, ast.If) and is_for_types else ast.iter_child_nodes(node)


def _imported_by(node: ast.AST, package: str) -> list[str]:
    """The full names of the modules that a statement may import."""
    if isinstance(node, ast.Import):
        return [alias.name for alias in node.names]
    if not isinstance(node, ast.ImportFrom):
        return []
    try:
        module = importlib.util.resolve_name("." * node.level + (node.module or ""), package)
    except ImportError:
        return []
    return [module, *(f"{module}.{alias.name}" for alias in node.names)]
