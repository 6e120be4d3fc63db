"""Reads the source of the caller's main module: a file, the text of `python -c`, or the cells of a notebook."""

import ast
import contextlib
import os
import sys
import warnings
from functools import cache, lru_cache
from pathlib import Path


def list_main_sources() -> list[str | bytes]:
    """Return the notebook's cells so far, or the main source of any other caller."""
    return vars(sys.modules["__main__"]).get("_ih") or [read_main_text()]


@cache
def read_main_text() -> bytes:
    """Return the text of the caller's main file or of `python -c`; empty if there is none."""
    if sys.argv[:1] == ["-c"] and len(sys.orig_argv) > len(sys.argv):
        return os.fsencode(sys.orig_argv[-len(sys.argv)])
    return read_source(getattr(sys.modules["__main__"], "__file__", None))


def read_source(file: str | None) -> bytes:
    """Return the content of a module's file; empty if it has none."""
    with contextlib.suppress(OSError):
        return Path(file or "").read_bytes()
    return b""


def parse_source(text: str | bytes) -> ast.Module:
    """Parse source; an empty tree if it is not valid Python."""
    try:
        with warnings.catch_warnings(action="ignore"):  # the caller has already seen them
            return ast.parse(text)
    except SyntaxError, ValueError:  # a C module, or a cell with an error
        return ast.Module([], [])


def list_imported_names() -> list[tuple[str, str]]:
    """Return the module and name of each `from module import name` in the main module. The name may be `*`."""
    package = vars(sys.modules["__main__"]).get("__package__") or ""
    return [pair for source in list_main_sources() for pair in _find_imported_names(source, package)]


@lru_cache(4096)
def _find_imported_names(source: str | bytes, package: str) -> tuple[tuple[str, str], ...]:
    statements = (node for node in ast.walk(parse_source(source)) if isinstance(node, ast.ImportFrom))
    return tuple((resolve_module(node, package), alias.name) for node in statements for alias in node.names)


def resolve_module(statement: ast.ImportFrom, package: str) -> str:
    """Return the absolute name of the module that a statement within `package` imports from."""
    parent = package.rsplit(".", statement.level - 1)[0] if statement.level else ""
    return ".".join(filter(None, (parent, statement.module)))


def is_main_guard(node: ast.AST) -> bool:
    """True for an `if` whose condition uses `__name__`."""
    parts = ast.walk(node.test) if isinstance(node, ast.If) else ()
    return any(isinstance(part, ast.Name) and part.id == "__name__" for part in parts)
