"""Describes the main file for an executor whose worker processes import it; see `pycall.pickling.main_import`."""

import ast
import multiprocessing
import sys
from collections.abc import Iterator
from functools import cache
from typing import Final, NamedTuple

from meshwit.pycall.pickling.function_globals import DeferredCall
from meshwit.pycall.pickling.main_import import IMPORTED_MAIN, import_main
from meshwit.pycall.pickling.main_source import is_main_guard, parse_source, read_main_text

_GUARD: Final = 'put the code that starts the work under `if __name__ == "__main__":`'


class MainFile(NamedTuple):
    """A main file that can be imported.

    Attributes:
        names: the globals that an import defines, and that the code under the `__main__` guard does not assign.
        load: imports the file when it is unpickled.
    """

    names: frozenset[str]
    load: DeferredCall


def describe_main_file() -> MainFile:
    """Describe this caller's main file. Raises ValueError if it has none, or one without a `__main__` guard."""
    main = vars(sys.modules["__main__"])
    if "_ih" in main or not (source := read_main_text()):
        raise ValueError(
            "import_main needs a main file, which a notebook, an interactive session or a task lacks: "
            "use an `initializer`"
        )
    if (names := _list_imported_globals(source)) is None:
        file = main.get("__file__") or "the program"
        raise ValueError(f"with import_main, each worker process would run all of {file} again: {_GUARD}")
    return MainFile(names, DeferredCall(import_main, (source, main.get("__file__"), main.get("__package__"))))


def refuse_during_main_import() -> None:
    """Raise RuntimeError in a worker process that is importing the main file, whose work it would repeat."""
    if getattr(multiprocessing.current_process(), "_inheriting", None) == IMPORTED_MAIN:
        raise RuntimeError(f"the main file starts calls while a worker process imports it: {_GUARD}")


@cache
def _list_imported_globals(source: bytes) -> frozenset[str] | None:
    tree = parse_source(source)
    if not any(map(is_main_guard, ast.walk(tree))):
        return None
    bound = list(_find_bound(tree))
    return frozenset({name for name, _ in bound} - {name for name, is_guarded in bound if is_guarded})


def _find_bound(tree: ast.AST) -> Iterator[tuple[str, bool]]:
    """Yield the globals that a module assigns or defines, each with True under a `__main__` guard."""
    pending = [(tree, False)]
    for node, is_guarded in pending:
        match node:
            case ast.FunctionDef(name) | ast.AsyncFunctionDef(name) | ast.ClassDef(name) | ast.Name(name, ast.Store()):
                yield name, is_guarded
            case ast.alias(name, asname):
                yield asname or name.partition(".")[0], is_guarded
            case ast.Lambda() | ast.comprehension():
                pass
            case _:
                pending += [(child, is_guarded or is_main_guard(node)) for child in ast.iter_child_nodes(node)]
