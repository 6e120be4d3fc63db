"""Modules that are imported on first use, so that a command or worker process loads only what its job needs."""

from __future__ import annotations

import importlib
import importlib.util
from types import ModuleType
from typing import Any, Final

_EXTRAS: Final = {"av": "media", "PIL": "media", "scipy": "matrices"}
"""The extra of the package that brings a module."""


class LazyModule:
    """Stands in for a module until one of its attributes is used."""

    __slots__ = ("_module", "_name")

    def __init__(self, name: str) -> None:
        self._name = name
        self._module: ModuleType | None = None

    def __getattr__(self, attribute: str) -> Any:
        module = self._module
        if module is None:
            module = self._module = _imported(self._name)
        return getattr(module, attribute)


def _imported(name: str) -> ModuleType:
    try:
        return importlib.import_module(name)
    except ModuleNotFoundError as reason:
        if reason.name in _EXTRAS:
            reason.msg += f": pip install 'meshwit[{_EXTRAS[reason.name]}]'"
        raise


def lazy_module(name: str) -> Any:
    """The module `name`, imported on first use. Type checkers see the real import under `TYPE_CHECKING`."""
    return LazyModule(name)


def is_installed(name: str) -> bool:
    """True if the module can be imported; does not import it."""
    try:
        return importlib.util.find_spec(name) is not None
    except (ImportError, ValueError):
        return False
