"""Tells of modules as soon as they are imported, before their importer goes on."""

from __future__ import annotations

import importlib.abc
import importlib.machinery
import sys
from collections.abc import Callable, Container, Sequence
from types import ModuleType


class ImportWatch(importlib.abc.MetaPathFinder):
    """For the front of `sys.meta_path`. Finds nothing itself: calls `loaded` with each module that is among `names`."""

    def __init__(self, names: Container[str], loaded: Callable[[ModuleType], None]) -> None:
        self._names = names
        self._loaded = loaded

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> importlib.machinery.ModuleSpec | None:
        if name not in self._names:
            return None
        others = (each for each in sys.meta_path[sys.meta_path.index(self) + 1 :] if hasattr(each, "find_spec"))
        spec = next(filter(None, (each.find_spec(name, path, target) for each in others)), None)
        if spec is not None and spec.loader is not None:
            load = spec.loader.exec_module

            def exec_module(module: ModuleType) -> None:
                load(module)
                self._loaded(module)

            spec.loader.exec_module = exec_module  # type: ignore[method-assign]
        return spec
