"""Hook module imports before the importer continues."""

import importlib.abc
import importlib.machinery
import sys
from collections.abc import Callable, Container, Sequence
from contextlib import AbstractContextManager
from types import ModuleType


class ImportWatch(importlib.abc.MetaPathFinder):
    """Goes first in `sys.meta_path`. Finds nothing itself, but runs modules in `names` inside `loading`."""

    def __init__(self, names: Container[str], loading: Callable[[ModuleType], AbstractContextManager[None]]) -> None:
        self._names = names
        self._loading = loading

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> importlib.machinery.ModuleSpec | None:
        if name not in self._names:
            return None
        spec = found_after(self, name, path, target)
        if spec is not None and spec.loader is not None:
            load = spec.loader.exec_module

            def exec_module(module: ModuleType) -> None:
                with self._loading(module):
                    load(module)

            spec.loader.exec_module = exec_module  # type: ignore[method-assign]
        return spec


def found_after(
    finder: importlib.abc.MetaPathFinder, name: str, path: Sequence[str] | None, target: ModuleType | None
) -> importlib.machinery.ModuleSpec | None:
    """Find a module using the finders after this one in `sys.meta_path`."""
    others = (each for each in sys.meta_path[sys.meta_path.index(finder) + 1 :] if hasattr(each, "find_spec"))
    return next(filter(None, (each.find_spec(name, path, target) for each in others)), None)
